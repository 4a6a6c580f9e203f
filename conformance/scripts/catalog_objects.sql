-- Publications, foreign data, statistics objects, typed tables, tablespaces, column storage.
\pset format unaligned
create table t (id int not null, n int, body text compression lz4);
prepare change as update t set n = 1;
execute change;
create publication p for table t (id, n) where (n > 0) with (publish = 'insert, update');
execute change;
delete from t;
alter publication p set table t where (id > 0);
alter table t add primary key (id);
execute change;
create statistics s (mcv) on n, (id + 1), lower(body) from t;
alter statistics s set statistics 5;
alter table t rename id to key;
alter table t alter body set storage external;
alter table t alter n set storage main;
\d+ t
create table copied (like t including all);
\d+ copied
alter table t drop n;
select stxname from pg_statistic_ext;
create table parts (k int) partition by list (k);
create table part partition of parts for values in (1);
alter publication p add table parts;
update parts set k = 1;
select * from pg_publication_tables order by tablename;
alter publication p set (publish_via_partition_root);
select tablename from pg_publication_tables order by 1;
drop publication p;
update parts set k = 1;

create type pair as (a int, b text);
create table pairs of pair (a primary key, b default 'x');
alter table pairs add c int;
alter type pair add attribute c int;
alter type pair add attribute c int cascade;
alter type pair rename attribute c to d cascade;
\d pairs

set allow_in_place_tablespaces = on;
create tablespace fast location '';
create table placed (a int primary key using index tablespace fast) tablespace fast;
alter table placed alter a type bigint;
\d placed
drop tablespace fast;
alter table all in tablespace fast set tablespace pg_default;
alter index placed_pkey set tablespace pg_default;
drop tablespace fast;

create foreign data wrapper idle validator postgresql_fdw_validator;
create server far foreign data wrapper idle options (color 'red');
create server far foreign data wrapper idle options (dbname 'd');
create user mapping for public server far options (user 'u');
create foreign table remote (a int) server far;
select * from remote;
\des+
drop foreign data wrapper idle cascade;

create extension file_fdw;
create server files foreign data wrapper file_fdw;
select current_setting('data_directory') || '/rows.csv' as file \gset
copy (values (2, 'two'), (3, null)) to :'file' csv header;
create foreign table sheet (k int, gone int, word text options (force_not_null 'on')) server files
  options (filename :'file', format 'csv', header 'on');
alter foreign table sheet drop gone;
select sheet, word is null from sheet;
begin;
alter foreign table sheet options (set format 'text');
select * from sheet;
rollback;
insert into sheet values (1);
alter table parts add word text;
alter table parts attach partition sheet default;
insert into parts select 1, 'one';
update part set word = s.word from sheet s where s.k = 2;
select tableoid::regclass, * from parts order by k;
alter foreign table sheet options (drop header);
select count(*) from sheet;
create role reader;
alter foreign table sheet owner to reader;
set role reader;
alter foreign table sheet options (set filename 'other');
reset role;
drop extension file_fdw cascade;
drop role reader;
