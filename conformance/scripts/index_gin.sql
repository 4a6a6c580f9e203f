-- GIN finds what a scan of the table finds: built from rows, maintained by changes, after vacuum and rebuilds.
create function made(i int, out a int[], out j jsonb, out v tsvector) language sql immutable as $$
  select array[0, i % 7, 100 + i % 50, 1000 + i],
    jsonb_build_object('n', i % 20, 'k' || i % 5, jsonb_build_array('t' || i % 3, jsonb_build_object('d', i % 11))),
    format('all:1 w%s:2A x%s:3', i % 13, i % 101)::tsvector $$;
create table g (id int, a int[], j jsonb, p jsonb generated always as (j) stored, v tsvector) with (autovacuum_enabled = off);
insert into g (id, a, j, v) select i, m.* from generate_series(1, 1000) i, made(i) m;
create index g_av on g using gin (a, v) with (fastupdate = off, gin_pending_list_limit = 128);
create index g_j on g using gin (j);
create index concurrently g_p on g using gin (p jsonb_path_ops);
insert into g (id, a, j, v) select i, m.* from generate_series(1001, 1500) i, made(i) m;
copy g (id, a, j, v) from stdin with (delimiter ';');
2001;{};{};
2002;\N;\N;\N
2003;{NULL,3,3};"n";w1
2004;{{1,2},{3,4}};["n", 1.50, null, [true]];w1:2 all:3
2005;{3};{"n": 3.00, "": {"": ""}, "k1": {}};x
\.
select indexdef from pg_indexes where tablename = 'g' order by 1;
\d g_av
create table conditions (n serial, c text);
copy conditions (c) from stdin;
a @> '{0,2400}'
a @> '{3,103,0}'
a @> '{}'
a @> '{NULL}'
a && '{1005,149,7}'
a && '{}'
a && array(select generate_series(1100, 1500))
a <@ '{1,2,3,4}'
a <@ '{}'
a = '{}'
a = '{NULL,3,3}'
'{5,105}' <@ a
a @> (select null::int[])
a @> '{2}' and v @@ 'w3'
a @> '{1010}' or j ? ''
j ? 'n'
j ? 'd'
j ?| '{k1,k2,NULL}'
j ?& '{n,k1,NULL}'
j ?& '{}'
v @@ 'w1 & x1'
v @@ 'w1:* & !x1:*'
v @@ '!all'
v @@ 'w2 | !all'
v @@ 'all <-> w1'
v @@ '!w1 <-> x5'
v @@@ '(w1:A | w2:B) & (x1 | x2 | x3)'
\.
insert into conditions (c) select format('%s %s %L', col, op, val) from (values
  ('@>', '{"n": 3}'), ('@>', '{"k1": [{"d": 4}, "t2"]}'), ('@>', '{}'), ('@>', '{"k1": {}}'), ('@>', '"n"'), ('@>', '[1.5, [true]]'),
  ('@?', '$.k2[*] ? (@.d == 3 || @ == "t1")'), ('@?', '$.* ? (@.d == 3 && $.n == 4)'), ('@?', '$.none == 1'),
  ('@?', '$.keyvalue() ? (@.key == "k3")'), ('@@', '$.k1.d == 2'), ('@@', '3 == $.**.d'), ('@@', '!($.n == 1)'),
  ('@@', '$.n.type() == "number"'), ('@@', '$[*] == null'), ('@@', 'exists($.k4) && $.n > 10')) o (op, val),
  unnest('{j,p}'::text[]) col order by op, val, col;
create function answer(c text, out rows bigint, out ids bigint, out by_index boolean) language plpgsql as $$
declare plan text;
begin
  execute 'select count(*), sum(id) from g where ' || c into rows, ids;
  execute 'explain (format json) select id from g where ' || c into plan;
  by_index := plan like '%Bitmap Index Scan%';
end $$;
analyze g;
-- The planner chooses it unasked, and the index does the narrowing.
explain (costs off) select id from g where v @@ 'x7';
explain (costs off) select id from g where a @> '{}';
explain (analyze, costs off, timing off, summary off) select id from g where a @> '{0,2400}';
set enable_seqscan = off;
select c, r.* from conditions, answer(c) r order by n;
-- Vacuum removes entries before their places are used again.
delete from g where id % 3 = 0;
update g set (a, j, v) = (select * from made(id + 1)) where id % 10 = 1;
begin;
insert into g (id, a, j, v) select i, m.* from generate_series(1, 50) i, made(i) m;
rollback;
vacuum g;
insert into g (id, a, j, v) select i, m.* from generate_series(3001, 3400) i, made(i) m;
select sum(rows), sum(ids * n) from conditions, answer(c);
reindex index concurrently g_j;
vacuum full g;
select sum(rows), sum(ids * n) from conditions, answer(c);
-- Driven by a join.
explain (costs off) select k, id from (values (1010), (1020), (null)) w (k) left join g on a @> array[k];
select k, id from (values (1010), (1020), (null)) w (k) left join g on a @> array[k] order by 1, 2;
-- Long keys, a partial index over an expression, partitions.
create table t (id int, s text) partition by range (id);
create table t1 partition of t for values from (0) to (3);
create index on t using gin (string_to_array(s, ' ')) where id > 1;
create table t2 partition of t default;
insert into t select i, format('%s%s %1$s', repeat('x', 400), i % 2) from generate_series(1, 6) i;
select id from t where string_to_array(s, ' ') @> array[repeat('x', 400) || 1] and id > 1 order by 1;
-- A prefix with more entries than work_mem holds.
create table wide as select i, array_to_tsvector(array(select 'p' || k from generate_series(i, i + 99) k)) v
  from generate_series(1, 100) i;
create index on wide using gin (v);
set work_mem = 64;
select count(*), (select count(*) from wide where v @@ 'p:* & p190') from wide where v @@ 'p:*';
create unique index on g using gin (a);
create index on g using gin (id);
create index on g using gin (a desc);
create index on g using gin (a) include (id);
create index on g using gin (a) with (fillfactor = 50);
cluster g using g_j;
