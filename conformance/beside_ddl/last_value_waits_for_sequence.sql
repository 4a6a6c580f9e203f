create sequence s;
\! psql -Xq -c "alter sequence s restart 5; select nextval('s'); select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
select pg_sequence_last_value('s');
select tick() \gset
call await(3);
