create type c as (x int, y int);
\! psql -Xq -c "alter type c add attribute z int; select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
alter type c rename to d;
select tick() \gset
call await(3);
