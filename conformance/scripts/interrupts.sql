-- A timeout ends CREATE TABLE AS and REFRESH over a join that drops no row, and they leave nothing behind.
create table t as select g as a, 1 as b from generate_series(1, 2000) g;
analyze t;
create view endless as select w.a from t w join t x using (b) join t y using (b) join t z using (b);
create materialized view kept as table endless with no data;
begin;
set local statement_timeout = '50ms';
create table copied as table endless;
rollback;
begin;
set local statement_timeout = '50ms';
refresh materialized view kept;
rollback;
select to_regclass('copied') is null as no_table, (select relispopulated from pg_class where relname = 'kept') as filled;
