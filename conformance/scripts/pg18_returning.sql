-- start: --postgres-version 18
-- OLD and NEW in RETURNING, and names that are out of reach.
\pset format unaligned
\pset null -
SELECT FROM (SELECT 1 AS a) s, (SELECT a) u;
SELECT FROM (SELECT 1 AS a) s, (SELECT s.a) u;
\set VERBOSITY terse
CREATE TABLE t (gone int, k int PRIMARY KEY, v text) PARTITION BY LIST (k);
ALTER TABLE t DROP gone;
CREATE TABLE one PARTITION OF t FOR VALUES IN (1);
CREATE TABLE rest (v text, k int NOT NULL);
ALTER TABLE t ATTACH PARTITION rest DEFAULT;
INSERT INTO t VALUES (1, 'a'), (2, 'b') RETURNING old, new, old.k, old.tableoid, new.tableoid::regclass;
INSERT INTO t VALUES (2, 'c'), (3, 'd'), (1, 'e') ON CONFLICT (k) DO UPDATE SET v = t.v || excluded.v
    RETURNING old, new.*, old IS NULL AS inserted, (SELECT old.v || max(g) FROM generate_series(1, new.k) g);
UPDATE t SET k = 4 WHERE k = 1 RETURNING WITH (OLD AS o) o.tableoid::regclass, new.tableoid::regclass, o.ctid, to_json(o), new, k;
DELETE FROM t WHERE k = 4 RETURNING old.*, new.*, new, t;
UPDATE t old SET v = 'f' WHERE k = 3 RETURNING old.v, new.v;
UPDATE t SET v = old.v RETURNING old.v;
UPDATE t SET v = '' RETURNING WITH (OLD AS o) old.v;
UPDATE t SET v = '' RETURNING WITH (OLD AS t) 1;
UPDATE t SET v = '' RETURNING WITH (NEW AS a, NEW AS b) 1;
-- A view's constants are NULL too where there is no row.
CREATE VIEW lower_view AS SELECT 'c' AS c, v, k, (SELECT k + 1) AS next FROM t;
CREATE VIEW upper_view AS SELECT k, coalesce(v, '?') AS shown, c, next FROM lower_view;
INSERT INTO upper_view VALUES (5) RETURNING old, old.*, new;
UPDATE upper_view SET k = 1 WHERE k = 5 RETURNING old, new, (SELECT old.next - new.next);
DELETE FROM upper_view WHERE k = 1 RETURNING old, new, new.c;
CREATE RULE soft AS ON DELETE TO lower_view DO INSTEAD UPDATE t SET v = 'deleted' WHERE k = old.k RETURNING 'r'::text, t.v, t.k, 0;
CREATE RULE shifted AS ON INSERT TO lower_view DO INSTEAD INSERT INTO t SELECT new.k + 10 RETURNING 'r'::text, t.v, t.k, 0;
DELETE FROM upper_view WHERE k = 3 RETURNING old, new;
INSERT INTO upper_view VALUES (6) RETURNING old, old.c, new;
CREATE FUNCTION swap(text) RETURNS text BEGIN ATOMIC
    UPDATE t SET v = $1 WHERE k = 2 RETURNING WITH (OLD AS "Was") "Was".v || new.v;
END;
ALTER TABLE t RENAME v TO value;
SELECT swap('g'), pg_get_function_sqlbody('swap'::regproc);
CREATE ROLE blind_writer;
GRANT UPDATE, SELECT (k) ON t TO blind_writer;
SET ROLE blind_writer;
UPDATE t SET value = 'h' WHERE k = 2 RETURNING old.k;
UPDATE t SET value = 'h' RETURNING old.value;
UPDATE t SET value = 'h' RETURNING new;
RESET ROLE;
DROP OWNED BY blind_writer;
DROP ROLE blind_writer;
CREATE TABLE bare ();
INSERT INTO bare SELECT RETURNING old, new;
