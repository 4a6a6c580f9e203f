-- start: --postgres-version 18
-- NOT NULL constraints have names, and may be NOT VALID or NO INHERIT.
\set SHOW_CONTEXT never
\pset format unaligned
create function rules(pattern text) returns table (of text, name name, definition text, is_local bool, parents int) language sql as $$
  select conrelid::regclass::text collate "C", conname, pg_get_constraintdef(oid), conislocal, coninhcount from pg_constraint
  where conrelid::regclass::text ~ pattern and connamespace = 'public'::regnamespace order by 1, 2 $$;
create table boat (id serial primary key, name text constraint named not null, port text not null no inherit, crew int, not null crew);
create table ferry (crew int constraint manned not null) inherits (boat);
comment on constraint named on boat is 'painted on the bow';
create table model (like boat including comments);
select * from rules('boat|ferry|model');
select obj_description(oid) from pg_constraint where conrelid = 'model'::regclass and conname = 'named';
insert into ferry (name, crew) values ('Ada', 2);
select name from boat where port is null;
alter table boat alter constraint boat_port_not_null inherit;
update ferry set port = 'Kiel';
alter table boat alter constraint boat_port_not_null inherit;
alter table ferry alter name drop not null;
alter table boat drop constraint boat_id_not_null;
alter table boat add constraint again not null name;
alter table boat rename constraint named to christened;
alter table boat alter crew drop not null, alter name type varchar(9), add flag text constraint flagged not null default 'DK';
select * from rules('boat|ferry');
alter table boat drop constraint christened;
alter table ferry no inherit boat;
insert into ferry (port, crew) values ('Oslo', 1);
select * from rules('ferry');
alter table ferry alter flag drop not null, inherit boat;
create table wreck (a int constraint one not null, constraint two not null a);
create table wreck (a int not null no inherit, primary key (a));
-- NULLs that are older than the constraint are found by every plan, and survive a rewrite.
create table trip (day int, miles int) partition by range (day);
create table trip_early partition of trip for values from (0) to (10);
insert into trip values (1, null), (2, 40);
alter table trip add constraint measured not null miles not valid;
create table trip_late partition of trip for values from (10) to (20);
insert into trip values (3, null);
select * from rules('trip');
set constraint_exclusion = on;
select day from trip where miles is null;
select count(miles), count(*), 7 not in (select miles from trip) from trip_early;
alter table trip alter miles type bigint, add noise float8 default random();
vacuum full trip;
alter table trip add primary key (day, miles);
alter table trip validate constraint measured;
alter table trip alter miles set not null;
create table trip_loose (like trip);
alter table trip_loose drop constraint measured, add check (day >= 20 and day < 30);
insert into trip_loose values (null, 1);
alter table trip_loose add not null day not valid, add not null miles;
alter table trip attach partition trip_loose for values from (20) to (30);
update trip set miles = 0 where miles is null;
alter table trip validate constraint measured;
alter table trip add primary key (day, miles);
alter table trip detach partition trip_late;
select * from rules('trip');
create domain depth as int constraint sounded not null;
create table chart (at depth);
alter domain depth drop constraint sounded;
insert into chart values (null);
alter domain depth add not null;
delete from chart;
alter domain depth add not null;
select conname, contype, pg_get_constraintdef(oid) from pg_constraint where contypid = 'depth'::regtype;
insert into chart values (null);
alter domain depth drop not null;
select count(*) from pg_constraint where contypid = 'depth'::regtype;
