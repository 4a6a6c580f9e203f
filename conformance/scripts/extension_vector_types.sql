-- halfvec, sparsevec and indexes of bits. The output is that of pgvector 0.8.1.
\pset format unaligned
\pset tuples_only on
\pset null (null)
create extension vector;
create table sketch (id int primary key, v vector(3072));
insert into sketch select g, array(select sin(g * k) from generate_series(1, 3072) k) from generate_series(1, 30) g;
create index on sketch using hnsw (v vector_cosine_ops);
create index on sketch using hnsw ((v::halfvec(3072)) halfvec_cosine_ops);
select id from sketch order by v::halfvec(3072) <=> (select v::halfvec(3072) from sketch where id = 12) limit 1;
create index on sketch using hnsw ((binary_quantize(v)::bit(3072)) bit_hamming_ops);
select id from sketch order by binary_quantize(v)::bit(3072) <~> (select binary_quantize(v) from sketch where id = 12) limit 1;
create function try(expression text) returns text language plpgsql as $$ declare result text; begin
  execute format('select (%s)::text', expression) into result; return result;
  exception when others then return sqlstate || ' ' || sqlerrm; end $$;
create table items (id int, h halfvec(3), s sparsevec(3));
insert into items select id, v, v from unnest(array['[1,2.5,-3]', '[0,0,0]', '[-0,0,0]', '[0,-1,0]', '[0,0,0.25]', '[-2,0,4]', null]::vector[]) with ordinality u(v, id);
insert into items values (8, '[1,2]', null);
insert into items values (8, null, '{}/4');
select h, h <-> q, h <#> q, h <=> q, h <+> q, h + q, h - q, h * q, h || q from items, cast('[1,2,2]' as halfvec) q order by h, id;
select s, s <-> q, s <#> q, s <=> q, s <+> q from items, cast('{3:2, 1:1}/3' as sparsevec) q order by s, id;
select vector_dims(h), l2_norm(h), l2_normalize(h), binary_quantize(h), subvector(h, 2, 5), h::real[], h::sparsevec, halfvec_send(h) from items order by id;
select l2_norm(s), l2_normalize(s), s::vector, s::halfvec, sparsevec_send(s) from items order by id;
select avg(h), sum(h), count(distinct h), count(distinct s), halfvec_combine('{1,2}', '{2,5}'), vector_spherical_distance('[1,0]', '[0,1]') from items;
-- Rounding at every exponent, with ties; the order of vectors of several lengths.
select md5(string_agg(h::text || halfvec_send(h), '' order by h, e)) from generate_series(-38, 3) e,
  cast(array(select (4096 + m * 37) * 2::float8 ^ e * (-1) ^ (m + e) from generate_series(0, 110) m) as halfvec) h;
select string_agg(s::text, ' ' order by s) from (select distinct (array[i % 3 - 1, i / 3 % 3 - 1, i / 9 - 1])[:n]::sparsevec s
  from generate_series(0, 26) i, generate_series(1, 3) n) all_short;
select t, try(format('%L::halfvec', t)) from unnest(array['[65519,1e-8]', '[65520]', '[nan]', '[-inf]', '[]', '[1,]']) t;
select t, try(format('%L::sparsevec', t)) from unnest(array[' { 2 : 0 , 1:-1e-40 } / 2 ', '{1000000000:-1}/1000000000', '{1:1e-50}/1', '{1:nan}/1',
  '{0:1}/1', '{2:1,2:1}/2', '{}/0', '{}/99999999999', '{1}/1', '{}', '{}/1é']) t;
select try(e) from unnest(array['array[7e4]::halfvec', $$'[300]'::halfvec * '[300]'$$, $$'[1e-4]'::halfvec * '[1e-4]'$$, $$'{}/999999999'::sparsevec::vector$$,
  $$'{}/1'::sparsevec <-> '{}/2'$$, $$'[1]'::halfvec <-> '[1,2]'$$]) e;
create table limits (h halfvec(4001), b bit(64001), v varbit(3), s sparsevec(1001));
create index on limits using ivfflat (h halfvec_l2_ops);
create index on limits using hnsw (b bit_jaccard_ops);
create index on limits using hnsw (v bit_hamming_ops);
create index on limits using ivfflat (s sparsevec_l2_ops);
create index on limits using hnsw (s sparsevec_l2_ops);
insert into limits (s) values (array_fill(1, '{1001}'));
insert into limits (s) values (array_fill(1, '{1000}') || 0);
set enable_seqscan = off;
select s <-> array_fill(1, '{1001}')::sparsevec from limits order by 1 limit 1;
select typname, typstorage from pg_type where typname in ('vector', 'halfvec', 'sparsevec') order by 1;
