-- What others write during the first pass of a concurrent build gets its entries in the second.
create table item (id int, n int, note text) with (fillfactor = 20, autovacuum_enabled = off);
insert into item select g, g, '' from generate_series(1, 300) g;
create function held(n int) returns int immutable language plpgsql
  as 'begin perform pg_advisory_xact_lock_shared(1) where n = 150; return n; end';
select pg_advisory_lock(1);
\! psql -Xq -c "create unique index concurrently on item (held(n))" -c "select tick()" >/dev/null 2>&1 &
call await(1, 1, true);
update item set n = -n where id in (1, 299);
update item set note = 'the same key' where id in (2, 298);
delete from item where id in (3, 297);
insert into item values (301, 3), (302, 297), (303, 303);
select pg_advisory_unlock(1);
call await(1, null, true);
select indisvalid from pg_index where indrelid = 'item'::regclass;
set enable_seqscan = off;
select * from item where held(n) < 5 or held(n) > 295 order by id;
-- The second pass finds a duplicate that the first has not seen.
select pg_advisory_lock(1);
\! psql -Xq -c "create unique index concurrently twice on item (id, sign(held(n)))" -c "select tick()" >/dev/null 2>&1 &
call await(2, 1, true);
insert into item values (100, 1000);
select pg_advisory_unlock(1);
call await(2, null, true);
select indisvalid from pg_index where indexrelid = 'twice'::regclass;
