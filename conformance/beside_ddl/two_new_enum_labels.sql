create type e as enum ('a');
\! psql -Xq -c "alter type e add value 'b'; select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
alter type e add value 'c';
select tick() \gset
call await(3);
select enum_range(null::e);
