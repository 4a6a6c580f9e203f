-- ANALYZE samples foreign tables, alone and as partitions. The other server is this one.
\set SHOW_CONTEXT never
\pset format unaligned
create extension postgres_fdw;
create server far foreign data wrapper postgres_fdw options (host '127.0.0.1', port :'PORT', dbname :'DBNAME');
create user mapping for current_user server far options (user 'postgres');
create table stored as select i as id, i % 3 as kind, nullif(i % 4, 0)::text as note from generate_series(1, 1000) i;
create foreign table items (gone int, id int, kind int, note text) server far options (table_name 'stored');
alter foreign table items drop gone;
create view statistics as select tablename, attname, inherited, null_frac, n_distinct, correlation::numeric(3, 2)
  from pg_stats where tablename in ('items', 'parent', 'far_part') order by 1, 2;
create function estimate(query text) returns json language plpgsql as $$
declare plan json; begin execute 'explain (format json) ' || query into plan; return plan->0->'Plan'->'Plan Rows'; end $$;
vacuum items;
analyze items;
table statistics;
select estimate('table items'), estimate('select from items where kind = 1'), estimate('select from items where note is null');
-- A small sample still counts all rows.
set default_statistics_target = 1;
analyze items (kind);
reset default_statistics_target;
select reltuples from pg_class where relname = 'items';
drop foreign table items;
create table parent (id int, kind int, note text) partition by range (id);
create table near_part partition of parent for values from (1001) to (maxvalue);
create foreign table far_part partition of parent for values from (1) to (1001) server far options (table_name 'stored');
insert into parent select i, 7 from generate_series(1001, 2000) i;
begin;
analyze parent;
commit;
table statistics;
select relname, reltuples from pg_class where relname in ('parent', 'near_part', 'far_part') order by 1;
delete from stored;
analyze far_part;
select reltuples from pg_class where relname = 'far_part';
-- The owner's user mapping is used.
create role keeper_of_far_part;
alter foreign table far_part owner to keeper_of_far_part;
analyze far_part;
drop table parent;
drop role keeper_of_far_part;
