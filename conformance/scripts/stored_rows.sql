-- Rows that are held for later are the same when they have been in a temporary file.
\pset format unaligned
\pset tuples_only on
\set VERBOSITY terse
set work_mem = '64kB';
create type mood as enum ('calm', 'glad');
create type pair as (x int, label text);
create table source (id int primary key, body text, m mood, p pair, ps pair[], j jsonb, n numeric);
insert into source select g, case when g % 500 = 0 then (select string_agg(md5(g || '.' || i), '') from generate_series(1, 3000) i) else md5(g::text) end,
  ('{calm,glad}'::mood[])[g % 2 + 1], (g, 'p' || g)::pair, array[(g, null)::pair, null], jsonb_build_object('g', g), g / 7.0
  from generate_series(1, 1500) g;
create view digest as select md5(string_agg(to_jsonb(s)::text, '' order by id)) as md5 from source s;
-- Sets from functions.
create function by_query() returns setof source language plpgsql as 'begin return query table source; end';
create function by_next() returns setof source language plpgsql as 'declare r source; begin for r in table source loop return next r; end loop; end';
create function by_sql() returns setof source language sql as 'table source';
create function anonymous() returns setof record language sql as 'select id, p from source order by id';
select md5(string_agg(to_jsonb(s)::text, '' order by id)) = (table digest) from by_query() s;
select md5(string_agg(to_jsonb(s)::text, '' order by id)) = (table digest) from by_next() s;
select md5(string_agg(to_jsonb(s)::text, '' order by id)) = (table digest) from (select by_sql() as s) f, lateral (select (s).id) i;
select to_json(a) from (select anonymous() as a offset 1498) f;
select g, count(*) from generate_series(1, 3) g left join by_query() s on s.id % 4 > g - 1 group by g order by g;
select g, (select count(*) from by_next() s where s.id > g) from generate_series(1, 2) g;
-- Rows that a subtransaction has returned stay when it is rolled back.
create function undone() returns setof text language plpgsql as $$
begin
  return query select body from source;
  raise 'undo';
exception when raise_exception then return next 'end';
end $$;
select count(*), sum(length(u)) from undone() u;
-- Transition tables: several readers, rescans, sorts, row triggers, cascades and dynamic SQL.
create table target (like source including indexes);
create table child (id int references target on delete cascade, body text);
create function compare() returns trigger language plpgsql as $$
declare n bigint;
begin
  if tg_op = 'INSERT' then
    raise notice 'inserted: %', (select md5(string_agg(to_jsonb(a)::text, '' order by id)) from added a) = (table digest);
  elsif tg_op = 'UPDATE' then
    perform from source s where s.id in (select id from added) and s.m = 'calm' or s.id in (select id from added) and s.id = 2;
    execute 'select count(*) from (select a.body from added a join removed r using (id) where a.n = r.n + $1 order by a.body offset 0) s' into n using 1;
    raise notice 'updated: %, %', n, (select sum((select count(*) from added a where a.id < r.id)) from removed r where r.id % 500 = 0);
  else
    raise notice 'deleted: %', (select (count(*), sum(length(body))) from removed);
  end if;
  return null;
end $$;
create trigger i after insert on target referencing new table added execute function compare();
create trigger u after update on target referencing old table removed new table added execute function compare();
create trigger d after delete on child referencing old table removed execute function compare();
create trigger r after delete on target referencing old table removed for each row when (old.id < 3) execute function compare();
with first as (insert into target select * from source where id <= 700) insert into target select * from source where id > 700;
update target set n = n + 1;
set plan_cache_mode = force_custom_plan;
update target set n = n + 1;
update target set n = n + 1;
reset plan_cache_mode;
insert into child select id, body from source;
delete from target;
delete from child;
create function by_number() returns trigger language plpgsql as 'begin execute ''select $1''; return null; end';
create trigger n after insert on child referencing new table added execute function by_number();
insert into child values (null);
-- Cursors that go back.
begin;
declare sorted scroll cursor for select id, length(body) from source order by body;
declare scanned scroll cursor for select id, length(body) from source;
declare plain cursor for select id, md5(body) from source order by id;
fetch last from sorted;
fetch absolute 700 from sorted;
fetch backward 2 from sorted;
move backward all in sorted;
fetch next from sorted;
move last in scanned;
fetch absolute 500 from scanned;
update source set n = -1 where current of scanned returning id;
move last in plain;
move backward 1498 in plain;
fetch backward all from plain;
rollback;
-- A held cursor needs neither its table nor that table's long values.
begin;
create table brief as table source;
declare held scroll cursor with hold for select id, md5(body), length(body), p from brief order by id;
declare whole no scroll cursor with hold for select id, body from brief order by id;
move 498 in whole;
commit;
drop table brief;
fetch absolute 1000 from held;
fetch backward 2 from held;
fetch last from held;
do $$ declare c refcursor := 'whole'; r record; bytes int := 0; begin
  loop fetch c into r; exit when not found; bytes := bytes + length(r.body); end loop;
  raise notice '%', bytes;
end $$;
-- The rows of a utility statement.
move absolute 0 in held;
do $$ declare r record; total int := 0; begin
  for r in execute 'fetch all from held' loop total := total + r.length; end loop;
  raise notice '%', total;
end $$;
close all;
-- Loops that commit, or read RETURNING.
create table brief as table source;
do $$ declare r record; bytes int := 0; begin
  for r in table brief loop
    if bytes = 0 then commit; drop table brief; commit; end if;
    bytes := bytes + length(r.body) + (r.p).x;
  end loop;
  for r in update source set n = 0 returning * loop bytes := bytes - length(r.body) - (r.p).x; end loop;
  raise notice '%', bytes;
end $$;
-- temp_file_limit.
set temp_file_limit = '100kB';
select count(*) from by_query();
select count(*) from by_sql();
insert into target table source;
