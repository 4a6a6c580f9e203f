-- vector. The output is that of pgvector 0.8.1.
\pset format unaligned
\pset tuples_only on
\pset null (null)
create extension vector;
create table items (id int, v vector(3));
insert into items values (1, ' [1, 2.5 ,-3] '), (2, '[0,0,0]'), (3, '[-0,0,0]'), (4, array[1, 1, 1]), (5, array[-0.5, 4, 2]), (6, null);
insert into items values (7, '[1,2]');
select format_type(atttypid, atttypmod), 'vector(3)'::regtype from pg_attribute where attrelid = 'items'::regclass and attname = 'v';
select id, v, v <-> q, v <#> q, v <=> q, v <+> q, v + q, v - q, v * q, v || q from items, (values ('[1,2,2]'::vector)) s(q) order by v <-> q, id;
select vector_dims(v), vector_norm(v), l2_normalize(v), binary_quantize(v), subvector(v, 2, 5), v::real[], vector_send(v), to_json(v) from items order by v, id;
select avg(v), sum(v), count(distinct v), avg(v) filter (where false) from items;
select inner_product(v, v), l1_distance(v, v + v) from (select array_agg(i)::vector v from generate_series(1, 100) i) s;
select '[1e10,1.5e-7,123456.7,1e-50]'::vector, b'1100' <~> b'1010', b'1100' <%> b'1010', b'0' <%> b'0';
create index on items (v);
set enable_seqscan = off;
select id from items where v = '[0,0,0]' order by 1;
select '[]'::vector;
select '[1,]'::vector;
select '1'::vector;
select '[1]x'::vector;
select '[NaN]'::vector;
select '[1e39]'::vector;
select '[1]'::vector(0);
select '[1]'::vector <-> '[1,2]';
select '[3e38]'::vector + '[3e38]';
select '{1,NULL}'::int[]::vector;
select array_fill(1, '{16001}')::vector;
