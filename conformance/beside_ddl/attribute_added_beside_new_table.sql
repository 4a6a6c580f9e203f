create type c as (x int, y int);
\! psql -Xq -c "create table t (v c unique); insert into t values ('(1,2)'); select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
alter type c add attribute z int;
select tick() \gset
call await(3);
select v, (v).z from t;
insert into t values ('(1,2,)');
select count(distinct v) from t;
