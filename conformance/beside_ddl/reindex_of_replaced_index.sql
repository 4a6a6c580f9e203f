create table t (a int, b int);
insert into t values (1, 1), (2, 2);
create index i on t (a);
\! psql -Xq -c "drop index i; create index i on t (b); select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
reindex index i;
select tick() \gset
call await(3);
