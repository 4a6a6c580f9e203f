-- Each statement runs often enough to keep its execution, and then something changes under it.
\set VERBOSITY terse \pset format unaligned \pset tuples_only on \pset null NULL
create extension dblink;
select dblink_connect('other', format('host=127.0.0.1 port=%s dbname=%s user=postgres', current_setting('port'), current_database()));
set plan_cache_mode = force_generic_plan; set enable_seqscan = off;
create table item (id int, body text); create index on item (id);
prepare put(int) as insert into item values ($1, 'x');
prepare got(int) as select count(*), sum(id) from item where id >= $1;
\set warm 'execute put(1); execute got(0); execute put(2); execute got(2); execute put(3); execute got(0);'
:warm
-- New storage, in and after a subtransaction.
begin; savepoint s; truncate item;
:warm
truncate item;
:warm
rollback to s;
:warm
rollback;
:warm
-- New storage that the lock has waited for.
select dblink_exec('other', 'begin; truncate item; insert into item values (100)');
select dblink_send_query('other', $$do 'begin
  while not exists (select from pg_locks where relation = ''item''::regclass and not granted
    and database = (select oid from pg_database where datname = current_database())) loop perform pg_sleep(0.01); end loop;
end'; commit$$);
execute put(50); execute got(0);
:warm
-- Locks are taken again after a savepoint has released them, and READ ONLY is asked each time.
begin; savepoint s; execute put(4); rollback to s;
select count(*) from pg_locks where relation = 'item'::regclass and pid = pg_backend_pid();
execute put(4);
select mode from pg_locks where relation = 'item'::regclass and pid = pg_backend_pid();
set transaction read only; execute put(5); rollback;
-- A table that every commit empties.
create temp table scratch (id int primary key) on commit delete rows;
do $$ begin
  for round in 1..3 loop
    for n in 1..4 loop insert into scratch values (n); end loop;
    raise notice '%', (select sum(id) from scratch where id >= round);
    commit;
  end loop;
end $$;
-- A materialized view that loses its rows.
create materialized view copied as select 1 as one;
prepare seen as table copied;
execute seen; execute seen; execute seen;
refresh materialized view copied with no data; execute seen;
refresh materialized view copied; execute seen;
-- Actions of a foreign key, level after level by one plan, and after one has failed.
create table tree (id int primary key, parent int references tree on delete cascade); create index on tree (parent);
create table pinned (id int references tree);
insert into tree select g, nullif(g / 2, 0) from generate_series(1, 63) g; insert into pinned values (50);
delete from tree where id = 4; select count(*) from tree;
delete from tree where id = 3; select count(*) from tree;
delete from pinned; vacuum full tree;
begin isolation level repeatable read; delete from tree where id = 6; commit;
insert into tree values (200, 63); insert into tree values (201, 50);
delete from tree where id = 3; select count(*) from tree;
select dblink_disconnect('other');
