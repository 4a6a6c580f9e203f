-- READ COMMITTED checks a row again after waiting for its change.
\set SHOW_CONTEXT never
\setenv PGHOST :HOST
\setenv PGPORT :PORT
\setenv PGUSER :USER
\setenv PGDATABASE :DBNAME
\pset format unaligned
set statement_timeout = '2min';
-- :meanwhile has a second session run $CHANGE. That one commits as soon as this one waits for it.
create procedure hold(waiter int) language plpgsql as $$
begin
  perform pg_advisory_xact_lock(1);
  while pg_blocking_pids(waiter) = '{}' loop end loop;
end $$;
create procedure await_change() language plpgsql as $$
begin
  while pg_try_advisory_lock(1) loop perform pg_advisory_unlock(1); end loop;
end $$;
select pg_backend_pid() as pid \gset
\set meanwhile 'select pg_advisory_xact_lock(1) \\gset \\set started `psql -Xqc "$CHANGE; call hold(' :pid ')" >/dev/null 2>&1 &` \\\\ call await_change();'
create table account (id int primary key, balance int, visits int);
create table member (team int, account int);
create index on member (team);
insert into account select i, 0, 0 from generate_series(0, 4999) i;
insert into member select i / 2, i from generate_series(0, 4999) i;
analyze account, member;
-- The inner side of a semi join keeps its row marks when it is made unique.
\setenv CHANGE 'update account set visits = visits + 1 where id = 0'
:meanwhile
update account set balance = balance + 100 where id in (select account from member where team = 0);
select * from account where id < 2 order by id;
\setenv CHANGE 'update account set visits = visits + 1 where id = 0'
:meanwhile
select * from account where id in (select account from member where team = 0) order by id for update;
-- FOR KEY SHARE sees what was changed under FOR UPDATE.
\setenv CHANGE 'select from account where id = 2 for update; update account set visits = 1 where id = 2'
:meanwhile
select * from account where id = 2 for key share;
-- No row of a VALUES list is not a row of NULLs.
\setenv CHANGE 'update account set visits = visits + 1 where id = 0'
:meanwhile
update account a set balance = 1 where id = 0
  and not exists (select from (values (1), (2)) v (x) where x is not distinct from nullif(a.id, 0)) returning *;
\setenv CHANGE 'update account set visits = visits + 1 where id = 0'
:meanwhile
select a.*, v from account a left join (values (1, 1), (2, 2)) v (x, y) on coalesce(x, 0) = id where id = 0 for update of a;
-- What a statement computes once is not computed again.
create sequence ticket;
\setenv CHANGE 'update account set visits = visits + 1 where id = 0'
:meanwhile
update account set balance = (select nextval('ticket')) where id < 2;
select * from account where id < 2 order by id;
-- A WITH query runs only as far as it is read.
\setenv CHANGE 'update account set visits = visits + 1 where id = 0'
:meanwhile
with t as (select nextval('ticket') from member) update account set balance = (table t limit 1) where id = 0 returning *;
select currval('ticket');
-- A simple LATERAL subquery sees the new version.
\setenv CHANGE 'update account set visits = visits + 1 where id = 0'
:meanwhile
select * from account a left join lateral (select a.visits + account as sum from member where account = a.id) s on true
  where id = 0 for update of a;
\setenv CHANGE 'update account set visits = visits + 1 where id = 0'
:meanwhile
delete from account a where exists (select from member m where m.team = 0 and m.account = a.id);
select count(*) from account where id < 2;
-- A subquery without FROM is joined anew, unless it is volatile.
\setenv CHANGE 'update account set visits = 1 where id = 3'
:meanwhile
select * from account a left join (select 1 as x) s on x = visits, lateral (select nextval('ticket') + id offset 0) t (n)
  where id = 3 for update of a;
-- A job is claimed from a partitioned table.
create table job (id int primary key, state int, visits int) partition by range (id);
create table job_old partition of job for values from (0) to (2);
create table job_new partition of job default;
create index on job (id) where state = 0;
insert into job select i, 0, 0 from generate_series(1, 4) i;
\setenv CHANGE 'update job set visits = 1 where id = 1'
:meanwhile
update job set state = 1 where id = (select id from job where state = 0 order by id limit 1 for update) returning *;
-- FOR UPDATE through a view or a subquery locks only the rows that come out.
create view open_job as select * from job where state = 0;
\setenv CHANGE 'select * from open_job order by -id limit 1 for update'
:meanwhile
select * from open_job order by id for update skip locked;
\setenv CHANGE 'select * from (table job) j join (values (2), (9)) v (id) using (id) for update of j'
:meanwhile
select * from job order by id for update skip locked;
-- A view keeps the FOR UPDATE that it puts on another.
create view taken_job as select * from open_job for update;
\setenv CHANGE 'table taken_job'
:meanwhile
select * from job order by id for update skip locked;
-- A concurrent GRANT does not undo relhasindex, without which pg_dump leaves a table's indexes out.
create table granted (id int);
\setenv CHANGE 'grant select on granted to public'
:meanwhile
alter table granted add primary key (id);
select pg_advisory_xact_lock(1) \gset
select relhasindex, relacl is not null as granted from pg_class where relname = 'granted';
-- Above READ COMMITTED, the action of a foreign key changes only rows that the transaction sees.
create table cart (id int primary key);
create table line (cart int references cart on delete cascade on update set null, quantity int);
insert into cart values (1);
insert into line values (1, 1);
begin isolation level repeatable read;
table line;
\! psql -Xqc 'update line set quantity = 50'
delete from cart;
commit;
begin isolation level serializable;
table line;
\! psql -Xqc 'delete from line; insert into line values (1, 7)'
update cart set id = 2;
commit;
begin isolation level repeatable read;
table line;
\! psql -Xqc 'delete from line'
delete from cart;
commit;
table cart;
-- The whole row of a view or subquery is locked only if it is returned.
create table task (id int primary key, due int);
insert into task values (1, 30), (2, 10), (3, 20);
create view open_task as select id, due + 1 as due from task;
begin;
select t, to_json(t), pg_typeof(t), (select (t).due), t is null from open_task t order by due limit 1 for update;
select to_json(t) from (select id, 'x' from task) t (a, b) join (values (3), (4)) v (a) using (a) for update of t;
\! psql -Xqc 'select id from task for update skip locked'
commit;
