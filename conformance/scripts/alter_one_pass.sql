-- One ALTER TABLE rewrites a table once, and verifies its new constraints in one scan.
\pset format unaligned
create table t (id int primary key, v int, gone text);
insert into t select g, g, 'x' || g from generate_series(1, 3) g;
create function report_rewrite() returns event_trigger language plpgsql as
$$ begin raise notice 'rewriting % for reason %', pg_event_trigger_table_rewrite_oid()::regclass, pg_event_trigger_table_rewrite_reason(); end $$;
create event trigger report_rewrite on table_rewrite execute function report_rewrite();
create function seven() returns int volatile language plpgsql as 'begin return 7; end';
alter table t add a int default seven(), add b serial unique, add c int not null default 5, add d int generated always as (a + b + c) stored,
  add e int generated always as identity;
table t;
-- New columns share the rewrite of a change of type, whose USING sees a dropped column.
alter table t alter v type text using gone, drop gone, add f int generated always as (id * 2) stored, add g int default 9, add h serial unique;
table t;
select id from t where b = 2 and h = 2;
-- A change of type without a rewrite of its own.
alter table t alter v type varchar, add i int default seven();
create table parent (k int, v int) partition by list (k);
create table one partition of parent for values in (1);
create table two partition of parent for values in (2);
insert into parent values (1, 1), (2, 2);
alter table parent alter v type bigint, add a int not null default seven(), add b serial, add c int generated always as (k + 1) stored;
table parent;
drop event trigger report_rewrite;
-- What reads a changed column sees its new type and values, and the other way round.
create table u (id int, v text);
insert into u values (1, '10');
alter table u alter v type int using v::int + 1, add w int generated always as (v * 2) stored, add x int default 1 check (x < v);
table u;
-- A foreign key may reference a key of the same statement.
create table tree (n int);
insert into tree values (1), (2);
alter table tree add id serial primary key, add up int default 1 references tree, add z int default seven();
table tree;
alter table tree add same int default seven() unique, add other serial;
alter table tree add missing int default seven() references tree;
-- Constraints.
create table c (id int, v int);
insert into c values (1, 1), (2, null);
create function shown(what text, n int) returns bool language plpgsql as $$ begin raise notice '% check, row %', what, n; return true; end $$;
alter table c add check (shown('first', id)), add check (shown('second', id));
truncate c;
alter table c drop constraint c_id_check, drop constraint c_id_check1;
insert into c values (1, 1), (2, null);
alter table c add constraint late check (id < 2), add constraint early check (id > 1);
alter table c add constraint small check (id < 2), alter v set not null;
alter table c add w int check (v is not null and w is null), alter id set not null;
alter table c add w int default seven() check (w < 7), add check (id > 0);
alter table c add w int not null, add check (id > 0);
-- Constraints of one statement do not prove each other.
\set VERBOSITY sqlstate
alter table c add w int check (v is not null), alter v set not null;
alter table c add check (v is not null), add primary key (v);
\set VERBOSITY default
alter table c add check (id > 0), add check (c is distinct from null), add constraint own check (tableoid <> 0), alter id set not null;
select conname, convalidated from pg_constraint where conrelid = 'c'::regclass order by 1;
