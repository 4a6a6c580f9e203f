-- Each statement is tried by a role with each single grant. The answer lists the grants that suffice.
\set ECHO none
set client_min_messages = error;
create role keeper;
create role clerk;
create schema own authorization clerk;
create schema closed authorization keeper;
grant create on schema public to keeper, clerk;
set role keeper;
create table t (a int primary key, b int unique);
insert into t values (1, 1);
create view v as select a from t;
create materialized view m as select 1 as a;
create table cut (a int) partition by list (a);
create table cut_1 partition of cut for values in (1);
create sequence s;
create type e as enum ('x');
create domain d as int;
create function f(int, int) returns int immutable language sql as 'select 1';
create function tf() returns trigger language plpgsql as 'begin return null; end';
create procedure p() language sql as 'select 1';
create aggregate agg(int) (sfunc = f, stype = int);
create operator ### (leftarg = int, rightarg = int, function = f);
create table closed.t (a int);
create function closed.f() returns int language sql as 'select 1';
grant all on closed.t to clerk;
set role clerk;
create table own.t (a int not null, b int);
insert into own.t values (1, 1);
create table own.linked (a int primary key references own.linked);
create table own.checked (a int check (f(a, a) > 0));
create table own.filled (a int default f(1, 1));
create domain own.checked_int as int check (f(value, 1) > 0);
create function own.tf() returns trigger language plpgsql as 'begin return null; end';
create function own.of_e(e) returns e language sql as 'select $1';
reset role;
revoke all on routine f, tf, p, agg from public;
revoke all on type e, d from public;
revoke all on language sql, plpgsql from public;
revoke temp on database postgres from public;

-- The SQLSTATE of each statement under one grant. All is taken back.
create function attempts(given text, statements text[]) returns setof text language plpgsql as $$
declare statement text;
begin
  execute 'grant ' || given || ' to clerk';
  set local role clerk;
  foreach statement in array statements loop
    begin
      execute statement;
      raise sqlstate 'ZZ000';
    exception when others then return next sqlstate;
    end;
  end loop;
  raise sqlstate 'ZZ000';
exception when sqlstate 'ZZ000' then return;
end $$;

\pset format unaligned
select statements[n] as statement,
  case when bool_and(state = 'ZZ000') then 'none needed'
    else string_agg(given || coalesce(' ' || nullif(state, 'ZZ000'), ''), '; ' order by given) filter (where state <> '42501') end as grants
from string_to_array($$select * from t
select a from t
select count(*) from t
select t from t
select 1 from t for update
insert into t (a) values (2)
insert into t values (2, 2)
update t set a = 2
update t set b = 2
update t set b = a
delete from t
delete from t where a = 1
insert into t (a) values (1) on conflict do nothing
insert into t (a) values (1) on conflict (a) do nothing
merge into t using (select) x on true when matched then delete
truncate t
lock t in access share mode
lock t in row exclusive mode
lock t
explain select * from t
create table own.x (a int references t)
create table own.x (a int references t (b))
alter table own.t add foreign key (a) references t
create trigger g after insert on t execute function own.tf()
create trigger g after insert on own.t execute function tf()
create table own.x (like t)
create table own.x () inherits (t)
create table own.x partition of cut for values in (2)
create table own.x as select * from t
create index on t (b)
alter table t add c int
alter table t rename to x
alter table t owner to clerk
alter table t disable trigger all
alter table own.linked disable trigger all
alter table own.t inherit t
comment on table t is null
comment on column t.a is null
drop table t cascade
reindex table t
cluster t using t_pkey
alter index t_pkey rename to x
select * from v
insert into v values (2)
update v set a = 2
delete from v
create or replace view v as select a from t
drop view v
select * from m
refresh materialized view m
select * from cut
select * from cut_1
insert into cut values (1)
alter table cut detach partition cut_1
select nextval('s')
select setval('s', 1)
select * from s
alter sequence s restart
drop sequence s
create sequence x owned by t.a
select 'x'::e
create table own.x (a e)
create table own.x (a e[])
create table own.x (a d)
create table own.x as select 'x'::e
create view own.x as select 'x'::e
create materialized view own.x as select 'x'::e
alter table own.t add c e
alter table own.t alter a type d
create type own.x as (a e)
create domain own.x as e
create cast (e as own.t) with inout
create operator own.## (rightarg = e, function = own.of_e)
create aggregate own.x (*) (sfunc = own.of_e, stype = e)
alter type e add value 'y'
alter type e rename to x
alter domain d set not null
drop domain d
comment on type e is null
do 'begin end'
create function own.x() returns int language sql as 'select 1'
create function own.x(e) returns int language sql as 'select 1'
create function own.x() returns d language sql as 'select 1'
create procedure own.x() language plpgsql as 'begin end'
create function own.x(int) returns int language internal as 'int4abs'
select f(1, 1)
select * from f(1, 1)
select 1 ### 1
call p()
select agg(1)
select agg(1) over ()
create operator own.## (leftarg = int, rightarg = int, function = f)
create aggregate own.x (int) (sfunc = f, stype = int)
alter table own.t add check (f(a, a) > 0)
alter table own.t add c int default f(1, 1)
alter table own.t alter a type int using f(a, a)
create index on own.t (f(a, a))
insert into own.checked values (1)
insert into own.filled default values
select 1::own.checked_int
alter function f stable
alter function f rename to x
drop function f cascade
drop aggregate agg(int)
drop operator ### (int, int)
alter operator ### (int, int) set (restrict = none)
select * from closed.t
select closed.f()
select null::closed.t
create table own.x (like closed.t)
truncate closed.t
drop function closed.f
drop table closed.t
create table closed.x ()
create type closed.x as enum ()
alter table own.t set schema closed
alter schema closed rename to x
drop schema closed cascade
create schema x
create temp table x ()
alter database postgres connection limit 5
alter default privileges for role keeper grant select on tables to clerk
drop owned by keeper cascade
reassign owned by keeper to clerk$$, E'\n') statements,
string_to_table($$select on t
insert on t
update on t
delete on t
truncate on t
references on t
trigger on t
select (a) on t
insert (a) on t
update (a) on t
references (a) on t
select on v
insert on v
update on v
delete on v
select on m
select on cut
insert on cut
select on s
update on s
usage on s
usage on type e
usage on domain d
usage on language sql
usage on language plpgsql
execute on routine f
execute on routine tf
execute on routine p
execute on routine agg
usage on schema closed
create on schema closed
create on database postgres
temp on database postgres
pg_read_all_data
pg_write_all_data
keeper$$, E'\n') given,
attempts(given, statements) with ordinality a(state, n)
group by n, 1 order by n;
