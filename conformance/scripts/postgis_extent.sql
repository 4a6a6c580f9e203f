-- With a spatial index the estimated extent needs no ANALYZE, has no margin, and takes in new rows.
create extension postgis;
create table scene (footprint geometry(Polygon, 4326)) with (autovacuum_enabled = false);
create index on scene using gist (footprint);
insert into scene values (st_makeenvelope(-180, -90, 0, 0, 4326)), (st_makeenvelope(0, 0, 100, 90, 4326));
select st_estimatedextent('public', 'scene', 'footprint');
analyze scene;
select st_estimatedextent('public', 'scene', 'footprint');
insert into scene values (st_makeenvelope(170, 0, 180, 10, 4326));
select st_estimatedextent('public', 'scene', 'footprint');
\pset format unaligned
\pset tuples_only
-- An index of several levels, with NULLs and empty values. A partial one says nothing of the table.
create table spots with (autovacuum_enabled = false) as select st_makepoint(i, -i, 7) g from generate_series(1, 1000) i;
insert into spots values (null), ('POINT EMPTY');
create index on spots using gist (g) where st_x(g) < 5;
create index on spots using gist (g gist_geometry_ops_nd);
select st_estimatedextent('spots', 'g');
-- It takes the right to read the column.
set client_min_messages = error;
set role pg_monitor;
select st_estimatedextent('spots', 'g') is null;
