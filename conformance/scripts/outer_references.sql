-- Subqueries that refer to the query around them, in every place where a plan keeps or moves something.
CREATE TABLE s1 (a int PRIMARY KEY, b int);
CREATE TABLE s2 (a int, b int);
CREATE TABLE s3 (a int NOT NULL, b int UNIQUE);
INSERT INTO s1 VALUES (0, 1), (1, 1), (2, NULL), (3, 0), (5, 2);
INSERT INTO s2 VALUES (1, 2), (1, 2), (NULL, 0), (2, NULL), (3, 3), (0, 4);
INSERT INTO s3 VALUES (1, 0), (1, 3), (2, NULL), (4, 2);
ANALYZE s1, s2, s3;
-- IN and EXISTS inside a LATERAL subquery, about a table beside it.
SELECT v.a, l.a FROM s1 v, LATERAL (SELECT a FROM s3 WHERE a = ANY (SELECT a FROM s2 WHERE b = v.a OFFSET 0)) l ORDER BY 1, 2;
SELECT count(*) FROM s2 v JOIN LATERAL (SELECT FROM s3 WHERE NOT EXISTS (SELECT FROM s2 i WHERE 1 >= s3.b AND i.a = v.a)) l ON true;
-- DISTINCT over an outer column.
SELECT v.b, count(*) FROM s2 v JOIN LATERAL (SELECT DISTINCT i.b, v.b AS outer_b FROM s2 i) l ON v.b = l.b GROUP BY 1 ORDER BY 1;
SELECT v.a, count(*) FROM s2 w JOIN s2 v ON true LEFT JOIN LATERAL (SELECT DISTINCT i.b, v.a FROM s1 i) l ON w.a = 1 GROUP BY 1 ORDER BY 1;
-- A LATERAL subquery about the nullable side of a lower join.
SELECT count(*), count(l.a) FROM (s2 v LEFT JOIN s2 w ON true) LEFT JOIN LATERAL (SELECT 1 AS one, w.a) l ON v.b = 2;
-- An outer column in either side of a hash join's key.
SET enable_nestloop = off;
SET enable_mergejoin = off;
SELECT v.a, (SELECT count(*) FROM s1 x JOIN s2 y ON x.a = y.a + v.a), (SELECT count(*) FROM s1 x JOIN s2 y ON x.a + v.a = y.a)
FROM s1 v ORDER BY 1;
RESET ALL;
-- Rows compared with the rows of a subquery.
SELECT * FROM s1 WHERE (a, b) <> ANY (SELECT 1, b FROM s3 WHERE b = 0) ORDER BY 1;
SELECT a, b, (a, b) < ANY (SELECT * FROM s3) AS lt, (a, b) <= ALL (SELECT * FROM s2) AS le,
    (a, b) > (SELECT 1::int8, 0.5) AS gt, (a, b) >= (SELECT * FROM s3 WHERE s3.a = s1.a + 1 AND s3.a > 1) AS ge
FROM s1 ORDER BY 1;
SELECT * FROM s1 WHERE (b, a) > ANY (SELECT 1, 0) ORDER BY 1;
CREATE VIEW later AS SELECT a FROM s1 WHERE (a, b) > (SELECT a, b FROM s3 WHERE b = 0);
SELECT * FROM later ORDER BY 1;
SELECT ('a', 'b') ~~ ANY (SELECT 'a', 'b');
-- The fields of a join's row have the names of its columns.
SELECT row_to_json(j), (j).a FROM (s1 JOIN s3 USING (a, b)) j;
SELECT row_to_json(j) FROM (s1 JOIN s3 USING (a)) j (k, x, y) ORDER BY k, y;
-- A kept WITH query over an outer row, which the scans of several tables ask for in turn.
CREATE TABLE parts (a int, b int) PARTITION BY LIST (a);
CREATE TABLE parts_low PARTITION OF parts FOR VALUES IN (0, 1);
CREATE TABLE parts_rest PARTITION OF parts DEFAULT;
INSERT INTO parts SELECT * FROM s1;
SELECT a FROM parts p WHERE a = (WITH w AS MATERIALIZED (SELECT p.a) TABLE w) ORDER BY 1;
-- A column from outside of an outer join, by way of a subquery, in that join's condition.
SELECT count(*), count(w.a) FROM s1 v JOIN (LATERAL (SELECT v.b FROM s3) l LEFT JOIN s2 w ON l.b = 1) ON true;
-- Views in which * stands for columns of the same name.
CREATE VIEW twice (x, y, z) AS WITH w AS (SELECT s1.a, s3.a, 0 AS a_1 FROM s1 JOIN s3 USING (b)) TABLE w;
SELECT * FROM twice ORDER BY 1;
CREATE VIEW spread AS SELECT ROW(j.*)::text FROM (SELECT * FROM s1 JOIN s3 ON s1.b = s3.b) j;
SELECT * FROM spread ORDER BY 1;
CREATE VIEW whole AS SELECT row_to_json(j)::text FROM (SELECT * FROM s1 JOIN s3 ON s1.b = s3.b) j;
SELECT * FROM whole ORDER BY 1;
-- The same in a semi join that is planned on its own.
SET join_collapse_limit = 1;
SET from_collapse_limit = 1;
SELECT count(*) FROM s2 v JOIN LATERAL (SELECT FROM LATERAL (SELECT v.a FROM s3) i WHERE EXISTS (SELECT FROM s1 WHERE s1.a <> i.a)) l ON true;
