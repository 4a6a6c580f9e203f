-- MERGE.

create table stock (item int primary key, amount int check (amount < 1000), note text default 'new');
create table delivery (item int, amount int);
insert into stock values (1, 10, 'a'), (2, 20, 'b'), (3, 30, 'c');
insert into delivery values (1, 5), (2, -20), (4, 40), (5, null);
begin;
merge into stock s using delivery d on s.item = d.item
  when matched and s.amount + d.amount = 0 then delete
  when matched then update set amount = s.amount + d.amount, note = note || '+'
  when not matched and d.amount is null then do nothing
  when not matched then insert (item, amount) values (d.item, d.amount);
select * from stock order by item;
rollback;
explain (costs off) merge into stock s using delivery d on s.item = d.item when matched then delete;
explain (costs off) merge into stock s using delivery d on s.item = d.item when not matched then insert values (d.item, d.amount);
begin;
merge into stock using (select item, sum(amount) as total from delivery group by item) as d on stock.item = d.item
  when matched and total > 0 then update set (amount, note) = (select total, 'sub' || count(*) from delivery)
  when not matched then insert values (d.item, coalesce(total, 0), default);
select * from stock order by item;
rollback;
begin;
merge into stock using delivery d on false when not matched and d.item > 3 then insert (amount, item) values (1, d.item * 10);
merge into stock s using delivery d on s.item = d.item when not matched then insert default values;
rollback;
begin;
merge into stock s using (values (1, 'x'), (9, 'y')) v (id, word) on s.item = id
  when matched then update set note = word
  when not matched then insert (item, note) overriding user value values (id, upper(word));
select * from stock order by item;
with gone as (select item from stock where item = 1)
merge into stock s using gone on gone.item = s.item when matched then delete;
select count(*) from stock;
rollback;

-- errors
insert into delivery values (1, 6);
merge into stock s using delivery d on s.item = d.item when matched then update set amount = d.amount;
merge into stock s using delivery d on s.item = d.item when matched then delete;
merge into stock s using delivery d on s.item = d.item when matched and d.amount > 5 then update set amount = 5000;
merge into stock s using delivery d on s.item = d.item when not matched then insert (item) values (s.item);
merge into stock s using delivery d on s.item = d.item when not matched and s.item > 1 then insert (item) values (d.item);
merge into stock s using delivery d on s.item = d.item when not matched then update set amount = 1;
merge into stock s using delivery s on s.item = s.item when matched then delete;
merge into stock s using delivery d on s.item = d.item when matched then delete when matched then delete;
merge into stock s using delivery d on s.item = d.item when matched and count(*) > 1 then delete;
merge into stock s using delivery d on s.item = d.item when matched and s.amount then delete;
merge into stock s using delivery d on s.item = d.item when matched then update set nosuch = 1;
merge into stock s using delivery d on s.item = d.item when matched then update set amount = 1 returning *;
merge into stock s using delivery d on s.item = d.item;
merge into stock s using delivery d on s.item = d.item when not matched then insert (item, amount) values (1);
merge into stock s using delivery d on s.item = d.item when not matched then insert (item) values (1, 2);
merge into nosuch s using delivery d on s.item = d.item when matched then delete;
with recursive r as (select 1) merge into stock s using delivery d on s.item = d.item when matched then delete;
with x as (merge into stock s using delivery d on s.item = d.item when matched then delete) select 1;
copy (merge into stock s using delivery d on s.item = d.item when matched then delete) to stdout;
create view v as select * from stock;
merge into v using delivery d on v.item = d.item when matched then delete;
create materialized view mv as select * from stock;
merge into mv using delivery d on mv.item = d.item when matched then delete;

-- generated and identity columns, parts of columns, foreign keys
create table made (id int generated always as identity, a int[], twice int generated always as (a[1] * 2) stored);
merge into made using (values (1)) v (g) on made.a[1] = g when not matched then insert (a[1], a[2]) values (g, g + 1);
merge into made using (values (2)) v (g) on made.a[1] = g when not matched then insert (a[1], a[2]) values (g, g + 1);
merge into made using generate_series(1, 2) g on made.a[1] = g when matched and g = 2 then update set a[1] = 50;
merge into made using generate_series(1, 2) g on made.a[1] = g when not matched then insert (id) values (g);
select * from made order by id;
create table child (item int references stock on delete cascade);
insert into child values (1), (2);
delete from delivery where amount = 6;
merge into stock s using delivery d on s.item = d.item when matched then delete;
select * from child;
merge into child c using delivery d on c.item = d.item when not matched then insert values (d.item);

-- privileges
create role merger;
grant select on delivery to merger;
grant select, update on stock to merger;
set role merger;
merge into stock s using delivery d on s.item = d.item when matched then update set amount = 1;
merge into stock s using delivery d on s.item = d.item when matched then delete;
merge into stock s using delivery d on s.item = d.item when not matched then insert (item) values (1);
reset role;
prepare m(int) as merge into stock s using delivery d on s.item = d.item when not matched and d.item > $1 then insert (item) values (d.item);
execute m(4);
select * from stock order by item;
drop materialized view mv;
drop view v;
drop table child, stock, delivery, made;
drop role merger;
-- DO NOTHING needs SELECT, which pg_read_all_data has in every schema.
CREATE ROLE merge_stranger;
CREATE SCHEMA merge_closed;
CREATE TABLE merge_secret (id int);
SET ROLE merge_stranger;
MERGE INTO merge_secret USING (SELECT 1) s ON true WHEN MATCHED THEN DO NOTHING;
SELECT has_schema_privilege('merge_closed', 'USAGE');
RESET ROLE;
GRANT pg_read_all_data TO merge_stranger;
SET ROLE merge_stranger;
MERGE INTO merge_secret USING (SELECT 1) s ON true WHEN MATCHED THEN DO NOTHING;
SELECT has_schema_privilege('merge_closed', 'USAGE'), has_schema_privilege('merge_closed', 'CREATE');
RESET ROLE;
DROP ROLE merge_stranger;
