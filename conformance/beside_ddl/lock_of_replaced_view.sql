create table t (a int, b int);
insert into t values (1, 1), (2, 2);
create table u (a int);
create view v as select a from t;
create view w as table v;
\! psql -Xq -c "create or replace view v as table u; select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
begin;
lock w;
select count(*) from pg_locks where relation = 'u'::regclass;
commit;
select tick() \gset
call await(3);
