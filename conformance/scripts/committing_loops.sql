-- A loop whose body has COMMIT or CALL fetches its rows as it goes, and stores the rest at the first COMMIT or ROLLBACK.
\pset format unaligned
\pset tuples_only on
\set VERBOSITY terse
-- A queue of jobs.
create table jobs (id int primary key, state int);
insert into jobs select g, 0 from generate_series(1, 70) g;
create sequence computed;
create procedure nothing() language plpgsql as 'begin end';
create procedure ends(commits bool) language plpgsql as 'begin if commits then commit; else rollback; end if; end';
create procedure walk(ends_at int, commits bool) language plpgsql as $$
declare r record; seen text := '';
begin
  perform setval('computed', 1, false);
  for r in select id, nextval('computed') from jobs order by id loop
    if r.id = ends_at then call ends(commits); end if;
    seen := seen || ' ' || currval('computed');
    exit when r.id = 4;
  end loop;
  raise notice 'computed:%', seen;
end $$;
call walk(0, true);
call walk(3, true);
call walk(2, false);
begin; call walk(0, true); commit;
-- Errors in rows that are not reached.
do $$ declare n int; begin
  for n in with recursive r(i) as (select 1 union all select i + 1 + 0 / (1000 - i) from r) table r loop call nothing(); exit when n = 5; end loop;
  for n in select 6 / (3 - id) from jobs order by id loop call nothing(); exit; end loop;
  raise notice '%', n;
end $$;
-- The COMMIT reaches it, and then commits nothing.
do $$ declare n int; begin
  for n in select 6 / (3 - id) from jobs order by id loop update jobs set state = 9; commit; end loop;
end $$;
select max(state) from jobs;
-- Rows are locked when they are fetched, and those that the body has changed by then are skipped.
do $$ declare r record; seen int := 0; begin
  for r in select * from jobs order by id for update loop
    seen := seen + 1;
    if r.id = 2 then update jobs set state = 1 where id > 5; end if;
    if r.id = 3 then commit; end if;
  end loop;
  raise notice '%', seen;
end $$;
-- Loops within loops and calls are all stored, and keep their snapshots.
create procedure inner_loop(inout total int) language plpgsql as $$
declare n int;
begin
  for n in execute 'select id from jobs where id <= 3' loop
    total := total + n;
    delete from jobs where id > 60;
    if n = 2 then rollback; else commit; end if;
  end loop;
end $$;
do $$ declare n int; total int := 0; begin
  for n in select id from jobs where id > 65 loop call inner_loop(total); end loop;
  raise notice '% %', total, found;
end $$;
-- An error in the body ends the loop's query.
do $$ declare n int; begin
  begin
    for n in select id from jobs loop call nothing(); raise 'left'; end loop;
  exception when raise_exception then commit;
  end;
  alter table jobs add note text;
  commit;
end $$;
-- Until the first COMMIT the table is in use.
do $$ declare n int; begin for n in select id from jobs loop truncate jobs; commit; end loop; end $$;
do $$ declare n int; begin for n in select id from jobs loop call nothing(); create index on jobs (state); end loop; end $$;
do $$ declare n int; begin for n in update jobs set state = 2 returning id loop call ends(true); end loop; end $$;
do $$ declare n int; seen int := 0; begin
  for n in select id from jobs loop commit; truncate jobs; seen := seen + 1; end loop;
  raise notice '%', seen;
end $$;
