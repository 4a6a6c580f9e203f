-- The other server is this one.
\set SHOW_CONTEXT never
CREATE EXTENSION postgres_fdw;
CREATE SERVER far FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port :'PORT', dbname 'postgres', fetch_size '3');
CREATE SCHEMA there;
CREATE TYPE mood AS ENUM ('low', 'high');
CREATE TABLE there.t (id int PRIMARY KEY, "A b" varchar(9) DEFAULT 'none', m mood, at timestamptz, n numeric(4,1),
  twice int GENERATED ALWAYS AS (id * 2) STORED);
CREATE TABLE there.p (id int, note text COLLATE "C") PARTITION BY LIST (id);
CREATE TABLE there.p1 PARTITION OF there.p FOR VALUES IN (1);
CREATE TABLE there.p2 PARTITION OF there.p DEFAULT;
CREATE VIEW there.risky AS SELECT id, 10 / (id - 5) AS ratio FROM there.t;
CREATE VIEW there.slow AS SELECT pg_sleep(600)::text AS nothing;
IMPORT FOREIGN SCHEMA there FROM SERVER far INTO public;
CREATE USER MAPPING FOR CURRENT_USER SERVER far OPTIONS (user 'postgres');
IMPORT FOREIGN SCHEMA nowhere FROM SERVER far INTO public;
IMPORT FOREIGN SCHEMA there LIMIT TO (t) FROM SERVER far INTO public OPTIONS (import_default 'true');
IMPORT FOREIGN SCHEMA there EXCEPT (t) FROM SERVER far INTO public;
\det
\d t
\d p
SET datestyle = 'SQL, DMY';
SET timezone = 'Asia/Tokyo';
INSERT INTO t (id, m, at, n) SELECT g, 'low', '2020-02-01'::date + g, g / 4.0 FROM generate_series(1, 6) g;
INSERT INTO t VALUES (7, E'it''s \\'), (1, 'again') ON CONFLICT DO NOTHING RETURNING *, tableoid::regclass;
INSERT INTO t VALUES (1);
COPY t (id, m) FROM STDIN;
8	high
\.
TABLE t ORDER BY id;
SELECT count(*) FROM t;
SELECT t FROM t WHERE "A b" = E'it''s \\' OR at < '03/02/2020' OR n = 1.5 ORDER BY id;
SELECT id FROM t WHERE "A b" LIKE 'no%' AND m = 'high' AND at IS NULL;
SELECT a.id, (SELECT count(*) FROM t b WHERE b.id < a.id) FROM t a WHERE a.id > 5 ORDER BY 1;
-- These would fail if the other server computed all columns or all rows
TABLE risky;
SELECT sum(id) FROM risky;
SELECT sum(ratio) FROM risky WHERE id <> 5;
SELECT sum(ratio) FROM risky WHERE id IN (1, 2) OR NOT id < 7;
SELECT count(ratio) FROM (TABLE risky LIMIT 2) first;
SET plan_cache_mode = force_generic_plan;
PREPARE ratio (int) AS SELECT ratio FROM risky WHERE id = $1;
EXECUTE ratio (4);
EXECUTE ratio (6);
UPDATE t SET id = id + 10, n = -n WHERE id > 4 RETURNING id, n, twice;
UPDATE t SET n = n + 1 FROM (VALUES (1), (1)) v (id) WHERE t.id = v.id RETURNING n;
DELETE FROM t WHERE id % 2 = 0 RETURNING id;
SELECT id FROM t WHERE id = 1 FOR UPDATE;
-- Rows of two partitions have the same ctid
INSERT INTO p VALUES (1, 'a'), (2, 'b');
UPDATE p SET note = 'changed' WHERE id = 2;
TABLE there.p ORDER BY id;
-- Transactions
BEGIN;
SAVEPOINT a;
SAVEPOINT b;
DELETE FROM p;
ROLLBACK TO a;
INSERT INTO p VALUES (3);
SAVEPOINT c;
INSERT INTO t VALUES (1);
ROLLBACK TO c;
SET LOCAL statement_timeout = '300ms';
TABLE slow;
ROLLBACK TO c;
RELEASE a;
SELECT (SELECT count(*) FROM p) AS through, (SELECT count(*) FROM there.p) AS direct;
SELECT postgres_fdw_disconnect('far');
COMMIT;
BEGIN; DELETE FROM p; ROLLBACK;
BEGIN; DELETE FROM p; PREPARE TRANSACTION 'no';
TABLE there.p ORDER BY id;
CREATE TABLE there.late (a int UNIQUE DEFERRABLE INITIALLY DEFERRED);
CREATE FOREIGN TABLE late (b int OPTIONS (column_name 'a')) SERVER far OPTIONS (schema_name 'there');
BEGIN; CREATE TABLE undone (); INSERT INTO late VALUES (1), (1); COMMIT;
SELECT to_regclass('undone');
-- A foreign partition, with triggers
CREATE TABLE whole (id int, note text COLLATE "C") PARTITION BY RANGE (id);
CREATE TABLE near PARTITION OF whole FOR VALUES FROM (100) TO (200);
ALTER TABLE whole ATTACH PARTITION p FOR VALUES FROM (0) TO (100);
CREATE FUNCTION tell() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
  RAISE NOTICE '% % % %', TG_WHEN, TG_OP, OLD, NEW; NEW.note := upper(NEW.note); RETURN NEW; END $$;
CREATE TRIGGER b BEFORE INSERT OR UPDATE OF id ON p FOR EACH ROW EXECUTE FUNCTION tell();
CREATE TRIGGER a AFTER INSERT OR UPDATE OR DELETE ON p FOR EACH ROW EXECUTE FUNCTION tell();
INSERT INTO whole VALUES (4, 'far'), (104, 'near') RETURNING *;
UPDATE whole SET id = id + 10 WHERE id IN (2, 104) RETURNING *;
DELETE FROM whole WHERE id > 4 RETURNING *;
TRUNCATE whole;
TABLE there.p;
-- Options and privileges
\set VERBOSITY terse
ALTER SERVER far OPTIONS (password 'x');
ALTER SERVER far OPTIONS (SET fetch_size '0');
ALTER FOREIGN TABLE late OPTIONS (updatable 'false', truncatable 'false');
INSERT INTO late VALUES (1);
TRUNCATE late;
\set VERBOSITY default
CREATE ROLE plain;
CREATE VIEW owners AS SELECT count(*) FROM t;
GRANT SELECT ON t, owners TO plain;
GRANT USAGE ON FOREIGN SERVER far TO plain;
SET ROLE plain;
TABLE owners;
SELECT * FROM owners, t;
CREATE USER MAPPING FOR plain SERVER far OPTIONS (user 'postgres');
TABLE t;
ALTER USER MAPPING FOR plain SERVER far OPTIONS (password 'never asked for');
TABLE t;
\set VERBOSITY terse
ALTER USER MAPPING FOR plain SERVER far OPTIONS (password_required 'false');
RESET ROLE;
ALTER USER MAPPING FOR plain SERVER far OPTIONS (password_required 'false');
SET ROLE plain;
SELECT count(*) FROM t;
RESET ROLE;
-- A connection that has ended is made again
SELECT postgres_fdw_disconnect_all();
TABLE owners;
SELECT * FROM postgres_fdw_get_connections();
SET client_min_messages = error;
SELECT bool_or(pg_terminate_backend(pid, 60000)) FROM pg_stat_activity WHERE application_name = 'postgres_fdw';
TABLE owners;
