-- Transforms, refint, the triggers of deferrable keys, access methods, and other rarely used parts of the catalogs.
\pset format unaligned
create role visitor;
create function taken(internal) returns date language internal immutable as 'date_recv';
create transform for date language plpgsql (from sql with function taken(internal));
create transform for date language plpgsql (to sql with function taken(internal), to sql with function taken(internal));
create transform for date language plpgsql (to sql with function taken(internal));
create transform for date language plpgsql (to sql with function taken(internal));
comment on transform for date language plpgsql is 'days';
select trftosql, obj_description(oid), pg_identify_object(tableoid, oid, 0) from pg_transform;
drop function taken;
create or replace transform for date language plpgsql (to sql with function date_recv(internal));
drop function taken;
set role visitor;
drop transform for date language plpgsql;
create transform for date language sql (to sql with function date_recv(internal));
reset role;
create function day() returns date transform for type date language sql as 'select null::date';
create procedure day() transform for type date[] language plpgsql as 'begin end';
\sf day
drop procedure day;
drop transform for date language plpgsql;
drop transform if exists for date language plpgsql;

create function check_primary_key() returns trigger language c as '$libdir/refint';
create function check_foreign_key() returns trigger language c as '$libdir/refint';
create table shelf as select generate_series(1, 3) as id;
create table book (shelf int);
create trigger placed before insert on book for each row execute function check_primary_key(shelf, shelf, id);
insert into book values (1), (1), (2), (null);
insert into book values (4);
create trigger kept before update on shelf for each row execute function check_foreign_key(1, 'restrict', id, book, shelf);
update shelf set id = id;
update shelf set id = 5 where id = 1;
create trigger cleared before delete on shelf for each row execute function check_foreign_key(1, setnull, id, book, shelf);
grant all on shelf to visitor;
set role visitor;
delete from shelf where id = 1;
reset role;
delete from shelf where id = 1;
select count(*), count(shelf) from book;
create table aisle as select generate_series(1, 4) as id, 'a' as side;
create table sign as table aisle;
create trigger moved before update on aisle for each row execute function check_foreign_key(1, cascade, id, side, sign, id, side);
create trigger gone before delete on aisle for each row execute function check_foreign_key(1, cascade, id, side, sign, id, side);
delete from aisle where id = 1;
set client_min_messages = warning;
update aisle set id = 7, side = 'b' where id = 2;
reset client_min_messages;
table sign order by id;

create table seat (n int primary key deferrable, m int, exclude (m with =) initially deferred);
select rtrim(tgname, '0123456789'), tgfoid::regproc, tgtype, tgconstrindid::regclass, tginitdeferred
  from pg_trigger where tgrelid = 'seat'::regclass order by 1;
reindex index concurrently seat_pkey;
alter table seat alter n type bigint, alter m type bigint;
insert into seat values (1, 1), (1, 2);
alter table seat disable trigger all;
insert into seat values (1, 1), (1, 1);
alter table seat enable trigger all;
insert into seat values (2, 1);
alter table seat drop constraint seat_pkey, drop m;
select count(*) from pg_trigger where tgrelid = 'seat'::regclass;

create access method pile type table handler heap_tableam_handler;
create function tell() returns event_trigger language plpgsql as $$ begin raise notice '%', pg_event_trigger_table_rewrite_reason(); end $$;
create event trigger tell on table_rewrite execute function tell();
alter table shelf add unique (id), add width int default 80;
alter table shelf set access method heap;
alter table shelf set access method pile;
set enable_seqscan = off;
select * from shelf where id = 3;

create table bare (n int);
reindex table concurrently bare;
create operator class seeded for type int using hash as operator 1 =, function 2 hashint4extended(int, bigint);
select amvalidate(oid) from pg_opclass where opcname = 'seeded';
alter role visitor reset nothing;
begin;
update pg_database set datacl = '{=T/postgres}' where datname = current_database();
select has_database_privilege('visitor', current_database(), 'connect');
rollback;
select pg_stat_reset_single_table_counters('pg_shdescription'::regclass);
select stats_reset is not null from pg_stat_database where datid = 0;
drop table shelf;
drop role visitor;

set allow_in_place_tablespaces = on;
create tablespace attic location '';
create database lodger tablespace attic;
drop tablespace attic;
\set home :DBNAME
\c lodger
create table here () tablespace attic;
create table there () tablespace pg_default;
select relname, reltablespace from pg_class where relname in ('here', 'there') order by 1;
drop table there;
alter database lodger set tablespace pg_default;
\c :home
alter database lodger set tablespace pg_global;
alter database lodger set tablespace pg_default;
drop tablespace attic;
drop database lodger;
