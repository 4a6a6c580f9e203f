-- An update that keeps a unique key does not search for duplicates of it. Every other update does.
CREATE TABLE t (id int PRIMARY KEY, code text UNIQUE, k int, flag bool, name text);
CREATE INDEX ON t (k);
CREATE UNIQUE INDEX t_flagged ON t (name) WHERE flag;
CREATE UNIQUE INDEX t_sum ON t ((id + k));
INSERT INTO t VALUES (1, 'a', 100, true, 'x'), (2, 'b', 200, false, 'x');
DO $$ BEGIN FOR i IN 1..600 LOOP UPDATE t SET k = k + 10 WHERE code = 'b'; END LOOP; END $$;
INSERT INTO t VALUES (2, 'c', 0);
INSERT INTO t VALUES (3, 'b', 0);
INSERT INTO t VALUES (2, 'b', 0) ON CONFLICT (id) DO UPDATE SET k = 300 RETURNING *;
INSERT INTO t VALUES (2, 'b', 0) ON CONFLICT (id) DO UPDATE SET k = 301, code = 'a';
UPDATE t SET k = 302, id = 1 WHERE id = 2;
UPDATE t SET k = 303, code = 'a' WHERE id = 2;
UPDATE t SET k = 304, flag = true WHERE id = 2;
UPDATE t SET k = 99 WHERE id = 2;
-- A trigger may change a key that the statement does not assign.
CREATE FUNCTION take_key() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN new.id := 1; RETURN new; END $$;
CREATE TRIGGER take_key BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION take_key();
UPDATE t SET k = 305 WHERE id = 2;
SET enable_seqscan = off;
SELECT * FROM t WHERE id = 2;
-- A deferred duplicate is still found after an update that keeps it.
CREATE TABLE d (id int UNIQUE DEFERRABLE INITIALLY DEFERRED, k int);
CREATE INDEX ON d (k);
BEGIN;
INSERT INTO d VALUES (1, 1), (1, 2);
UPDATE d SET k = k + 10;
COMMIT;
-- An index whose build has failed may have duplicates, and does not count as a guarantee.
CREATE TABLE f (id int, k int);
CREATE INDEX ON f (k);
INSERT INTO f VALUES (1, 1), (1, 2);
CREATE UNIQUE INDEX CONCURRENTLY ON f (id);
UPDATE f SET k = k + 10 RETURNING *;
