\set VERBOSITY terse
create table t (a int primary key, b int);
insert into t values (1, 1), (2, 2);
create table f (a int constraint k references t);
insert into f values (1);
begin;
lock f;
\! psql -XqAt -v VERBOSITY=sqlstate -c "set lock_timeout = 200" -c "insert into t values (7, 7)"
commit;
begin;
lock t;
\! psql -XqAt -v VERBOSITY=sqlstate -c "set lock_timeout = 200" -c "delete from f"
commit;
