-- Statistics objects in estimates. The table is smaller than ANALYZE's sample, so the figures are exact.
\pset format unaligned
create function estimate(query text) returns text language plpgsql as $$
declare line text;
begin
  execute 'explain ' || query into line;
  return substring(line from 'rows=(\d+)');
end $$;
create table places with (autovacuum_enabled = off) as select i % 50 as zip, i % 10 as city, i % 4 as kind from generate_series(1, 2000) i;
create view estimates as select estimate('select from places where zip = 1 and city = 1') as equal,
  estimate('select from places where zip in (1, 11) and city = 1') as listed,
  estimate('select from places group by zip, city') as grouped;
analyze places;
table estimates;
create statistics s (ndistinct, dependencies) on zip, city, kind from places;
analyze places;
table estimates;
select n_distinct, dependencies from pg_stats_ext;
drop statistics s;
table estimates;
select count(*) from pg_statistic_ext_data;
