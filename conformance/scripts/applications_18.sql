-- start: --postgres-version 18 -c wal_level=logical
\set ECHO none
\ir application_habits.sql
\ir call_privileges.sql
\set ECHO all

-- The type json is named without quotes by format_type, information_schema and \d.
create table parcels (label json, scans json[]);
select attname, format_type(atttypid, atttypmod) from pg_attribute where attrelid = 'parcels'::regclass and attnum > 0 order by attnum;
select column_name from information_schema.columns where table_name = 'parcels' and data_type = 'json';
select format_type('json'::regtype, null) = 'json'::regtype::text as one_name;

-- With wal_level = logical: a publication that does not exist yet is skipped, and the slot goes on with the others.
create table beats (n int primary key);
select 'made' from pg_create_logical_replication_slot('beats_slot', 'pgoutput', true);
insert into beats values (1);
create publication beats_out for table beats;
insert into beats values (2);
set client_min_messages = error;
select chr(get_byte(data, 0)) as message
from pg_logical_slot_peek_binary_changes('beats_slot', null, null, 'proto_version', '1', 'publication_names', 'beats_out');
select chr(get_byte(data, 0)) as message
from pg_logical_slot_peek_binary_changes('beats_slot', null, null, 'proto_version', '1', 'publication_names', 'beats_out,not_yet');
select pg_drop_replication_slot('beats_slot');

-- Reading a virtual column needs EXECUTE on the functions of its expression.
create role apps_virtual_reader;
create table t (s text, digest text generated always as (md5(s)) virtual);
insert into t values ('a');
grant select, insert on t to apps_virtual_reader;
revoke execute on function md5(text) from public;
set role apps_virtual_reader;
select s from t;
select digest from t;
select t from t;
select s from t where digest > '';
select s from (table t) whole;
insert into t values ('b');
insert into t values ('c') returning digest;
reset role;
alter table t alter digest set not null;
set role apps_virtual_reader;
insert into t values ('d');
reset role;
drop table t;
drop role apps_virtual_reader;

-- Every way of giving an object away, to a role that the owner cannot become, and to one that cannot create it.
create role apps_giver;
create role apps_unsettable;
create role apps_powerless;
grant apps_unsettable to apps_giver with set false;
grant apps_powerless to apps_giver;
create foreign data wrapper wrapper;
grant usage on foreign data wrapper wrapper to apps_giver, apps_unsettable;
grant create on schema public to apps_giver, apps_unsettable;
grant create on database :"DBNAME" to apps_giver, apps_unsettable;
create function give(object text, definition text, command text) returns text language plpgsql as $$
begin
  execute case when definition ~ '^select' then definition else concat_ws(' ', 'create', split_part(object, ' (', 1), definition) end;
  execute format('alter %s owner to apps_giver', object);
  set local role apps_giver;
  execute format(command, object);
  raise 'given';
exception when others then return replace(sqlerrm, current_database(), 'this');
end $$;
select object, receiver, give(object, definition, 'alter %s owner to ' || receiver), give(object, definition, 'reassign owned by apps_giver to ' || receiver)
from (values ('table x', '()'), ('view x', 'as select'), ('materialized view x', 'as select'), ('sequence x', ''), ('schema x', ''),
  ('type x', 'as enum ()'), ('type x', 'as (a int)'), ('domain x', 'int'), ('function x()', 'returns int security definer return 1'),
  ('procedure x()', 'begin atomic end'), ('aggregate x(int)', '(sfunc = int4pl, stype = int)'), ('collation x', 'from "C"'),
  ('operator ### (int, int)', '(function = int4pl, leftarg = int, rightarg = int)'), ('operator family x using hash', ''),
  ('conversion x', $$for 'LATIN1' to 'UTF8' from iso8859_1_to_utf8$$), ('statistics x', 'on a, b from trips'),
  ('text search dictionary x', '(template = simple)'), ('text search configuration x', '(copy = simple)'),
  ('language x', 'handler plpgsql_call_handler'), ('server x', 'foreign data wrapper wrapper'), ('publication x', ''),
  ('large object 77', 'select lo_create(77)')) objects (object, definition), unnest('{apps_unsettable,apps_powerless}'::text[]) receiver
order by 1, 2;
drop owned by apps_giver, apps_unsettable;
drop role apps_giver, apps_unsettable, apps_powerless;
