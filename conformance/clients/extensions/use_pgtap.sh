# pgTAP, from Debian's files. PostgreSQL needs the package installed.
set -eu
psql -XAtq -v ON_ERROR_STOP=1 -v files="$PWD/usr/share/postgresql/15/extension" >tap <<'SQL'
SET redoubt.extension_path = :'files';
CREATE EXTENSION pgtap;
CREATE SCHEMA tap;
ALTER EXTENSION pgtap SET SCHEMA tap;
SET search_path = public, tap;
CREATE TYPE mood AS ENUM ('low', 'high');
CREATE TABLE people (id int PRIMARY KEY, name text NOT NULL DEFAULT 'x' CHECK (name <> ''), boss int REFERENCES people);
CREATE INDEX by_name ON people (lower(name));
INSERT INTO people VALUES (1, 'Ann'), (2, 'Bo');
CREATE FUNCTION test_rows() RETURNS SETOF text LANGUAGE sql AS $$ SELECT isnt_empty('TABLE people') $$;
PREPARE ids AS SELECT id FROM people ORDER BY 1;
BEGIN;
SELECT plan(20);
SELECT has_extension('pgtap');
SELECT tables_are('public', ARRAY['people']);
SELECT columns_are('people', ARRAY['id', 'name', 'boss']);
SELECT col_type_is('people', 'id', 'integer');
SELECT col_default_is('people', 'name', 'x');
SELECT col_is_pk('people', 'id');
SELECT col_has_check('people', 'name');
SELECT fk_ok('people', 'boss', 'people', 'id');
SELECT has_index('people', 'by_name', 'lower(name)');
SELECT enum_has_labels('mood', ARRAY['low', 'high']);
SELECT function_returns('test_rows', 'setof text');
SELECT table_privs_are('people', 'pg_monitor', '{}');
SELECT throws_ok('INSERT INTO people VALUES (1)', '23505');
SELECT lives_ok('ids');
SELECT results_eq('ids', ARRAY[1, 2]);
SELECT set_eq('ids', ARRAY[2, 1]);
SELECT bag_has('ids', 'VALUES (2)');
SELECT check_test(is(1, 2), false, 'a failure', '', E'        have: 1\n        want: 2');
SELECT finish(true);
ROLLBACK;
SELECT runtests('public', '^test_');
DROP EXTENSION pgtap;
DROP SCHEMA tap;
SQL
cat tap
[ "$(grep -c '^ok' tap)" = 21 ] && ! grep -q 'not ok' tap
