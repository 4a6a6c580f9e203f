-- Installing, moving and dropping extensions.
\pset format unaligned
\pset tuples_only on
\pset null (null)
select name, default_version, installed_version from pg_available_extensions where name in ('citext', 'plpgsql', 'uuid-ossp') order by 1;
select superuser, trusted, relocatable, schema from pg_available_extension_versions where (name, version) in (('hstore', '1.8'), ('plpgsql', '1.0')) order by name;
create view sizes as select (select count(*) from pg_proc) procs, (select count(*) from pg_type) types, (select count(*) from pg_operator) operators,
  (select count(*) from pg_amop) amops, (select count(*) from pg_amproc) amprocs, (select count(*) from pg_opfamily) families,
  (select count(*) from pg_cast) casts, (select count(*) from pg_depend) depends, (select count(*) from pg_description) comments;
select sizes::text as before from sizes \gset
create schema ext;
select format('create extension %I', name), format('alter extension %I set schema ext', name) from unnest(
  '{btree_gin,btree_gist,citext,fuzzystrmatch,hstore,intarray,ltree,pg_stat_statements,pg_trgm,pgcrypto,tablefunc,unaccent,uuid-ossp}'::text[]) name \gexec
select extname, extversion, extnamespace::regnamespace, extrelocatable from pg_extension order by 1;
select count(*) from pg_operator where oprcode = 0 or oprnamespace = 'public'::regnamespace;
select count(*) from ext.pg_stat_statements;
drop schema ext;
drop schema ext cascade;
select sizes::text = :'before' from sizes;
begin;
create extension citext;
select 'A'::citext = 'a';
rollback;
select 'A'::citext;
create extension "uuid-ossp" with version '1.1' schema public cascade;
create extension "uuid-ossp";
create extension if not exists "uuid-ossp";
create extension citext schema nowhere;
create extension citext schema public schema public;
comment on extension "uuid-ossp" is 'for keys';
\dx uuid*
\dx+ uuid*
\df uuid_generate_v3
drop function uuid_nil();
alter extension "uuid-ossp" update;
alter extension nothing update;
alter extension plpgsql set schema public;
-- What refers to an extension follows it to another schema, and holds it.
create extension citext;
create extension hstore;
create table people (id uuid default uuid_nil(), mail citext check (mail <> 'root') check (mail not in ('x', 'y')), facts hstore default 'a=>1');
create index on people ((facts -> 'a'));
create view anns as select id, facts['a'] from people where mail = 'ANN';
create schema ext;
alter extension citext set schema ext;
alter extension hstore set schema ext;
alter extension "uuid-ossp" set schema ext;
insert into people (mail) values ('Ann');
insert into people (mail) values ('ROOT');
insert into people (mail) values ('X');
select * from anns;
\d people
drop extension "uuid-ossp";
drop view anns;
drop extension hstore, "uuid-ossp" cascade;
select * from people;
create function mine() returns int return 1;
alter extension citext add function mine();
alter extension citext add function mine();
drop function mine;
alter extension citext drop function mine();
alter extension citext drop function mine();
alter extension citext add table people;
drop extension citext;
select mine(), to_regclass('people');
create function soundex(text) returns text return 'mine';
create extension fuzzystrmatch;
-- Trusted extensions need CREATE on the database; their objects are not the installer's.
create extension pg_trgm with schema pg_catalog;
create role migrator;
set role migrator;
create extension ltree;
reset role;
select format('grant create on database %I to migrator', current_database()) as statement \gset
:statement;
set role migrator;
create extension ltree;
create extension pg_stat_statements;
select extowner::regrole, (select proowner from pg_proc where proname = 'nlevel') from pg_extension where extname = 'ltree';
select pg_describe_object(classid, objid, 0) from pg_depend where refobjid in ('ltree_cmp'::regproc::oid, '<(ltree,ltree)'::regoperator::oid) order by 1;
drop extension pg_trgm;
alter extension pg_trgm update;
comment on extension pg_trgm is 'mine';
alter extension ltree drop function nlevel(ltree);
reset role;
drop owned by migrator;
drop role migrator;
drop extension pg_trgm;
select extname from pg_extension;
