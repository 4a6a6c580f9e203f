-- A new function over a row type does not hold up ADD COLUMN.
\set VERBOSITY terse
create table t (a int primary key, b int); insert into t values (1,1),(2,2);
begin;
create function f() returns setof t language plpgsql as 'begin return; end';
\! psql -Xq -c "alter table t add c int" -c "select tick()" >/dev/null 2>&1 &
call await(1,1);
select count(*) from t;
commit;
call await(1);
select * from t;
