-- In a function, a FOR loop fetches 10 rows before its first round and then 50 at a time. Elsewhere it fetches them one by one.
\pset format unaligned
\pset tuples_only on
\set VERBOSITY terse
create table month (id int primary key, carried int);
insert into month select g, 0 from generate_series(1, 70) g;
-- A locking query skips the rows that the body has changed before they were fetched.
create procedure carry(changed_at int, inout seen int default 0) language plpgsql as $$
declare r record;
begin
  for r in select * from month order by id for update loop
    seen := seen + 1;
    if r.id = changed_at then update month set carried = carried + 1 where id > r.id; end if;
  end loop;
end $$;
create function carried(changed_at int) returns int language plpgsql as $$
declare seen int := 0; r record;
begin
  for r in execute 'select * from month order by id for share' loop
    seen := seen + 1;
    if r.id = changed_at then update month set carried = carried + 1 where id > r.id; end if;
  end loop;
  return seen;
end $$;
select at, carried(at) from unnest('{1, 10, 11, 60, 61}'::int[]) at;
call carry(1);
begin; call carry(1); call carry(11); commit;
-- A declared cursor is always read one by one.
create function by_cursor() returns int language plpgsql as $$
declare seen int := 0; c cursor for select * from month order by id for update;
begin
  for r in c loop seen := seen + 1; update month set carried = 0 where id > r.id; end loop;
  return seen;
end $$;
select by_cursor();
-- Volatile functions run for the whole batch.
create sequence calls;
create function calls_until(last int) returns bigint language plpgsql as $$
declare r record;
begin
  perform setval('calls', 1, false);
  for r in select nextval('calls') n from month loop exit when r.n = last; end loop;
  return currval('calls');
end $$;
select last, calls_until(last) from unnest('{1, 10, 11, 61, 99}'::int[]) last;
-- A call that fails after it has written something fails the loop, even if the loop would not have reached its row.
create table trail (n int);
create function write_and_fail(n int) returns int language plpgsql as $$
begin insert into trail values (n); return 1 / (3 - n); end $$;
create function first_only(query text) returns int language plpgsql as $$
declare n int; begin for n in execute query loop return n; end loop; end $$;
select first_only('select write_and_fail(g) from generate_series(1, 5) g');
select count(*) from trail;
create function all_rows(query text) returns int language plpgsql as $$
declare n int; begin for n in execute query loop null; end loop; return n; end $$;
select all_rows('select 1 / (3 - id) from month order by id for update');
