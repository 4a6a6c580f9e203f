-- EXPLAIN VERBOSE's Output, and EXPLAIN of statements that make a relation.
CREATE TABLE a (x int, y text);
CREATE TABLE b (x int PRIMARY KEY, z int);
\set verbose 'EXPLAIN (VERBOSE, COSTS OFF)'
\set run 'EXPLAIN (ANALYZE, COSTS OFF, TIMING OFF, SUMMARY OFF)'
:verbose SELECT y, x + 1, 2 FROM a WHERE x > 0;
:verbose SELECT x, lower(y) FROM a ORDER BY 2 LIMIT 1;
:verbose SELECT x, count(y) + 1 FROM a GROUP BY x;
SET enable_mergejoin = off;
:verbose SELECT * FROM a LEFT JOIN a b ON a.x = b.x;
:verbose SELECT (SELECT z + 1 FROM b WHERE b.x = a.x) FROM a;
:verbose SELECT generate_series(1, 2);
:verbose INSERT INTO a SELECT z, 'k' FROM b;
:run CREATE TABLE c AS SELECT generate_series(1, 3);
:run CREATE TABLE c AS SELECT 1 / 0;
:run CREATE TABLE IF NOT EXISTS c AS SELECT 1 / 0;
:run CREATE MATERIALIZED VIEW d AS TABLE c;
PREPARE q AS TABLE d;
:run CREATE TABLE e AS EXECUTE q WITH NO DATA;
EXPLAIN (COSTS OFF) CREATE TABLE f AS EXECUTE q;
SELECT (SELECT count(*) FROM d), (SELECT count(*) FROM e), to_regclass('f');
