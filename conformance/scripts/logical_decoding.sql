-- start: -c wal_level=logical -c max_prepared_transactions=2 -c max_replication_slots=3
\pset format unaligned
\pset tuples_only on
CREATE TYPE mood AS ENUM ('low', 'high');
CREATE TABLE t (id int PRIMARY KEY, gone int, "A b" text, m mood, f bool, n numeric(5,2), bits bit(3), list int[],
  twice int GENERATED ALWAYS AS (id * 2) STORED);
ALTER TABLE t DROP gone;
CREATE TABLE child (id int REFERENCES t ON DELETE CASCADE, note text);
CREATE UNLOGGED TABLE unlogged (a int);
CREATE VIEW changes AS
  SELECT data FROM pg_logical_slot_get_changes('s', NULL, NULL, 'include-xids', '0', 'skip-empty-xacts', '1');
INSERT INTO t VALUES (0);
SELECT slot_name FROM pg_create_logical_replication_slot('s', 'test_decoding');
SELECT slot_name, plugin, slot_type, database, temporary, active, wal_status, two_phase FROM pg_replication_slots;
-- Every way to change a row
INSERT INTO t VALUES (1, 'it''s', 'low', true, 1.5, '101', '{1,NULL}');
INSERT INTO unlogged VALUES (1);
UPDATE t SET f = false WHERE id = 1;
UPDATE t SET id = 2 WHERE id = 1;
INSERT INTO t VALUES (2), (3) ON CONFLICT (id) DO UPDATE SET m = 'high';
INSERT INTO t VALUES (2) ON CONFLICT DO NOTHING;
COPY child FROM STDIN;
2	two
3	\N
\.
DELETE FROM t WHERE id = 2;
ALTER TABLE child REPLICA IDENTITY FULL;
UPDATE child SET note = 'x';
MERGE INTO t USING (VALUES (3)) v (id) ON t.id = v.id WHEN MATCHED THEN DELETE;
CREATE TABLE made AS SELECT 1 AS a;
VACUUM FULL made;
TRUNCATE t RESTART IDENTITY CASCADE;
-- Changes keep the names of their time
ALTER TYPE mood RENAME VALUE 'low' TO 'flat';
DROP TABLE t, child;
DROP TYPE mood;
TABLE changes;
TABLE changes;
-- Savepoints, and DDL between changes
BEGIN;
SAVEPOINT a;
ALTER TABLE made ADD undone int;
INSERT INTO made SELECT generate_series(1, 3000);
ROLLBACK TO a;
INSERT INTO made VALUES (2);
RELEASE a;
ALTER TABLE made ADD b text DEFAULT 'new';
UPDATE made SET a = 3 WHERE a = 1;
COMMIT;
BEGIN; INSERT INTO made VALUES (4); PREPARE TRANSACTION 'late';
BEGIN; INSERT INTO made VALUES (5); PREPARE TRANSACTION 'never';
INSERT INTO made VALUES (6);
TABLE changes;
COMMIT PREPARED 'late';
ROLLBACK PREPARED 'never';
BEGIN;
SELECT 1 FROM pg_logical_emit_message(true, 'p', 'lost') a, pg_logical_emit_message(false, 'p', 'at once');
ROLLBACK;
BEGIN; INSERT INTO made VALUES (0); SELECT 1 FROM pg_logical_emit_message(true, 'p', 'kept'); COMMIT;
TABLE changes;
INSERT INTO made SELECT 7, string_agg(md5(g::text), '') FROM generate_series(1, 5000) g;
\copy made (b) FROM PROGRAM 'seq -s, 20000'
SELECT md5(data) FROM changes;
-- Limits, copies, advancing
INSERT INTO made VALUES (8);
INSERT INTO made VALUES (9);
SELECT pg_current_wal_lsn() AS nine \gset
INSERT INTO made VALUES (10);
SELECT slot_name FROM pg_copy_logical_replication_slot('s', 'copy');
SELECT data FROM pg_logical_slot_peek_changes('copy', :'nine', NULL, 'include-xids', '0', 'skip-empty-xacts', '1');
SELECT data FROM pg_logical_slot_get_changes('copy', NULL, 1, 'include-xids', '0', 'skip-empty-xacts', '1');
SELECT end_lsn = :'nine' FROM pg_replication_slot_advance('s', :'nine');
TABLE changes;
-- pgoutput, without OIDs, positions and times
CREATE TABLE p (id int PRIMARY KEY, shown text, hidden text) PARTITION BY RANGE (id);
CREATE TABLE p1 PARTITION OF p FOR VALUES FROM (0) TO (100);
CREATE TABLE p2 (hidden text, shown text, id int NOT NULL);
ALTER TABLE p ATTACH PARTITION p2 DEFAULT;
CREATE PUBLICATION root FOR TABLE p (id, shown) WHERE (id % 2 = 0) WITH (publish_via_partition_root);
CREATE PUBLICATION leaves FOR TABLE p WITH (publish = 'insert, truncate');
CREATE FUNCTION sent(names text, bin text) RETURNS TABLE (kind text, rest bytea) LANGUAGE sql AS $$
  SELECT k, CASE WHEN k IN ('B', 'C') THEN '' WHEN k = 'T' THEN substr(data, 2, 5) ELSE substr(data, 6) END
  FROM pg_logical_slot_peek_binary_changes('out', NULL, NULL, 'proto_version', '1', 'publication_names', names, 'binary', bin),
    chr(get_byte(data, 0)) k $$;
SELECT slot_name FROM pg_create_logical_replication_slot('out', 'pgoutput');
INSERT INTO p VALUES (1, 'a', 'x'), (2, 'b', 'y');
INSERT INTO made VALUES (11);
UPDATE p SET shown = NULL;
UPDATE p SET id = id + 3;
UPDATE p SET id = id + 2;
UPDATE p SET id = id + 100;
TRUNCATE p2;
TRUNCATE p;
SELECT * FROM sent('root', 'off') WHERE kind <> 'R';
SELECT * FROM sent('leaves', 'on') WHERE kind <> 'R';
SELECT DISTINCT * FROM sent('leaves', 'on') WHERE kind = 'R' ORDER BY 2;
SELECT * FROM sent('leaves, root', 'off') WHERE kind <> 'R';
-- Refusals
\set VERBOSITY terse
SELECT * FROM sent('mistyped', 'off');
SELECT * FROM pg_logical_slot_peek_changes('out', NULL, NULL, 'proto_version', '1', 'publication_names', 'root');
SELECT * FROM pg_logical_slot_peek_binary_changes('out', NULL, NULL, 'proto_version', '9');
SELECT * FROM pg_logical_slot_peek_changes('s', NULL, NULL, 'colour', 'red');
SELECT * FROM pg_logical_slot_peek_changes('s', NULL, NULL, 'odd');
SELECT * FROM pg_logical_slot_peek_changes(NULL, NULL, NULL);
SELECT pg_create_logical_replication_slot('s', 'pgoutput');
SELECT pg_create_logical_replication_slot('S', 'pgoutput');
SELECT pg_create_logical_replication_slot('fourth', 'pgoutput');
SELECT pg_drop_replication_slot('copy');
SELECT pg_drop_replication_slot('copy');
BEGIN; INSERT INTO made VALUES (12); SELECT pg_create_logical_replication_slot('w', 'pgoutput'); ROLLBACK;
CREATE ROLE plain;
SET ROLE plain;
SELECT pg_drop_replication_slot('s');
SELECT * FROM pg_logical_slot_peek_changes('s', NULL, NULL);
RESET ROLE;
-- A slot belongs to its database
CREATE DATABASE other;
SELECT count(*) FROM changes;
\c other
SELECT slot_name FROM pg_create_logical_replication_slot('there', 'test_decoding');
CREATE TABLE elsewhere AS SELECT 1 AS a;
SELECT * FROM pg_logical_slot_peek_changes('s', NULL, NULL);
\c postgres
TABLE changes;
DROP DATABASE other;
SELECT slot_name FROM pg_replication_slots ORDER BY 1;
