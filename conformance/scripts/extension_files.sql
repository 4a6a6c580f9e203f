-- To record this, copy extension_files/* into PostgreSQL's own directory of extensions.
\set directory `pwd` /extension_files
set redoubt.extension_path = :'directory';
\set SHOW_CONTEXT never
\pset format unaligned
\pset tuples_only on
select * from pg_available_extensions where name in ('shop', 'units') order by 1;
select * from pg_available_extension_versions where name in ('shop', 'units') order by 1, 2;
select * from pg_extension_update_paths('shop') order by 1, 2;
create view installed as select extname, extversion, extowner::regrole, extnamespace::regnamespace, extconfig::regclass[], extcondition from pg_extension order by 1;
create extension shop;
create extension shop schema public;
create extension shop version '9';
create extension "../shop";
create extension shop version '1--2';
create extension units version nested;
create extension units version cyclic cascade;
select pg_extension_config_dump('installed', '');
create extension units version system schema pg_catalog;
select pg_catalog.tare();
drop extension units;
-- Who may install, and as whom scripts run.
create role shopkeeper;
set role shopkeeper;
create extension units;
reset role;
grant create on database :DBNAME to shopkeeper;
grant create on schema public to shopkeeper;
set role shopkeeper;
create schema shop;
create table shop.rates ();
create extension shop cascade;
drop table shop.rates;
create function shop.total() returns text return 'mine';
create extension shop cascade;
drop function shop.total;
create view shop.origin as select 'me' as owner;
create extension shop cascade;
drop schema shop cascade;
create extension shop version '1' cascade;
select current_user, current_setting('search_path'), shop.total(), shop.made_inside();
alter extension shop update to '4';
reset role;
select * from shop.obsolete, shop.origin;
select relname, relowner::regrole from pg_class where relname in ('rates', 'scales') order by 1;
table installed;
\dx+ shop
\dx+ units
-- Updates.
drop table shop.obsolete;
alter extension shop update to '4';
alter extension shop update;
alter extension shop update;
alter extension shop update to '1';
select shop.total(), to_regclass('shop.obsolete');
create view initial as select pg_describe_object(classoid, objoid, objsubid), initprivs from pg_init_privs where privtype = 'e' order by 1;
table initial;
alter extension shop drop table shop.rates;
table installed;
table initial;
alter extension shop add table shop.rates;
table initial;
-- Moving and dropping.
create schema elsewhere;
alter extension shop set schema elsewhere;
alter extension units set schema elsewhere;
\dx+ units
select relname from pg_class where relnamespace = 'elsewhere'::regnamespace order by 1;
alter type elsewhere.size set schema public;
alter extension units set schema shop;
drop extension units;
drop extension units cascade;
drop schema shop, elsewhere;
drop owned by shopkeeper;
drop role shopkeeper;
table installed;
