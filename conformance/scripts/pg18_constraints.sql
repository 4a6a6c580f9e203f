-- start: --postgres-version 18
-- Constraints that are NOT ENFORCED or temporal.
\set SHOW_CONTEXT never
\pset format unaligned
create function rules(pattern text) returns table (of text, name name, definition text, is_local bool, parents int) language sql as $$
  select conrelid::regclass::text collate "C", conname, pg_get_constraintdef(oid), conislocal, coninhcount from pg_constraint
  where conrelid::regclass::text ~ pattern and connamespace = 'public'::regnamespace order by 1, 2 $$;
create table shop (id int primary key) partition by list (id);
create table shop_one partition of shop for values in (1);
create table sale (shop int constraint made_in references shop not enforced, total int check (total > 0) not enforced) partition by range (total);
create table sale_any partition of sale default;
create table shop_two partition of shop for values in (2);
insert into sale values (2, -5);
set constraint_exclusion = on;
select * from sale where total < 0;
select * from rules('sale');
alter table sale validate constraint made_in;
alter table sale alter constraint sale_total_check enforced;
alter table sale alter constraint made_in enforced;
insert into shop values (2);
alter table sale alter constraint made_in enforced;
delete from shop;
insert into sale values (1, 1);
select * from rules('sale');
alter table sale alter constraint made_in not enforced;
delete from shop;
alter table sale drop constraint made_in, add constraint made_in foreign key (shop) references shop on delete restrict not valid;
alter table sale validate constraint made_in;
insert into shop values (2);
alter table sale validate constraint made_in;
delete from shop;
\echo :SQLSTATE
select * from rules('sale');
create extension btree_gist;
create table lease (flat int, weeks int4range, primary key (flat, weeks without overlaps)) partition by hash (flat);
create table lease_all partition of lease for values with (modulus 1, remainder 0);
insert into lease values (1, '[1,10)'), (1, '[10,20)'), (1, '[25,30)'), (2, '[1,30)');
insert into lease values (1, '[19,21)');
insert into lease values (1, '[19,21)') on conflict do nothing;
insert into lease values (1, 'empty');
create table stay (flat int, weeks int4range);
insert into stay values (1, '[15,27)'), (null, '[1,2)');
alter table stay add foreign key (flat, period weeks) references lease;
update stay set weeks = '[5,15)';
alter table stay add foreign key (flat, weeks) references lease;
alter table stay add foreign key (flat, period weeks) references lease on delete cascade;
alter table stay add foreign key (flat, period weeks) references lease deferrable;
insert into stay values (1, '[19,26)');
insert into stay values (1, 'empty');
update lease set weeks = '[10,15)' where weeks = '[10,20)';
update lease set weeks = '[10,14)' where weeks = '[10,15)';
begin;
set constraints all deferred;
delete from lease where flat = 1;
insert into lease values (1, '[5,7)'), (1, '[7,15)');
commit;
alter table lease alter weeks type int4range using weeks + weeks;
create table lease_copy (like lease including all);
select * from rules('lease|stay');
create table post (name text, boss text, held int4multirange, unique (name, held without overlaps),
  foreign key (boss, period held) references post (name, period held));
insert into post values ('chief', null, '{[1,5),[7,9)}'), ('aide', 'chief', '{[2,3),[7,8)}');
insert into post values ('clerk', 'chief', '{[4,8)}');
delete from post where boss is null;
create table booking (room int, hours int4range, exclude using gist (room with =, hours with &&)) partition by list (room);
create table booking_one partition of booking for values in (1);
insert into booking values (1, '[8,10)'), (1, '[9,11)');
alter table booking add exclude using gist (room with <>);
alter table booking add exclude using gist (hours with &&);
