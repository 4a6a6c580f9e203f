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
-- Common combinations and expressions, over a tree of tables.
create function guessed(query text) returns int language plpgsql as $$
declare plan json;
begin
  execute 'explain (format json) ' || query into plan;
  return plan -> 0 -> 'Plan' ->> 'Plan Rows';
end $$;
create table trips (day int, town text, fare int) with (autovacuum_enabled = off);
insert into trips select n % 4, nullif('t' || n % 4, 't3'), n from generate_series(1, 1000) n;
create statistics together (mcv) on day, town from trips;
create statistics rounded on (fare % 10), (fare % 5) from trips;
analyze trips;
select most_common_vals, most_common_freqs, most_common_base_freqs from pg_stats_ext where statistics_name = 'together';
select expr, n_distinct from pg_stats_ext_exprs where statistics_name = 'rounded';
select condition, guessed('select 1 from trips where ' || condition)
  from unnest(array['day = 1 and town = ''t2''', 'day > 2 and town is null', 'day = 1 or town = ''t1''', 'fare % 5 = 1',
                    'fare % 10 = 6 and fare % 5 = 1', 'true group by fare % 5, fare % 10']) condition;
alter table trips alter day type text;
select statistics_name from pg_stats_ext where tablename = 'trips';
create table more_trips () inherits (trips);
insert into more_trips select '9', 't9', n from generate_series(1, 1000) n;
analyze trips (day);
analyze trips, more_trips;
select guessed('select 1 from trips group by fare % 5, fare % 10');

create role visitor;
set role visitor;
select count(*) from pg_stats_ext;
reset role;
drop role visitor;
