\set VERBOSITY terse
create sequence s;
begin;
savepoint x;
select nextval('s');
rollback to x;
select nextval('s');
\! psql -XqAt -v VERBOSITY=sqlstate -c "set lock_timeout = 200" -c "alter sequence s restart"
select nextval('s');
commit;
