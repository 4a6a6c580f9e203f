-- A GiST index of btree_gist returns values by distance, and gives them back.
CREATE EXTENSION btree_gist;
CREATE TABLE readings (n int, ratio float4, at timestamptz, day date, span interval, during int4range);
INSERT INTO readings
SELECT i * 7919 % 10007 - 5000, i / 7.0 - 300,
    timestamptz '2020-01-01 00:00+00' + i * interval '97 minutes', date '1990-01-01' + i * 3,
    make_interval(months => i % 40, days => i % 31, secs => i), int4range(i, i + 5)
FROM generate_series(1, 5000) i;
INSERT INTO readings (ratio, at) VALUES ('infinity', 'infinity'), ('-infinity', '-infinity'), (NULL, NULL);
CREATE INDEX ON readings USING gist (n, during);
CREATE INDEX ON readings USING gist (ratio);
CREATE INDEX ON readings USING gist (at);
CREATE INDEX ON readings USING gist (day);
CREATE INDEX ON readings USING gist (span);
VACUUM ANALYZE readings;
SET enable_seqscan = off;
SET TimeZone = 'UTC';
EXPLAIN (COSTS OFF) SELECT n, during FROM readings ORDER BY n <-> -3 LIMIT 5;
SELECT n <-> -3 AS distance FROM readings ORDER BY 1 LIMIT 5;
SELECT n, during FROM readings WHERE n > 100 ORDER BY 0 <-> n LIMIT 3;
SELECT ratio <-> '0.01' AS distance FROM readings ORDER BY 1 LIMIT 3;
SELECT at FROM readings ORDER BY at <-> '2020-03-01 12:34+00' LIMIT 3;
SELECT day FROM readings ORDER BY day <-> '2000-02-29' LIMIT 2;
SELECT span FROM readings ORDER BY span <-> '100 days' LIMIT 3;
-- The sizes of keys are options.
CREATE EXTENSION ltree;
CREATE EXTENSION intarray;
CREATE TABLE places (path ltree, tags int[]);
INSERT INTO places SELECT ('top.a' || i % 7 || '.b' || i % 101 || '.c' || i)::ltree, ARRAY[i % 13, 100 + i % 17] FROM generate_series(1, 3000) i;
CREATE INDEX ON places USING gist (path gist_ltree_ops (siglen = 6));
CREATE INDEX ON places USING gist (path gist_ltree_ops (siglen = 40));
CREATE INDEX ON places USING gist (tags gist__int_ops (numranges = 0));
CREATE INDEX ON places USING gist (tags gist__int_ops (numranges = 4));
SELECT count(*) FROM places WHERE path ~ '*.b7.*';
SELECT count(*) FROM places WHERE path ~ '*.!b7.c8|c9';
SELECT count(*) FROM places WHERE path <@ 'top.a3';
SELECT count(*) FROM places WHERE path @> 'top.a1.b1.c1.more';
SELECT count(*) FROM places WHERE path < 'top.a1';
SELECT count(*) FROM places WHERE tags @> '{3,104}';
