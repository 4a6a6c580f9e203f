-- Functions in language SQL whose bodies are planned with the caller, and the types of results.
\pset format unaligned
\set VERBOSITY terse
CREATE TABLE t AS SELECT i, i % 3 AS g FROM generate_series(1, 6) i;
CREATE FUNCTION of_group(int) RETURNS SETOF t STABLE LANGUAGE sql AS 'SELECT * FROM t WHERE g = $1';
EXPLAIN (COSTS OFF) SELECT * FROM of_group(1) WHERE i > 2;
SELECT n, f, pg_typeof(f), to_json(f), (SELECT max(i) FROM of_group(n)) FROM generate_series(2, 3) n LEFT JOIN of_group(n) f ON true ORDER BY 1, 2;
CREATE FUNCTION top(int) RETURNS SETOF bigint STABLE LANGUAGE sql
    AS 'WITH w AS MATERIALIZED (SELECT i FROM t WHERE i > $1) SELECT i FROM w ORDER BY i LIMIT $1';
SELECT n, x FROM generate_series(1, 2) n, top(n) x;
CREATE FUNCTION total(int) RETURNS TABLE (s bigint) STABLE LANGUAGE sql AS 'SELECT sum($1) FROM t';
SELECT n, x FROM generate_series(1, 2) n, total(n) x;
CREATE FUNCTION down(int) RETURNS int LANGUAGE sql AS 'SELECT CASE WHEN $1 = 0 THEN 0 ELSE $1 + down($1 - 1) END';
CREATE FUNCTION twice(bigint) RETURNS bigint LANGUAGE sql AS 'SELECT $1 + $1';
CREATE SEQUENCE s;
SELECT down(4), twice(nextval('s')), twice(g), twice(count(*)) FROM t WHERE g = 1 GROUP BY g;
PREPARE p AS SELECT twice(2);
EXECUTE p;
CREATE OR REPLACE FUNCTION twice(bigint) RETURNS bigint LANGUAGE sql AS 'SELECT -$1';
EXECUTE p;
-- The caller's privileges and policies hold for the body, also under another's view.
CREATE ROLE inlining_reader;
CREATE VIEW v AS SELECT * FROM of_group(1);
GRANT SELECT ON v TO inlining_reader;
REVOKE EXECUTE ON FUNCTION twice FROM PUBLIC;
SET ROLE inlining_reader;
TABLE v;
EXECUTE p;
RESET ROLE;
GRANT SELECT ON t TO inlining_reader;
ALTER TABLE t ENABLE ROW LEVEL SECURITY;
CREATE POLICY low ON t USING (i < 3);
SET ROLE inlining_reader;
TABLE v;
RESET ROLE;
CREATE TYPE priced AS (n int, price numeric(4,1));
CREATE FUNCTION prices() RETURNS SETOF priced LANGUAGE sql AS 'SELECT 1, 1.26 UNION SELECT 1, 1.27';
SELECT * FROM prices();
CREATE VIEW fields AS SELECT (e).value, (e).key FROM (SELECT 0 AS zero, json_each('{"a": 1}') AS e) s;
TABLE fields;
SET enable_nestloop = off;
WITH r AS (SELECT ROW(x) AS r FROM unnest('{1.0, 1.00, 1.0, -2}'::numeric[]) x) SELECT count(*) FROM r a JOIN r b ON a.r *= b.r;
DROP OWNED BY inlining_reader;
DROP ROLE inlining_reader;
