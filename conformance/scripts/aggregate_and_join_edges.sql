-- The boundaries between the fast and the general paths of scans, hash joins and aggregates.
SET redoubt.executor = row;
CREATE TABLE v (id int, g int, i2 int2, i4 int4, i8 int8, f float8, n numeric, t text, c char(4), d date, ts timestamp, b bool);
INSERT INTO v VALUES
  (1, 1, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
  (2, 1, 32767, 2147483647, 9223372036854775807, 0, 1.0, 'bb', 'a', '2020-01-01', '2020-01-01', true),
  (3, 1, 32767, 2147483647, 9223372036854775807, '-0', 1.00, 'bc', 'a ', 'infinity', '-infinity', true),
  (4, 1, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
  (5, 2, -1, -1, -1, 1.5, -99999999999999.99, 'b', 'b', '1999-12-31', '1999-12-31', false),
  (6, 2, 5, 5, 5, 'NaN', 9999999999999999.99, 'bé', 'a', '2000-01-02', '2000-01-02', true),
  (7, 2, -32768, -2147483648, -9223372036854775808, -2, 100000000.00, '', 'B', '-infinity', 'infinity', false),
  (8, 2, 0, 0, 0, 7, 0.00, 'a', 'c', '2000-01-02', '2000-01-02', false),
  (9, NULL, 1, 1, 1, 1, 5, 'x', 'x', NULL, NULL, NULL),
  (10, NULL, 2, 2, 2, 'Infinity', 'NaN', 'X', 'x', NULL, NULL, NULL),
  (11, NULL, 3, 3, 3, 2, 6, 'xx', 'x', NULL, NULL, NULL),
  (12, 3, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL),
  (13, 3, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL, NULL);
CREATE VIEW totals AS
  SELECT g, count(*) AS n_rows, count(t) AS n_t, sum(i2) AS s2, sum(i4) AS s4, sum(i8) AS s8, sum(f) AS sf, sum(n) AS sn,
    avg(i2) AS a2, avg(i4) AS a4, avg(i8) AS a8, avg(n) AS an, sum(i4 / 2) AS computed, count(*) FILTER (WHERE b) AS filtered,
    sum(n) FILTER (WHERE id <> 6) AS filtered_sum, count(DISTINCT i4) AS n_distinct
  FROM v GROUP BY g;
CREATE VIEW extremes AS
  SELECT g, min(i2) AS l2, max(i2) AS h2, min(i4) AS l4, max(i4) AS h4, min(i8) AS l8, max(i8) AS h8, min(f) AS lf, max(f) AS hf,
    min(n) AS ln, max(n) AS hn, min(t) AS lt, max(t) AS ht, max(t || id) AS computed, min(c) AS lc, max(c) AS hc,
    min(d) AS ld, max(d) AS hd, min(ts) AS lts, max(ts) AS hts, min(ts::timestamptz)::timestamp AS lz, max(ts::timestamptz)::timestamp AS hz
  FROM v GROUP BY g;
\pset format unaligned
SET enable_sort = off;
SELECT g, n_rows, n_t, s2, s4, s8, sf, sn, a2, a4, a8, an, computed, filtered, filtered_sum FROM totals ORDER BY g;
SELECT * FROM extremes ORDER BY g;
RESET enable_sort;
SELECT * FROM totals ORDER BY g;
SELECT g, b, count(*), sum(n), max(t) FROM v GROUP BY CUBE (g, b) ORDER BY grouping(g, b), g, b;
SELECT id, sum(n) OVER w, count(t) OVER w, max(t) OVER w, avg(i4) OVER w FROM v WINDOW w AS (ORDER BY id ROWS 2 PRECEDING) ORDER BY id;
SELECT sum(x) FROM (VALUES (1e308::float8), (1), (1e308)) s(x);
SELECT min(x COLLATE "en-x-icu"), max(x COLLATE "en-x-icu"), min(x), max(x) FROM (VALUES ('b'), ('C'), ('a'), ('D')) s(x);
CREATE AGGREGATE count_from_limit(*) (sfunc = int8inc, stype = int8, initcond = 9223372036854775805);
SELECT count_from_limit(*) FROM v WHERE id <= 2;
SELECT count_from_limit(*) FROM v WHERE id <= 3;
CREATE AGGREGATE at_least_m(text) (sfunc = text_larger, stype = text, initcond = 'm');
SELECT g, at_least_m(t) FROM v GROUP BY g ORDER BY g;

-- Numbers of every length and scale, and strings of every short length that differ in one position.
CREATE TABLE numbers AS
  SELECT digits, scale, round((sign * lpad('', digits, '9071')::numeric * 10::numeric ^ zeros)::numeric / 10::numeric ^ scale, scale) AS n
  FROM generate_series(1, 24) digits, generate_series(0, 9) scale, generate_series(0, 12, 4) zeros, (VALUES (1), (-2)) s(sign);
SELECT scale, sum(n), sum(n) FILTER (WHERE digits < 9), min(n), max(n), md5(string_agg(n::text, ',' ORDER BY n, digits)) FROM numbers GROUP BY scale ORDER BY scale;
SELECT sum(n), round(avg(n), 9) FROM numbers;
CREATE TABLE strings AS
  SELECT overlay(repeat('a', len) PLACING letter FROM at) AS t
  FROM generate_series(1, 20) len, generate_series(1, len) at, unnest('{a,b,é}'::text[]) letter;
SELECT count(*), sum(n), md5(string_agg(t || n, ',' ORDER BY t)) FROM (SELECT t, count(*) AS n FROM strings GROUP BY t) s;

SET enable_nestloop = off;
SET enable_mergejoin = off;
SELECT count(*) FROM strings a JOIN strings b USING (t);
SELECT a.id, b.id FROM v a FULL JOIN v b ON a.i2 = b.i8 AND a.id <> 6 ORDER BY 1, 2;
SELECT a.id, b.id FROM v a JOIN v b ON (a.c, a.b, a.n) = (b.c, b.b, b.n) ORDER BY 1, 2;
SELECT a.id, b.id FROM v a LEFT JOIN v b ON a.f = b.f AND a.id < b.id ORDER BY 1, 2;
SELECT id FROM v a WHERE EXISTS (SELECT FROM v b WHERE b.ts = a.ts AND b.b = a.b) ORDER BY 1;
SELECT id FROM v a WHERE NOT EXISTS (SELECT FROM v b WHERE b.i2 = a.i2 + 1) ORDER BY 1;
SELECT o.g, (SELECT count(*) || ' ' || count(a.id) FROM v a RIGHT JOIN v b ON a.g = b.g AND a.g = o.g) FROM (VALUES (1), (2), (7), (1)) o(g);

-- The same results when the tables spill.
CREATE TABLE many AS SELECT i, nullif(i % 3000, 7) AS k, 'key ' || i % 3000 AS t, (i / 8.0)::numeric(10, 2) AS n FROM generate_series(1, 9000) i;
ANALYZE many;
CREATE VIEW checks AS
  SELECT count(*), count(a.i) AS outer_rows, sum(b.n), max(b.t) FROM many a FULL JOIN many b ON a.k = b.k + 100
  UNION ALL SELECT count(*), count(a.i), sum(b.n), max(b.t) FROM many a JOIN many b ON a.k = b.k AND a.t = b.t
  UNION ALL SELECT count(*), count(k), sum(s * c), max(t) FROM (SELECT k, count(*) AS c, sum(n) AS s, min(t) AS t FROM many GROUP BY k) s;
SET enable_sort = off;
SELECT * FROM checks ORDER BY 1;
SET work_mem = '64kB';
SELECT * FROM checks ORDER BY 1;
SELECT count(*), sum(n) FROM many TABLESAMPLE BERNOULLI (100) WHERE k < 10;
SELECT count(*), sum(n) FROM many WHERE k = 2999;
