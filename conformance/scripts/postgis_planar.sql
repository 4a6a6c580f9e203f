-- Predicates, measures, overlays and the like in the plane. The output is that of PostGIS 3.3.2.
\set VERBOSITY terse
\pset format unaligned
\pset tuples_only on
CREATE EXTENSION postgis;
\set square '''POLYGON((0 0,10 0,10 10,0 10,0 0))''::geometry'
\set shifted '''POLYGON((5 5,15 5,15 15,5 15,5 5))''::geometry'
\set clockwise '''POLYGON((0 0,0 10,10 10,10 0,0 0))''::geometry'
\set far '''POLYGON((20 0,30 0,30 10,20 0))''::geometry'
\set inner '''POLYGON((2 2,4 2,4 4,2 4,2 2))''::geometry'
\set corner '''LINESTRING(0 0,10 0,10 10)''::geometry'
\set bowtie '''POLYGON((0 0,10 10,10 0,0 10,0 0))''::geometry'
\set empty '''POINT EMPTY''::geometry'
SELECT ST_AsEWKT(ST_Intersection(:square, :shifted), 6);
SELECT ST_AsEWKT(ST_Intersection(:shifted, :square), 6);
SELECT ST_AsEWKT(ST_Intersection(:clockwise, :shifted), 6);
SELECT ST_AsEWKT(ST_Intersection(:square, :square), 6);
SELECT ST_AsEWKT(ST_Intersection(:clockwise, :clockwise), 6);
SELECT ST_AsEWKT(ST_Intersection(:square, :inner), 6);
SELECT ST_AsEWKT(ST_Intersection(:square, :far), 6);
SELECT ST_AsEWKT(ST_Intersection(:square, :empty), 6);
SELECT ST_AsEWKT(ST_Intersection(:square, :corner), 6);
SELECT ST_AsEWKT(ST_Intersection(:corner, :corner), 6);
SELECT ST_AsEWKT(ST_Intersection(:square, 'LINESTRING(-5 5,3 5,4 6,15 6)'::geometry), 6);
SELECT ST_AsEWKT(ST_Intersection(:square, 'POLYGON((10 0,20 0,20 10,10 10,10 0))'::geometry), 6);
SELECT ST_AsEWKT(ST_Intersection(:square, 'MULTIPOLYGON(((10 0,20 0,10 3,10 0)),((10 10,12 12,10 12,10 10)),((1 1,2 1,2 2,1 1)))'::geometry), 6);
SELECT ST_AsEWKT(ST_Intersection('LINESTRING(0 0 0,10 10 10)'::geometry, 'LINESTRING(0 10 20,10 0 40)'::geometry), 6);
SELECT ST_AsEWKT(ST_Intersection('POLYGON((0 0 1,10 0 2,10 10 3,0 10 4,0 0 1))'::geometry, :shifted), 6);
SELECT ST_AsEWKT(ST_Intersection(:square, :shifted, 4), 6);
SELECT ST_AsEWKT(ST_Union(:square, :shifted), 6);
SELECT ST_AsEWKT(ST_Union(:clockwise, :shifted), 6);
SELECT ST_AsEWKT(ST_Union(:square, :far), 6);
SELECT ST_AsEWKT(ST_Union(:far, :clockwise), 6);
SELECT ST_AsEWKT(ST_Union(:square, :inner), 6);
SELECT ST_AsEWKT(ST_Union(:square, 'POLYGON((10 0,20 0,20 10,10 10,10 0))'::geometry), 6);
SELECT ST_AsEWKT(ST_Union(:square, 'LINESTRING(-5 5,3 5,4 6,15 6)'::geometry), 6);
SELECT ST_AsEWKT(ST_Union(:square, 'MULTIPOINT(20 20,1 1)'::geometry), 6);
SELECT ST_AsEWKT(ST_Union(:corner, 'MULTIPOINT(20 20,1 0)'::geometry), 6);
SELECT ST_AsEWKT(ST_Union(:corner, 'LINESTRING(5 -5,5 5,15 5)'::geometry), 6);
SELECT ST_AsEWKT(ST_Union('POINT(3 3)'::geometry, 'POINT(1 1)'::geometry), 6);
SELECT ST_AsEWKT(ST_Union(:square, :empty), 6);
SELECT ST_AsEWKT(ST_Union(ARRAY[:square, :shifted]), 6);
SELECT ST_AsEWKT(ST_Union(ARRAY['POINT(3 3)'::geometry, 'POINT(1 1)'::geometry]), 6);
SELECT ST_AsEWKT(ST_Union(ARRAY[:empty, 'POLYGON EMPTY'::geometry]), 6);
SELECT ST_AsEWKT(ST_UnaryUnion(:square), 6);
SELECT ST_AsEWKT(ST_Difference(:square, :shifted), 6);
SELECT ST_AsEWKT(ST_Difference(:square, :inner), 6);
SELECT ST_AsEWKT(ST_Difference(:square, :far), 6);
SELECT ST_AsEWKT(ST_Difference(:inner, :square), 6);
SELECT ST_AsEWKT(ST_Difference(:corner, :shifted), 6);
SELECT ST_AsEWKT(ST_Difference(:square, 'LINESTRING(5 -5,5 15)'::geometry), 6);
SELECT ST_AsEWKT(ST_SymDifference(:square, :shifted), 6);
SELECT ST_AsEWKT(ST_SymDifference(:square, :far), 6);
SELECT ST_AsEWKT(ST_Buffer('POINT(0 0)'::geometry, 1, 2), 6);
SELECT ST_AsEWKT(ST_Buffer('POINT(0 0)'::geometry, 1, 'endcap=square'), 6);
SELECT ST_AsEWKT(ST_Buffer(:corner, 1, 2), 6);
SELECT ST_AsEWKT(ST_Buffer('LINESTRING(0 0,10 0)'::geometry, 1, 2), 6);
SELECT ST_AsEWKT(ST_Buffer(:corner, 1, 'endcap=flat join=mitre'), 6);
SELECT ST_AsEWKT(ST_Buffer(:corner, 1, 'endcap=square join=mitre mitre_limit=1.2'), 6);
SELECT ST_AsEWKT(ST_Buffer(:corner, 1, 'side=left join=bevel'), 6);
SELECT ST_AsEWKT(ST_Buffer(:corner, 1, 'side=right join=bevel'), 6);
SELECT ST_AsEWKT(ST_Buffer(:square, 1, 'side=left join=bevel'), 6);
SELECT ST_AsEWKT(ST_Buffer(:square, 1, 2), 6);
SELECT ST_AsEWKT(ST_Buffer(:square, -1), 6);
SELECT ST_AsEWKT(ST_Buffer(:square, 0), 6);
SELECT ST_AsEWKT(ST_Buffer(:bowtie, 0), 6);
SELECT ST_AsEWKT(ST_Buffer(:square, 1, 'x=1'), 6);
SELECT ST_AsEWKT(ST_Buffer(:square, 1, 'endcap=1'), 6);
SELECT ST_AsEWKT(ST_Buffer(:square, 1, 'side=1'), 6);
SELECT ST_AsEWKT(ST_Buffer(:square, 1, 'join'), 6);
SELECT ST_AsEWKT(ST_OffsetCurve(:corner, 1), 6);
SELECT ST_AsEWKT(ST_OffsetCurve(:corner, -1, 'quad_segs=2'), 6);
SELECT ST_AsEWKT(ST_OffsetCurve(:square, 1), 6);
SELECT ST_AsEWKT(ST_ConvexHull('MULTIPOINT(0 5,5 0,10 5,5 10,6 0)'::geometry), 6);
SELECT ST_AsEWKT(ST_ConvexHull('MULTIPOINT(5 5,0 10,3 7)'::geometry), 6);
SELECT ST_AsEWKT(ST_ConvexHull('MULTIPOINT(5 5,0 0)'::geometry), 6);
SELECT ST_AsEWKT(ST_MinimumBoundingCircle(:corner, 2), 6);
SELECT ST_MinimumBoundingRadius(:empty);
SELECT ST_AsEWKT(ST_PointOnSurface(:far), 6);
SELECT ST_AsEWKT(ST_PointOnSurface(:corner), 6);
SELECT ST_AsEWKT(ST_Centroid('LINESTRING(0 0 1,1 1 2)'::geometry), 6);
SELECT ST_AsEWKT(ST_MakeValid('MULTILINESTRING((0 0,0 0),(1 1,2 2))'::geometry), 6);
SELECT ST_IsValid(:bowtie), ST_IsValidReason(:bowtie), ST_IsValidDetail(:bowtie), ST_IsValidDetail(:square), ST_IsValidReason(:bowtie, 1);
SELECT ST_Contains('GEOMETRYCOLLECTION(POINT(1 1))'::geometry, 'POINT(1 1)'::geometry), ST_Relate('GEOMETRYCOLLECTION(POINT(1 1))'::geometry, :square), ST_Relate(:empty, :square), ST_Equals(:empty, 'POLYGON EMPTY'::geometry);
SELECT ST_Intersects('SRID=4326;POINT(1 1)'::geometry, :square);
SELECT ST_AsEWKT(ST_Intersection('SRID=4326;POINT(1 1)'::geometry, :square), 6);
SELECT ST_AsEWKT(ST_LineMerge('MULTILINESTRING((5 5,6 6),(2 2,1 1),(0 0,1 1),(9 9,8 8,7 9,9 9))'::geometry), 6);
SELECT ST_AsEWKT(ST_LineMerge(:square), 6);
SELECT ST_AsEWKT(ST_LineMerge('POINT(0 0)'::geometry), 6);
SELECT ST_AsEWKT(ST_Node('LINESTRING(0 0,10 10,0 10,10 0)'::geometry), 6);
SELECT ST_AsEWKT(ST_Node(:square), 6);
SELECT ST_AsEWKT(ST_Polygonize(ARRAY[ST_Boundary(:square), ST_Boundary(:inner)]), 6);
SELECT ST_AsEWKT(ST_BuildArea(ST_Collect(:square, :inner)), 6);
SELECT ST_AsEWKT(ST_BuildArea(:corner), 6);
SELECT ST_AsEWKT(ST_Split(:square, 'LINESTRING(5 -5,5 15)'::geometry), 6);
SELECT ST_AsEWKT(ST_Split(:corner, 'POINT(5 0)'::geometry), 6);
SELECT ST_AsEWKT(ST_Split(:square, 'POINT(5 0)'::geometry), 6);
SELECT ST_AsEWKT(ST_Split('POINT(5 0)'::geometry, :square), 6);
SELECT ST_AsEWKT(ST_Subdivide('POLYGON((0 0,10 0,12 5,10 10,4 12,0 10,0 0))'::geometry, 5), 6);
SELECT ST_AsEWKT(ST_Subdivide(:square, 4), 6);
SELECT ST_AsEWKT(ST_SharedPaths(:corner, 'LINESTRING(5 0,2 0)'::geometry), 6);
SELECT ST_AsEWKT(ST_ClipByBox2D(:square, :shifted), 6);
SELECT ST_AsEWKT(ST_ReducePrecision(:square, 3), 6);
SELECT ST_AsEWKT(ST_Segmentize(:corner, 4), 6);
SELECT ST_AsEWKT(ST_Segmentize(:corner, 0), 6);
SELECT ST_AsEWKT(ST_Simplify(:square, 100), 6);
SELECT ST_AsEWKT(ST_Simplify(:square, 100, true), 6);
SELECT ST_AsEWKT(ST_SimplifyPreserveTopology(:square, 100), 6);
SELECT ST_AsEWKT(ST_ChaikinSmoothing(:corner), 6);
SELECT ST_AsEWKT(ST_ChaikinSmoothing(:far, 1, true), 6);
SELECT ST_AsEWKT(ST_ChaikinSmoothing(:far, 1, false), 6);
SELECT ST_AsEWKT(ST_ChaikinSmoothing(:far, 6), 6);
SELECT ST_AsEWKT(ST_VoronoiLines('MULTIPOINT(0 0,10 0,5 5)'::geometry), 6);
SELECT ST_AsEWKT(ST_LineInterpolatePoint(:square, 0.5), 6);
SELECT ST_AsEWKT(ST_LineInterpolatePoint(:corner, 2), 6);
SELECT ST_AsEWKT(ST_LineSubstring(:corner, 0.6, 0.5), 6);
SELECT ST_AsEWKT(ST_LineSubstring(:corner, 0.6, 1.5), 6);
SELECT ST_AsEWKT(ST_LineSubstring(:square, 0.1, 0.5), 6);
SELECT ST_LineLocatePoint(:square, :square);
SELECT ST_LineLocatePoint(:corner, :square);
SELECT ST_AsEWKT(ST_LocateAlong(:corner, 1), 6);
SELECT ST_AsEWKT(ST_LocateBetween(ST_AddMeasure(:corner, 0, 20), 5, 15), 6);
SELECT ST_AsEWKT(ST_LocateBetween(ST_AddMeasure(:corner, 0, 20), 20, 25), 6);
SELECT ST_AsEWKT(ST_LocateBetween(ST_AddMeasure(:corner, 0, 20), 30, 35), 6);
SELECT ST_AsEWKT(ST_AddMeasure(:square, 0, 1), 6);
SELECT ST_InterpolatePoint(:corner, 'POINT(0 0)'::geometry);
SELECT ST_Azimuth(:square, :square);
SELECT ST_IsRing(:square);
SELECT ST_3DDistance('POINT(0 0)'::geometry, 'POINT(1 1 1)'::geometry);
SELECT ST_AsEWKT(ST_AsMVTGeom(:inner, :square, 100, 0), 6);
SELECT ST_AsEWKT(ST_AsMVTGeom(:corner, :shifted, 100, 0), 6);
SELECT ST_AsEWKT(ST_AsMVTGeom(:corner, :shifted, 0, 0), 6);
SELECT ST_AsEWKT(ST_AsMVTGeom(:corner, 'POINT(0 0)'::geometry), 6);
SELECT ST_AsMVT(q) from (select 1 a, 'x' b, -2 c, 1.5::float8 d, true e, 1.5 f, '{"k":2.5}'::jsonb j, 'POINT(1 2)'::geometry g) q;
SELECT ST_AsMVT(q) is null from (select :corner g where false) q;
SELECT ST_AsMVT(q) from (select 1 g) q;
SELECT ST_AsMVT(q, 'a', 10, 'g', 'id') from (select :corner g) q;
SELECT ST_AsMVT(1);
SELECT ST_IsValidReason(g) FROM unnest(ARRAY['LINESTRING(0 0,0 0)'::geometry, 'POLYGON((0 0,9 0,9 9,0 0),(20 0,21 0,21 1,20 0))'::geometry, 'POLYGON((0 0,9 0,9 9,5 0,0 9,0 0))'::geometry, 'POLYGON((0 0,9 0,9 9,0 0),(5 0,9 5,5 3,5 0))'::geometry, 'MULTIPOLYGON(((0 0,9 0,9 9,0 0)),((5 1,6 1,6 2,5 1)))'::geometry, 'POLYGON((0 0,1 1,1 0,0 2,0 0))'::geometry]) g;
SELECT ST_IsSimple(:corner), ST_IsSimple(ST_Boundary(:bowtie)), ST_IsRing(ST_Boundary(:square));
SELECT ST_Relate(:square, :shifted), ST_Relate(:square, :corner), ST_Relate(:square, :inner, 'T*****FF*'), ST_RelateMatch('101202FFF', 'TTTTTTFFF');
SELECT ST_Contains(:square, g), ST_Covers(:square, g), ST_Touches(:square, g), ST_Overlaps(:square, g), ST_Equals(:square, g), ST_Intersects(:square, g) FROM unnest(ARRAY[:shifted, :clockwise, :far, :inner, :corner, :empty]) g;
SELECT count(*) FILTER (WHERE ST_Contains(g, ST_Point(x, y))), count(*) FILTER (WHERE ST_Covers(g, ST_Point(x, y))) FROM ST_Segmentize(ST_Difference(:square, :inner), 1) g, generate_series(-1, 11) x, generate_series(-1, 11) y;
SELECT ST_Relate('GEOMETRYCOLLECTION(POINT(20 20),LINESTRING(30 0,30 5),POLYGON((0 0,9 0,9 9,0 0)))'::geometry, 'LINESTRING(5 1,6 2)'::geometry);
SELECT ST_Covers('GEOMETRYCOLLECTION(LINESTRING(30 0,30 5),POLYGON((0 0,9 0,9 9,0 0)))'::geometry, 'POINT(30 1)'::geometry);
SELECT ST_Distance(:square, :far), ST_MaxDistance(:square, :far), ST_HausdorffDistance(:square, :far), ST_FrechetDistance(:corner, ST_Reverse(:corner), 0.5), ST_Distance(:square, :empty);
SELECT ST_Distance('CIRCULARSTRING(0 0,1 1,2 0)'::geometry, g)::numeric(12, 9) FROM unnest(ARRAY['POINT(4 4)'::geometry, 'LINESTRING(0 5,4 2)'::geometry, 'CIRCULARSTRING(2 4,3 3,4 4)'::geometry, 'LINESTRING(1 0,3 3)'::geometry]) g;
SELECT ST_Area(:square), ST_Perimeter(:square), ST_Length(:corner), ST_Length(:square), ST_Length('CIRCULARSTRING(0 0,1 1,2 0)'::geometry), ST_Azimuth('POINT(0 0)'::geometry, 'POINT(-1 1)'::geometry);
SELECT ST_3DDistance('POINT(5 1 7)'::geometry, ST_Force3D(:square)), ST_3DIntersects('LINESTRING(5 1 -1,5 1 1)'::geometry, ST_Force3D(:square));
SELECT ST_LineCrossingDirection(:corner, 'LINESTRING(5 -5,5 5,15 5)'::geometry);
SELECT ST_AsEWKT(ST_ShortestLine(:inner, :far), 6);
SELECT ST_AsEWKT(ST_ClosestPoint(:corner, 'POINT(3 4)'::geometry), 6);
SELECT ST_AsEWKT(ST_GeometricMedian('MULTIPOINT(0 0,2 0,2 2,0 2)'::geometry), 6);
SELECT ST_AsEWKT(ST_LineInterpolatePoints(:corner, 0.3), 6);
SELECT ST_AsEWKT(ST_LineSubstring(:corner, 0.25, 0.75), 6);
SELECT ST_AsEWKT(ST_LocateAlong(ST_AddMeasure(:corner, 0, 20), 15, 1), 6);
SELECT ST_LineLocatePoint(:corner, 'POINT(12 5)'::geometry), ST_DistanceCPA('LINESTRINGM(0 0 0,10 0 10)'::geometry, 'LINESTRINGM(10 1 0,0 1 10)'::geometry);
SELECT ST_AsEWKT(ST_Snap(:corner, 'MULTIPOINT(5 0.1,10.1 10)'::geometry, 0.5), 6);
SELECT ST_AsEWKT(ST_Simplify('LINESTRING(0 0,5 0.1,10 0,10 10)'::geometry, 1), 6);
SELECT ST_AsText(ST_Union('POLYGON((0.1 1e-20,1000000.3 0.7,0.2 9.000000000000002,0.1 1e-20))'::geometry, :inner), 30);
SELECT ST_Area(ST_Union(ST_Buffer(ST_Point(x, y), 0.7)))::numeric(12, 6) FROM generate_series(1, 5) x, generate_series(1, 5) y;
SELECT ST_Area(ST_Buffer(ST_MakeLine(ST_Point(x, x % 2)), 5))::int FROM generate_series(1, 100) x;
SELECT x, ST_ClusterDBSCAN(ST_Point(x, 0), 1, 2) OVER () FROM unnest(ARRAY[1, 2, 3, 9, 20, 21]) x;
SELECT array_agg(x ORDER BY x) FROM (SELECT x, ST_ClusterKMeans(ST_Point(x, 0), 2) OVER () k FROM unnest(ARRAY[1, 2, 3, 20, 21]) x) t GROUP BY k ORDER BY 1;
SELECT ST_AsText(unnest(ST_ClusterWithin(ST_Point(x, 0), 1))) FROM unnest(ARRAY[1, 2, 9]) x;
SELECT ST_NPoints(g), ST_Covers(:far, g) FROM ST_GeneratePoints(:far, 20, 1) g;
SELECT ST_Area(ST_TriangulatePolygon(ST_Difference(:square, :inner))), ST_Area(ST_VoronoiPolygons(:far)), (ST_MaximumInscribedCircle(:square)).radius;
SELECT ST_Area(ST_ConcaveHull(ST_Points(ST_Segmentize(ST_Difference(:square, :shifted), 1)), 0.1));
SELECT ST_AsMVT(q, 'roads', 100, 'g', 'id') FROM (VALUES (1, 'x', :corner), (2, NULL, :square)) q(id, name, g);
SELECT ST_AsEWKT(ST_MakeValid('LINESTRING(0 0,0 0)'::geometry, 'method=structure'), 6);
SELECT ST_AsEWKT(ST_UnaryUnion('LINESTRING(0 0,5 0,0 0)'::geometry), 6);
SELECT ST_MinimumClearance('MULTILINESTRING((0 0,4 0),(2 0,2 3))'::geometry), (ST_MinimumBoundingRadius(:corner)).radius;
SELECT ST_AsEWKT(ST_Normalize(ST_MakeValid(:bowtie)), 6);
SELECT ST_AsEWKT(ST_Normalize(ST_MakeValid('POLYGON((0 0,10 0,15 0,10 0,10 10,0 0))'::geometry)), 6);
SELECT ST_AsEWKT(ST_Normalize(ST_AsMVTGeom(:shifted, :square, 100, 0)), 6);
SELECT ST_AsEWKT(ST_Normalize(ST_DelaunayTriangles('MULTIPOINT(0 0,10 0,5 5,5 -9)'::geometry)), 6);
SELECT ST_AsEWKT(ST_SimplifyVW('LINESTRING(0 0,5 0.1,10 0,10 10)'::geometry, 1), 6);
-- A line that others of its collection cross still touches the corner.
SELECT ST_AsText(ST_CollectionExtract(ST_Intersection('GEOMETRYCOLLECTION(LINESTRING(2 1,2 6,5 0,3 2,1 0,8 3))'::geometry,
    'POLYGON((7 4,5 5,3 4,4 1,6 1,7 4))'::geometry), 1));
-- The oriented envelope has the least width.
SELECT ST_AsText(ST_OrientedEnvelope(g), 6) FROM unnest(ARRAY[:square, :empty, 'POINT(1 2)', 'LINESTRING(5 0,0 3)', 'LINESTRING(3 3,0 0,1 1)',
  'MULTIPOINT(0 0,-1 -1,3 2)', 'MULTIPOINT(0 0,5 1,6 4,2 7,-1 3)', 'POLYGON((0 0,4 0,0 3,0 0))', 'POLYGON((0 0,10 0,10 1,0 1,0 0))',
  'POLYGON((0 0,10 10,4 5,0 0))', 'POLYGON((0 0,5 5,10 0,5 -5,0 0))', 'MULTIPOINT(0 0,9 1,10 9,1 10,-1 5,5 -1)']) g;
-- A polygon that collapses on a grid leaves a line in an overlay of two shapes.
SELECT ST_AsText(ST_Normalize(result)) FROM (VALUES
  ('POLYGON((0 0,4 0,4 2,9 2,9 2.1,4 2.1,4 4,0 4,0 0))'::geometry, 'POLYGON((6 0,7 0,7 5,6 5,6 0))'::geometry),
  ('POLYGON((0 0,9 0,9 9,0 9,0 0),(2 2,7 2,7 2.1,2 2))', :far), ('POLYGON((0 0,9 0,9 0.1,0 0))', 'POLYGON((5 0,15 0,15 0.1,5 0))')) v (a, b),
  unnest(ARRAY[ST_Intersection(a, b, 1), ST_Union(a, b, 1), ST_Difference(a, b, 1), ST_SymDifference(a, b, 1), ST_ReducePrecision(a, 1)]) result;
-- A box is solid.
SELECT ST_3DDistance(box, g), ST_3DIntersects(g, box), ST_3DDWithin(box, g, 0.1), box <<->> g, ST_3DLength(ST_3DShortestLine(box, g))
FROM geometry('BOX3D(0 0 0,10 10 10)'::box3d) box, unnest(ARRAY['POINT(5 5 4)', 'LINESTRING(5 5 4,6 6 7)', 'POINT(5 5 14)']::geometry[]) g;
-- Only points and linestrings compare M at their nearest points.
SELECT round(('POINT M(0 0 0.1)'::geometry <<->> g)::numeric, 10) FROM unnest(ARRAY['POINT M(3 0 4)', 'MULTIPOINT M(0 0 4.3)',
  'LINESTRING M(3 -1 3,3 1 5)', 'MULTILINESTRING M((3 -1 3,3 1 5))', 'POLYGON M((3 -1 3,3 1 5,9 0 1,3 -1 3))']::geometry[]) g;
