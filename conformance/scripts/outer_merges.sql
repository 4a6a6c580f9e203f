-- Without hash joins, outer and anti joins merge their inputs in the order of indexes.
CREATE TABLE l (k int UNIQUE, v int);
CREATE TABLE r (k int UNIQUE, v int);
INSERT INTO l VALUES (3, 30), (NULL, 0), (1, 10), (2, 20);
INSERT INTO r VALUES (4, 4), (2, 2), (NULL, 0);
SET enable_hashjoin = off;
SET enable_nestloop = off;
EXPLAIN (COSTS OFF) SELECT * FROM l LEFT JOIN r ON l.k = r.k;
SELECT * FROM l LEFT JOIN r ON l.k = r.k ORDER BY r.k, l.v;
SELECT * FROM l FULL JOIN r ON l.k = r.k ORDER BY l.k, r.v;
SELECT * FROM l LEFT JOIN r ON l.k = r.k LEFT JOIN l m ON m.k = r.k ORDER BY l.v;
SELECT * FROM l WHERE NOT EXISTS (SELECT FROM r WHERE r.k = l.k) ORDER BY v;
