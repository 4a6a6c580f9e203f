\set VERBOSITY terse
create table t (a int, b int);
insert into t values (1, 1), (2, 2);
begin;
create index on t (a);
select count(*) from t;
\! psql -XqAt -v VERBOSITY=sqlstate -c "set lock_timeout = 200" -c "create unique index on t (b)"
insert into t values (3, 3);
commit;
set enable_seqscan = off;
select * from t where b = 3;
insert into t values (4, 3);
