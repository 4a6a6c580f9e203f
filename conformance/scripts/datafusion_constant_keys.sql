-- DataFusion groups, partitions and sorts by keys that have one value.
CREATE TABLE ticks AS SELECT i, i % 3 AS k FROM generate_series(1, 9) i;
SET redoubt.executor = datafusion;
SELECT z, count(*), count(DISTINCT k) FROM ticks, (VALUES (1)) v(z) GROUP BY z;
SELECT k, sum(i) FROM ticks JOIN (VALUES (1)) v(k) USING (k) GROUP BY k;
SELECT z, count(*) OVER (PARTITION BY z) FROM ticks, (VALUES (1)) v(z) WHERE k = 0;
SELECT z + 1 FROM ticks, (VALUES (1)) v(z) WHERE k = 0 ORDER BY z LIMIT 2;
SELECT k, count(*) FROM ticks WHERE k = 1 GROUP BY k;
SELECT z FROM (SELECT 'a' AS z FROM ticks WHERE k = 1) s GROUP BY z;
SELECT z, count(*) FROM (SELECT 'a' AS z FROM ticks WHERE k = 7) s GROUP BY z;
RESET redoubt.executor;
DROP TABLE ticks;
