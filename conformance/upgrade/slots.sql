-- Slots with unread changes, and what the release decodes of them. Up to format 4, a change did not name its origin.
CREATE TYPE mood AS ENUM ('calm');
CREATE TABLE t (id int PRIMARY KEY, v text, m mood DEFAULT 'calm');
CREATE PUBLICATION p FOR TABLE t;
SELECT FROM pg_replication_origin_create('elsewhere');
SELECT FROM pg_create_logical_replication_slot('as_text', 'test_decoding');
SELECT FROM pg_create_logical_replication_slot('as_bytes', 'pgoutput');
INSERT INTO t VALUES (1, 'local');
SELECT FROM pg_replication_origin_session_setup('elsewhere');
INSERT INTO t VALUES (2, 'replayed');
DELETE FROM t WHERE id = 1;
SELECT FROM pg_logical_emit_message(true, 'replayed', 'in a transaction');
SELECT FROM pg_logical_emit_message(false, 'replayed', 'by itself');
TRUNCATE t;
SELECT FROM pg_replication_origin_session_reset();
ALTER TABLE t DROP m;
INSERT INTO t VALUES (3, 'local');
UPDATE t SET id = 4;

CREATE VIEW unread AS
    SELECT 'all' AS reading, * FROM pg_logical_slot_peek_changes('as_text', NULL, NULL) WITH ORDINALITY
    UNION ALL
    SELECT 'local', * FROM pg_logical_slot_peek_changes('as_text', NULL, NULL, 'only-local', 'on') WITH ORDINALITY
    UNION ALL
    SELECT 'bytes', lsn, xid, data::text, ordinality
    FROM pg_logical_slot_peek_binary_changes('as_bytes', NULL, NULL, 'proto_version', '1', 'publication_names', 'p', 'messages', 'on')
        WITH ORDINALITY;
-- The rows of a materialized view are not changes themselves.
CREATE MATERIALIZED VIEW decoded_by_release AS TABLE unread;
