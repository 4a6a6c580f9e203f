-- start: -c wal_level=logical
-- A subscription fires row triggers, but no statement triggers or rules. The statements of its row triggers fire both.
\pset format unaligned
\set home :DBNAME
create database publisher;
\c publisher
create table t (id int primary key, n int);
create publication p for table t;
select from pg_create_logical_replication_slot('s', 'pgoutput');
insert into t values (1, 0), (2, 0);
update t set n = 1 where id = 1;
delete from t where id = 2;
insert into t values (3, 0);
\c :home
create table t (id int primary key, n int);
create table passed_on (id int);
create table fired (what text);
create function note() returns trigger language plpgsql as 'begin insert into public.fired values (tg_name); return null; end';
create function pass_on() returns trigger language plpgsql as 'begin insert into public.passed_on values (1); return null; end';
create trigger before_statement before insert or update or delete on t execute function note();
create trigger after_statement after insert or update or delete on t execute function note();
create trigger each_row after insert or update or delete on t for each row execute function pass_on();
create trigger inner_statement after insert on passed_on execute function note();
create rule outer_rule as on update to t do also insert into fired values ('outer_rule');
create rule inner_rule as on insert to passed_on do also insert into fired values ('inner_rule');
alter table t enable always trigger before_statement, enable always trigger after_statement, enable always trigger each_row,
  enable always rule outer_rule;
alter table passed_on enable always trigger inner_statement, enable always rule inner_rule;
select format('host=127.0.0.1 port=%s user=postgres dbname=publisher', :PORT) as publisher \gset
create subscription s connection :'publisher' publication p with (create_slot = false, copy_data = false);
set statement_timeout = '1min';
do $$ begin while not exists (select from t where id = 3) loop commit; end loop; end $$;
table t order by id;
select what, count(*) from fired group by 1 order by 1;
set client_min_messages = warning;
drop subscription s;
