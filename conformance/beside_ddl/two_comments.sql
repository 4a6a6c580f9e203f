create table t (a int, b int);
insert into t values (1, 1), (2, 2);
\! psql -Xq -c "comment on table t is 'a'; select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
comment on table t is 'b';
select tick() \gset
call await(3);
