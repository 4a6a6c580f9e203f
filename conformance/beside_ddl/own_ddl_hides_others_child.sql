\set VERBOSITY terse
create table t (a int, b int);
insert into t values (1, 1), (2, 2);
create table c () inherits (t);
insert into c values (3, 3);
begin;
drop table c;
select * from t;
\! psql -XqAt -v VERBOSITY=sqlstate -c "set lock_timeout = 200" -c "create table d () inherits (t); insert into d values (4, 4)"
select * from t;
commit;
