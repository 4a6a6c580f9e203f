-- HNSW and IVFFlat. The output is that of pgvector 0.8.1.
\pset format unaligned
\pset tuples_only on
create extension vector;
create function spot(seed int) returns vector language sql immutable as
  $$ select array_agg(hashint4(seed * 8 + i) / 2e9)::vector from generate_series(0, 5) i $$;
create table t (id int, v vector(6));
insert into t select i, spot(i) from generate_series(1, 400) i;
insert into t values (0, null), (-1, '[0,0,0,0,0,0]');
set enable_seqscan = off;
set ivfflat.probes = 4;
-- Whether an index is used, keeps the order, and finds most of the ten nearest.
create function judge(op text, out indexed bool, out ordered bool, out most bool) language plpgsql as $$
declare
  query text := format($q$select bool_and(found = array(select unnest(found) order by 1)), avg((select count(*) from unnest(found) d where d <= tenth)) > 8.5
    from (select array(select v %1$s q from t order by 1 limit 10) found, (select (v %1$s q) + 0 from t order by 1 offset 9 limit 1) tenth
      from generate_series(-20, -1) i, spot(i) q offset 0) s$q$, op);
  plan json;
begin
  execute 'explain (format json) ' || query into plan;
  indexed := plan::text like '%Order By%';
  execute query into ordered, most;
end $$;
select format('create index i on t using %s (v vector_%s_ops) with (%s)', method, class, options), format('select * from judge(%L)', op), 'drop index i'
from (values ('hnsw', 'm = 8, ef_construction = 24'), ('ivfflat', 'lists = 8')) m(method, options),
  (values ('l2', '<->'), ('ip', '<#>'), ('cosine', '<=>'), ('l1', '<+>')) c(class, op) where (method, class) <> ('ivfflat', 'l1') order by 1 \gexec
create index concurrently graph on t using hnsw (v vector_l2_ops) with (m = 8, ef_construction = 24);
create index concurrently lists on t using ivfflat (v vector_cosine_ops) with (lists = 8);
select indexdef from pg_indexes where tablename = 't' order by 1;
explain (costs off) select id from t where id > 5 order by v <-> '[1,0,0,0,0,0]' limit 3;
select count(*), count(v) from t;
select id from t where v is null;
select id from t order by v <-> spot(7) desc limit 2;
select id from t order by v <-> '[1]' limit 1;
select count(*) from (select from t order by v <-> (select null::vector) limit 3) s;
-- Places of deleted rows are used again.
delete from t where id % 2 = 1;
vacuum t;
insert into t select i, spot(i) from generate_series(1001, 1200) i;
insert into t values (2001, spot(2)), (2002, spot(3));
update t set v = spot(9999) where id = 4;
select * from judge('<->') a, judge('<=>') b;
select array(select id from (select id from t order by spot(2) <-> v limit 2) s order by 1), (select id from t order by v <-> spot(3) limit 1),
  (select id from t order by v <=> spot(9999) limit 1);
set hnsw.iterative_scan = strict_order;
select count(distinct id) from (select id from t where id % 10 = 0 order by v <-> spot(1) limit 25) s;
set ivfflat.probes = 8;
select count(*), count(distinct id) from (select id from t order by v <=> spot(1) limit 1000) s;
vacuum full t;
select * from judge('<->') a, judge('<=>') b;
-- Vectors of several pieces, in indexes that began empty.
set client_min_messages = warning;
create table wide (id int, v vector(1536), free vector, huge vector(2001));
create index on wide using hnsw (v vector_l1_ops);
create index on wide using ivfflat (v) with (lists = 1);
select id from wide order by v <+> array_fill(0, '{1536}')::vector limit 1;
insert into wide select i, array_fill(1, '{1535}') || i from generate_series(1, 50) i;
select array(select id from wide order by v <+> q limit 3), array(select id from wide order by v <-> q limit 3) from (select (array_fill(1.0, '{1535}') || 20.3)::vector q) s;
create index on wide using hnsw (free vector_l2_ops);
create index on wide using hnsw (huge vector_l2_ops);
create index on wide using hnsw ((free::vector(2)) vector_l2_ops) where id > 0;
create index on wide using hnsw (v vector_l2_ops) with (m = 1);
create index on wide using hnsw (v vector_l2_ops) with (m = 40);
create unique index on wide using ivfflat (v);
drop extension vector cascade;
select count(*) from pg_am where amname in ('hnsw', 'ivfflat');
