-- Partitions are chosen by all columns of the key, and by parameters when a run starts.
SET redoubt.executor = row;
CREATE TABLE grid (a int, b int) PARTITION BY RANGE (a, b);
CREATE TABLE grid_low PARTITION OF grid FOR VALUES FROM (MINVALUE, MINVALUE) TO (1, 1);
CREATE TABLE grid_one PARTITION OF grid FOR VALUES FROM (1, 1) TO (1, 3);
CREATE TABLE grid_two PARTITION OF grid FOR VALUES FROM (2, MINVALUE) TO (2, MAXVALUE);
CREATE TABLE grid_high PARTITION OF grid FOR VALUES FROM (3, 2) TO (MAXVALUE, MAXVALUE);
CREATE TABLE grid_rest PARTITION OF grid DEFAULT;
CREATE TABLE spread (a int, b bigint) PARTITION BY HASH (a, b);
CREATE TABLE spread_x PARTITION OF spread FOR VALUES WITH (MODULUS 3, REMAINDER 0);
CREATE TABLE spread_y PARTITION OF spread FOR VALUES WITH (MODULUS 3, REMAINDER 1);
CREATE TABLE spread_z PARTITION OF spread FOR VALUES WITH (MODULUS 3, REMAINDER 2);
INSERT INTO grid SELECT nullif(a, 5), nullif(b, 5) FROM generate_series(0, 5) a, generate_series(0, 5) b;
INSERT INTO spread TABLE grid;
EXPLAIN (COSTS OFF) SELECT * FROM grid WHERE a = 1 AND b < 3;
EXPLAIN (COSTS OFF) SELECT * FROM spread WHERE a = 1 AND b IS NULL;
EXPLAIN (COSTS OFF) SELECT * FROM spread WHERE a = 1 AND b = 2;

-- For each pair of tests, the number of rows under all pairs of values. OFFSET keeps the tests from pruning.
CREATE FUNCTION counts(item text, test text) RETURNS bigint[] LANGUAGE plpgsql AS $$
DECLARE found bigint[];
BEGIN
    EXECUTE format('SELECT array_agg((SELECT count(*) FROM %s WHERE %s) ORDER BY x, y)
                    FROM generate_series(0, 4) x, generate_series(0, 4) y', item, test) INTO found;
    RETURN found;
END $$;
-- PostgreSQL 15.18 miscounts here when it prunes, so its answer is recorded without that.
SELECT count(*) AS prunes FROM pg_settings WHERE name = 'redoubt.executor' \gset
SET enable_partition_pruning = :prunes;
WITH form(text) AS (VALUES ('%s < %s'), ('%s <= %s'), ('%s = %s'), ('%s >= %s'), ('%s > %s'), ('%s IN (%s, 1)'),
                           ('(%1$s IS NULL OR %1$s = %2$s)'), ('true'))
SELECT count(*), array_agg(test) FILTER (WHERE counts('(TABLE grid OFFSET 0) g', test) <> counts('grid', test)
                                            OR counts('grid', test) <> counts('spread', test)) AS wrong
FROM form f, form g, concat(format(f.text, 'a', 'x'), ' AND ', format(g.text, 'b', 'y')) test;
RESET enable_partition_pruning;

SET plan_cache_mode = force_generic_plan;
PREPARE cell(int, int) AS SELECT * FROM grid WHERE a = $1 AND b = $2;
EXPLAIN (COSTS OFF) EXECUTE cell(1, 2);
EXPLAIN (COSTS OFF) EXECUTE cell(1, 3);
EXPLAIN (COSTS OFF) EXECUTE cell(NULL, 3);
PREPARE bucket(int, int) AS SELECT * FROM spread WHERE a = $1 AND b = $2;
EXPLAIN (ANALYZE, COSTS OFF, TIMING OFF, SUMMARY OFF) EXECUTE bucket(1, 2);
-- A subquery's value comes after the start.
PREPARE later(int) AS SELECT * FROM grid WHERE a = $1 AND b = (SELECT 2);
EXPLAIN (ANALYZE, COSTS OFF, TIMING OFF, SUMMARY OFF) EXECUTE later(1);
RESET plan_cache_mode;

CREATE TABLE flags (is_set bool) PARTITION BY LIST (is_set);
CREATE TABLE flags_off PARTITION OF flags FOR VALUES IN (false, NULL);
CREATE TABLE flags_rest PARTITION OF flags DEFAULT;
INSERT INTO flags VALUES (true), (false), (NULL);
EXPLAIN (COSTS OFF) SELECT * FROM flags WHERE is_set IS NOT TRUE;
EXPLAIN (COSTS OFF) SELECT * FROM flags WHERE is_set = false;
SELECT * FROM flags WHERE is_set IS NOT FALSE ORDER BY 1;
DROP TABLE grid, spread, flags;
DROP FUNCTION counts;
