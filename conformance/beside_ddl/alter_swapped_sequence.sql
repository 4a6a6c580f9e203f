create sequence s;
\! psql -Xq -c "alter sequence s rename to old; create sequence s; select tick(); call await(2, 1)" -c "select tick()" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY terse
alter sequence s restart 50;
select tick() \gset
call await(3);
select nextval('s'), nextval('old');
