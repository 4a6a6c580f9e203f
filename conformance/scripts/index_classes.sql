-- Indexes find what scans find, among rows from before and after the build.
\pset format unaligned
CREATE VIEW made AS SELECT i, i * 7919 % 5003 AS n, md5(i::text) AS word, point(i % 71, i * 31 % 97) AS p,
    circle(point(i % 71, i % 97), i % 5) AS c, box(point(i, i), point(i + 9, i + 3)) AS b, int4range(i, i + i % 9) AS r,
    set_masklen(CASE WHEN i % 5 = 0 THEN inet '2001::' ELSE '10.0.0.0' END + i * 37, 20 + i % 13) AS net
    FROM generate_series(1, 3000) i;
CREATE TABLE t AS SELECT * FROM made WHERE i <= 1500;
CREATE INDEX ON t USING brin (n int4_minmax_multi_ops (values_per_range = 8), word text_bloom_ops, b, r) WITH (pages_per_range = 2);
CREATE INDEX ON t USING gist (p) INCLUDE (i);
CREATE INDEX CONCURRENTLY ON t USING gist (c);
CREATE INDEX ON t USING gist (net inet_ops);
CREATE INDEX ON t ((i % 10), i DESC);
CREATE INDEX ON t ((i % 7), (i % 100));
INSERT INTO t SELECT * FROM made WHERE i > 1500;
INSERT INTO t DEFAULT VALUES;
DELETE FROM t WHERE i % 11 = 0;
CREATE VIEW questions AS SELECT 'SELECT count(*), sum(i) FROM t WHERE ' || unnest(ARRAY[
    'n = 2916', 'n BETWEEN 10 AND 14', 'n IS NULL', 'word = md5(''2999'')', 'b && ''(1490,1490),(1510,1510)''', 'b >> ''(0,0),(2990,0)''',
    'r @> 2000', 'r <@ ''[5,30)''', 'r -|- ''[1700,1710)''', 'p <@ box ''(3,3),(9,20)''', 'net << ''10.0.16.0/20''', 'net >>= ''10.1.0.7''',
    'net > ''10.1.128.0/24''', 'net && ''2001::/24''', '(i % 10, i) > (8, 2900)', '(i % 7, i % 100) <= (1, 3)', '(5, 90) < (i % 7, i % 100)']);
SET enable_seqscan = off;
TABLE questions \gexec
SELECT brin_desummarize_range('t_n_word_b_r_idx', 0);
SELECT count(*) FROM t WHERE n = 2916;
VACUUM t;
SELECT brin_summarize_new_values('t_n_word_b_r_idx');
TABLE questions LIMIT 10 \gexec
EXPLAIN (COSTS OFF) SELECT i, p FROM t ORDER BY p <-> '(20.3,40.1)' LIMIT 5;
SELECT i, p FROM t ORDER BY p <-> '(20.3,40.1)' LIMIT 5;
SELECT i FROM t ORDER BY p <-> '(20.3,40.1)' OFFSET 2726;
-- The index knows only the boxes around circles.
SELECT count(*), bool_and(d >= before) FROM (SELECT d, lag(d) OVER () AS before
    FROM (SELECT c <-> point '(-5,-9)' AS d FROM t ORDER BY 1 LIMIT 300) s) s;
SELECT i FROM t WHERE ctid > '(0,2)' AND ctid <= '(0,5)';
