-- Windows over a join that is read bit by bit, run conditions, and incremental sorts.
\pset format unaligned
CREATE TABLE t AS SELECT i, i % 4 AS g, i * 7 % 13 AS v FROM generate_series(1, 200) i;
CREATE TABLE groups (g int PRIMARY KEY);
INSERT INTO groups VALUES (1), (2), (3);
SET enable_sort = off;
SELECT g, n, sum(n) OVER (PARTITION BY g) FROM groups, generate_series(g, g + 2) n;
RESET enable_sort;
CREATE VIEW w AS SELECT i, rank() OVER (PARTITION BY g ORDER BY v) AS r, row_number() OVER (PARTITION BY g ORDER BY i DESC) AS n,
    count(*) OVER (PARTITION BY v) AS c, count(*) OVER (ORDER BY i ROWS BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING) AS rest FROM t;
SELECT 'SELECT count(*), sum(i), sum(r), sum(n), sum(c), sum(rest) FROM w WHERE ' || unnest(ARRAY[
    'r < 6', 'r > 6', 'r = 5', '5 = n', '3 >= n AND r <= 30', 'c = 16', 'c < 16', 'rest > 190', 'rest < 5', 'rest = 7']) \gexec
EXPLAIN (COSTS OFF) SELECT * FROM (SELECT g, i, row_number() OVER (PARTITION BY g ORDER BY i) AS n FROM t) s WHERE n <= 2;
SELECT * FROM (SELECT i, row_number() OVER (ORDER BY i) AS n FROM t ORDER BY i DESC LIMIT 3) s WHERE n < 200;
BEGIN;
CREATE SEQUENCE s;
DECLARE c SCROLL CURSOR WITH HOLD FOR SELECT 'x' AS x, nextval('s'), generate_series(1, 4);
FETCH 3 c;
FETCH BACKWARD 2 c;
FETCH LAST c;
FETCH FIRST c;
COMMIT;
FETCH ALL c;
ALTER SEQUENCE s RESTART;
SELECT nextval('s') FROM t LIMIT 1 OFFSET 2;
-- ROLLUP over sorted rows.
SELECT g, nullif(v / 7, 0), grouping(g, nullif(v / 7, 0)), sum(DISTINCT v), count(*) FROM t GROUP BY ROLLUP (1, 2);
SELECT n, ARRAY(SELECT count(DISTINCT i) FROM t WHERE g < n GROUP BY GROUPING SETS (g, (), g)) FROM generate_series(0, 2) n;
