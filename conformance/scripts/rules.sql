-- Rules: actions see inserted rows and rows about to change, conditions divert rows, RETURNING comes from the rule.
\set QUIET off
\pset format unaligned
create table stock (id int primary key, amount int default 5, tags text[]);
create table journal (what text, id int, amount int, total bigint);
create function total() returns bigint stable language plpgsql as 'begin return (select sum(amount) from stock); end';
create rule added as on insert to stock do insert into journal values ('add', new.id, new.amount, total());
create rule changed as on update to stock where new.amount <> old.amount
  do (insert into journal values ('from', old.id, old.amount, total()); insert into journal select 'to', new.id, new.amount);
create rule kept as on delete to stock where old.amount > 6 do instead update stock set tags[1] = 'kept' where id = old.id;
insert into stock values (1, default), (2, 6);
insert into stock select 3, 9 returning *;
update stock set amount = amount + v.n from (values (1, 0), (2, 1)) v (id, n) where v.id = stock.id;
delete from stock;
delete from stock returning id;
select * from stock order by id;
select * from journal order by 1, 2;
prepare add(int) as insert into stock values ($1);
execute add(4);
alter table stock disable rule added;
execute add(5);
alter table stock enable replica rule added;
execute add(6);
set session_replication_role = replica;
execute add(7);
reset session_replication_role;
alter table stock enable rule added;
copy stock (id) from stdin;
8
\.
select id from journal where id > 3 order by 1;
insert into stock values (1) on conflict do nothing;
with x as (insert into stock values (9) returning id) select * from x;
-- The definitions follow renames and hold on to what they name.
alter table journal rename what to event;
alter table stock rename amount to quantity;
alter table journal rename to history;
alter rule kept on stock rename to spared;
select definition from pg_rules where tablename = 'stock' order by rulename;
alter table history drop column event;
drop table history cascade;
-- A view that only rules can change, with its owner's privileges.
create view doubled as select distinct id, quantity * 2 as twice from stock;
create rule i as on insert to doubled do instead insert into stock values (new.id, new.twice / 2)
  on conflict (id) do update set quantity = excluded.quantity returning id, quantity * 2;
create rule u as on update to doubled do instead update stock set (quantity, tags) = (select new.twice / 2, array['x']) where id = old.id;
create rule d as on delete to doubled do instead nothing;
select definition from pg_rules where tablename = 'doubled' order by rulename;
select is_updatable, is_insertable_into from information_schema.views where table_name = 'doubled';
create role clerk;
grant insert, select on doubled to clerk;
set role clerk;
insert into doubled values (2, 41) returning twice, id + 1;
update doubled set twice = 0;
drop rule d on doubled;
reset role;
update doubled set twice = twice + 2 where twice > 30;
delete from doubled;
select * from stock where id = 2;
create or replace rule d as on delete to doubled do instead delete from doubled;
delete from doubled;
create rule wrong as on insert to stock do select old.id;
create rule wrong as on insert to stock do instead delete from stock returning id;
-- Row security still hides rows from the statement, and so from the action.
create table notes (owner name, body text);
create table seen (body text);
insert into notes values ('clerk', 'mine'), ('other', 'secret');
alter table notes enable row level security;
create policy own on notes using (owner = current_user);
create rule gone as on delete to notes do insert into seen values (old.body);
create rule came as on insert to notes do insert into seen values (new.body);
grant all on notes to clerk;
set role clerk;
delete from notes;
insert into notes values ('clerk', 'new');
reset role;
select * from seen order by 1;
-- An invoker's view asks the current user, whatever is around it.
create view inner_view with (security_invoker) as select * from seen;
create view outer_view as select * from inner_view;
grant select on outer_view to clerk;
set role clerk;
select * from outer_view;
reset role;
-- As older dumps make views.
create table late (body text);
create rule "_RETURN" as on select to late do instead select body from seen;
select relkind, (select count(*) from late) from pg_class where relname = 'late';
drop owned by clerk;
drop role clerk;

\o /dev/null
update pg_settings set setting = '7' where name = 'random_page_cost';
\o
show random_page_cost;
select definition from pg_rules where tablename = 'pg_settings' order by rulename;
