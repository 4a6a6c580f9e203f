-- A side of a full join reads a table beside the join.
CREATE TABLE a AS SELECT i x, i % 2 y FROM generate_series(1, 3) i;
CREATE TABLE c AS SELECT i x FROM generate_series(2, 4) i;
CREATE VIEW joined AS
SELECT a.x, count(*) n, sum(s.x) s, sum(c.x + s.x) c FROM a, LATERAL (SELECT a.x) s FULL JOIN c ON s.x = c.x GROUP BY 1
UNION ALL
SELECT a.x, count(*), sum(s), sum(c.x + s) FROM a, c FULL JOIN generate_series(1, a.x) s ON s = c.x GROUP BY 1
UNION ALL
SELECT a.x, count(*), sum(s.x), sum(c.x + t)
FROM a LEFT JOIN (LATERAL (SELECT x FROM a i WHERE i.y = a.y) s FULL JOIN c USING (x) FULL JOIN generate_series(a.x, 5) t ON t = c.x)
    ON a.x < 3 GROUP BY 1;
SET enable_mergejoin = off;
TABLE joined ORDER BY 1, 2, 3, 4;
RESET enable_mergejoin;
SET enable_hashjoin = off;
TABLE joined ORDER BY 1, 2, 3, 4;
SELECT count(*) FROM a, generate_series(2, a.x) s FULL JOIN c ON true;
SELECT count(*) FROM a, generate_series(2, a.x) s FULL JOIN c ON s < c.x;
