-- A transaction that has changed a table's definition maintains the index that another has added since.
create table item (a int, b int);
begin;
create index on item (a);
select * from item;
\! psql -Xq -c "create index on item (b)"
insert into item values (1, 2);
commit;
set enable_seqscan = off;
select * from item where b = 2;
