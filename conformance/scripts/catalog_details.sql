-- Details of the catalogs, settings and errors that drivers' test suites look at.
\pset format unaligned
\pset tuples_only on
-- Only a column whose dimensions were written has them.
CREATE TABLE parted (a int, made text[][]) PARTITION BY LIST (a);
CREATE TABLE part PARTITION OF parted FOR VALUES IN (1);
ALTER TABLE parted ADD added text[][];
CREATE TABLE copied (LIKE parted);
CREATE TABLE heir () INHERITS (copied);
SELECT attrelid::regclass, attname, attndims FROM pg_attribute WHERE attname IN ('made', 'added') ORDER BY attrelid, attnum;
-- A view uses what its query reads, not what its other rules do.
CREATE TABLE parcel (id int, note text);
CREATE FUNCTION label() RETURNS text LANGUAGE sql AS 'SELECT ''none''';
CREATE VIEW parcel_ids AS SELECT id FROM parcel;
CREATE RULE add AS ON INSERT TO parcel_ids DO INSTEAD INSERT INTO parcel VALUES (new.id, label());
CREATE RULE remove AS ON DELETE TO parcel_ids DO INSTEAD DELETE FROM heir;
SELECT table_name, column_name FROM information_schema.view_column_usage WHERE view_name = 'parcel_ids';
SELECT table_name FROM information_schema.view_table_usage WHERE view_name = 'parcel_ids';
SELECT count(*) FROM information_schema.view_routine_usage WHERE table_name = 'parcel_ids';
-- A superuser may change comments in place.
COMMENT ON FUNCTION label IS 'first';
UPDATE pg_description SET objoid = 'parcel'::regclass, classoid = 'pg_class'::regclass, description = 'second'
WHERE objoid = 'label'::regproc;
SELECT obj_description('parcel'::regclass, 'pg_class'), obj_description('label'::regproc, 'pg_proc');
DELETE FROM pg_description WHERE description = 'second';
SELECT obj_description('parcel'::regclass, 'pg_class');
-- RESET ALL restores sources, and settings that the current role could not set.
CREATE ROLE visitor;
SET enable_sort = on; SET session_replication_role = replica;
SET ROLE visitor;
UPDATE pg_description SET description = '';
RESET ALL;
RESET ROLE;
SELECT name, setting, source FROM pg_settings WHERE name IN ('enable_sort', 'session_replication_role') ORDER BY 1;
SET enable_hashagg = on;
DISCARD ALL;
SELECT source FROM pg_settings WHERE name = 'enable_hashagg';
DROP ROLE visitor;
-- Extensions' types have their storage, and indexes the key types of their classes.
CREATE EXTENSION cube; CREATE EXTENSION isn; CREATE EXTENSION pg_trgm; CREATE EXTENSION hstore; CREATE EXTENSION btree_gist;
CREATE TABLE volume (extent cube, code isbn, title text, tags hstore, n int);
CREATE INDEX volume_gin ON volume USING gin (title gin_trgm_ops, tags);
CREATE INDEX volume_gist ON volume USING gist (title gist_trgm_ops, tags, n);
SELECT attrelid::regclass, attname, atttypid::regtype, attstorage FROM pg_attribute
WHERE attrelid::regclass::text LIKE 'volume%' AND attnum > 0 ORDER BY attrelid, attnum;
SELECT pg_get_indexdef('volume_gist'::regclass);
INSERT INTO volume (title, tags, n) VALUES ('first volume', 'a=>1', 1), ('second volume', 'b=>2', 2);
SET enable_seqscan = off;
SELECT title FROM volume WHERE title LIKE '%cond%' AND tags ? 'b';
SELECT title FROM volume WHERE n < 2;
RESET enable_seqscan;
-- Errors in declarations.
SET check_function_bodies = off;
CREATE FUNCTION weigh() RETURNS int LANGUAGE plpgsql AS $$
DECLARE
  crate no_such_crate%ROWTYPE;
BEGIN RETURN 1; END $$;
SELECT weigh();
CREATE OR REPLACE FUNCTION weigh() RETURNS int LANGUAGE plpgsql AS $$
DECLARE
  crate no_such_type;
BEGIN RETURN 1; END $$;
SELECT weigh();
RESET check_function_bodies;
DO $$ DECLARE x volume_gin%ROWTYPE; BEGIN END $$;
DO $$ DECLARE x text COLLATE missing; BEGIN END $$;
DO $$ DECLARE x parcel.missing%TYPE; BEGIN END $$;
-- plpgsql can be dropped and created again.
DROP EXTENSION plpgsql;
DROP EXTENSION plpgsql CASCADE;
DO 'BEGIN END';
CREATE EXTENSION IF NOT EXISTS plpgsql WITH SCHEMA pg_catalog;
CREATE FUNCTION back() RETURNS text LANGUAGE plpgsql AS 'BEGIN RETURN ''again''; END';
SELECT back();
DROP LANGUAGE plpgsql;
