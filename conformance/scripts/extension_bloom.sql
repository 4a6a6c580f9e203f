-- bloom.
\pset format unaligned
\pset tuples_only on
\pset null (null)
create extension bloom;
create table wide (a int, b text);
insert into wide select g % 10, (g % 7)::text from generate_series(1, 700) g;
create index wide_bloom on wide using bloom (a, b) with (length = 96, col1 = 3);
select pg_get_indexdef(to_regclass('wide_bloom'));
select count(*) from wide where a = 3 and b = '2';
set enable_seqscan = off;
-- Old entries stay right when the parameters change.
alter index wide_bloom set (length = 200, col1 = 9, col2 = 4095);
insert into wide values (3, '2'), (3, null), (null, '2'), (null, null);
explain (costs off) select from wide where b = '2';
select (select count(*) from wide where a = 3), (select count(*) from wide where b = '2'), (select count(*) from wide where a is null),
  (select count(*) from wide where a in (1, 3) or b like '2'), (select count(*) from wide where a = 3::int8 and b > '2');
select x, (select count(*) from wide where a = x) from unnest('{1,null,77}'::int[]) x;
create unique index on wide using bloom (a);
create index on wide using bloom (a desc);
create index on wide using bloom (a) include (b);
create index on wide using bloom (a) with (col33 = 1);
create index on wide using bloom ((a::int8));
alter table wide add exclude using bloom (a with =);
cluster wide using wide_bloom;
create operator class int8_ops default for type int8 using bloom as operator 1 =, function 1 hashint8(int8);
create table other as select a::int8, b::varchar from wide;
create index concurrently on other using bloom (a, b) where a > 1;
explain (costs off) select from other where a = 3::int8 and b = '2';
select count(*) from other where a = 3::int8 and b = '2';
drop extension bloom cascade;
select count(*) from wide where a = 3;
