create table t (a int, b int);
insert into t values (1, 1), (2, 2);
create sequence s;
\! psql -Xq -c "alter table t drop b; select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
alter sequence s owned by t.b;
select tick() \gset
call await(3);
