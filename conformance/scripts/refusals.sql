-- Statements that PostgreSQL refuses, although they have a plausible meaning,
-- beside similar ones that it accepts.
CREATE TYPE mood AS ENUM ('calm');
CREATE TABLE t (n int, c text COLLATE "C", p text COLLATE "POSIX", v varchar, x xid, b bit(2), m mood);
INSERT INTO t VALUES (1, 'a', 'b', 'c', '5', '01', 'calm');
CREATE TABLE parts (k int NOT NULL CONSTRAINT positive CHECK (k > 0), s text) PARTITION BY LIST (k);
CREATE TABLE alike PARTITION OF parts FOR VALUES IN (1);
CREATE TABLE alike_too PARTITION OF parts FOR VALUES IN (3);
CREATE TABLE swapped (s text, k int NOT NULL CONSTRAINT positive CHECK (k > 0));
ALTER TABLE parts ATTACH PARTITION swapped FOR VALUES IN (2);
-- Settings.
SET app."two words" = 1;
SET app.fine$2 = 1;
SET plpgsql.invented = 1;
CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN new; END';
SET plpgsql.invented = 2;
BEGIN; SET client_min_messages = panic; ROLLBACK;
BEGIN; SET default_text_search_config = klingon; ROLLBACK;
CREATE FUNCTION speaks() RETURNS int LANGUAGE sql SET default_text_search_config = klingon AS 'SELECT 1';
BEGIN; SELECT n FROM t; SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; ROLLBACK;
BEGIN; SELECT n FROM t; SET TRANSACTION DEFERRABLE; ROLLBACK;
-- Queries.
SELECT c < p FROM t;
SELECT c COLLATE "C" || p COLLATE ucs_basic FROM t;
SELECT max(DISTINCT v ORDER BY v::text) FROM t;
SELECT max(DISTINCT v ORDER BY v), max(DISTINCT v::text ORDER BY v::text) FROM t;
SELECT count(*) FROM t GROUP BY CUBE (x, b);
SELECT count(DISTINCT n) FROM t GROUP BY ROLLUP (x);
SELECT count(*) FROM t GROUP BY GROUPING SETS (x, b);
CREATE FUNCTION find(key text) RETURNS SETOF int LANGUAGE sql STABLE AS 'SELECT n FROM t WHERE CASE WHEN n < 0 THEN n = key::int END';
SELECT * FROM find('abc');
CREATE MATERIALIZED VIEW kept AS SELECT 1 AS n;
SELECT * FROM (TABLE kept) k FOR UPDATE;
SELECT n FROM kept JOIN t USING (n) FOR UPDATE OF t;
INSERT INTO parts VALUES (1) RETURNING xmax;
INSERT INTO parts VALUES (1) RETURNING tableoid::regclass;
INSERT INTO parts VALUES (2) RETURNING xmax;
UPDATE parts SET k = 3 WHERE k = 1 RETURNING xmax;
UPDATE parts SET k = 3 WHERE k = 2 RETURNING xmax;
MERGE INTO t USING kept ON true WHEN MATCHED AND t.xmax = t.xmin THEN DO NOTHING;
BEGIN; ALTER TYPE mood ADD VALUE 'glad'; SELECT enum_first(m) FROM t; SELECT enum_range(m) FROM t; ROLLBACK;
-- COPY FREEZE.
COPY parts FROM '/dev/null' FREEZE;
COPY t FROM '/dev/null' FREEZE;
BEGIN; TRUNCATE t; SAVEPOINT s; INSERT INTO t VALUES (2); COPY t FROM '/dev/null' FREEZE; ROLLBACK;
BEGIN; TRUNCATE t; DECLARE c CURSOR FOR TABLE kept; COPY t FROM '/dev/null' FREEZE; ROLLBACK;
BEGIN; SAVEPOINT s; TRUNCATE t; RELEASE s; COPY t FROM '/dev/null' FREEZE; ROLLBACK;
BEGIN; CREATE TEMP TABLE fresh (n int); COPY fresh FROM '/dev/null' FREEZE; ROLLBACK;
-- Indexes and keys.
CREATE DOMAIN amount AS int;
CREATE INDEX ON t ((n::amount::text));
CREATE INDEX ON t ((m::text));
CREATE INDEX ON t (n) WHERE ARRAY[n]::text <> '';
CREATE TABLE by_label (m mood) PARTITION BY LIST ((m::text));
CREATE TABLE with_label (m mood, label text GENERATED ALWAYS AS (m::text) STORED);
CREATE INDEX ON t ((ROW(n, n)));
CREATE TABLE words (w text) PARTITION BY LIST (w);
CREATE UNIQUE INDEX ON words (w COLLATE "POSIX");
CREATE UNIQUE INDEX words_key ON words (w);
ALTER TABLE words ADD UNIQUE USING INDEX words_key;
CREATE OPERATOR CLASS seeded FOR TYPE int USING hash AS FUNCTION 2 hashint4extended(int, bigint);
DROP OPERATOR CLASS seeded USING hash;
DO $$BEGIN CREATE OPERATOR CLASS seeded FOR TYPE int USING hash AS FUNCTION 2 hashint4extended(int, bigint);
EXCEPTION WHEN unique_violation OR duplicate_object THEN RAISE 'the member is still there'; END$$;
-- Partitions and children.
CREATE TABLE placed (k int) PARTITION BY LIST (k) TABLESPACE pg_default;
CREATE TABLE heaped (k int) PARTITION BY LIST (k) USING heap;
ALTER TABLE ONLY parts DROP CONSTRAINT positive;
ALTER TABLE ONLY parts ALTER k DROP NOT NULL;
CREATE TABLE words_rest PARTITION OF words DEFAULT;
CREATE TABLE quotes (w text REFERENCES words_rest (w)) PARTITION BY LIST (w);
BEGIN; ALTER TABLE quotes ATTACH PARTITION words DEFAULT; ROLLBACK;
CREATE TABLE root ();
CREATE TABLE watched (w text);
CREATE TRIGGER late AFTER INSERT ON watched REFERENCING NEW TABLE added FOR EACH ROW EXECUTE FUNCTION pass();
BEGIN; ALTER TABLE watched INHERIT root; ROLLBACK;
ALTER TABLE quotes ATTACH PARTITION watched DEFAULT;
CREATE TABLE whole (n int, CHECK (whole IS NOT NULL));
\set VERBOSITY terse
CREATE SCHEMA elsewhere CREATE TABLE whole () INHERITS (public.whole);
\set VERBOSITY default
CREATE TABLE mine (n int); CREATE TABLE theirs () INHERITS (mine); ALTER TABLE mine OWNER TO pg_monitor;
BEGIN; SET ROLE pg_monitor; ALTER TABLE mine ALTER n SET DEFAULT 1; ROLLBACK;
-- Generated columns and triggers.
CREATE TABLE g (a int, b int GENERATED ALWAYS AS (a + 1) STORED);
CREATE TABLE g_child () INHERITS (g);
CREATE TABLE g_other (a int, b int GENERATED ALWAYS AS (a + 2) STORED);
CREATE TABLE g_parts (LIKE g INCLUDING GENERATED) PARTITION BY LIST (a);
CREATE TABLE g_part PARTITION OF g_parts (b GENERATED ALWAYS AS (a + 2) STORED) DEFAULT;
ALTER TABLE g_other INHERIT g;
COPY g FROM '/dev/null' WHERE g IS NULL;
CREATE TRIGGER early BEFORE INSERT ON g FOR EACH ROW WHEN (new.b > 0) EXECUTE FUNCTION pass();
CREATE TRIGGER changed BEFORE INSERT OR UPDATE ON g FOR EACH ROW WHEN (old.a IS DISTINCT FROM new.a) EXECUTE FUNCTION pass();
ALTER TABLE g_child ALTER b DROP EXPRESSION;
ALTER TABLE ONLY g ALTER b DROP EXPRESSION;
-- Types.
CREATE TABLE holder (held mine);
ALTER TABLE mine ADD filled int DEFAULT 1;
ALTER TABLE mine ADD empty int DEFAULT NULL;
CREATE TYPE pair AS (a int, b int);
CREATE TABLE paired (n int CHECK ((n, n)::pair::text > ''));
ALTER TYPE pair ALTER ATTRIBUTE b TYPE bigint;
INSERT INTO paired VALUES (1);
DELETE FROM paired;
CREATE INDEX by_pair ON paired ((ROW(n, n)::pair));
ALTER TYPE pair ALTER ATTRIBUTE a TYPE bigint;
CREATE DOMAIN temper AS mood CHECK (VALUE = 'calm');
CREATE DOMAIN good_temper AS temper CHECK (VALUE = 'calm');
-- Temporary objects.
CREATE SCHEMA passing CREATE TEMP SEQUENCE counter;
CREATE STATISTICS pg_temp.joint ON n, c FROM t;
DROP STATISTICS joint;
-- Routines.
\set VERBOSITY terse
DO 'DECLARE r record; BEGIN FOR r IN TABLE t LOOP CREATE INDEX ON t (n); END LOOP; END';
BEGIN; DO 'DECLARE n int; BEGIN FOR n IN SELECT 1 / (2 - g) FROM generate_series(1, 2) g LOOP EXIT; END LOOP; END'; ROLLBACK;
DO 'DECLARE r record; BEGIN FOR r IN WITH u AS (UPDATE t SET n = n) SELECT 1 LOOP COMMIT; END LOOP; END';
DO 'DECLARE c CURSOR FOR UPDATE t SET n = n RETURNING n; BEGIN FOR r IN c LOOP COMMIT; END LOOP; END';
DO 'DECLARE r pair; BEGIN RETURN; GET DIAGNOSTICS r = ROW_COUNT; END';
DO 'DECLARE c CONSTANT refcursor := NULL; BEGIN OPEN c FOR TABLE t; END';
CREATE PROCEDURE opens() LANGUAGE plpgsql AS 'DECLARE c CURSOR FOR TABLE t; BEGIN OPEN c; END';
BEGIN; CALL opens(); CALL opens(); ROLLBACK;
CREATE FUNCTION takes(anyarray) RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN 1; END';
ANALYZE kept;
SELECT takes(most_common_vals) FROM pg_stats WHERE tablename = 'kept';
-- Maintenance.
CREATE FUNCTION runs(command text) RETURNS int LANGUAGE plpgsql AS 'BEGIN EXECUTE command; RETURN 1; END';
CREATE MATERIALIZED VIEW listens AS SELECT runs('LISTEN news');
CREATE FUNCTION samples(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS $$BEGIN RETURN runs('ANALYZE kept'); END$$;
CREATE INDEX ON t (samples(n));
VACUUM FULL t;
VACUUM (FULL, PROCESS_TOAST off) g;
SELECT (WITH w AS (SELECT 1) SELECT sum((SELECT n FROM w))) FROM generate_series(1, 2) n;
SELECT (SELECT sum((WITH w AS (SELECT 1) SELECT n FROM w))) FROM generate_series(1, 2) n;
CREATE FUNCTION fails() RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$BEGIN RAISE 'asked'; END$$;
CREATE TABLE bare (n int UNIQUE DEFERRABLE);
CREATE INDEX ON bare (n) WHERE fails();
TRUNCATE bare;
\set VERBOSITY sqlstate
BEGIN; ALTER TABLE bare OWNER TO pg_monitor; SET ROLE pg_monitor; ALTER TABLE bare DISABLE TRIGGER ALL; ROLLBACK;
CREATE FUNCTION all_of(q text) RETURNS SETOF int LANGUAGE plpgsql AS 'BEGIN RETURN QUERY EXECUTE q; END';
SELECT all_of('RESET work_mem; SELECT 1');
SELECT all_of('SELECT true; SELECT 1');
CREATE TABLE wide (n bigint, m numeric(5, 2));
SELECT DISTINCT n FROM t LEFT JOIN wide USING (n) ORDER BY t.n;
SELECT m FROM (SELECT n FROM t) s (m) JOIN wide USING (m) GROUP BY wide.m;
SET work_mem = '64kB'; SET temp_file_limit = 0;
SELECT count(*) FROM all_of('SELECT generate_series(1, 20000)');
RESET ALL; CREATE EXTENSION cube;
CREATE TABLE crate (extent cube);
ALTER TABLE crate ALTER extent SET STORAGE MAIN;
-- DDL under the pending events of a foreign key action.
CREATE TABLE owner (id int PRIMARY KEY);
CREATE TABLE pet (name text, owner int REFERENCES owner ON DELETE SET NULL);
INSERT INTO owner VALUES (1);
INSERT INTO pet VALUES ('Rex', 1);
CREATE FUNCTION runs_ddl() RETURNS trigger LANGUAGE plpgsql AS $$BEGIN EXECUTE current_setting('app.ddl'); RETURN NULL; END$$;
CREATE TRIGGER passes AFTER UPDATE ON pet FOR EACH ROW EXECUTE FUNCTION pass();
CREATE TRIGGER runs_ddl AFTER DELETE ON owner EXECUTE FUNCTION runs_ddl();
BEGIN; SET LOCAL app.ddl = 'CREATE INDEX ON pet (owner)'; DELETE FROM owner; ROLLBACK;
BEGIN; SET LOCAL app.ddl = 'ALTER TABLE pet DISABLE TRIGGER passes'; DELETE FROM owner; ROLLBACK;
BEGIN; SET LOCAL app.ddl = 'ALTER TABLE pet ALTER owner SET DEFAULT 1, ADD CHECK (owner > 0)'; DELETE FROM owner; ROLLBACK;
BEGIN; SET LOCAL app.ddl = 'ALTER TABLE pet ADD IF NOT EXISTS owner int, DROP name'; DELETE FROM owner; ROLLBACK;
-- A definition may contain what fails only when it is planned or run.
CREATE VIEW locking AS SELECT * FROM kept FOR SHARE;
CREATE VIEW unsortable AS SELECT count(DISTINCT n) FROM t GROUP BY ROLLUP (x);
CREATE FUNCTION locks() RETURNS int LANGUAGE sql AS 'SELECT n FROM kept FOR SHARE';
SELECT locks();
-- A function that is not immutable does not hide a cast.
CREATE FUNCTION label_of(mood) RETURNS text STABLE RETURN $1::text;
CREATE INDEX ON t (label_of(m));
CREATE FUNCTION digits_of(int) RETURNS text STABLE RETURN $1::text;
CREATE INDEX ON t (digits_of(n));
