-- Remote scans: when they start, when their cursors end, and which values they compare. The other server is this one.
\set SHOW_CONTEXT never
\pset format unaligned
create extension postgres_fdw;
create server far foreign data wrapper postgres_fdw options (host '127.0.0.1', port :'PORT', dbname :'DBNAME', fetch_size '2');
create user mapping for current_user server far options (user 'postgres');
create table stored (id int, price int, expired bool);
insert into stored select i, i * 10, i = 1 from generate_series(1, 6) i;
create foreign table offers (id int, price int, expired bool) server far options (table_name 'stored');
create table parent (id int, price int, expired bool) partition by range (id);
create foreign table member partition of parent default server far options (table_name 'stored');
-- A subquery does not see its statement's changes.
begin; delete from offers where expired or price = (select min(price) from offers) returning id; rollback;
begin; delete from offers where expired or not exists (select from offers where expired) returning id; rollback;
begin; update offers set price = case when expired then 1000 else (select max(price) from offers) end returning price; rollback;
begin; update parent set price = case when expired then 1000 else (select max(price) from parent) end returning price; rollback;
-- A scan that ends early closes its cursor.
create view open_cursors as select count(*) as n from pg_cursors;
create foreign table remote_cursors (n bigint) server far options (table_name 'open_cursors');
begin;
do $$ declare latest int; begin
  for i in 1..20 loop
    select price into latest from offers where id > i % 3 order by id desc;
    begin select price into latest from offers; exception when others then null; end;
    begin select price into latest from offers; raise 'undo'; exception when others then null; end;
  end loop;
end $$;
table remote_cursors;
declare reader cursor for table offers;
fetch reader;
close reader;
truncate offers;
rollback;
-- A cursor survives the rollback of the savepoint in which it was first read.
begin;
declare reader cursor for select id from offers;
savepoint first_row;
fetch reader;
rollback to first_row;
fetch all reader;
savepoint outer_one;
declare inner_reader cursor for select id from offers order by id desc;
fetch inner_reader;
release outer_one;
savepoint second_one;
fetch 2 inner_reader;
rollback to second_one;
fetch all inner_reader;
commit;
do $$ declare c cursor for select id from offers; n int; total int := 0; begin
  open c;
  loop
    begin fetch c into n; exit when not found; total := total + 100 / (n - 1); exception when division_by_zero then null; end;
  end loop;
  raise notice '%', total;
end $$;
-- A join compares the values that its tables return.
create table rates (rate real);
insert into rates values (0.1), (0.5), (0.1234567), (0.1234568);
create foreign table wide (rate double precision) server far options (table_name 'rates');
create foreign table exact (rate numeric) server far options (table_name 'rates');
select * from wide join exact on wide.rate = exact.rate order by 1;
select * from exact a join exact b using (rate) order by 1;
-- Casts keep their types, and the time zone is this session's.
create table odd (n smallint, since timestamptz, until timestamptz);
insert into odd values (-1, '2020-01-31 20:00+00', '2020-03-31 20:00+00'), (1, '2020-02-29 20:00+00', '2020-03-30 20:00+00');
create foreign table remote_odd (n smallint, since timestamptz, until timestamptz, absent int) server far options (table_name 'odd');
select n from remote_odd order by n::oid;
select max(n::oid) from remote_odd;
-- RETURNING fetches only the columns that it needs.
update remote_odd set n = n where n > 0 returning n;
update remote_odd set n = n returning 1;
