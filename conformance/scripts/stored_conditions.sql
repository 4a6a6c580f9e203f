-- A scan that tests stored bytes finds the rows that one which decodes them finds, and counts the others.
CREATE TABLE t AS SELECT CASE WHEN g % 500 = 0 THEN repeat(md5(g::text), 900) END AS long, g AS i, nullif(g % 50, 7)::int8 AS b,
    CASE WHEN g % 97 = 0 THEN 'NaN' ELSE g % 40 / 4.0 - 5 END AS n, CASE WHEN g % 89 = 0 THEN 'NaN' ELSE -(g % 30)::float8 END AS f,
    date '2020-01-01' + g % 60 AS d, chr(97 + g % 26)::char(3) AS c, repeat('x', g % 140) AS s FROM generate_series(1, 3000) g;
ALTER TABLE t ADD added int DEFAULT 5;
UPDATE t SET added = 6 WHERE i % 20 <> 0;
CREATE FUNCTION found(condition text, OUT rows text) LANGUAGE plpgsql AS
    $$BEGIN EXECUTE 'SELECT count(*) || '' '' || coalesce(sum(i), 0) FROM t WHERE ' || condition INTO rows; END$$;
SELECT condition, found(condition) FROM unnest(ARRAY['b = 3', 'b IS NULL', 'NOT b <> 3', 'b IN (1, NULL)', 'b NOT IN (1, NULL)',
    'n > 4.7', 'n = 0', 'n < -4.5 OR b = 9', 'f >= 0', 'f = ''NaN''', 'd < timestamp ''2020-01-02 12:00''', 'c = ''e ''', 'c < ''b''',
    's = repeat(''x'', 130)', 's > repeat(''x'', 126)', 's = ''''', 'long > ''''', 'added = 5', 'i > 2900 AND s LIKE ''xx_''']) condition;
SELECT count(*) FROM t WHERE 1 / (i - 2001) = 7 AND (b = 3 OR b = 4 OR b = 5 OR b = 6);
SET redoubt.executor = row;
EXPLAIN (ANALYZE, COSTS OFF, TIMING OFF, SUMMARY OFF) SELECT i FROM t WHERE b = 3;
SELECT k, (SELECT count(*) FROM t WHERE b < 5 AND b = k) FROM generate_series(3, 5) k;
-- Several rows of a block, some with long values, through a bitmap.
CREATE INDEX ON t (b);
SET enable_seqscan = off;
SET enable_indexscan = off;
SELECT count(*), sum(length(long)), sum(n) FILTER (WHERE n <> 'NaN') FROM t WHERE b < 10;
