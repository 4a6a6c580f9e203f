create table t (a int, b int);
insert into t values (1, 1), (2, 2);
\! psql -Xq -c "alter table t add z int default 7; select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
select z from t;
select tick() \gset
call await(3);
