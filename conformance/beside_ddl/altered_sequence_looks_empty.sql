\set VERBOSITY terse
create sequence s;
begin isolation level repeatable read;
select 1;
\! psql -XqAt -v VERBOSITY=sqlstate -c "set lock_timeout = 200" -c "alter sequence s restart 5"
select last_value from s;
commit;
