-- start: -c redoubt.recheck_all_rows=on
-- Computed columns of a subquery below an outer join, wherever they can be read.
\pset format unaligned
\pset tuples_only
CREATE TABLE a (id int, n int);
CREATE TABLE b (id int, n int, t varchar(5));
INSERT INTO a VALUES (1, 0), (2, 0), (3, 0);
INSERT INTO b VALUES (1, 5, 'x'), (2, NULL, NULL), (9, 1, 'y'), (NULL, NULL, NULL);
CREATE VIEW v AS SELECT id, 1 AS one, coalesce(n, 7) AS n, coalesce(t, '-') COLLATE "C" AS t FROM b;
-- They are not computed for a missing row.
SELECT s.* FROM a LEFT JOIN (SELECT id, 10 / coalesce(id, 0) FROM b WHERE id > 0) s USING (id) ORDER BY a.id;
-- A row of NULLs is still a row.
SELECT a.id, s, to_json(s) FROM a FULL JOIN (SELECT id, n FROM b) s ON s.id = a.id ORDER BY 1, 2;
SELECT a.id, v.id FROM a FULL JOIN v ON v.one = a.id ORDER BY 1, 2;
SELECT one, (SELECT one + count(*) FROM b), min(t) FROM a LEFT JOIN v USING (id) GROUP BY one HAVING one IS NULL OR count(*) > 1 ORDER BY 1;
SELECT (SELECT sum(one)) FROM a LEFT JOIN v USING (id);
SELECT count(*) OVER (PARTITION BY one), generate_series(1, coalesce(one, 2)) FROM a LEFT JOIN v USING (id) ORDER BY 1, 2;
SELECT a.id, g FROM a LEFT JOIN (v CROSS JOIN generate_series(v.n, 7) g) USING (id) ORDER BY 1, 2;
SELECT (WITH w AS MATERIALIZED (SELECT one) TABLE w) FROM a LEFT JOIN v USING (id) ORDER BY 1;
SELECT x FROM a LEFT JOIN (SELECT g, 'x' AS x FROM generate_series(1, 2) g) s ON g = id ORDER BY 1;
SELECT a.id, one FROM a LEFT JOIN (SELECT id, 1 AS one FROM b WHERE false) s USING (id) ORDER BY 1;
-- Locks and changes.
SELECT a.id, v FROM a LEFT JOIN v USING (id) ORDER BY 1 FOR UPDATE OF a;
WITH changed AS (UPDATE a SET n = v.n FROM a c LEFT JOIN v USING (id) WHERE c.id = a.id RETURNING a.*, one) TABLE changed ORDER BY 1;
MERGE INTO a USING (SELECT c.id + 1 AS id, one FROM a c LEFT JOIN v USING (id)) s ON s.id = a.id
    WHEN MATCHED AND one = 1 THEN UPDATE SET n = one WHEN NOT MATCHED THEN INSERT VALUES (s.id, one);
TABLE a ORDER BY 1;
-- PostgreSQL ignores this setting.
SET redoubt.executor = datafusion;
SELECT s.* FROM a LEFT JOIN (SELECT id, 10 / coalesce(id, 0), upper(t), n * 1.5 FROM v WHERE id > 0) s USING (id) ORDER BY a.id;
