-- An index that was built concurrently beside a running UPDATE has each row once, under its current key.
create table item (id int primary key, code int, shelf int);
create index on item (shelf);
insert into item values (1, 1, 0), (2, 2, 0);
-- The long UPDATE waits at row 1. Meanwhile the build begins, and row 2 gets a new version.
begin;
select id from item where id = 1 for update;
\! psql -Xq -c "update item set code = code + 10" -c "select tick()" >/dev/null 2>&1 &
call await(null, 1);
\! psql -Xq -c "create unique index concurrently on item (code)" -c "select tick()" >/dev/null 2>&1 &
call await(null, 2);
\! psql -Xq -c "update item set shelf = 1 where id = 2"
commit;
call await(2, null, true);
vacuum item;
set enable_seqscan = off;
set enable_bitmapscan = off;
select * from item order by code;
select code from item order by code;
insert into item values (3, 2, 0);
