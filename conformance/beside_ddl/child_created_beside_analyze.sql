create table t (a int, b int);
insert into t values (1, 1), (2, 2);
create table c () inherits (t);
insert into c values (3, 3);
drop table c;
\! psql -Xq -c "analyze t; select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
create table d () inherits (t);
select tick() \gset
call await(3);
insert into d values (9, 9);
table t;
alter table t add z int;
table d;
