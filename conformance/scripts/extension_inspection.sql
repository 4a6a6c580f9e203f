-- The DBA's usual contrib helpers are there: pgstattuple for exact bloat, pg_prewarm to fill a cold cache.
create table crate (id int primary key, note text) with (autovacuum_enabled = off);
insert into crate select g, 'n' || g from generate_series(1, 2000) g;
create extension pgstattuple;
select tuple_count, dead_tuple_count from pgstattuple('crate');
select approx_tuple_count > 0 as counted from pgstattuple_approx('crate');
select avg_leaf_density > 50 as dense from pgstatindex('crate_pkey');
create extension pg_prewarm;
select pg_prewarm('crate') > 0 as warmed;
\pset format unaligned
\pset tuples_only on
begin;
insert into crate select g, 'gone' from generate_series(3001, 3010) g;
rollback;
select tuple_count, dead_tuple_count, table_len = pg_relation_size('crate'), tuple_len + dead_tuple_len + free_space < table_len from pgstattuple('crate');
delete from crate where id > 500;
select tuple_count, dead_tuple_count >= 1500 from pgstattuple('crate');
select tree_level, internal_pages, leaf_pages + 2 = pg_relpages('crate_pkey'), leaf_fragmentation from pgstatindex('crate_pkey');
create index crate_hash on crate using hash (id) where id <= 500;
create index crate_gist on crate using gist (point(id, id)) where id <= 500;
select live_items, tuple_count from pgstathashindex('crate_hash'), pgstattuple('crate_gist');
select pg_prewarm('crate', 'read', 'main', 1, 2), pg_prewarm('crate_pkey') = pg_relpages('crate_pkey');
select pg_prewarm('crate', 'boil');
select pg_prewarm('crate', fork => 'init');
select pg_prewarm(null);
set role pg_monitor;
select tuple_count from pgstattuple('crate');
select pg_prewarm('crate');
reset role;
-- An index whose function has changed lacks its rows.
\set VERBOSITY terse
create extension amcheck;
create function bent(int) returns int immutable language plpgsql as 'begin return $1; end';
create index crate_bent on crate (bent(id));
select bt_index_parent_check('crate_bent', true, true);
create or replace function bent(int) returns int immutable language plpgsql as 'begin return nullif($1, 7); end';
select bt_index_check('crate_bent');
select bt_index_check('crate_bent', true);
select * from verify_heapam('crate', check_toast => true);
