create table t (a int primary key, b int);
insert into t values (1, 1), (2, 2);
create table f (a int constraint k references t);
insert into f values (1);
\! psql -Xq -c "alter table t rename to old; create table t (a int primary key); insert into t values (1); select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
alter table f alter a type bigint;
select tick() \gset
call await(3);
select confrelid::regclass from pg_constraint where conname = 'k';
