-- cube and earthdistance.
\pset format unaligned
\pset tuples_only on
\pset null (null)
create extension earthdistance cascade;
create table town (name text, lat float8, lon float8);
insert into town values ('Eskby', 60.1, 24.9), ('Farholm', 60.2, 25.0), ('Gullnes', 63.4, 10.4);
create index on town using gist (ll_to_earth(lat, lon));
select name, round(earth_distance(ll_to_earth(60.12, 24.92), ll_to_earth(lat, lon)) / 1000) as km
from town where earth_box(ll_to_earth(60.12, 24.92), 30000) @> ll_to_earth(lat, lon) order by 2;
select cube(array[1, 1], array[4, 4]) @> cube(array[2, 3]);
create table towns (name text, lat float8, lon float8);
insert into towns values ('near', 10, 10), ('far', 50, 50);
create index on towns using gist (ll_to_earth(lat, lon));
select name, round(earth_distance(ll_to_earth(10, 11), ll_to_earth(lat, lon))) from towns
 where earth_box(ll_to_earth(10, 11), 200000) @> ll_to_earth(lat, lon);
create function try(expression text) returns text language plpgsql as $$ declare result text; begin
  execute format('select (%s)::text', expression) into result; return result;
  exception when others then return sqlstate || ' ' || sqlerrm; end $$;
set enable_seqscan = off;
explain (costs off) select name from town where '(0),(9)'::cube @> ll_to_earth(lat, lon);
explain (costs off) select name from town order by ll_to_earth(lat, lon) <-> '1'::cube limit 1;
reset enable_seqscan;
select try(format('%L::earth', t)) from unnest('{1,"(6378168),(6378169)","6378168,0,0,0",6378168}'::text[]) t;
select sec_to_gc(x)::float4, gc_to_sec(x)::float4 from unnest('{-1,0,1e6,1.3e7,3e7,inf,nan,null}'::float8[]) x;
select latitude(e)::float4, longitude(e)::float4, (point(-170, 10) <@> point(175, -20))::float4 from ll_to_earth(-33, 151) e;
select t, try(format('%L::cube', t)) from unnest(array['+inf', '-nan', '1e', '1e+2', '.', '1-2', 'é', ' ( 1 , 2 ) , ( 2 , 1 ) ', '1,(2)', '[(),()]', '(0),(-0)', '1e999']) t;
create table shape as select c from unnest(array['()', '-0', '1', '(3),(-1)', '(-1),(3)', '1,0', '(0,5),(2,4)', '1,2,-3', '(-inf,1),(inf,1)']::cube[]) c;
select c, cube_send(c), cube_size(c), c ~> -3, cube_enlarge(c, -1.5, 3), cube_enlarge(c, 1, 2) from shape order by c, c::text;
select a.c, b.c, a.c = b.c, a.c @> b.c, a.c && b.c, a.c <-> b.c, a.c <#> b.c, a.c <=> b.c, cube_union(a.c, b.c) = cube_inter(a.c, b.c)
  from shape a, shape b order by a.c::text, b.c::text;
-- Another unit.
create or replace function earth() returns float8 language sql immutable as 'select 6378.168::float8';
\connect
select round(earth_distance(ll_to_earth(0, 0), ll_to_earth(0, 90)));
drop table town, towns, shape;
drop extension cube cascade;
create schema "a @b";
create schema moved;
create extension cube schema "a @b";
create extension earthdistance;
alter extension earthdistance set schema moved;
set search_path = moved, "a @b";
select round(earth_distance(ll_to_earth(0, 0), ll_to_earth(0, 90)));
