-- start: --postgres-version 18
CREATE ROLE g_maker CREATEROLE;
CREATE ROLE g_stranger;
CREATE VIEW grants AS
SELECT roleid::regrole::text, member::regrole::text, grantor::regrole::text, admin_option, inherit_option, set_option
FROM pg_auth_members WHERE roleid::regrole::text LIKE 'g\_%' ORDER BY 1, 2, 3;
GRANT SELECT ON grants TO PUBLIC;
-- CREATEROLE reaches only the roles that it administers.
SET ROLE g_maker;
CREATE ROLE g_team;
CREATE ROLE g_more CREATEDB;
ALTER ROLE g_team BYPASSRLS;
ALTER ROLE g_stranger LOGIN;
ALTER ROLE g_stranger PASSWORD 'x';
ALTER ROLE g_stranger SET work_mem = '1MB';
ALTER ROLE g_stranger RENAME TO g_other;
COMMENT ON ROLE g_stranger IS 'x';
DROP ROLE g_stranger;
GRANT pg_read_all_data TO g_maker;
ALTER GROUP g_stranger ADD USER g_maker;
SET createrole_self_grant = 'admin';
SET createrole_self_grant = 'set, inherit';
CREATE ROLE g_ann NOINHERIT;
RESET createrole_self_grant;
CREATE ROLE g_bob;
-- A grant rests on its grantor's ADMIN option.
GRANT g_team TO g_ann WITH ADMIN OPTION;
SET ROLE g_ann;
GRANT g_team TO g_bob WITH SET FALSE;
GRANT g_team TO g_bob;
GRANT g_team TO g_maker WITH ADMIN TRUE;
GRANT g_team TO g_stranger GRANTED BY g_maker;
TABLE grants;
RESET ROLE;
SELECT who, pg_has_role(who, 'g_team', 'USAGE') AS uses, pg_has_role(who, 'g_team', 'SET') AS sets
FROM unnest('{g_maker,g_ann,g_bob}'::name[]) who;
GRANT g_team TO g_stranger GRANTED BY g_bob;
GRANT g_bob TO g_team;
REVOKE g_team FROM g_bob;
DROP ROLE g_ann;
GRANT g_team TO g_bob;
REVOKE INHERIT OPTION FOR g_team FROM g_bob;
REVOKE ADMIN OPTION FOR g_team FROM g_maker;
REVOKE ADMIN OPTION FOR g_team FROM g_maker CASCADE;
DROP OWNED BY g_maker;
TABLE grants;
-- MAINTAIN
CREATE TABLE kept (a int PRIMARY KEY);
GRANT ALL ON kept TO g_ann;
GRANT SELECT (a) ON kept TO g_bob;
SELECT pg_get_acl('pg_class'::regclass, 'kept'::regclass, n) FROM generate_series(0, 2) n;
SET ROLE g_bob;
VACUUM kept;
REINDEX TABLE kept;
RESET ROLE;
GRANT pg_maintain TO g_bob;
SET ROLE g_bob;
VACUUM kept;
REINDEX SCHEMA public;
SELECT has_table_privilege('kept', 'MAINTAIN');
RESET ROLE;
CREATE MATERIALIZED VIEW path AS SELECT current_setting('search_path');
SELECT *, current_setting('search_path') FROM path;
CREATE FUNCTION inner_one(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN 1; END';
CREATE FUNCTION outer_one(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN inner_one($1); END';
INSERT INTO kept VALUES (outer_one(1));
\set VERBOSITY sqlstate
CREATE INDEX ON kept (outer_one(a));
\set VERBOSITY default
CREATE INDEX ON kept (inner_one(a));
-- A definition needs USAGE on the types in it. Copies of what is stored do not.
CREATE SCHEMA own AUTHORIZATION g_ann;
CREATE TYPE mood AS ENUM ('ok');
SET ROLE g_ann;
CREATE TABLE own.t (a int CHECK (a > 0 AND 'ok'::mood IS NOT NULL), b text DEFAULT 'ok'::mood, c int) PARTITION BY LIST (c);
RESET ROLE;
REVOKE USAGE ON TYPE mood FROM PUBLIC;
SET ROLE g_ann;
CREATE VIEW own.v AS SELECT 'ok'::mood IS NULL;
CREATE FUNCTION own.f() RETURNS bool RETURN 'ok'::mood IS NULL;
CREATE DOMAIN own.d AS int CHECK ('ok'::mood IS NULL);
\set VERBOSITY sqlstate
CREATE INDEX ON own.t (a) WHERE 'ok'::mood IS NULL;
\set VERBOSITY default
CREATE POLICY p ON own.t USING ('ok'::mood IS NULL);
ALTER TABLE own.t ADD CHECK ('ok'::mood IS NULL);
ALTER TABLE own.t ALTER b SET DEFAULT 'ok'::mood;
CREATE TABLE own.copy (LIKE own.t INCLUDING DEFAULTS);
CREATE TABLE own.copy (LIKE own.t INCLUDING CONSTRAINTS);
ALTER TABLE own.t ALTER a TYPE numeric;
CREATE TABLE own.part PARTITION OF own.t DEFAULT;
RESET ROLE;
-- A parent's owner does not alter another's child.
ALTER TABLE own.part OWNER TO g_bob;
SET ROLE g_ann;
ALTER TABLE own.t ADD d int;
ALTER TABLE own.t DROP a;
ALTER TABLE own.t RENAME a TO d;
ALTER TABLE own.t ALTER a TYPE bigint;
ALTER TABLE own.t ALTER a SET NOT NULL;
ALTER TABLE own.t ALTER a SET DEFAULT 1;
ALTER TABLE own.t ADD CHECK (a > 0);
ALTER TABLE ONLY own.t ALTER a SET DEFAULT 1;
RESET ROLE;
DROP TABLE own.t;
ALTER ROLE g_stranger USER g_ann;
SELECT * FROM grants WHERE roleid = 'g_stranger';
-- Large objects
ALTER DEFAULT PRIVILEGES GRANT SELECT ON LARGE OBJECTS TO g_ann;
ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT SELECT ON LARGE OBJECTS TO g_ann;
SELECT lo_create(77);
SELECT has_largeobject_privilege('g_ann', 77, 'SELECT') AS reads, has_largeobject_privilege('g_ann', 77, 'UPDATE') AS writes,
       has_largeobject_privilege(78, 'SELECT') AS missing;
-- Passwords
SET scram_iterations = 10;
ALTER ROLE g_ann PASSWORD 'x';
SELECT split_part(rolpassword, ':', 1) FROM pg_authid WHERE rolname = 'g_ann';
SET password_encryption = md5;
ALTER ROLE g_ann PASSWORD 'x';
DROP OWNED BY g_ann, g_bob;
GRANT g_bob TO g_stranger GRANTED BY g_maker;
DROP ROLE g_maker, g_ann, g_bob, g_team, g_stranger;
