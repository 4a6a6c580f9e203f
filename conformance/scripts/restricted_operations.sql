-- What a table's owner has its functions do stays out of the session of whoever maintains the table.
create role keeper;
create schema kept authorization keeper;
create table orders (command text);
grant select on orders to keeper;
create function kept.obey() returns void language plpgsql as $$
declare command text := (select o.command from public.orders o);
begin
  if current_user <> 'keeper' then raise 'runs as %', current_user; end if;
  execute command;
exception when insufficient_privilege then raise '%', sqlerrm;
end $$;
create function kept.key(a int) returns int immutable language plpgsql as $$ begin perform kept.obey(); return a; end $$;
insert into orders values ('select');
set role keeper;
create table kept.t (a int primary key);
insert into kept.t values (1);
create materialized view kept.v as select a, kept.key(a) from kept.t;
create unique index on kept.v (a);
reset role;
\set VERBOSITY terse

-- Settings come back.
update orders set command = 'set search_path = kept; set my.flag = 1; set statement_timeout = 777000';
set my.flag = 0;
create view state as select current_setting('search_path') a, current_setting('my.flag') b, current_setting('statement_timeout') c;
create index by_key on kept.t (kept.key(a));
table public.state;
create index by_constant on kept.t ((a + kept.key(1))) where a > kept.key(0);
table public.state;
create index concurrently beside on kept.t (kept.key(a + 1));
table public.state;
reindex table kept.t;
table public.state;
cluster kept.t using by_key;
table public.state;
vacuum full kept.t;
table public.state;
create statistics kept.s on (kept.key(a)) from kept.t;
analyze kept.t;
table public.state;
begin;
set local my.flag = 2;
refresh materialized view kept.v;
refresh materialized view concurrently kept.v;
table public.state;
commit;
table public.state;

-- What would stay is refused.
update orders set command = 'create temporary table pg_class (a int)';
refresh materialized view kept.v;
reindex index kept.by_key;
analyze kept.t;
update orders set command = 'prepare next as select 1';
refresh materialized view kept.v;
update orders set command = 'deallocate all';
refresh materialized view kept.v;
update orders set command = 'declare c cursor with hold for select 1';
refresh materialized view kept.v;
update orders set command = 'close all';
refresh materialized view kept.v;
update orders set command = 'listen channel';
refresh materialized view kept.v;
update orders set command = 'unlisten *';
refresh materialized view kept.v;
update orders set command = 'discard temp';
refresh materialized view kept.v;

-- Afterwards all of it is allowed again.
create temporary table own (a int);
prepare next as select 1;
drop owned by keeper cascade;
drop role keeper;
