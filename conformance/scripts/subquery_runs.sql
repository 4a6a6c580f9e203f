-- A subquery in an index condition runs once, so that all 20 sampled rows are found.
create table quote (id int primary key, body text);
insert into quote select i, 'q' from generate_series(1, 20000) i;
analyze quote;
select count(body) from quote where id = any (array(select id from quote tablesample bernoulli (5) limit 20));
-- A subquery over the previous round of a recursion is computed anew in each round: 1 to 4.
create table step (n int);
insert into step values (1), (2), (3), (4);
with recursive walk(n) as (
  select 1 union all
  (with previous as (select * from walk) select n from step where n = (select max(n) + 1 from previous))
) select * from walk limit 8;
with recursive walk(n) as (
  select 1 union all
  (with previous as materialized (table walk)
   select n from step where exists (select from previous where n < 3) and n - 1 = any (array(table previous)))
) select * from walk limit 8;
-- A sample keeps its rows when it is scanned again, and its arguments may be subqueries or outer columns.
select count(distinct (select sum(id) from quote tablesample bernoulli (5) where id > -n)) from step;
select (select count(body) from quote where id = any (array(select id from quote tablesample bernoulli (5) limit n))) from step;
select count(*) from quote tablesample system ((select max(n) * 25 from step));
select n, (select count(*) from step tablesample bernoulli (s.n / 4 * 100)) from step s;
-- One run for an index condition and its recheck, and for all partitions.
create function noisy(int) returns int stable language plpgsql as $$ begin raise notice 'run for %', $1; return $1; end $$;
select body from quote where id = (select noisy(1));
select count(body) from quote where id < (select noisy(3)) or id = (select noisy(9));
select count(*) from quote a join quote b using (id) where id = (select noisy(4));
select n from step order by n limit (select noisy(1));
create table split (id int primary key, v int) partition by hash (id);
create table split_0 partition of split for values with (modulus 2, remainder 0);
create table split_1 partition of split for values with (modulus 2, remainder 1);
insert into split select generate_series(1, 6) returning (select noisy(5));
update split set v = (select noisy(6)) where id > (select noisy(0)) returning (select noisy(7));
insert into split select generate_series(1, 6) on conflict (id) do update set v = (select noisy(8));
merge into split using step on id = n when matched then update set v = (select noisy(9));
select count(*) from split where id > (select id - n from step where n = (select noisy(2)));
-- What depends on an outer row runs once for that row, also if the row before had the same values.
create sequence runs;
create view thrice as select 0 * n as zero from step where n < 4;
select array(select (select nextval('runs') + zero) from step) from thrice;
select (with c as (select nextval('runs') + zero) select array[(table c), (table c)]) from thrice;
select (with c(v) as (select nextval('runs') + zero) select max(v) from c) from thrice;
select (with c(v) as (select nextval('runs') + zero) select array[a.v, b.v] from c a, c b) from thrice;
select array(with c(v) as (select nextval('runs') + zero) select (select v + 0 * n from c) from step) from thrice;
select s.* from thrice, lateral (with c as (select nextval('runs') + zero) select (table c) a, (table c) b) s;
select v, v from (select (with c as (select nextval('runs') + zero) table c) v from thrice) s;
select s.* from thrice, lateral (select (select nextval('runs') + zero) from step limit 2) s;
-- LIMIT is computed once, the select list of EXISTS never, and the rows of ANY once.
select setval('runs', 1);
select id from quote order by -id limit 5 - nextval('runs');
select exists (select nextval('runs') from step), currval('runs');
select count(*) from step where n < all (select nextval('runs') + 9 from step order by n);
select currval('runs');
select n from step order by n fetch first ((select null::int)) rows with ties;
-- Rows are shuffled for each outer row.
select count(distinct array(select id from (select id from quote where id < 99 order by random()) s where n > 0)) from step;
-- The recursive term runs once even if the first term has no rows.
with recursive r(n) as (select 1 where false union (with p as (table r) select 5 where not exists (table p))) table r;
-- EXISTS tests only the rows that are linked with the outer row.
create table attribute as select * from (values (1, '7'), (2, 'blue')) v(kind, value);
select exists (select from attribute where kind = id and value::int > 5) from quote where id = 1;
-- A WITH query with row locks anywhere in it is not merged into its reader.
begin;
with c as (select * from (table step for update) s) select * from c where n = 1;
select count(*) from step where xmax <> 0;
commit;
-- VALUES runs once, however many rows it is joined to.
select count(distinct r) from step left join (values (random()), (random())) v(r) on true;
select (select count(*) from (values (0), (100)) v(p), lateral (select from step tablesample bernoulli (p)) s) from step;
