-- A statement locks each relation when it resolves the name, in the mode that it needs, and analyzes nothing twice.
\pset format unaligned
create table t (a int, b int);
create table u (a int);
create view v as select * from t;
create view above as select * from v;
create view held as select string_agg(relation::regclass || ' ' || mode, ', ' order by relation::regclass::text, mode) as locks
  from pg_locks where pid = pg_backend_pid() and relation::regclass::text in ('t', 'u', 'v', 'above');
begin; update above set a = 1 where a in (select a from u); table held; rollback;
begin; select from t, u for update of t; table held; rollback;
begin; select from (select from above where exists (select from u)) s for share; table held; rollback;
begin; with unread as (select from u) select from t where false; table held; rollback;
begin; create view w as select * from above; table held; rollback;
-- The warning comes once, although the statement waits for a change of its table.
create function hold_until_waited() returns void language plpgsql as $$
begin
  perform tick();
  call await(null, 1);
end $$;
\! psql -Xq -c "alter table u add z int default 7; insert into u values (1); select hold_until_waited()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY sqlstate
with first as (select null::time(9)) select a from first, u;
\! psql -Xq -c "alter table u add y int; select hold_until_waited()" >/dev/null 2>&1 &
call await(2);
with first as (select null::time(9)) select z, y from first, u;
-- A transaction that has changed the catalogs does not analyze twice either.
begin;
create table own ();
select null::time(9) from u;
rollback;
-- The name is looked up again after the wait, even if its schema has been replaced.
create schema s;
create table s.swapped as select 'old' as which;
set search_path = s, public;
\! psql -Xq -c "drop schema s cascade; create schema s; create table s.swapped as select 'new' as replaced; select hold_until_waited()" >/dev/null 2>&1 &
call await(3);
select replaced from swapped;
