-- Extensions and error reports, as applications' migrations and test suites use them.
-- PG_EXCEPTION_CONTEXT lists the whole call stack, also the callers of the function that catches.
create function fails() returns int language plpgsql as $$ begin raise 'no'; end $$;
create function catches() returns text language plpgsql as $$
declare stack text;
begin perform fails();
exception when others then get stacked diagnostics stack = pg_exception_context; return stack; end $$;
create function calls() returns text language plpgsql as $$ begin return catches(); end $$;
select calls();
do $$ declare r record; begin for r in execute 'select * from fails()' loop end loop; end $$;
-- The bloom extension can be created and its indexes used (Django's BloomExtension and BloomIndex).
create extension bloom;
create table wide (a int, b text);
insert into wide select g % 10, (g % 7)::text from generate_series(1, 700) g;
create index wide_bloom on wide using bloom (a, b) with (length = 96, col1 = 3);
select pg_get_indexdef(to_regclass('wide_bloom'));
select count(*) from wide where a = 3 and b = '2';
-- The cube and earthdistance extensions are there, with GiST indexes.
create extension cube;
create extension earthdistance;
select cube(array[1, 1], array[4, 4]) @> cube(array[2, 3]);
create table towns (name text, lat float8, lon float8);
insert into towns values ('near', 10, 10), ('far', 50, 50);
create index on towns using gist (ll_to_earth(lat, lon));
select name, round(earth_distance(ll_to_earth(10, 11), ll_to_earth(lat, lon))) from towns
 where earth_box(ll_to_earth(10, 11), 200000) @> ll_to_earth(lat, lon);
-- The isn extension provides types for book and product numbers.
create extension isn;
select '9780306406157'::isbn13, '0378-5955'::issn;
-- Dumps that create tsm_system_rows restore.
create extension tsm_system_rows;
create table many as select generate_series(1, 100) n;
select count(*) from many tablesample system_rows(7);
drop table towns;
drop extension earthdistance, cube;
-- Places near a coordinate are found with cube and earthdistance, which a photo server's migrations create.
create extension earthdistance cascade;
create table town (name text, lat float8, lon float8);
insert into town values ('Eskby', 60.1, 24.9), ('Farholm', 60.2, 25.0), ('Gullnes', 63.4, 10.4);
create index on town using gist (ll_to_earth(lat, lon));
select name, round(earth_distance(ll_to_earth(60.12, 24.92), ll_to_earth(lat, lon)) / 1000) as km
from town where earth_box(ll_to_earth(60.12, 24.92), 30000) @> ll_to_earth(lat, lon) order by 2;
-- Callers in language SQL are in the context too.
create function inner_sql() returns text language sql as 'select 1; select catches()';
create function between_them() returns text language plpgsql as $$ begin return inner_sql(); end $$;
create function outer_sql() returns setof text language sql as 'select * from between_them()';
select * from outer_sql();
