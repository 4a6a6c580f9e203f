-- A value for a partition key fails only if a row is compared with it. PostgreSQL does so only where it does not prune.
SELECT set_config('enable_partition_pruning', (count(*) > 0)::text, false) IS NULL FROM pg_settings WHERE name = 'redoubt.executor';
SET plan_cache_mode = force_generic_plan;
CREATE TABLE shelves (a int, b int) PARTITION BY RANGE (a, b);
CREATE TABLE shelves_low PARTITION OF shelves FOR VALUES FROM (0, 0) TO (5, 5);
CREATE TABLE shelves_high PARTITION OF shelves FOR VALUES FROM (5, 5) TO (9, 9);
CREATE TABLE bins (a int, b int) PARTITION BY HASH (a, b);
CREATE TABLE bins_even PARTITION OF bins FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE bins_odd PARTITION OF bins FOR VALUES WITH (MODULUS 2, REMAINDER 1);
INSERT INTO shelves VALUES (5, 2), (5, 10);
INSERT INTO bins TABLE shelves;
CREATE FUNCTION tenth(n int) RETURNS int STABLE LANGUAGE plpgsql AS 'BEGIN RETURN 10 / n; END';
PREPARE by_operator(int, int) AS SELECT * FROM shelves WHERE a = $1 AND b = 10 / $2;
EXECUTE by_operator(1, 0);
EXECUTE by_operator(5, 0);
EXECUTE by_operator(5, 5);
PREPARE by_others(int, int) AS
    SELECT * FROM shelves WHERE a = $1 AND b = tenth($2)
    UNION ALL SELECT * FROM shelves WHERE a = $1 AND b = (SELECT 10 / $2)
    UNION ALL SELECT * FROM bins WHERE a = $1 AND b IN (10 / $2, 3)
    UNION ALL SELECT * FROM bins WHERE b = 2 * $1 AND a = tenth(2 * $2);
EXECUTE by_others(3, 0);
EXECUTE by_others(5, 1);
SELECT (SELECT count(*) FROM shelves WHERE a = x AND b = 10 / y) FROM (VALUES (5, 1), (1, 0), (5, 5)) v(x, y);
DROP TABLE shelves, bins;
DROP FUNCTION tenth;
