-- EXECUTE behaves as if it planned each time, although the plan of a text that recurs is kept.
\pset format unaligned
\pset tuples_only on
\set SHOW_CONTEXT never
create function run(query text, value anyelement) returns text language plpgsql as $$
declare result text; results text[];
begin
  for i in 1..4 loop
    execute query into result using value;
    results := results || result;
  end loop;
  return results;
end $$;
create schema a;
create schema b;
set search_path = a, b, public;
create table b.t (id int primary key, v text);
insert into t select i, 'b' || i from generate_series(1, 3) i;
select run('select v from t where id = $1', i) from generate_series(1, 4) i;
-- The types of the values.
select run('select pg_typeof($1)', 1), run('select pg_typeof($1)', 1.5), run('select pg_typeof($1)', 1);
select run('select $1 / 2', 3), run('select $1 / 2', 3.0), run('select $1 / 2', null::int);
-- Definitions and names.
alter table t alter v type int using id * 10;
select run('select v from t where id = $1', 2);
create table a.t as select 2 id, 'a' v;
select run('select v from t where id = $1', 2);
set search_path = b, a, public;
select run('select v from t where id = $1', 2);
begin;
create temp table t as select 2 id, 'temp' v;
select run('select v from t where id = $1', 2);
rollback;
select run('select v from t where id = $1', 2);
do $$ declare r record; begin
  for i in 1..4 loop
    execute format('create table changing as select %s as c%s', i, i);
    for j in 1..3 loop execute 'select * from changing' into r; end loop;
    raise notice '%', to_json(r);
    drop table changing;
  end loop;
end $$;
-- Privileges, also on the schema, and policies.
create role execute_owner;
create role execute_visitor;
create role execute_group;
grant select on b.t to execute_owner, execute_visitor;
grant usage on schema b to execute_owner, execute_group;
create function public.as_owner(query text) returns text language sql security definer as 'select public.run(query, 2)';
create function public.as_visitor(query text) returns text language sql security definer as 'select public.run(query, 2)';
alter function as_owner owner to execute_owner;
alter function as_visitor owner to execute_visitor;
\set query '''select v from b.t where id = $1'''
select as_owner(:query);
select as_visitor(:query);
grant execute_group to execute_visitor;
select as_visitor(:query);
revoke execute_group from execute_visitor;
select as_visitor(:query);
select as_owner(:query);
revoke usage on schema b from execute_owner;
select as_owner(:query);
grant usage on schema b to execute_owner, execute_visitor;
alter table t enable row level security;
create policy p on t to execute_owner using (true);
select as_owner(:query), as_visitor(:query), as_owner(:query);
revoke select on t from execute_owner;
select as_owner(:query);
-- What planning computes or reports happens each time.
create table knob as select 1 n;
create function claims_immutable() returns int immutable language plpgsql as 'begin return (select n from knob); end';
select run('select claims_immutable()', 0);
update knob set n = 2;
select run('select claims_immutable()', 0);
create function speaks() returns int immutable language plpgsql as $$ begin raise notice 'planned'; return 1; end $$;
select run('select speaks()', 0);
\set VERBOSITY sqlstate
select run('select now()::timestamp(9) is null', 0);
\set VERBOSITY default
select run($$select 'now'::timestamptz = now()$$, 0);
select run($$select 'now'::timestamptz = now()$$, 0);
set datestyle = iso, dmy;
select run($$select '01/02/2020'::date$$, 0);
set datestyle = iso, mdy;
select run($$select '01/02/2020'::date$$, 0);
select run('select 1 / $1', 1);
select run('select 1 / $1', 0);
select run('select missing', 0);
select run('select missing', 0);
-- Changes, snapshots, and a text that runs inside itself.
create table log (n int);
select run('with i as (insert into log values ($1)) select count(*) from log', 1);
create function stable_run(query text) returns text stable language plpgsql as $$
declare result text; begin execute query into result using 1; return result; end $$;
insert into log select stable_run('select count(*) from log')::int from generate_series(1, 4) returning n;
select run('insert into log values ($1) returning n', 1);
begin read only;
select run('insert into log values ($1) returning n', 1);
rollback;
create function factorial_of(n int) returns int language plpgsql as $$
declare result int;
begin
  if n = 0 then return 1; end if;
  execute 'select $1 * factorial_of($1 - 1)' into result using n;
  return result;
end $$;
select factorial_of(10);
do $$ declare r record; s record; total int := 0; begin
  for i in 1..3 loop
    for r in execute 'select generate_series(1, $1) n' using i loop
      for s in execute 'select generate_series(1, $1) n' using r.n loop total := total + s.n; end loop;
    end loop;
    commit;
  end loop;
  raise notice '%', total;
end $$;
-- The values choose the partitions that are locked.
create table parts (k int) partition by list (k);
do $$ begin for i in 1..12 loop execute format('create table part_%s partition of parts for values in (%s)', i, i); end loop; end $$;
insert into parts select generate_series(1, 12);
select run('select k from parts where k = $1', 3);
begin;
select run('select k from parts where k = $1', 5);
select relation::regclass from pg_locks where pid = pg_backend_pid() and relation::regclass::text like 'part\_%';
commit;
drop owned by execute_owner, execute_visitor, execute_group;
drop role execute_owner, execute_visitor, execute_group;
