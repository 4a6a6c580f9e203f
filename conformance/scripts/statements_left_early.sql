-- A statement makes all its changes, checks its keys and fires its triggers, however few of its rows are read.
\pset format unaligned
\pset tuples_only on
\set VERBOSITY terse
create table customer (id int primary key);
insert into customer values (1);
create table invoice (id int, customer int references customer, number int unique deferrable);
create table history (what text);
create function note() returns trigger language plpgsql as $$ begin insert into history values (tg_level); return null; end $$;
create trigger each_row after insert on invoice for each row execute function note();
create trigger once after insert on invoice execute function note();
create view billing as table invoice;
create rule billed as on insert to billing do instead insert into invoice values (new.*) returning *;
create table statements (name text, query text);
insert into statements values
  ('with', 'with made as (insert into invoice select g, %s, g * %s from generate_series(1, 70) g returning id) select id from made'),
  ('unread with', 'with made as (insert into invoice select g, %s, g * %s from generate_series(1, 70) g) select generate_series(1, 70)'),
  ('returning', 'insert into invoice select g, %s, g * %s from generate_series(1, 70) g returning id'),
  ('rule', 'insert into billing select g, %s, g * %s from generate_series(1, 70) g returning id');
create table readers (name text, body text);
insert into readers values
  ('exit', 'for n in %s loop exit; end loop'),
  ('return', 'for n in %s loop return; end loop'),
  ('outer exit', '<<outside>> loop for n in execute %L loop exit outside; end loop; end loop'),
  ('cursor loop', 'declare b cursor for %s; begin for r in b loop exit; end loop; end'),
  ('fetch', 'open c for %s; fetch c into n; close c'),
  ('move 0', 'open c for execute %L; move forward 0 in c; close c'),
  ('no fetch', 'open c for %s; close c'),
  ('execute into', 'execute %L into n'),
  ('sql function', 'create function first_row() returns int language sql as %L; n := first_row()');
-- The rows and the triggers' calls that a body leaves, or its error.
create function outcome(body text) returns text language plpgsql as $$
begin
  execute format('do %L', 'declare n int; c refcursor; begin ' || body || '; end');
  raise '%/%', (select count(*) from invoice), (select count(*) from history);
exception when raise_exception then return sqlerrm; when others then return sqlstate;
end $$;
select r.name, s.name, outcome(format(body, format(query, 1, 1))), outcome(format(body, format(query, 9, 1))),
       outcome(format(body, format(query, 1, 0)))
from readers r, statements s order by 1, 2;
-- SELECT INTO computes one row of the query, and all of the WITH.
create sequence calls;
select outcome($$with made as (insert into invoice select g, 1, g from generate_series(1, 5) g returning id)
                 select nextval('calls') into n from made$$);
select currval('calls');
select outcome('with made as (insert into invoice values (1, 1, 1), (2, 9, 2) returning id) select id into n from made');
-- All changes are made before the body runs, so the tables are free.
create table staging as select generate_series(1, 2) id;
select outcome(format('for n in with made as (insert into invoice select id, 1, id from staging returning id) table made loop %s; exit; end loop', command))
from unnest('{"raise ''%'', (select count(*) from history)", truncate staging, drop table staging, truncate invoice, reindex table invoice}'::text[]) command;
-- A cursor's change sees the rows as they are at the first fetch, and frees its tables then.
select outcome('open c for insert into invoice select id, 1, id from staging returning id; insert into staging values (3); fetch c into n; drop table staging');
-- An error in the body undoes the changes. What comes afterwards commits.
do $$
declare n int;
begin
  begin
    for n in with made as (insert into invoice values (1, 1, 1), (2, 1, 2) returning id) table made loop raise 'out'; end loop;
  exception when others then null;
  end;
  for n in with made as (insert into invoice values (3, 1, 3), (4, 1, 4) returning id) table made loop
    begin raise 'in'; exception when others then exit; end;
  end loop;
end $$;
select id from invoice order by id;
-- A loop outlives the rollback in a procedure, however the call is spelled.
create procedure undo() language plpgsql as 'begin rollback; end';
do $$ declare n int; begin for n in select id from invoice order by id loop call"undo"(); raise notice '%', n; end loop; end $$;
-- A held cursor that has failed goes with its transaction.
begin;
declare broken cursor with hold for select 1 / (g - 2) from generate_series(1, 3) g;
savepoint s;
fetch all broken;
rollback to s;
commit;
select count(*) from pg_cursors;
-- A statement with INTO ends, and sets FOUND, before its rows are counted.
create table linked (id int primary key, next int references linked);
do $$ declare n int; begin insert into linked values (1, 9), (2, 9) returning id into n;
exception when others then raise notice '%', sqlstate; end $$;
do $$ declare n int; begin select g into strict n from generate_series(1, 3) g;
exception when too_many_rows then raise notice 'found: %', found; end $$;
