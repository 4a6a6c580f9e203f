-- REFRESH MATERIALIZED VIEW CONCURRENTLY writes only the rows that have changed.
create table source as select n as id, md5(n::text) as name, 1.0 as price from generate_series(1, 5000) n;
create materialized view v with (autovacuum_enabled = off) as select * from source;
create unique index on v (id);
create function written(out inserted bigint, out deleted bigint) language plpgsql as $$
declare
    before record;
begin
    select n_tup_ins, n_tup_del into before from pg_stat_xact_all_tables where relid = 'v'::regclass;
    refresh materialized view concurrently v;
    select n_tup_ins - before.n_tup_ins, n_tup_del - before.n_tup_del into inserted, deleted
        from pg_stat_xact_all_tables where relid = 'v'::regclass;
end $$;
create view differences as
    select count(*) from ((select v::text from v except all select s::text from source s)
        union all (select s::text from source s except all select v::text from v)) rows;
select pg_relation_size('v') as size \gset
select * from written();
select pg_relation_size('v') = :size as same_size;
delete from source where id <= 3;
update source set name = null where id in (10, 11);
insert into source values (6000, 'new', 2);
select * from written();
select * from written();
-- An equal value that looks different is a change.
update source set price = 1.00 where id = 20;
select * from written();
table differences;

-- The same through temporary files, with keys that change places and long values.
set work_mem = '64kB';
update source set id = 5001 - id where id between 100 and 4901;
update source set name = (select string_agg(md5(n::text), '') from generate_series(1, 1000) n) where id = 50;
select * from written();
select * from written();
table differences;
reset work_mem;

-- Twice in a transaction, and after a rollback.
begin isolation level repeatable read;
delete from source where id = 30;
select * from written();
savepoint before;
update source set price = 3 where id = 31;
select * from written();
rollback to before;
select * from written();
commit;
table differences;

-- Duplicates. The views stay as they were.
create table pairs (a int, b text, c int);
create materialized view p as select * from pairs;
create unique index on p (a);
create unique index p_c on p (abs(c)) where c <> 0;
insert into pairs values (1, 'x y', 1), (2, 'z', 2);
refresh materialized view concurrently p;
\set SHOW_CONTEXT never
insert into pairs values (1, 'x y', 1);
refresh materialized view concurrently p;
update pairs set b = 'other', c = 0 where ctid = (select max(ctid) from pairs);
refresh materialized view concurrently p;
update pairs set a = 3, c = -2 where b = 'other';
refresh materialized view concurrently p;
select * from p order by a;
-- Rows with a NULL key may come more than once.
delete from pairs where b = 'other';
insert into pairs select null, 'same', 0 from generate_series(1, 3);
refresh materialized view concurrently p;
select count(*) from p where a is null;
delete from pairs where ctid = (select max(ctid) from pairs where a is null);
refresh materialized view concurrently p;
select count(*) from p where a is null;
truncate pairs;
refresh materialized view concurrently p;
select count(*) from p;

-- Every kind of index gets the new rows, and columns keep their types.
create domain positive as int check (value > 0);
create type mood as enum ('calm', 'cross');
create type pair as (a int, b text);
create table things (id positive, code varchar(4), tags int[], at point, span int4range, body json, m mood, p pair);
insert into things select n, n % 100, array[n], point(n, n), int4range(n, n + 1), '{}', 'calm', (n, null)::pair from generate_series(1, 300) n;
create materialized view t as select * from things;
create unique index on t (id) include (code);
create index on t using hash (code);
create index on t using gin (tags);
create index on t using gist (span);
create index on t using spgist (at);
create index on t using brin ((id + 1));
update things set id = 1000, code = 'new', tags = '{-1}', at = '(-1,-1)', span = '[-5,-4)', body = '[ 1 ]', m = 'cross' where id = 7;
refresh materialized view concurrently t;
set enable_seqscan = off;
select * from t where id = 1000;
select id from t where code = 'new';
select id from t where tags && '{-1, 7}';
select id from t where span @> -5;
select id from t where at <@ box '(-2,-2),(0,0)';
select id from t where id + 1 > 500;
reset enable_seqscan;
select count(*) from t where xmin = (select xmin from t where id = 1000);
