-- Objects that a major upgrade has to convert. Valid on every version.
CREATE ROLE staff; CREATE ROLE ann NOINHERIT IN ROLE staff; CREATE ROLE bob;
GRANT staff TO bob WITH INHERIT FALSE, SET FALSE;
ALTER ROLE ann SET force_parallel_mode = on;
CREATE DOMAIN doc AS jsonb NOT NULL DEFAULT jsonb_strip_nulls('{"a": null}') CHECK (jsonb_strip_nulls(VALUE) = VALUE);
CREATE TABLE t (
    id int PRIMARY KEY, gone int, "system_user" jsonb NOT NULL CHECK (jsonb_strip_nulls("system_user") <> '1'),
    bare jsonb GENERATED ALWAYS AS (jsonb_strip_nulls("system_user")) STORED, d doc,
    label information_schema.sql_identifier, word text COLLATE ucs_basic DEFAULT json_strip_nulls('[1]'),
    german text COLLATE "de-x-icu", language regconfig DEFAULT 'english');
ALTER TABLE t DROP gone, ALTER word SET STATISTICS 7;
CREATE TABLE child () INHERITS (t);
CREATE INDEX ON t (jsonb_strip_nulls("system_user"), lower(word)) WHERE jsonb_strip_nulls("system_user") <> '2';
CREATE STATISTICS s ON id, jsonb_strip_nulls("system_user") FROM t;
INSERT INTO t (id, "system_user") SELECT n, jsonb_build_object('n', n % 5, 'z', NULL) FROM generate_series(1, 50) n;
ALTER TABLE t ADD later int NOT NULL DEFAULT 4;
CREATE TABLE days (id int GENERATED ALWAYS AS IDENTITY, day date, raw bytea, flag bool) PARTITION BY HASH (day, raw, flag);
CREATE TABLE even PARTITION OF days FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE odd PARTITION OF days FOR VALUES WITH (MODULUS 2, REMAINDER 1);
INSERT INTO days (day, raw, flag) SELECT date '2026-01-01' + n, 'x', true FROM generate_series(1, 20) n;

CREATE VIEW columns AS SELECT relname, relkind, attname AS "json", attnum, attnotnull
    FROM pg_class c JOIN pg_attribute a ON attrelid = c.oid WHERE relname = 't' AND attnum > 0;
CREATE VIEW above AS SELECT "json", n_live_tup >= 0 AS counted FROM columns JOIN pg_stat_user_tables USING (relname);
CREATE VIEW whole AS SELECT c FROM pg_class c WHERE relname = 't';
CREATE VIEW field AS SELECT (c).relkind FROM whole;
CREATE MATERIALIZED VIEW keys AS SELECT conname, conkey FROM pg_constraint WHERE conname = 't_pkey';
CREATE FUNCTION kind(of regclass, extra jsonb = jsonb_strip_nulls('{}')) RETURNS "char"
    RETURN (SELECT relkind FROM pg_class WHERE oid = of);
CREATE FUNCTION number(wanted name) RETURNS int
    BEGIN ATOMIC SELECT 1; SELECT attnum FROM pg_attribute WHERE attrelid = 't'::regclass AND attname = wanted; END;
CREATE POLICY members ON t USING (EXISTS (SELECT FROM pg_auth_members WHERE member = id::oid AND admin_option));
CREATE TABLE log (kind text);
CREATE RULE noted AS ON DELETE TO t WHERE old.id > 0
    DO ALSO (INSERT INTO log SELECT relkind FROM pg_class WHERE relname = 't'; DELETE FROM log WHERE kind = 'x');
CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN new; END';
CREATE TRIGGER passes BEFORE INSERT ON t FOR EACH ROW WHEN (jsonb_strip_nulls(new."system_user") <> '3') EXECUTE FUNCTION pass();
CREATE PUBLICATION changes FOR TABLE ONLY t;
CREATE EXTENSION hstore;

GRANT ALL ON t TO staff WITH GRANT OPTION; GRANT SELECT ON t TO ann; REVOKE UPDATE ON log FROM postgres;
ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO bob;
GRANT SELECT ON pg_authid TO ann; GRANT SELECT (subconninfo) ON pg_subscription TO bob;
REVOKE SELECT ON pg_stat_database FROM PUBLIC; REVOKE EXECUTE ON FUNCTION json_strip_nulls FROM PUBLIC;
COMMENT ON COLUMN pg_stat_user_tables.n_live_tup IS 'moves';
ANALYZE t, pg_attribute;
