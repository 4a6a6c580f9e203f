-- Which queries use a spatial index, what they are estimated at, and geography at its edges.
\pset format unaligned
\pset tuples_only on
CREATE EXTENSION postgis;
CREATE TABLE points AS SELECT id, g, g::geography AS e
FROM generate_series(1, 4000) id, ST_Point((hashint4(id) / 1e9) ^ 3, 50 + hashint4(-id) / 1e9, 4326) g;
CREATE TABLE areas AS SELECT id, ST_Expand(g, 0.2) AS g FROM points WHERE id <= 20;
CREATE TABLE parts (LIKE points) PARTITION BY RANGE (id);
CREATE TABLE part_1 PARTITION OF parts FOR VALUES FROM (0) TO (2000);
CREATE TABLE part_2 PARTITION OF parts DEFAULT;
INSERT INTO parts TABLE points;
CREATE INDEX in_plane ON points USING gist (g);
CREATE INDEX CONCURRENTLY ON points USING gist (e);
CREATE INDEX ON parts USING gist (g);
CREATE INDEX ON points USING gist (ST_Transform(g, 3857));
CLUSTER points USING in_plane;
SELECT ST_EstimatedExtent('areas', 'g');
ANALYZE points, areas, parts;
SELECT ST_AsText(ST_EstimatedExtent('public', 'areas', 'g'), 1);
CREATE FUNCTION plan(query text, OUT uses_index bool, OUT matches int, OUT is_estimated_well bool) LANGUAGE plpgsql AS $$
DECLARE plan jsonb;
BEGIN
    EXECUTE 'EXPLAIN (ANALYZE, FORMAT JSON) ' || query INTO plan;
    uses_index := plan::text ~ 'Index Cond|Order By';
    matches := plan #> '{0,Plan,Actual Rows}';
    is_estimated_well := (plan #> '{0,Plan,Plan Rows}')::int BETWEEN matches / 3 AND matches * 3;
END $$;
SELECT plan('SELECT FROM points WHERE g && ST_MakeEnvelope(-0.5, 50, 0.5, 50.5, 4326)');
SELECT plan('SELECT FROM points WHERE ST_Intersects(ST_MakeEnvelope(5, 50, 7, 51, 4326), g)');
SELECT plan('SELECT FROM points WHERE ST_Within(ST_Transform(g, 3857), ST_TileEnvelope(8, 130, 86))');
SELECT uses_index, matches FROM plan('SELECT FROM areas a JOIN points p ON ST_Contains(a.g, p.g)');
SELECT uses_index, matches FROM plan('SELECT FROM areas a LEFT JOIN parts p ON ST_Contains(a.g, p.g)');
SELECT plan('SELECT FROM areas a, LATERAL (SELECT FROM points p ORDER BY p.g <-> a.g LIMIT 3) near');
SELECT plan($$SELECT FROM points ORDER BY e <-> 'POINT(1 50)' LIMIT 10$$);
SELECT uses_index, matches FROM plan('SELECT FROM areas a JOIN points p ON ST_DWithin(p.e, a.g::geography, a.id * 100)');
SELECT uses_index, matches FROM plan('SELECT FROM areas a WHERE NOT EXISTS (SELECT FROM points p WHERE ST_Touches(p.g, a.g))');
-- A radius that comes from the same row cannot go to the index.
SELECT uses_index, matches FROM plan('SELECT FROM points WHERE ST_DWithin(g, ST_Point(1, 50, 4326), id / 4000.0)');
SET plan_cache_mode = force_generic_plan;
PREPARE near (geography, float8) AS SELECT FROM points WHERE ST_DWithin(e, $1, $2);
SELECT uses_index, matches FROM plan($$EXECUTE near('POINT(1 50)', 20000)$$);
SELECT uses_index, matches FROM plan($$EXECUTE near('POINT(1 50)', NULL)$$);

SELECT ST_Covers(cap, at), round(ST_Distance(cap, at))
FROM geography('POLYGON((0 80, 120 80, -120 80, 0 80))'::geometry) cap,
     unnest('{POINT(0 90):POINT(60 82):POINT(120 80):POINT(180 86)}'::geography[]) at;
SELECT ST_Covers(frame, g), ST_Intersects(frame, g), round(ST_Distance(frame, g))
FROM geography('POLYGON((170 0, -170 0, -170 20, 170 20, 170 0), (179 9, -179 9, -179 11, 179 11, 179 9))'::geometry) frame,
     unnest('{POINT(180 5):POINT(-180 10):POINT(175 0):LINESTRING(175 5,-175 5):LINESTRING(175 5,160 5):POINT EMPTY}'::geography[]) g;
SELECT ST_AsText(ST_Centroid(g), 6), round(ST_Length(g)), round(ST_Area(g) / 1e6)
FROM unnest('{MULTIPOINT(179 0,-177 2):LINESTRING(0 0,40 50,50 50):POLYGON((0 0,40 0,40 50,0 0)):POINT EMPTY}'::geography[]) g;
SELECT ST_AsText(ST_Segmentize('LINESTRING(170 60 0, -160 60 8)'::geography, 600000), 6);
SELECT ST_AsText(ST_Intersection('LINESTRING(179 0, -179 2)'::geography, 'LINESTRING(179.5 2, 179.5 0)'), 4);
SELECT ST_DistanceSphere('POINT(1 1)', 'POINT(0 0)')::real, ST_DistanceSpheroid('POINT(1 1)', 'POINT(0 0)', s)::real, s
FROM CAST('SPHEROID["Airy",6377563.396,299.3249646]' AS spheroid) s;
SELECT ST_Distance('POINT(0 0)', 'POINT(3 4)'), ST_Area(ST_Buffer('POINT(0 0)', 1, 1))::real, ST_AsText(ST_Intersection('POINT(0 0)', 'POINT(0 0)'));
SELECT ST_Distance('SRID=4269;POINT(1 1)'::geography, 'POINT(0 0)');
SELECT ST_AsText(there, 4), ST_AsText(ST_Transform(there, 4326), 6)
FROM unnest('{3857,2154,32631,3035,4807,4978}'::int[]) srid, ST_Transform(ST_PointZM(2, 48, 10, 7, 4326), srid) there;
SELECT ST_Transform(ST_Point(1, 1, 4326), 77);
SELECT ST_Transform(ST_Point(1, 100, 4326), 3857);
SELECT ST_Y(ST_Transform(ST_Point(0, -90, 4326), 3857)) < -1e8;
