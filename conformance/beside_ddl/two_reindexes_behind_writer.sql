create table t (a int primary key, b int);
insert into t values (1, 1), (2, 2);
\! psql -Xq -c "delete from t; select tick(); call await(null, 2)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\! psql -Xq -v VERBOSITY=sqlstate -o /dev/null -c "reindex table t" -c "select tick()" &
call await(null, 1);
\set VERBOSITY sqlstate
reindex table t;
call await(3);
