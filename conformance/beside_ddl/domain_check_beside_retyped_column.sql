create domain d int;
create table t (a int, b d);
insert into t values (1, -1);
\! psql -Xq -c "alter table t alter b type int; select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
alter domain d add check (value > 0);
select tick() \gset
call await(3);
