-- Rows, VALUES of one row and empty relations that the planner sees through.
CREATE TABLE pairs (a int, gone int, b text);
ALTER TABLE pairs DROP gone;
INSERT INTO pairs VALUES (1, 'x'), (2, NULL), (NULL, NULL);
SELECT a, (a, b) IS NULL AS none, (a, b) IS NOT NULL AS all, (a, (b, b)) IS NULL AS nested FROM pairs ORDER BY 1;
SELECT s IS NULL, count(*) FROM (TABLE pairs) s GROUP BY s ORDER BY 1;
SELECT (a, b) IS NULL, count(*) FROM pairs GROUP BY ROLLUP (ROW(a, b)) ORDER BY 1, 2;
SELECT p.a, s IS NULL FROM pairs p LEFT JOIN (SELECT a, 1 FROM pairs) s ON s.a = p.a + 1 ORDER BY 1;
-- Constant rows that differ only in their columns' names are two values.
SELECT a FROM (SELECT 1 AS y) s, (SELECT 1 AS x) t, pairs
WHERE to_jsonb(s) ? b AND a = 2 OR to_jsonb(t) ? b AND a = 1;
SELECT (1, 'x')::pairs, ARRAY[ROW(1, 2.0)], count(*) FROM pairs p WHERE p IN ((1, 'x')::pairs, (3, 'y')::pairs);
SELECT a, (b, 'k') ~<~ ('x', 'm') AS less, (b, 'k') ~>=~ ('x', 'k') AS at_least FROM pairs ORDER BY 1;
SELECT (b, b) ~ ('x', 'y') FROM pairs;

SELECT * FROM pairs LEFT JOIN (VALUES (1, 'one')) v(a, word) USING (a) ORDER BY 1;
SELECT * FROM (VALUES (7)) v(a) FULL JOIN pairs USING (a) ORDER BY 1;
SELECT * FROM (VALUES (7)) v(a) LEFT JOIN pairs USING (a);
SELECT * FROM pairs WHERE a IN (VALUES (2));
SELECT * FROM pairs WHERE EXISTS (SELECT FROM (VALUES (2)) v(n) WHERE n = a);
SELECT * FROM pairs WHERE NOT EXISTS (SELECT FROM (VALUES (2)) v(n) WHERE n = a) ORDER BY 1;
SELECT v FROM pairs, LATERAL (VALUES (a + 1, b)) v ORDER BY a;
SELECT (SELECT n FROM (VALUES (max(a))) v(n)) FROM pairs;
SELECT n, count(*) FROM (VALUES (1)) v(n) GROUP BY ROLLUP (n) ORDER BY 1;
SELECT count(DISTINCT r) FROM (VALUES (random())) v(r), LATERAL (VALUES (r), (r)) w;
SELECT * FROM pairs, (SELECT 0) s(n) WHERE n <> 0 AND a > 1 / n;
UPDATE pairs SET b = word FROM (VALUES (1, 'one')) v(n, word) WHERE a = n RETURNING v, b;
MERGE INTO pairs USING (VALUES (3)) v(n) ON a = n WHEN NOT MATCHED THEN INSERT VALUES (n);
MERGE INTO pairs USING (VALUES (3)) v(n) ON a = n WHEN MATCHED THEN DELETE;

CREATE VIEW nothing AS SELECT a FROM pairs WHERE false OFFSET 0;
EXPLAIN (COSTS OFF) SELECT * FROM pairs JOIN nothing USING (a);
SELECT count(*) FROM pairs LEFT JOIN (nothing JOIN pairs q USING (a)) USING (a);
SELECT count(*) FROM nothing FULL JOIN pairs USING (a);
SELECT count(*) FROM pairs p WHERE NOT EXISTS (SELECT FROM nothing n WHERE n.a = p.a);
SELECT count(*) FROM pairs, (SELECT count(*) FROM nothing) s;
TABLE nothing UNION ALL SELECT a + 1 FROM pairs UNION ALL TABLE nothing ORDER BY 1;
SELECT count(*) FROM (TABLE nothing UNION ALL TABLE nothing) u;
DELETE FROM pairs USING nothing RETURNING *;
SELECT * FROM pairs, (SELECT 1 WHERE false) s FOR UPDATE OF pairs;
SELECT a, (SELECT count(*) FROM pairs HAVING p.a > 1) FROM pairs p ORDER BY 1;
DROP VIEW nothing;
DROP TABLE pairs;
-- A set keeps its rows when a NULL decides all of its values.
select generate_series(1, 3) = any (list) as found from (values (null::int[])) v(list);
select generate_series(1, 3) = any (null::int[]) as found;
