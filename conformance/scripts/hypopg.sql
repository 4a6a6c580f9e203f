-- The original extension lacks some of these checks and estimates other sizes, so this output is Redoubt's own.
\pset tuples_only on
\pset format unaligned
\pset null (null)
create extension hypopg;
create extension bloom;
create table t as select n as id, 'line ' || n as val, n % 100 as k from generate_series(1, 10000) n;
vacuum analyze t;
create function scans(query text) returns setof text language plpgsql as $$
declare line text;
begin
  for line in execute 'explain (costs off) ' || query loop
    if line ~ 'Scan' then return next ltrim(line, ' ->'); end if;
  end loop;
end $$;

-- Definitions.
select * from hypopg_create_index('create index on t (id); select 1;
  create unique index ignored on t (lower(val) desc, k nulls first) include (id) with (fillfactor = 50) where k > 2');
select indexrelid, innatts, indisunique, indkey, indcollation, indclass, amid, pg_get_expr(indexprs, indrelid),
  pg_get_expr(indpred, indrelid), hypopg_get_indexdef(indexrelid) from hypopg();
select * from hypopg_list_indexes;
select hypopg_create_index('create index on t using gin (id)');
select hypopg_create_index('create index on t (nope)');
select hypopg_create_index('create index on t (ctid)');
select hypopg_create_index('create index on t ((random()))');
select hypopg_create_index('create index on t (');
select hypopg_create_index('create index on hypopg_list_indexes (am_name)');
select hypopg_get_indexdef(1), hypopg_drop_index(1), hypopg_hide_index('t'::regclass), hypopg_unhide_index(1);
select hypopg_relation_size(1);

-- Only EXPLAIN without ANALYZE uses them.
select scans('select * from t where id = 1');
select scans($$select id from t where lower(val) = 'line 7' and k > 5$$);
select scans('update t set k = 0 where id = 1');
select scans('declare c cursor for select * from t order by id');
select scans('create table u as select * from t where id = 1');
explain (analyze, costs off, timing off, summary off) select * from t where id = 1;
select val from t where id = 1;
set hypopg.enabled = off;
select scans('select * from t where id = 1');
reset hypopg.enabled;
prepare find(int) as select val from t where id = $1;
set plan_cache_mode = force_generic_plan;
explain (costs off) execute find(2);
execute find(2);
explain (costs off) execute find(3);
execute find(3);
reset plan_cache_mode;
explain (costs off) execute find(4);
begin read only;
select hypopg_reset();
select indexname from hypopg_create_index('create unique index on t (k)');
rollback;
select scans('select a.id from t a left join t b on b.k = a.id');
select count(*) from t a left join t b on b.k = a.id;
insert into t values (0, '', 0) on conflict (k) do nothing;
select hypopg_reset();

-- Each method, and its size beside that of the real index.
do $$
declare body text; assumed oid; ratio numeric;
begin
  foreach body in array array['(id)', '(k)', '(val)', '(lower(val), id)', '(id) include (val)', '(id) where k < 30',
    '(id) with (fillfactor = 40)', 'using hash (val)', 'using brin (id)', 'using bloom (id, k)'] loop
    assumed := indexrelid from hypopg_create_index('create index on t ' || body);
    execute 'create index built on t ' || body;
    ratio := hypopg_relation_size(assumed)::numeric / pg_relation_size('built');
    if ratio not between 0.75 and 1.34 then raise warning '%: %', body, round(ratio, 2); end if;
    drop index built;
    perform hypopg_drop_index(assumed);
  end loop;
end $$;
select indexname from hypopg_create_index('create index on t using hash (val); create index on t using brin (id) with (pages_per_range = 2)');
select scans($$select * from t where val = 'line 1'$$);
select scans('select * from t where id between 10 and 20');
select hypopg_reset();
select indexname from hypopg_create_index('create index on t using bloom (id, k)');
set enable_seqscan = off;
select scans('select * from t where k = 1 and id = 1');
reset enable_seqscan;
select hypopg_reset();

-- Hiding.
create unique index real_id on t (id);
select hypopg_hide_index('real_id'::regclass), hypopg_hide_index('real_id'::regclass);
select scans('select * from t where id = 1');
explain (analyze, costs off, timing off, summary off) select * from t where id = 1;
explain (costs off) insert into t values (1) on conflict (id) do nothing;
select hypopg_hide_index(indexrelid) from hypopg_create_index('create index on t (id, k)');
select scans('select * from t where id = 1');
select index_name, schema_name, table_name, am_name, is_hypo from hypopg_hidden_indexes;
select hypopg_reset();
select indexid::regclass from hypopg_hidden_indexes();
select hypopg_unhide_all_indexes();
select scans('select * from t where id = 1');
select hypopg_hide_index('real_id'::regclass);
drop index real_id;
select count(*) from hypopg_hidden_indexes();

-- Partitions, whose columns may have other numbers. Pruning must not run a hypothetical index scan.
create table p (a int, b text) partition by range (a);
create table p1 partition of p for values from (0) to (3000);
create table p2 (gone int, b text, a int);
alter table p2 drop gone;
alter table p attach partition p2 for values from (3000) to (6000);
insert into p select n, 'B' || n from generate_series(0, 5999) n;
analyze p;
select hypopg_create_index('create unique index on p (b)');
select indexname, hypopg_relation_size(indexrelid) > 0 from hypopg_create_index('create index on only p (a);
  create index on p (lower(b)) where a > 0; create index on t (id)');
select scans($$select * from p where lower(b) = 'b1' and a > 0$$);
select scans('select * from p where a = (select k from t where id = 1)');
create function while_planning(int) returns int immutable language plpgsql as 'begin return (select k from t where id = $1); end';
select scans('select * from p where a = while_planning(105)');
select while_planning(106);
select hypopg_reset();
create index real_a on p (a);
select hypopg_hide_index('real_a'::regclass);
select scans('select * from p where a in (1, 4000)');

-- Objects that change.
create function twice(int) returns int immutable language plpgsql as 'begin return 2 * $1; end';
select count(*) from hypopg_create_index('create index on t (id); create index on t (val); create index on t (twice(id));
  create index on t (id) where k = 1; create index on p (b)');
alter table t rename id to renamed;
select scans('select * from t where twice(renamed) = 2');
begin;
alter table t drop k, alter val type varchar;
drop function twice;
drop table p;
select table_name, hypopg_get_indexdef(indexrelid), hypopg_relation_size(indexrelid) > 0 from hypopg_list_indexes;
select scans($$select * from t where val = 'line 1'$$);
rollback;
select count(hypopg_get_indexdef(indexrelid)) from hypopg();
select hypopg_reset();
set hypopg.use_real_oids = on;
select indexrelid >= 16384, hypopg_drop_index(indexrelid) from hypopg_create_index('create index on t (k)');
reset hypopg.use_real_oids;

-- Privileges.
create role guest;
grant select (renamed) on t to guest;
revoke execute on function while_planning from public;
create function report() returns int immutable language plpgsql as $$begin raise notice 'run by %', current_user; return 1; end$$;
create function owners_scans(query text) returns setof text security definer language sql as 'select scans(query)';
set role guest;
select hypopg_create_index('create index on t (renamed) where k = 1');
select hypopg_create_index('create index on t (renamed) where renamed > while_planning(1)');
select indexname from hypopg_create_index('create index on t ((renamed + report()))');
select owners_scans('select renamed from t where renamed + 1 = 2');
reset role;
select hypopg_reset();
select indexname from hypopg_create_index('create index on t (renamed)');
alter table t enable row level security;
set role guest;
select hypopg_relation_size(indexrelid) from hypopg();
reset role;

-- Other sessions have their own.
\connect
select count(*) from hypopg();
select scans('select * from t where renamed = 1');
