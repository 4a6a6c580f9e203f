-- Statements that write again and again: on full pages, and where the leaf of the last insertion is no longer the right one.
\set VERBOSITY terse
create table counter (id int primary key, n int not null, tag int unique) with (autovacuum_enabled = off);
insert into counter select i, 0, i from generate_series(1, 300) i;
do $$ begin
  for i in 1..900 loop
    insert into counter values (1 + i * 7 % 310, 1) on conflict (id) do update set n = counter.n + 1;
    if i % 11 = 0 then update counter set tag = -tag where id = i % 300; end if;
    if i % 5 = 0 then rollback; elsif i % 2 = 0 then commit; end if;
  end loop;
end $$;
select count(*), sum(n * id), sum(tag) from counter;
set enable_seqscan = off;
select count(*), sum(n * id), sum(tag) from counter where id > 0;
select count(*), sum(n * id) from counter where tag > -1000;
reset enable_seqscan;

-- The replaced version is no duplicate, but every other living row is.
update counter set id = id, tag = abs(tag) + 1000;
update counter set tag = 1002 where id = 1;
begin;
update counter set tag = 5000 where id = 1;
savepoint s;
update counter set tag = 5001 where id = 1;
rollback to s;
update counter set tag = 5000 where id = 2;
rollback;

create table wide (k text collate "C" primary key, g text collate "C") with (autovacuum_enabled = off);
create index on wide (g);
set plan_cache_mode = force_generic_plan;
prepare fill(int, int, int) as
  with added as (
    insert into wide select lpad(i::text, 400, '0'), lpad((i / 30)::text, 400, '0') from generate_series($1, $2, $3) i
    on conflict do nothing returning 1)
  select count(*) from added;
execute fill(0, 600, 2);
execute fill(600, 0, -3);
execute fill(290, 310, 1);
-- That leaf leaves the tree, and its block is used for other keys.
delete from wide where k::int between 100 and 500;
vacuum wide;
execute fill(300, 305, 1);
vacuum wide;
insert into wide select lpad(i::text, 400, '0'), '' from generate_series(1000, 1300) i;
execute fill(0, 1400, 1);
-- Each key is refused right after insertions behind it, also the first of a leaf.
do $$ declare refused int := 0; begin
  for i in 1..60 loop
    begin
      insert into wide select lpad(i::text, 400, '0') || s, '' from unnest(array['a', 'b', 'c', '']) s;
    exception when unique_violation then refused := refused + 1; end;
  end loop;
  raise notice '% refused', refused;
end $$;
set enable_seqscan = off;
select count(*), count(distinct k), bool_and(k::int = at - 1) from (select k, row_number() over (order by k) at from wide) s;
select count(*), sum(k::int) from wide where g = lpad('10', 400, '0');
drop table counter, wide;
