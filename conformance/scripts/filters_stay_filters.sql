-- A condition that PostgreSQL keeps in a filter is tested in full for a concurrently changed row, and lets WHERE CURRENT OF
-- find a cursor's row.
\pset format unaligned
create extension dblink;
create table job (id int primary key, team int, done int);
create table team (id int primary key);
insert into team values (1), (2), (3);
-- A cross join of tables without statistics is estimated at millions of rows.
create table few (x int) with (autovacuum_enabled = off);
create table one (x int) with (autovacuum_enabled = off);
insert into few table team;
insert into one values (0);
select string_agg(format('(%s, %s)', i / 3, i % 3), ', ') as pairs from generate_series(0, 99) i \gset
create table conditions (name text, condition text);
insert into conditions values
  ('pairs', '(id, team) in (' || :'pairs' || ')'),
  ('array', 'team = any (array(select few.x + one.x from few, one))'),
  ('or false', 'false or team in (select id from team)'),
  ('not not', 'not (team not in (select id from team))'),
  ('case', 'case when true then exists (select from team t where t.id = job.team) end'),
  ('with', 'exists (with t as (table team) select from t where t.id = job.team)');
-- Job 1 moves to another team after the statement has taken its snapshot.
create function elsewhere(command text) returns text language sql return
  dblink_exec(format('host=127.0.0.1 port=%s dbname=%s user=postgres', current_setting('port'), current_database()), command);
create function refill() returns text language sql return elsewhere('delete from job; insert into job values (1, 1, 0), (2, 2, 0)');
create function reassign() returns bool language sql return elsewhere('update job set team = 2 where id = 1') is not null;
create function count_rows(statement text) returns bigint language plpgsql as $$
declare n bigint;
begin
  perform refill();
  execute statement;
  get diagnostics n = row_count;
  raise 'undo';
exception when raise_exception then return n;
end $$;
select name,
  count_rows(format('update job set done = 1 where (select reassign()) and (%s)', condition)) as updated,
  count_rows(format('delete from job where (select reassign()) and (%s)', condition)) as deleted,
  count_rows(format('select from job where (select reassign()) and (%s) for update', condition)) as locked
from conditions \g
select refill();
prepare finish (bool) as update job set done = 1 where (select reassign()) and ($1 or team in (select id from team));
execute finish (false);
table job order by id;
create function walk(opening text, condition text) returns bigint language plpgsql as $$
declare c refcursor := 'walk'; query text := 'select id from job where ' || condition; r record; n int := 0;
begin
  if opening = 'declare' then execute 'declare walk cursor for ' || query; else open c for execute query; end if;
  loop
    fetch c into r;
    exit when not found;
    update job set done = done + 1 where current of c;
    n := n + 1;
  end loop;
  close c;
  return n;
end $$;
select name, walk('declare', condition), walk('open', condition) from conditions;
do $$
declare everyone bool := false; c cursor for select id from job where everyone or team in (select id from team);
begin
  for r in c loop update job set done = done + 100 where current of c; end loop;
end $$;
table job order by id;
-- A list with parameters and NULLs.
set plan_cache_mode = force_generic_plan;
prepare listed (int, int) as update job set done = 0 where (id, team) in (:pairs, ($1, $2), (null, 1)) returning id;
insert into job values (77, 7, 0), (78, null, 0);
execute listed (77, 7);
execute listed (78, null);
-- A hint for the other executor does not hide a cursor's row. PostgreSQL ignores the hint.
do $$ begin load 'pg_hint_plan'; exception when others then null; end $$;
begin;
/*+ Set(redoubt.executor datafusion) */ declare hinted cursor for select id from job where id = 77;
fetch hinted;
delete from job where current of hinted returning id;
commit;
