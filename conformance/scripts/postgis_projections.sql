-- The planar functions of geography work in the projection that PostGIS chooses.
\pset format unaligned
\pset tuples_only on
CREATE EXTENSION postgis;
CREATE TABLE shape (name text, g geography);
INSERT INTO shape VALUES
    ('zone', 'LINESTRING(10 50, 12 52)'),
    ('tropical cell', 'LINESTRING(31 2, 52 14)'),
    ('temperate cell', 'LINESTRING(-120 40, -95 44)'),
    ('subpolar cell', 'LINESTRING(20 -62, 75 -66)'),
    ('over the date line', 'LINESTRING(172 -20, -176 -25)'),
    ('arctic', 'LINESTRING(0 75, 120 80)'),
    ('antarctic', 'POLYGON((0 -75, 120 -75, -120 -75, 0 -75))'),
    ('too wide', 'LINESTRING(-20 5, 20 10)'),
    ('too high', 'LINESTRING(10 5, 22 50)');
SELECT name, round(ST_XMin(b)::numeric, 4), round(ST_YMin(b)::numeric, 4), round(ST_XMax(b)::numeric, 4), round(ST_YMax(b)::numeric, 4)
FROM shape, geometry(ST_Buffer(g, 100000, 'endcap=flat join=bevel')) b;
SELECT ST_AsText(ST_Intersection(a::geography, b::geography), 5) FROM (VALUES
    ('LINESTRING(31 2, 52 14)', 'LINESTRING(35 15, 45 1)'),
    ('LINESTRING(-120 40, -95 44)', 'LINESTRING(-110 35, -100 48)'),
    ('LINESTRING(-40 5, 40 50)', 'LINESTRING(-30 40, 30 0)'),
    ('LINESTRING(-40 5, 40 50)', 'POINT EMPTY')) pair (a, b);
SELECT ST_IsEmpty(geometry(ST_Buffer('POINT EMPTY'::geography, 1)));
