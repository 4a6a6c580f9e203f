CREATE ROLE clerk PASSWORD 'hidden';
ALTER ROLE clerk RENAME TO teller;
GRANT teller TO auditor;
CREATE SCHEMA s;
CREATE TABLE a (id int PRIMARY KEY, secret text, note text);
CREATE TABLE s."B b" (id int) PARTITION BY LIST (id);
CREATE TABLE part PARTITION OF s."B b" DEFAULT;
CREATE VIEW v AS SELECT id, secret FROM a;
GRANT SELECT (secret), UPDATE (secret), DELETE ON a TO auditor;
GRANT INSERT ON s."B b" TO teller;
GRANT SELECT ON s."B b" TO PUBLIC;
COMMENT ON TABLE a IS 'with "quotes", and a comma';
INSERT INTO a VALUES (1, 'x'), (2, 'y');
INSERT INTO s."B b" SELECT id FROM a;
SELECT 1;
SELECT id FROM a WHERE id = 1;
SELECT secret FROM a WHERE id = 1;
SELECT secret FROM a WHERE id = 2;
SELECT secret FROM a WHERE id = 3;
SELECT count(*) FROM a;
SELECT id FROM v WHERE id = 1;
SELECT count(secret)
    FROM a JOIN s."B b" USING (id);
SELECT relname FROM pg_class WHERE oid = 1259;
SELECT secret FROM a WHERE id = 1 FOR UPDATE;
UPDATE a SET note = 'n';
UPDATE a SET secret = 'z' WHERE id IN (SELECT id FROM part);
INSERT INTO a VALUES (1) ON CONFLICT (id) DO UPDATE SET secret = 'w';
WITH gone AS (DELETE FROM a WHERE id = 2 RETURNING id) INSERT INTO s."B b" SELECT id FROM gone;
-- Debian's version knows MERGE only by its relations.
SELECT current_setting('pgaudit.log_relation') AS by_relation \gset
\if :by_relation
MERGE INTO a USING part ON a.id = part.id WHEN MATCHED THEN UPDATE SET note = 'm';
\endif
PREPARE p (int, text, text) AS UPDATE a SET secret = $2, note = $3 WHERE id = $1;
EXECUTE p (1, 'a,"b', NULL);
DEALLOCATE p;
CREATE TABLE c AS SELECT secret FROM a;
CREATE MATERIALIZED VIEW m AS SELECT secret FROM a;
REFRESH MATERIALIZED VIEW m;
TABLE m;
CREATE FUNCTION f() RETURNS int LANGUAGE plpgsql AS $$ BEGIN PERFORM secret FROM a; EXECUTE 'TRUNCATE c'; RETURN 1; END $$;
SELECT f() FROM generate_series(1, 2);
CREATE FUNCTION g() RETURNS void LANGUAGE sql AS 'DELETE FROM a WHERE id = 9';
SELECT g();
CREATE PROCEDURE q() LANGUAGE plpgsql AS $$ BEGIN DELETE FROM c; COMMIT; END $$;
CALL q();
DO $$ BEGIN CREATE TABLE d (); DROP TABLE d; END $$;
CREATE FUNCTION t() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN DELETE FROM a WHERE false; RETURN NULL; END $$;
CREATE TRIGGER t AFTER INSERT ON c EXECUTE FUNCTION t();
INSERT INTO c VALUES ('c');
SELECT length(query_to_xml('SELECT secret FROM a', true, true, '')::text) > 0;
-- With log_rows, it loses or puts off the entries of these.
SELECT NOT current_setting('pgaudit.log_rows')::bool AS without_rows \gset
\if :without_rows
COPY a TO stdout;
COPY (SELECT secret FROM a) TO stdout;
\copy s."B b" FROM /dev/null
BEGIN;
DECLARE k CURSOR FOR SELECT secret FROM a;
FETCH k;
CLOSE k;
COMMIT;
SELECT 1 / (id - 1), secret FROM a;
EXPLAIN (ANALYZE, COSTS off, TIMING off, SUMMARY off) DELETE FROM a WHERE false;
\endif
EXPLAIN (COSTS off) SELECT secret FROM a;
BEGIN;
SAVEPOINT x;
LOCK a;
SET LOCAL ROLE teller;
TABLE a;
ROLLBACK;
SHOW work_mem;
RESET work_mem;
VACUUM a;
CREATE INDEX CONCURRENTLY i ON a (note);
REINDEX TABLE a;
ALTER TABLE c ADD n int;
ALTER TABLE c DROP n;
ALTER TABLE c RENAME TO e;
ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO teller;
ALTER DEFAULT PRIVILEGES REVOKE SELECT ON TABLES FROM teller;
DROP TABLE IF EXISTS nothing;
DROP VIEW v;
DROP MATERIALIZED VIEW m;
DROP TABLE e;
DROP TABLE a;
DROP TABLE s."B b";
DROP ROUTINE f, g, q, t;
DROP SCHEMA s;
DROP ROLE teller;
