-- The output is that of PostGIS 3.3.2.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE EXTENSION postgis;
CREATE TABLE shapes (id serial, g geometry);
INSERT INTO shapes (g) VALUES ('SRID=4326;POINT(7.125 -3.5)'), ('POINT ZM(7 8 9 6)'), ('POINT EMPTY'),
    ('SRID=4326;LINESTRING(3 1,3 1,4.26 7,9 2)'), ('LINESTRING M(5 5 1,2 3 2,5 5 3)'),
    ('SRID=4326;POLYGON Z((1 1 2,9 1 2,9 8 3,1 1 2),(6 2 2,8 4 2,8 2 2,6 2 2))'), ('MULTIPOINT(4 2,1 7,4 2)'),
    ('MULTILINESTRING((1 2,3 5),(3 5,8 1))'), ('SRID=3857;MULTIPOLYGON(((2 2,2 7,6 2,2 2)))'),
    ('SRID=4326;GEOMETRYCOLLECTION(LINESTRING(7 1,2 2),MULTIPOINT(3 3),POINT(1 9))'),
    ('CIRCULARSTRING(1 3,4 6,7 3)'), ('COMPOUNDCURVE M(CIRCULARSTRING M(1 3 0,4 6 1,7 3 2),(7 3 2,9 9 3))'),
    ('MULTISURFACE(CURVEPOLYGON(CIRCULARSTRING(1 1,5 1,1 1)),((6 6,6 8,8 6,6 6)))'), ('TIN Z(((1 1 1,1 4 2,3 1 1,1 1 1)))');
CREATE VIEW simple AS SELECT * FROM shapes WHERE id <= 10;
-- Forms
SELECT g, ST_AsText(g), ST_AsEWKT(g, 1), md5(ST_AsBinary(g, 'XDR')), g = ST_AsEWKT(g)::geometry, g = geometry_send(g)::geometry FROM shapes;
SELECT ST_AsGeoJSON(g, 2, 9), ST_AsEWKT(ST_GeomFromGeoJSON(g::jsonb)), ST_AsSVG(g), ST_AsSVG(g, 1, 1), ST_GeoHash(g) FROM simple;
SELECT ST_AsGeoJSON(s.*), to_json(s) FROM simple s WHERE id = 1;
SELECT ST_AsGML(g), ST_AsGML(3, g, 1, 17, ''), ST_AsEWKT(ST_GeomFromGML(ST_AsGML(3, g))), ST_AsKML(g), ST_AsEWKT(ST_GeomFromKML(ST_AsKML(g)))
FROM simple WHERE id IN (1, 4, 6);
SELECT ST_AsTWKB(g), t, ST_AsText(ST_GeomFromTWKB(t)) FROM simple, ST_AsTWKB(g, 1, 2, 0, true, true) t;
SELECT p, ST_AsEWKT(ST_LineFromEncodedPolyline(p)), ST_Box2dFromGeoHash('u33d'), ST_AsLatLonText(ST_PointN(g, 3))
FROM (SELECT g, ST_AsEncodedPolyline(g) p FROM shapes WHERE id = 4) s;
SELECT ST_AsText(ST_Point(n, -n)), ST_AsText(ST_Point(n, -n), 2) FROM unnest('{0,0.125,0.135,99.999,0.001,1e-8,1.5e15,NaN,Infinity}'::float8[]) n;
SELECT 'LINESTRING(3 4)'::geometry;
SELECT 'POLYGON((1 1,2 2,3 1,4 4))'::geometry;
SELECT 'LINESTRING(3 4,5 6 7)'::geometry;
SELECT ST_AsEWKT(ST_GeogFromText('POINT(200 95)'));
SELECT ST_AsEWKT(ST_GeomFromGML('<Point srsName="urn:ogc:def:crs:EPSG::' || srid || '"><pos>3 4</pos></Point>')) FROM unnest('{4326,3035,32633}'::int[]) srid;
SELECT 'SRID=3857;POINT(2 5)'::geography;
-- Order, which is also that of the stored bytes
SELECT id, _ST_SortableHash(g) FROM shapes WHERE id <> 3 ORDER BY g;
SELECT md5(string_agg(n::text, ',' ORDER BY ST_Point(n * 37 % 101 - 50.1, n * 53 % 89 - 40.3, srid)))
FROM generate_series(1, 300) n, unnest('{0,3857,4326}'::int[]) srid GROUP BY srid ORDER BY srid;
SELECT count(*), count(DISTINCT a.g) FROM shapes a JOIN shapes b USING (g);
-- Accessors and boxes
SELECT GeometryType(g), ST_Dimension(g), ST_NPoints(g), ST_NRings(g), ST_NumGeometries(g), ST_IsClosed(g), ST_MemSize(g), g::box2d, g::box3d,
    ST_AsText(ST_EndPoint(g)), ST_AsText(ST_GeometryN(g, 2)), ST_AsText(ST_InteriorRingN(g, 1)), ST_AsText(ST_Expand(g, 1)) FROM shapes;
SELECT ST_Extent(g), ST_AsText(ST_3DExtent(g)::geometry) FROM shapes;
SELECT id, string_agg(path::text || ST_AsText(geom), ' ') FROM shapes, ST_DumpPoints(g) GROUP BY id ORDER BY id;
SELECT (ST_Dump(g)).path, (ST_DumpSegments(g)).path FROM shapes WHERE id = 10;
-- Constructors and editors
SELECT ST_AsEWKT(ST_Collect(p)), ST_AsEWKT(ST_MakePolygon(ST_MakeLine(p ORDER BY n DESC))) FROM generate_series(0, 3) n, ST_Point(n % 3, n * n % 9, 4326) p;
SELECT ST_AsEWKT(e, 3) FROM simple, unnest(ARRAY[ST_Boundary(g), ST_Multi(ST_Reverse(g)), ST_SnapToGrid(g, 4), ST_RemoveRepeatedPoints(g),
    ST_Normalize(g), ST_CollectionHomogenize(ST_ForcePolygonCW(g)), ST_CollectionExtract(g, 1), ST_Rotate(ST_Force3D(g, 5), 1, 2, 3)]) e;
SELECT ST_AsText(ST_CurveToLine(g, 2), 3) FROM shapes WHERE id IN (11, 12);
SELECT ST_AsText(ST_RemovePoint(ST_SetPoint(ST_AddPoint(g, 'POINT(0 1)', 1), -1, 'POINT(6 6)'), 0)) FROM shapes WHERE id = 5;
SELECT ST_AsEWKT(ST_TileEnvelope(3, 4, 2, margin => 0.1), 6);
SELECT i, j, ST_AsText(geom, 3) FROM ST_HexagonGrid(2, 'LINESTRING(-1.5 1,2 2)');
-- Columns
CREATE TABLE sites (a geometry(PointZ, 4326), b geography(LineString), c geometry);
INSERT INTO sites (a, c) VALUES ('POINT(1 2 3)', 'SRID=3857;MULTIPOINT M(1 2 3)') RETURNING ST_SRID(a);
INSERT INTO sites (a) VALUES ('POINT(1 2)');
INSERT INTO sites (a) VALUES ('SRID=3857;POINT(1 2 3)');
COPY sites (b) FROM STDIN;
POINT(1 2)
\.
SELECT AddGeometryColumn('sites', 'old', 4326, 'POLYGON', 2, false), AddGeometryColumn('public', 'sites', 'e', 0, 'POINTM', 3);
SELECT Populate_Geometry_Columns('sites'::regclass), UpdateGeometrySRID('sites', 'a', 4269), UpdateGeometrySRID('sites', 'old', 4269);
SELECT f_geometry_column, coord_dimension, srid, type FROM geometry_columns WHERE f_table_name = 'sites' ORDER BY 1;
SELECT f_geography_column, coord_dimension, srid, type FROM geography_columns;
SELECT Find_SRID('public', 'sites', 'a'), DropGeometryColumn('sites', 'e'), ST_FindExtent('sites', 'a');
SELECT atttypmod, format_type(atttypid, atttypmod) FROM pg_attribute WHERE attrelid = 'sites'::regclass AND attnum BETWEEN 1 AND 3;
SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = 'sites'::regclass ORDER BY conname;
ALTER EXTENSION postgis SET SCHEMA information_schema;
DROP TABLE sites, shapes CASCADE;
DROP EXTENSION postgis;
SELECT count(*) FROM pg_proc WHERE pronamespace = 'public'::regnamespace;
