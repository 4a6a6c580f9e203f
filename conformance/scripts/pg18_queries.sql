-- start: --postgres-version 18
CREATE TABLE t (a int, b int);
INSERT INTO t VALUES (1, 2), (2, 1);
-- Subqueries need no alias, and then have no name.
SELECT * FROM (SELECT a FROM t), (VALUES (7)), LATERAL (SELECT a + column1 AS c) ORDER BY 1;
SELECT unnamed_subquery.a, c FROM t AS unnamed_subquery, (SELECT 5 AS c) ORDER BY 1;
CREATE VIEW unnamed AS SELECT * FROM (SELECT a FROM t), (SELECT 3 AS c);
SELECT * FROM unnamed ORDER BY 1;
-- A lone table's name is left out, unless the column would mean something else then.
CREATE VIEW plain AS SELECT a, t AS whole FROM t WHERE b > 0 ORDER BY a, b;
CREATE VIEW swapped AS SELECT DISTINCT ON (t.a) a AS b, b AS a FROM t ORDER BY t.a;
CREATE VIEW renamed (b) AS SELECT a FROM t ORDER BY b;
CREATE VIEW grouped AS SELECT max(a) AS b FROM t GROUP BY t.b;
CREATE VIEW nested AS SELECT a FROM t WHERE b IN (SELECT a FROM t);
CREATE VIEW over_view AS SELECT a FROM plain;
CREATE VIEW united AS SELECT a FROM t UNION SELECT b FROM t ORDER BY 1;
\pset format unaligned
SELECT viewname, definition FROM pg_views WHERE schemaname = 'public' ORDER BY 1;
CREATE FUNCTION f(b int) RETURNS int BEGIN ATOMIC SELECT a FROM t WHERE t.b = f.b; END;
SELECT pg_get_function_sqlbody('f'::regproc);
