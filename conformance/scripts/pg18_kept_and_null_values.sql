-- start: --postgres-version 18
\pset format unaligned
\pset null -
-- The whole row of a join is NULL where an outer join finds no match.
create table a as values (1), (2), (3);
create table b (x int, y int);
create table c (x int, z int);
create view bv as table b;
insert into b values (1, null), (null, null);
insert into c values (1, null), (3, 3);
select column1, j, to_json(j), j is null from a left join (b join c using (x)) j on j.x = column1 order by 1;
select column1, j, (select j) from (b full join c using (x)) j full join a on j.x = column1 order by 1;
select column1, j from a left join (b right join c using (x)) j on j.x = column1 order by 1;
select column1, j from a left join (bv join c using (x)) j on j.x = column1 order by 1;
select column1, j from a left join ((select x from c group by x) s join c using (x)) j on j.x = column1 order by 1;
select column1, j from a left join (generate_series(1, 2) x join c using (x)) j on j.x = column1 order by 1;
select column1, j from a left join ((values (1), (2)) v (x) join c using (x)) j on j.x = column1 order by 1;
with w as materialized (table b) select column1, j from a left join (w join c using (x)) j on j.x = column1 order by 1;
select column1, row(j.*) from a left join (b join c using (x)) j on j.x = column1 order by 1;
create view joined as select column1, to_jsonb(j) from a left join (b join c using (x)) j on j.x = column1;
table joined order by 1;
-- An expression that folding makes equal to a grouping key is NULL in the sets that lack the key.
select a, a + (1 + 1) as b, count(*) from (values (1), (2)) v (a) group by a, rollup (a + 2) order by 1, 2;
select a, (a + 2) * 2 as b from (values (1), (2)) v (a) group by a, rollup (a + (1 + 1)) order by 1, 2;
select a, a + (1 + 1) as b from (values (1), (2)) v (a) group by cube (a, a + 2) having a + (1 + 1) is null order by 1, 2;
-- A concurrently changed row is tested against all of a VALUES list.
create extension dblink;
create table job (id int primary key, team int, done bool);
insert into job values (1, 1, false), (2, 2, false);
update job set done = true where team in (values (1), (2)) and (select dblink_exec(
  format('host=127.0.0.1 port=%s dbname=%s user=postgres', current_setting('port'), current_database()),
  'update job set team = 2 where id = 1') is not null);
table job order by id;
-- MERGE and ON CONFLICT keep a generated column whose inputs they do not assign.
create function tax(numeric) returns numeric language sql immutable as 'select $1 * 0.19';
create table invoice (id int primary key, net numeric, tax numeric generated always as (tax(net)) stored, paid bool);
insert into invoice (id, net) select i, 100 from generate_series(1, 3) i;
create or replace function tax(numeric) returns numeric language sql immutable as 'select $1 * 0.21';
insert into invoice (id) values (1) on conflict (id) do update set paid = true;
insert into invoice (id) values (2) on conflict (id) do update set net = 100;
merge into invoice using (values (3)) v (id) on v.id = invoice.id when matched then update set paid = true;
table invoice order by id;
