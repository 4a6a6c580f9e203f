-- Lists of values, and conditions on a later column, over runs of equal keys of many lengths.
CREATE TABLE runs AS SELECT a, b FROM generate_series(1, 2000) a, generate_series(1, 1 + a % 20 + (a % 500 = 0)::int * 700) b;
CREATE INDEX ON runs (a, b);
CREATE INDEX ON runs (b);
DELETE FROM runs WHERE a BETWEEN 700 AND 900;
VACUUM ANALYZE runs;
CREATE VIEW searches AS
SELECT (SELECT (count(*), sum(a * b))::text FROM runs WHERE a = ANY (ARRAY(SELECT generate_series(-3, 2100, 3)))) AS listed,
       (SELECT (count(*), sum(a))::text FROM runs WHERE b = ANY (ARRAY(SELECT generate_series(0, 800, 2)))) AS repeated,
       (SELECT sum((SELECT sum(b) FROM runs WHERE a = abs(g / 2))) FROM generate_series(-4100, 4100) g) AS looked_up,
       (SELECT md5(string_agg(a || ':' || b, ',')) FROM (SELECT * FROM runs WHERE a > 0 AND b IN (3, 9, 600) ORDER BY a, b) s) AS forward,
       (SELECT md5(string_agg(a || ':' || b, ',')) FROM (SELECT * FROM runs WHERE a > 0 AND b BETWEEN 8 AND 11 ORDER BY a DESC, b DESC) s) AS backward;
SET enable_seqscan = off;
SET enable_bitmapscan = off;
SET enable_sort = off;
SELECT * FROM searches;
RESET ALL;
SELECT count(*) FILTER (WHERE a = ANY (list)) AS found, count(*) FILTER (WHERE a <> ALL (list)) AS others,
       count(*) FILTER (WHERE (a = ANY (list || NULL::int)) IS NULL) AS unknown
FROM runs, (SELECT array_agg(g * g % 1999) AS list FROM generate_series(1, 64) g) l;

-- `<>` with a parameter gives the same rows under a generic plan.
PREPARE others(int) AS SELECT count(*) FROM runs r JOIN runs s USING (a, b) WHERE r.a < 30 AND r.b <> $1;
EXECUTE others(1); EXECUTE others(2); EXECUTE others(3); EXECUTE others(4); EXECUTE others(5);
EXECUTE others(6);
EXECUTE others(NULL);
