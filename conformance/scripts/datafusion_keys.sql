\pset format unaligned
\pset tuples_only on
set redoubt.datafusion_above_cost = 0;
-- Set operations over char(n) and varchar ignore padding, however large the tables: 9, 9, 0.
create table legacy as select ('c' || i % 9)::char(5) as code from generate_series(1, 20000) i;
create table modern as select ('c' || i % 9)::varchar(5) as code from generate_series(1, 20000) i;
analyze legacy, modern;
select count(*) from (select code from legacy union select code from modern) s;
select count(*) from (select code from legacy intersect select code from modern) s;
select count(*) from (select code from legacy except select code from modern) s;
-- Nor do the scales of numerics count.
create table cents as select i, (i % 9)::numeric(6, 2) as two, (i % 9)::numeric(6, 1) as one from generate_series(1, 20000) i;
analyze cents;
set redoubt.executor = datafusion;
select count(*) from (select two from cents union select one from cents) s;
select count(*) from (select two from cents except all select one from cents) s;
-- A long list may be another one from batch to batch.
select count(*) from cents where two = any (case when i <= 8192 then '{0,11,12,13,14,15,16,17,18}'::numeric[] else '{21,22,23,24,25,1,2,3,4}' end);
-- The keys of an empty input's groups have their types.
select sum(k) over (partition by k), lag(k) over (partition by k), k + 1 from (select i k from cents where false group by cube (i)) s;
select sum(k), max(k), count(*) from (select i k from cents where false group by rollup (i)) s;
