\! psql -Xq -c "select pg_advisory_xact_lock(1); create sequence s; select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
select nextval('s' || pg_advisory_xact_lock(1)::text);
select tick() \gset
call await(3);
