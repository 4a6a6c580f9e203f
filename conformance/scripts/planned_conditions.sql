-- Conditions that the planner moves, joins and decides by itself: what they mean must stay.
CREATE TABLE parent (k int PRIMARY KEY, pd int);
CREATE TABLE child (k int UNIQUE, cd int);
INSERT INTO parent VALUES (1, 10), (2, 20), (3, 30);
INSERT INTO child VALUES (1, 100), (4, 400);

-- What is equal to two things at once.
SELECT * FROM parent WHERE k = 1 AND k = 2;
SELECT p.* FROM parent p, child c WHERE p.k = c.k AND p.k = 1 AND c.k = 2;
SELECT p.* FROM parent p LEFT JOIN child c ON p.k = c.k WHERE p.k = 1 AND p.k = 2;
SELECT p.k, c.k FROM parent p LEFT JOIN child c ON p.k = c.k AND c.k = 1 AND c.k = 2 ORDER BY 1;
SELECT k, (SELECT count(*) FROM child c WHERE c.k = p.k AND c.k = 1) FROM parent p ORDER BY 1;
SELECT k FROM parent p WHERE (SELECT count(*) FROM child c WHERE c.k = p.k AND c.k = p.pd / 10) > 0;

-- Subqueries that speak of more than the query around them.
CREATE TABLE a (x int, z int);
CREATE TABLE b (x int, y int);
CREATE TABLE c (y int, z int);
INSERT INTO a SELECT i % 5, i % 3 FROM generate_series(1, 30) i;
INSERT INTO b SELECT i % 4, i % 6 FROM generate_series(1, 20) i;
INSERT INTO c SELECT i % 5, i % 2 FROM generate_series(1, 20) i;
SELECT count(*), sum(x), sum(z) FROM a, LATERAL (SELECT y FROM b WHERE x IN (SELECT y FROM c WHERE c.z = a.z)) s;
SELECT count(*), sum(x), sum(z) FROM a, LATERAL (SELECT y FROM b WHERE EXISTS (SELECT FROM c WHERE y = x AND z = a.z)) s;
SELECT count(*), sum(a.x), sum(s.y)
    FROM a, LATERAL (SELECT b.x, c.y FROM b LEFT JOIN c ON b.y = c.y AND a.z = 1) s WHERE a.x < 3;

-- Grouping sets of what is constant, sets of rows below DISTINCT, arrays without elements.
SELECT 1 AS one, k, sum(pd) FROM parent GROUP BY GROUPING SETS (1, 2) ORDER BY 2;
SELECT * FROM (SELECT 1 AS one, k, sum(pd) FROM parent GROUP BY GROUPING SETS (1, 2)) s WHERE one = 1 AND k = 1;
SELECT DISTINCT ON (k) k, generate_series(1, 3) FROM parent;
SELECT NULL::int >= ALL ('{}'), NULL::int = ANY ('{}'), NULL::int = ANY ('{1}'), 1 = ANY (NULL::int[]);
