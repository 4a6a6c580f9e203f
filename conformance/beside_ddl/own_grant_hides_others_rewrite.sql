create table t (a int, b int);
insert into t values (1, 1), (2, 2);
\! psql -Xq -c "truncate t; select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
begin;
grant select (a) on t to public;
insert into t values (3, 3);
commit;
select tick() \gset
call await(3);
table t;
