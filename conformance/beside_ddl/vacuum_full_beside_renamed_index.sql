create table t (a int primary key, b int);
insert into t values (1, 1), (2, 2);
\! psql -Xq -c "alter index t_pkey rename to i; select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
vacuum full t;
select tick() \gset
call await(3);
