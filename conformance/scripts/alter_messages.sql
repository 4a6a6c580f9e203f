-- Which message a change of a table gets, where it points, and what it locks.
\pset format unaligned
create table grid (x int, y int) partition by range (x, y);
create table cell partition of grid for values from (1, 1) to (1, 9);
create table other partition of grid for values from (1, 5) to (2, 0);
create table other partition of grid for values from (1, 1) to (2, 0);
create table other partition of grid for values from (0, 0) to (1, 2);
create table other partition of grid for values from (4, 4) to (4, 3);
create table other (x int) partition by list (('word'));
create table pg_catalog.other (x int);
create table elder (x int constraint once unique, y int constraint positive check (y > 0));
alter table elder add constraint once unique (y);
alter table elder inherit cell;
create table younger (constraint positive check (y > 0)) inherits (elder);
alter table elder alter y type bigint;
alter table elder alter y type text using elder::text;
begin;
alter index younger rename to junior;
select mode from pg_locks where relation = 'junior'::regclass;
commit;
