-- What cannot be done to temporary relations, or with events pending.
\set SHOW_CONTEXT never
\pset format unaligned
create materialized view pg_temp.m as select 1;
set search_path = pg_temp;
create materialized view m as select 1 with no data;
reset search_path;
create temp materialized view m as select 1;
create unlogged materialized view m as select 1;
-- No drop loses a table's deferred events.
create function fired() returns trigger language plpgsql as $$ begin raise notice 'fired'; return null; end $$;
create schema shop;
create temp table mine (a int);
create table shop.parent (a int) partition by list (a);
create table shop.member partition of shop.parent default;
create constraint trigger later after insert on mine initially deferred for each row execute function fired();
create constraint trigger later after insert on shop.parent initially deferred for each row execute function fired();
set client_min_messages = warning;
\set ON_ERROR_ROLLBACK on
begin;
insert into mine values (1);
insert into shop.parent values (1);
discard temp;
drop table shop.parent;
drop schema shop cascade;
reset client_min_messages;
set constraints all immediate;
discard temp;
drop table shop.parent;
commit;
-- ALTER TABLE does not reach another session's temporary child, except to rename.
create extension dblink;
create table parent (a int constraint positive check (a > 0), b int, g int generated always as (a + 1) stored);
select dblink_connect(format('host=127.0.0.1 user=postgres port=%s dbname=%s', :'PORT', :'DBNAME'));
select dblink_exec('create temp table child () inherits (parent)');
alter table parent add c int;
alter table parent drop b;
alter table only parent drop b;
alter table parent alter b set default 1;
alter table parent alter b set not null;
alter table parent alter b type bigint;
alter table parent alter b set statistics 10;
alter table parent alter b set storage plain;
alter table parent alter g drop expression;
alter table parent add check (b > 0) not valid;
alter table parent drop constraint positive;
alter table parent add primary key (a);
alter table parent add check (b > 0) no inherit;
alter table parent add unique (a);
alter table parent rename constraint positive to above_zero;
alter table parent rename b to c;
alter table only parent alter c set default 1;
select dblink_exec('insert into child (a, c) values (0, 1)');
