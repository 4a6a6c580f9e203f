create schema s;
\! psql -Xq -c "comment on schema s is 'a'; select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
comment on schema s is 'b';
select tick() \gset
call await(3);
