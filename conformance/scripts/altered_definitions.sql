-- Definitions with a past: dropped columns, stored row types, converted tables, rebuilt indexes.
\pset format unaligned
\pset tuples_only on
\set VERBOSITY terse
create table city (id int, code text, name text);
alter table city drop column code;
insert into city values (1, 'Oslo');
create function cities() returns setof city language sql stable as 'select * from city';
create view sorted as select * from city order by id limit 5;
create function inlined() returns setof sorted language sql stable as 'select * from sorted limit 5';
create domain known as city;
select row_to_json(c), c from cities() c (number, label);
select row_to_json(c) from cities() with ordinality c (number, label);
select row_to_json(c) from inlined() c (number, label);
select row_to_json(c) from sorted c (number, label);
select row_to_json(c) from unnest(array[(2, 'Rome')::known]) c (number, label);
select row_to_json(c) from coalesce((2, 'Rome')::city) c (number, label);
select attname, has_column_privilege(attrelid, attname, 'select'), has_column_privilege(attrelid, attnum, 'select')
from pg_attribute where attrelid = 'city'::regclass and attnum > -2 order by attnum;
create domain required as int not null;
create table empty (); create table holder (e empty);
alter table empty add size required;
create function pass() returns trigger language plpgsql as 'begin return new; end';
create trigger t before insert or update on city for each row when (old.id <> new.id) execute function pass();
create trigger t before delete or update on city for each row when (new.id > 0 and old.id > 0) execute function pass();
create trigger t before update on city for each row when (new.ctid <> old.ctid) execute function pass();
create materialized view names as select name from city;
create unique index on names (name) where name > 'A' and true;
refresh materialized view concurrently names;
create unique index on names (name) where name > 'A' or length('a') = 1;
refresh materialized view concurrently names;
create table converted (body text);
select reltoastrelid as toast from pg_class where relname = 'converted' \gset
create rule "_RETURN" as on select to converted do instead select 'a'::text as body;
select relkind, reltoastrelid from pg_class where relname = 'converted' or oid = :toast;
set allow_in_place_tablespaces = on;
create tablespace ad_space location '';
create role ad_owner;
create table placed (a int unique using index tablespace ad_space);
create index on placed (a) tablespace ad_space;
alter table placed owner to ad_owner;
set role ad_owner;
alter table placed alter a type bigint;
reset role;
select tablespace from pg_indexes where tablename = 'placed';
drop table placed; drop role ad_owner; drop tablespace ad_space;
begin;
create table brief (n int); insert into brief values (1);
select 'brief'::regclass::oid as brief \gset
drop table brief;
select pg_stat_get_xact_tuples_inserted(:brief);
commit;
