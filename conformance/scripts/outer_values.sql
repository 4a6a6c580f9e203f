-- Subqueries see the outer row that asks for them.
create table item (id int primary key, size int);
insert into item select i, i % 3 + 1 from generate_series(1, 6) i;
analyze item;
-- A view's subquery stands on the left of IN or ALL, and inside another subquery.
create view chained as select id, (select n.size from item n where n.id > i.id order by n.id limit 1) as next from item i;
select id, next in (select size from item where size > 2), (select count(*) from item where size < next) from chained order by 1;
select id, l.* from chained, lateral (select count(*) from item where size < next) l
  where next > all (select size from item where size < 2) order by 1;
-- A call on the left of IN does not start a WITH query anew that is being read.
create sequence drawn;
select id, (with c as materialized (select nextval('drawn') n, i.id from generate_series(1, 3))
  select count(*) from c where (select max(n) from c d where d.n <= c.n) not in (select 0)) from item i order by 1;
-- An outer column that only ORDER BY mentions.
select count(distinct a), count(distinct b) from (select
  (select nextval('drawn') from item order by 1, i.id limit 1) a,
  (select n from (select nextval('drawn') n from item order by 1, i.id limit 1) s) b from item i) s;
-- A stored WITH query reads the group's key, and the row that is written.
create view summed as select id, size,
  (with recursive r(n) as (select size union all select n - 1 from r where n > 1) select sum(n) from r) as total from item;
select id, (with c as materialized (select size) table c) from item group by id order by 1;
select size from item group by size having (with c as materialized (select size) table c) > 1 order by 1;
select total, sum(total), count(*) from summed group by total order by 1;
insert into summed values (7, 4), (8, 5) returning total;
update summed set size = total where id = 7 returning size, total;
insert into item values (8, 2) on conflict (id) do update
  set size = (with c as materialized (select item.size + excluded.size) table c) returning size;
create view small as select * from summed where total < 9 with check option;
update small set size = 20 where id = 1;
begin;
create role outer_values_user;
grant all on item to outer_values_user;
alter table item enable row level security;
create policy small on item using ((with c as materialized (select size) table c) < 9);
set local role outer_values_user;
update item set size = 20 where id = 1;
rollback;
-- A hash join that one scan skips still learns of the next outer row.
create table wide as select i as id from generate_series(1, 20) i;
analyze wide;
set enable_mergejoin = off;
select i.id, l.* from item i, lateral (select g, m.* from generate_series(1, 2) g, lateral (
    select sum(k.n) from wide w join (
      select * from (select id + i.id as n from wide where id < 3 order by 1 offset 0) s where n > g - 9 offset 0) k on k.n = w.id
    where g = 1) m offset 0) l
  where i.id < 4 order by 1, 2;
reset enable_mergejoin;
-- An EXISTS that many rows ask for is hashed, also with a cast in it.
create table tagged as select i as id, i::text as tag from generate_series(1, 500) i;
analyze tagged;
create function plan_of(query text) returns setof text language plpgsql as $$ begin return query execute 'explain ' || query; end $$;
select bool_or(line like '%hashed SubPlan%') from plan_of(
  'select * from tagged t where id < 0 or exists (select from tagged u where u.id = t.id and u.tag::int > 5)') line;
-- Only the keys have to fit in memory, not the table.
create table padded as select id, repeat('x', 900) as pad from tagged;
analyze padded;
set work_mem = '64kB';
select bool_or(line like '%hashed SubPlan%') from plan_of(
  'select * from tagged t where id < 0 or exists (select from padded p where p.id = t.id)') line;
reset work_mem;
-- Each partition has its own rows in ON CONFLICT.
create table parted (id int primary key, n int) partition by list (id);
create table parted_1 partition of parted for values in (1);
create table parted_2 partition of parted for values in (2);
insert into parted values (1, 1), (2, 2);
insert into parted values (1, 10), (2, 20) on conflict (id) do update
  set n = (with c as materialized (select parted.n + excluded.n) table c) returning n;
-- An outer column among the keys needs no sorting.
set enable_hashagg = off;
select (select w.id from wide w group by w.id, i.id order by 1 limit 1) from item i where id < 3;
