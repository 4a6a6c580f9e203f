-- DISTINCT reads a grouping's columns, not its table's.
CREATE TABLE a AS SELECT i x, i % 2 y FROM generate_series(1, 3) i;
SELECT DISTINCT x, y FROM a GROUP BY ROLLUP (x, y) ORDER BY 1, 2;
SET enable_sort = off;
SELECT DISTINCT y FROM a GROUP BY x, y ORDER BY 1;
SELECT y FROM (SELECT DISTINCT y FROM a GROUP BY CUBE (x, y)) s ORDER BY 1;
