-- start: --postgres-version 18 -c wal_level=logical
-- Generated columns in publications, origins, and the options of slots and subscriptions.
\pset format unaligned
CREATE TABLE t (a text PRIMARY KEY, stored text GENERATED ALWAYS AS (a || '-stored') STORED, virtual text GENERATED ALWAYS AS (a || '!'));
CREATE TABLE whole (a int) PARTITION BY LIST (a);
CREATE TABLE part PARTITION OF whole DEFAULT;
CREATE PUBLICATION plain FOR TABLE t, whole;
CREATE PUBLICATION computed FOR TABLE t, whole WITH (publish_generated_columns = stored, publish_via_partition_root);
CREATE PUBLICATION listed FOR TABLE t (a, stored) WHERE (virtual = 'row-local!') WITH (publish = insert);
CREATE PUBLICATION wrong FOR TABLE t (virtual);
CREATE PUBLICATION wrong WITH (publish_generated_columns = true);
SELECT * FROM pg_publication_tables ORDER BY 1, 3;
SELECT relid::regclass::text, attrs::text FROM pg_get_publication_tables('plain', 'computed') ORDER BY 1, 2;
SELECT pg_create_logical_replication_slot('options_18', 'pgoutput', temporary => true, failover => true);
SELECT slot_name FROM pg_create_logical_replication_slot('options_18', 'pgoutput', failover => true);
SELECT failover, synced, conflicting, invalidation_reason, inactive_since <= now() FROM pg_replication_slots WHERE slot_name = 'options_18';
SELECT pg_replication_origin_create('None');
SELECT pg_replication_origin_create('elsewhere') > 0;
SELECT pg_replication_origin_session_setup('elsewhere');
INSERT INTO t VALUES ('row-replayed');
SELECT pg_replication_origin_session_reset();
INSERT INTO t VALUES ('row-local');
CREATE FUNCTION sent(publication text, origin text) RETURNS text LANGUAGE sql AS $$
    SELECT string_agg(found[1], ' ') FROM pg_logical_slot_peek_binary_changes('options_18', NULL, NULL, 'proto_version', '4',
        'streaming', 'parallel', 'publication_names', publication, 'origin', origin), regexp_matches(encode(data, 'escape'), 'row-[a-z-]+', 'g') found $$;
SELECT sent('plain', 'any'), sent('plain', 'none'), sent('computed', 'none'), sent('listed', 'any');
\set SHOW_CONTEXT never
SELECT sent('plain', 'some');
SELECT pg_drop_replication_slot('options_18'), pg_replication_origin_drop('elsewhere');
DELETE FROM t;
ALTER TABLE t REPLICA IDENTITY FULL;
DELETE FROM t;
-- Subscriptions need no superuser, but then a password.
CREATE ROLE subscriber_18;
SELECT current_database() AS here \gset
GRANT CREATE ON DATABASE :"here" TO subscriber_18;
SET ROLE subscriber_18;
CREATE SUBSCRIPTION s CONNECTION '' PUBLICATION p WITH (connect = false, slot_name = none);
RESET ROLE;
GRANT pg_create_subscription TO subscriber_18;
SET ROLE subscriber_18;
CREATE SUBSCRIPTION s CONNECTION '' PUBLICATION p WITH (connect = false, slot_name = none);
CREATE SUBSCRIPTION s CONNECTION 'password=x' PUBLICATION p WITH (connect = false, slot_name = none, origin = none, failover);
ALTER SUBSCRIPTION s CONNECTION '';
ALTER SUBSCRIPTION s SET (password_required = false);
ALTER SUBSCRIPTION s SET (failover = false);
SELECT substream, suborigin, subrunasowner, subfailover, subpasswordrequired FROM pg_subscription WHERE subname = 's';
RESET ROLE;
ALTER SUBSCRIPTION s SET (password_required = false);
SET ROLE subscriber_18;
ALTER SUBSCRIPTION s CONNECTION '';
ALTER SUBSCRIPTION s RENAME TO other;
DROP SUBSCRIPTION s;
RESET ROLE;
DROP OWNED BY subscriber_18;
DROP ROLE subscriber_18;
