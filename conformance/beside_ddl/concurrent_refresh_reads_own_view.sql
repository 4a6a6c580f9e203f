-- A volatile function in the query of a concurrent refresh sees the old rows, and no new ones.
create function total() returns bigint language sql as 'select 0';
create materialized view edition as select i, total() + 1 as n from generate_series(1, 3) i;
create unique index on edition (i);
create or replace function total() returns bigint language plpgsql as 'begin return (select sum(n) from public.edition); end';
refresh materialized view concurrently edition;
select * from edition order by 1;
