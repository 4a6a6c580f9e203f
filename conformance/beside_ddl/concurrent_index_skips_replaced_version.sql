-- A concurrent build computes no key for a version that only older snapshots see.
create table item (n int);
insert into item values (0);
begin isolation level repeatable read;
select 'snapshot taken' as state;
\! psql -Xq -c "update item set n = 1" -c "create index concurrently on item ((1 / n))" -c "select tick()" >/dev/null 2>&1 &
call await(1, 1);
commit;
call await(1, null, true);
select indisvalid from pg_index where indrelid = 'item'::regclass;
