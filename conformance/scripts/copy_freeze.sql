-- COPY FREEZE leaves pages that everybody sees all of.
SET enable_seqscan = off;
SET enable_bitmapscan = off;
CREATE FUNCTION heap_fetches() RETURNS json LANGUAGE plpgsql AS $$
DECLARE
    plan json;
BEGIN
    EXPLAIN (ANALYZE, FORMAT json) SELECT id FROM t ORDER BY id INTO plan;
    RETURN plan -> 0 -> 'Plan' -> 'Heap Fetches';
END $$;
BEGIN;
CREATE TABLE t (id int PRIMARY KEY);
COPY t FROM stdin (FREEZE);
1
2
\.
COPY t FROM stdin (FREEZE);
3
\.
COMMIT;
SELECT heap_fetches();
VACUUM t;
SELECT reltuples FROM pg_class WHERE relname = 't';
-- The rows go with a transaction that fails.
BEGIN;
TRUNCATE t;
COPY t FROM stdin (FREEZE);
7
7
\.
ROLLBACK;
SELECT id FROM t ORDER BY id;
-- A page that has other rows is not marked.
BEGIN;
TRUNCATE t;
INSERT INTO t VALUES (4);
DELETE FROM t;
COPY t FROM stdin (FREEZE);
5
\.
COMMIT;
SELECT id FROM t ORDER BY id;
-- A deferred check follows its row.
BEGIN;
CREATE TABLE child (id int REFERENCES t INITIALLY DEFERRED, n int);
COPY child FROM stdin (FREEZE);
6	0
\.
UPDATE child SET n = 1;
COMMIT;
