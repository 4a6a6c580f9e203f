-- Ordered-set and hypothetical-set aggregates; SEARCH and CYCLE.
\pset format unaligned
\pset tuples_only on
create table laps (team int, seconds int, driver text);
insert into laps values (1, 70, 'a'), (1, 64, 'b'), (1, 64, 'B'), (1, null, 'b'), (2, 90, 'c'), (2, 61, 'c'), (3, null, null);
select team, percentile_cont(0.75) within group (order by seconds), mode() within group (order by driver),
  percentile_disc(array[0, null, 1]) within group (order by seconds desc),
  percentile_cont(team / 4.0) within group (order by seconds * interval '1 s') filter (where seconds > 0)
  from laps group by team order by 1;
select team, rank(70) within group (order by seconds), dense_rank(70.5) within group (order by seconds nulls first),
  percent_rank(64, 'a') within group (order by seconds desc, driver), cume_dist(team + 63) within group (order by seconds)
  from laps group by rollup (team) order by 1;
select rank(1) within group (order by team), cume_dist(1) within group (order by team), mode() within group (order by team) from laps where false;
create view median as select percentile_disc(0.5) within group (order by seconds), rank('b') within group (order by driver) from laps;
select *, pg_get_viewdef('median') from median;
select percentile_cont(2) within group (order by seconds) from laps;
select rank(team) within group (order by seconds) from laps;
select rank(1, 2) within group (order by seconds) from laps;
select mode(team) from laps;
select max() within group (order by team) from laps;
create table roads (a text, b text);
insert into roads values ('p', 'q'), ('p', 'r'), ('q', 's'), ('s', 'p');
create view trips as with recursive trip (town) as (select 'p' union all select b from roads, trip where a = town)
  search depth first by town set place cycle town set again to 'yes' default 'no' using way select * from trip;
create view trips as with recursive trip (town) as (select 'p' union all select b from roads, trip where a = town)
  search depth first by town set place cycle town set again to 'yes' default 'no' using way
  select town, again, way::text from trip order by place;
table trips;
with recursive trip as (select * from roads where a = 'p' union select r.* from roads r join trip t on r.a = t.b)
  search breadth first by b, a set place cycle a, b set again using way select * from trip order by place;
with recursive t (n) as (select 1 union all select n from t) cycle m set again using way table t;
with t (n) as (select 1) search depth first by n set place table t;
