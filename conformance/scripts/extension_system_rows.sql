-- tsm_system_rows.
\pset format unaligned
\pset tuples_only on
\pset null (null)
create extension tsm_system_rows;
create table many as select generate_series(1, 100) n;
select count(*) from many tablesample system_rows(7);
insert into many select generate_series(101, 5400);
delete from many where n between 1000 and 1999;
select k, s.* from unnest('{0,1,500,4400,9999}'::int[]) k, lateral (select count(*), count(distinct n) from many tablesample system_rows(k)) s;
-- The rows are drawn before they are filtered, and a rescan draws the same.
select count(*) < 500 from many tablesample system_rows(500) where n % 2 = 0;
select count(distinct (select sum(n) + 0 * k from many tablesample system_rows(9) where n > -k)) from generate_series(1, 9) k;
select count(*) from (select from many tablesample system_rows(3) for update) s;
select from many tablesample system_rows(null);
create table parted (n int) partition by hash (n);
create table part_0 partition of parted for values with (modulus 2, remainder 0);
create table part_1 partition of parted for values with (modulus 2, remainder 1);
select count(*) from parted tablesample system_rows(5);
insert into parted table many;
select count(*) from parted tablesample system_rows(5);
create view few as select n from many tablesample system_rows(4);
create schema moved;
alter extension tsm_system_rows set schema moved;
select pg_get_viewdef('few'), count(*) from few;
select from many tablesample system_rows(1);
select count(*) from many tablesample moved.system_rows(1);
drop extension tsm_system_rows cascade;
