-- xmax shows who has a row locked, and what ON CONFLICT has updated.
\set VERBOSITY terse
CREATE TABLE t (a int PRIMARY KEY, b text);
INSERT INTO t SELECT generate_series(1, 4);
UPDATE t SET b = 'plain' WHERE a = 1;
INSERT INTO t VALUES (2, 'x'), (3, repeat('long', 5000)), (5, 'new')
    ON CONFLICT (a) DO UPDATE SET b = excluded.b RETURNING a, xmax = 0 AS inserted;
BEGIN;
SELECT a FROM t WHERE a = 4 FOR SHARE;
SELECT a, xmax = 0 AS zero, xmax = xmin AS maker, xmax::text = txid_current()::text AS mine FROM t ORDER BY a;
COMMIT;
-- Names need USAGE of their schema, but not in stored definitions.
CREATE SCHEMA closed;
CREATE SEQUENCE closed.s;
CREATE TABLE numbered (n bigint DEFAULT nextval('closed.s') CHECK ('closed.s'::regclass IS NOT NULL));
CREATE VIEW next AS SELECT nextval('closed.s');
CREATE ROLE outsider;
GRANT ALL ON closed.s, numbered, next TO outsider;
SET ROLE outsider;
SELECT 'closed.s'::regclass;
SELECT 'closed.missing'::regclass;
SELECT to_regclass('closed.s');
SELECT nextval('closed.s');
SELECT nextval('closed.s'::text);
INSERT INTO numbered DEFAULT VALUES RETURNING n;
COPY numbered FROM stdin;
7
\.
TABLE next;
SELECT pg_get_expr(adbin, adrelid), pg_get_viewdef('next') FROM pg_attrdef;
