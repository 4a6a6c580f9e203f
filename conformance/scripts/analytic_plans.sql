-- Estimates and rewrites that queries over many rows depend on.
CREATE TABLE words AS SELECT g AS id, g % 20 AS kind, CASE WHEN g % 4 = 0 THEN 'dark green' ELSE 'red' END AS colour
FROM generate_series(1, 2000) g;
ANALYZE words;
CREATE FUNCTION plan_of(query text) RETURNS SETOF text LANGUAGE plpgsql AS $$BEGIN RETURN QUERY EXECUTE 'EXPLAIN ' || query; END$$;
SELECT substring(line, 'rows=\d+') FROM plan_of($$SELECT FROM words WHERE colour LIKE '%green%'$$) line LIMIT 1;
SELECT substring(line, 'rows=\d+') FROM plan_of($$SELECT FROM words WHERE colour NOT ILIKE 'DARK%'$$) line LIMIT 1;
-- The columns of a key are not independent, but those of two tables are.
CREATE TABLE offers (a int, b int, PRIMARY KEY (a, b));
INSERT INTO offers SELECT g, g % 100 + 1 FROM generate_series(1, 500) g;
CREATE TABLE sales (a int, b int, FOREIGN KEY (a, b) REFERENCES offers);
INSERT INTO sales SELECT a, b FROM offers, generate_series(1, 3);
ANALYZE offers, sales;
SELECT substring(line, 'rows=\d+') FROM plan_of('SELECT FROM sales JOIN offers USING (a, b)') line LIMIT 1;
SELECT substring(line, 'rows=\d+') FROM plan_of('SELECT FROM offers LEFT JOIN sales USING (a, b)') line LIMIT 1;
SELECT substring(line, 'rows=\d+') FROM plan_of('SELECT FROM words x, words y, offers WHERE x.id = a AND y.id = b') line LIMIT 1;
-- An OR over two tables restricts each, but not across an outer join.
SELECT trim(line) FROM plan_of('SELECT FROM words a JOIN words b USING (id) WHERE a.kind = 1 AND b.kind = 2 OR a.kind = 3 AND b.kind = 4') line
WHERE line LIKE '%  Filter%' ORDER BY 1;
SELECT count(*), count(b.id) FROM words a LEFT JOIN words b ON a.id = b.id + 1 AND (a.kind = 2 AND b.kind = 1 OR a.kind = 4 AND b.kind = 3);
SELECT count(*), count(b.id) FROM words a LEFT JOIN words b ON a.id = b.id + 1 WHERE a.kind = 1 AND b.kind IS NULL OR a.kind = 4 AND b.kind = 3;
SELECT count(*) FROM words a FULL JOIN words b ON a.id = b.id + 1 WHERE a.kind = 1 AND b.kind IS NULL OR a.kind IS NULL AND b.kind = 0;
SELECT count(*) FROM words a WHERE NOT EXISTS (SELECT FROM words b WHERE a.id = b.id + 1 AND (a.kind = 2 AND b.kind = 1 OR a.kind = 4 AND b.kind = 3));
-- A correlated aggregate follows all of its outer values, and a volatile one runs for every row.
CREATE SEQUENCE calls;
SELECT (SELECT sum(id) FROM words WHERE kind = k AND id < n), (SELECT max(nextval('calls')) FROM words WHERE id = k),
       (SELECT max(id * x) FROM words), (WITH w AS MATERIALIZED (SELECT n) SELECT (SELECT max(w.n + k) FROM w))
FROM (VALUES (1, 50, 1.0), (1, 50, 1.00), (1, 99, 1), (2, 99, 2), (NULL, 99, 2)) v (k, n, x);
-- INTERSECT ALL and EXCEPT ALL count the left side first, however late its rows come.
SET redoubt.datafusion_above_cost = 0;
CREATE TABLE slow_side AS SELECT i % 40 AS a FROM generate_series(1, 400) i;
CREATE TABLE quick_side AS SELECT generate_series(1, 5) AS a;
ANALYZE slow_side, quick_side;
SELECT count(*) FROM (SELECT x.a FROM slow_side x JOIN slow_side y USING (a) EXCEPT ALL SELECT a FROM quick_side) s;
