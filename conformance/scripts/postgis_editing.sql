-- Curves from lines, simplification, hulls, clusters, and Z and M in unusual places. The output is that of PostGIS 3.3.2.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE EXTENSION postgis;
SELECT ST_AsText(ST_LineToCurve(ST_CurveToLine('CIRCULARSTRING(0 0 1,5 5 2,10 0 3)', pi() / n, 2, 1)), 3) FROM generate_series(3, 6) n;
SELECT ST_AsText(ST_LineToCurve(g), 3) FROM unnest(ARRAY[ST_Buffer('LINESTRING(2 2,9 2)', 1), ST_Multi(ST_Buffer('POINT(4 4)', 2)),
    ST_Collect(ST_Buffer('POINT(4 4)', 1, 1), 'POINT(1 1)'), 'LINESTRING(5 0,4 3,3 4,0 5,-3 4)', 'POLYGON EMPTY']) g;
SELECT ST_AsText(ST_Normalize(ST_WrapX(g, 2, by))) FROM unnest('{4,-10}'::int[]) by, unnest('{MULTIPOINT(1 0,2 0,3 0):LINESTRING(2 0,2 1):
    LINESTRING(0 0 1 2,4 4 3 4):POLYGON((0 0,4 0,4 4,0 4,0 0)):MULTILINESTRING((0 0,4 4),(0 1,1 1))}'::geometry[]) g ORDER BY 1;
SELECT ST_AsText(ST_SetEffectiveArea(g, area), 2), ST_AsText(ST_SimplifyVW(g, area)) FROM unnest('{0,3,100}'::int[]) area,
    unnest('{POINT(2 0):LINESTRING(0 0,1 5,2 0,3 1,3.5 0,9 9):LINESTRING(0 0 0,1 0 4,2 0 0):POLYGON((0 0,4 0,4 4,0 4,0 0)):
    POLYGON((0 0,9 0,10 5,8 8,0 7,0 0),(1 1,2 1,3 3,1 2,1 1))}'::geometry[]) g ORDER BY 1;
SELECT ST_AsText(ST_Simplify('TIN(((0 0,0 1,1 0,0 0)),((0 0,0 90,90 0,0 0)))', 5));
SELECT ST_AsText(ST_SimplifyPolygonHull('POLYGON((0 0,5 1,10 0,8 5,10 10,5 7,0 10,0.5 5,0 0),(3 3,5 3,6 4,5 5,3 5,3 3))', part))
FROM unnest('{0,0.7,0.8,1}'::float8[]) part;
SELECT ST_AsEWKT(ST_Normalize(ST_BdPolyFromText(lines, 3857))), GeometryType(ST_BdMPolyFromText(lines, 0))
FROM concat('MULTILINESTRING((0 0,9 0,9 9),(0 0,9 9),(5 1,7 1,7 3,5 1))') lines;
SELECT ST_BdPolyFromText('MULTILINESTRING((0 0,1 0,1 1,0 0),(5 1,7 1,7 3,5 1))', 0);
SELECT ST_AsText(ST_Node(g)) FROM unnest('{MULTILINESTRING((0 0,1 0,2 1),(0 0,1 0,2 1)):MULTILINESTRING((0 0,1 0),(1 0,2 2))}'::geometry[]) g;
SELECT ST_AsText(ST_LocateBetween(g, 1, 2)) FROM unnest('{POLYGONM((0 0 0,4 0 4,4 4 4,0 4 0,0 0 0)):TRIANGLEM((0 0 0,4 0 4,4 4 4,0 0 0)):
    GEOMETRYCOLLECTIONM(POINTM(0 0 1)):POLYGONM((0 0 7,4 0 4,4 4 4,0 0 7))}'::geometry[]) g;
SELECT ST_LineLocatePoint(ST_MakeLine(ARRAY[ST_Point(3, 3)]), 'POINT(0 0)');
SELECT GeometryType(ST_Collect(g, g)), GeometryType(ST_Collect(ARRAY[g, g])) FROM ST_ForceCurve(ST_MakeEnvelope(0, 0, 1, 1)) g;
SELECT ST_AsText(ST_ClipByBox2D(g, 'BOX(0 0,4 4)')) FROM unnest('{MULTIPOINT(4 1,3 3,9 9):LINESTRING(-1 0,2 0,2 9)}'::geometry[]) g;
SELECT 'LINESTRINGM(0 0 0,10 0 10)'::geometry <<->> 'POINTM(3 4 0)', 'LINESTRING(0 0 0 0,10 0 0 10)'::geometry <<->> 'POINT(3 0 4 0)';
SELECT ST_IsValid(g), ST_IsValidReason(g), ST_AsText((ST_IsValidDetail(g)).location)
FROM unnest('{POLYGON((0 0 1,2 2 2,2 0 3,0 2 7,0 0 1)):LINESTRING(0.1 100,0.1 100)}'::geometry[]) g;
SELECT ST_AsText(ST_MakeValid('MULTIPOINT(3 4,NaN 1)'));
INSERT INTO spatial_ref_sys VALUES (990001, 'EPSG', 4326, 'GEOGCRS["own",CS[ellipsoidal,2],AXIS["geodetic latitude (Lat)",north,ORDER[1]],AXIS["geodetic longitude (Lon)",east,ORDER[2]]]', '');
SELECT ST_AsEWKT(ST_GeomFromGML('<Point srsName="urn:ogc:def:crs:EPSG::990001"><pos>52 13</pos></Point>'));
SELECT ST_SRID(ST_GeomFromGML('<g:Point xmlns:g="http://www.opengis.net/gml" xmlns:own="urn:own" own:srsName="EPSG:3857"><g:pos>5 6</g:pos></g:Point>'));
-- Height parts these points, and a weight draws a center away from the others.
SELECT array_agg(z ORDER BY z) FROM (SELECT z, ST_ClusterKMeans(ST_PointZ(z % 2, 0, z), 2) OVER () k FROM unnest('{1,2,41,42}'::int[]) z) t GROUP BY k ORDER BY 1;
SELECT weight, max(k) FROM (SELECT weight, ST_ClusterKMeans(ST_PointM(x, 0, 1 + x * weight), 1, 6) OVER (PARTITION BY weight) k
    FROM unnest('{0,10}'::int[]) x, unnest('{0,9}'::int[]) weight) t GROUP BY 1 ORDER BY 1;
-- A ragged ring, long enough for the shortcuts of buffers and intersections.
CREATE TABLE coast AS SELECT ST_MakePolygon(ST_MakeLine(ST_Point(reach * cos(angle), reach * sin(angle)) ORDER BY n), ARRAY[ST_Boundary(ST_Buffer('POINT(3 0)', 40))]) g
FROM generate_series(0, 360) n, radians(n % 360) angle, abs(100 + 20 * sin(7 * angle) + hashint4(n % 360) / 1e9) reach;
SELECT width, ST_IsValid(b), ST_NRings(b), (SELECT bool_and(abs(ST_Distance(geom, ST_Boundary(g)) / abs(width) - 1) < 0.02) FROM ST_DumpPoints(b))
FROM coast, unnest('{-15,3,30,300}'::int[]) width, ST_Buffer(g, width) b ORDER BY 1;
SELECT round(sum(ST_Area(piece))), sum(ST_Length(piece)), round(sum(ST_Length(ST_Intersection(g, ST_Boundary(geom)))))
FROM coast, ST_HexagonGrid(30, g), ST_Intersection(g, geom) piece;
SELECT ST_IsValid(hull), ST_NPoints(hull), ST_Covers(hull, g), ST_Covers(g, hull) FROM coast, unnest('{t,f}'::bool[]) is_outer, ST_SimplifyPolygonHull(g, 0.2, is_outer) hull ORDER BY 3;
SELECT round(ST_Area(hull)), ST_NRings(hull) FROM unnest('{f,t}'::bool[]) holes,
    ST_ConcaveHull((SELECT ST_Collect(ST_Point(reach * cos(n), reach * sin(n))) FROM generate_series(1, 200) n, abs(50 + hashint4(n) / 2e8) reach), 0.4, holes) hull ORDER BY 1;
SELECT md5(ST_AsMVT(t, '', 256, 'geom', 'id')) FROM (SELECT n AS id, n % 7 AS rest, 'name ' || n AS name, ST_Point(n - 50, 200 - n * n) AS geom FROM generate_series(1, 200) n) t;
SELECT ST_AsText(ST_CollectionHomogenize(g)), ST_AsText(ST_Force3D(g)), ST_AsText(ST_ConvexHull(g))
FROM unnest('{GEOMETRYCOLLECTION(POINT(1 1),MULTIPOINT(EMPTY)):GEOMETRYCOLLECTION(POLYGON EMPTY)}'::geometry[]) g;
SELECT round(ST_Area(b) / 100), ST_NRings(b) FROM ST_Buffer(ST_MakePolygon(ST_Boundary(ST_MakeEnvelope(-90, -90, 90, 90)),
    ARRAY(SELECT ST_Boundary(ST_Expand(ST_Point(n % 7, n / 7), 0.25)) FROM generate_series(0, 48) n)), -30) b;
SELECT ST_AsText(ST_LineToCurve('LINESTRING(0 0,1 1,1 1,1 1,1 1,2 0)'));
SELECT ST_AsText(ST_SimplifyVW('LINESTRING Z(0 0 NaN,20 90 3,40 0 5)', 1));
SELECT ST_NPoints(ST_SimplifyPolygonHull('POLYGON((0 0,4 0,2 0,0 0))', 0.5));
SELECT ST_Area(ST_ConcaveHull(ST_Collect(ST_Point(n % 5, n / 5)), 0)) < 14 FROM generate_series(0, 24) n;
