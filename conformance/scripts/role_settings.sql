-- `role` and `session_authorization` as settings of roles, databases, connections and functions.
\pset format unaligned
\pset tuples_only on
create role rs_owner; create role rs_other; create role rs_deployer login in role rs_owner; create role rs_guest login;
grant create on schema public to public;
create view who as select session_user, current_user, current_setting('role') as role, current_setting('is_superuser');
grant select on who to public;
alter role rs_deployer set role = rs_owner;
alter role rs_guest set role = rs_missing;
\connect - rs_deployer
table who;
create table made (); select relowner::regrole from pg_class where relname = 'made';
set role none; table who;
reset role; table who;
begin; set local role none; commit; table who;
set role none; reset all; table who;
discard all; table who;
set session authorization rs_deployer; table who;
reset session authorization; table who;
\connect - rs_guest
table who;
alter role rs_guest set role = rs_other;
alter role rs_guest set session_authorization = postgres;
\connect
table who;
reset role; reset session authorization; table who;
\connect - postgres
alter role rs_guest reset all;
-- The strongest setting that is allowed counts.
alter database :DBNAME set role = rs_owner;
alter role rs_deployer set role = rs_other;
\connect - rs_deployer
table who;
\connect - postgres
table who;
set role none;
alter role rs_deployer set role = none;
\connect - rs_deployer
table who;
\connect - postgres
set role none;
alter database :DBNAME reset role;
alter database :DBNAME set session_authorization = rs_other;
\connect
table who;
alter database :DBNAME reset all;
-- The connection's own.
\connect -reuse-previous=on "user=rs_deployer options=-crole=rs_owner"
table who;
set role none; reset role; table who;
\connect -reuse-previous=on "user=postgres options=-csession_authorization=rs_other"
table who;
\connect -reuse-previous=on "user=postgres options=''"
\setenv PGHOST :HOST
\setenv PGPORT :PORT
\! psql -X "dbname=postgres user=rs_guest options=-crole=rs_owner" -c '' 2>&1 | grep -o 'FATAL.*'
\! psql -X "dbname=postgres user=rs_guest options=-crole=rs_missing" -c '' 2>&1 | grep -o 'FATAL.*'
-- Functions.
create table secret (n int);
create function as_owner() returns who language sql set role = rs_owner as 'table who';
create function as_nobody() returns who language sql set role = none as 'table who';
create function as_session() returns who language sql set session_authorization = rs_other as 'table who';
create function peek() returns int language plpgsql set role = rs_owner as 'begin return (table secret); end';
create function stays() returns void language plpgsql set role = rs_owner as 'begin set role rs_other; end';
create function definer() returns who language sql security definer as 'select as_owner()';
create function both_ways() returns who language sql security definer set role = rs_owner as 'table who';
create function lost() returns int language sql set role = rs_missing as 'select 1';
select as_owner(), as_session(), current_user;
select peek();
do $$ begin perform peek(); exception when insufficient_privilege then raise notice '%', current_user; end $$;
select definer();
select both_ways();
begin; select stays(); table who; rollback; table who;
set role rs_guest;
select as_owner(), as_nobody(), as_session(); table who;
\connect - rs_deployer
select as_owner();
select as_session();
\connect - rs_guest
select as_owner();
create function climb() returns who language sql set role = postgres as 'table who';
set check_function_bodies = off;
create function climb() returns who language sql set role = postgres as 'table who';
select climb();
\connect - postgres
-- A deferred trigger, and a function that an index calls.
create function report() returns trigger language plpgsql set role = rs_owner as $$ begin raise notice '%', current_user; return null; end $$;
create constraint trigger report after insert on secret initially deferred for each row execute function report();
insert into secret values (1); table who;
create function same(int) returns int immutable language plpgsql set role = rs_owner as 'begin return $1; end';
create index on secret (same(n));
drop owned by rs_owner, rs_guest;
drop role rs_owner, rs_other, rs_deployer, rs_guest;
