\o /dev/null
CREATE EXTENSION pg_stat_statements;
CREATE TABLE t (a int, b int, d date);
SELECT pg_stat_statements_reset();
/* job:mailer */ SELECT a FROM t;
SELECT b FROM t /* page:orders */;
SELECT d FROM t /* one; */ \; /* two */ SELECT d, a FROM t;
SELECT a::numeric(12, 2), CAST(b AS varchar(3)), '{1}'::int[3], numeric(5, 2) '1', current_time(2) FROM t;
SELECT DISTINCT ON (1) a, b FROM t;
SELECT DISTINCT ON (2) a, b FROM t;
SELECT a, b, d FROM t ORDER BY d, 1 NULLS LAST, (2) DESC LIMIT 3;
SELECT a, b FROM t GROUP BY ROLLUP (1, 2), GROUPING SETS ((1, 2), ());
SELECT array_agg(a ORDER BY 1), rank() OVER (PARTITION BY 1 ORDER BY 2) FROM t;
SELECT a + 1 AS c, date_trunc('day', d) FROM t GROUP BY a + 1, date_trunc('day', d), b * 2 ORDER BY b * 2;
SELECT NOT true, a IS NOT NULL, b IS DISTINCT FROM NULL, -1, -2::int, a - 3, extract(year FROM d) FROM t LIMIT ALL;
SELECT FROM t WHERE a IN (1, 2);
SELECT FROM t WHERE a IN (1, -2, '3'::int);
\if :grouped
SELECT FROM t WHERE a = ANY (ARRAY[1, 2]);
\endif
SELECT FROM t WHERE b IN (1);
SELECT FROM t WHERE b IN (1, abs(2)) AND (a, b) IN ((1, 2), (3, 4));
BEGIN; SAVEPOINT s1; SAVEPOINT s2; RELEASE s2; RELEASE SAVEPOINT s1; COMMIT;
SET application_name = 'one';
SET SESSION application_name TO two;
SET application_name = DEFAULT;
SET search_path = public, pg_catalog;
SET ROLE postgres;
SET NAMES 'utf8';
PREPARE p AS SELECT; DEALLOCATE p;
EXPLAIN (COSTS OFF) SELECT FROM t WHERE a = 1;
CREATE TABLE u WITH (fillfactor = 50) AS SELECT 1;
\o
SELECT query, calls FROM pg_stat_statements WHERE query !~ 'pg_stat' ORDER BY query COLLATE "C";
