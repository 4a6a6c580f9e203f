-- start: --postgres-version 18
-- Built-in extensions have 18's versions, and those of 15, which an upgrade leaves, can be updated.
\pset format unaligned
CREATE EXTENSION amcheck VERSION '1.3';
CREATE EXTENSION citext VERSION '1.6';
CREATE EXTENSION ltree VERSION '1.2';
CREATE EXTENSION earthdistance VERSION '1.1' CASCADE;
CREATE EXTENSION postgres_fdw VERSION '1.1';
CREATE EXTENSION pg_stat_statements VERSION '1.10';
CREATE EXTENSION pgcrypto;
CREATE TABLE t (path ltree, tags int[], n int UNIQUE);
INSERT INTO t VALUES ('a.b', '{1}', 1), ('a', '{1,2}', 3), ('a.b', NULL, NULL), (NULL, NULL, NULL);
CREATE INDEX ON t USING hash (path);
SELECT * FROM postgres_fdw_get_connections();
CREATE VIEW mine AS SELECT blk_read_time FROM pg_stat_statements;
\set VERBOSITY terse
ALTER EXTENSION pg_stat_statements UPDATE;
DROP VIEW mine;
SELECT format('ALTER EXTENSION %I UPDATE', extname) FROM pg_extension ORDER BY 1 \gexec
SELECT extname, extversion FROM pg_extension ORDER BY 1;
SELECT * FROM pg_stat_statements LIMIT 0;
SELECT oid::regprocedure, prorettype::regtype, proacl FROM pg_proc WHERE proname = 'pg_stat_statements_reset';
SELECT relacl FROM pg_class WHERE relname = 'pg_stat_statements';
SELECT * FROM postgres_fdw_get_connections(true);
SELECT regexp_replace(pattern => 'B'::citext, string => 'abb'::citext, flags => 'g', replacement => '-');
CREATE INDEX ON t USING hash (path);
SELECT count(*) FROM t a JOIN t b USING (path);
SELECT oprcanhash FROM pg_operator WHERE oid = '=(ltree, ltree)'::regoperator;
-- amcheck
CREATE INDEX by_tag ON t USING gin (tags);
SELECT gin_index_check('by_tag'), bt_index_check('t_n_key', true, true), bt_index_parent_check('t_n_key', true, true, true);
CREATE INDEX twice ON t (path);
SELECT bt_index_check('twice', false, checkunique => true);
-- pgcrypto
SELECT crypt(password, salt) FROM unnest(ARRAY['', repeat('sesame', 13)]) password,
    unnest(ARRAY['$5$rounds=1000$pepper$rest', '$6$rounds=1001$longer.than.sixteen']) salt ORDER BY password, salt;
SELECT crypt('a', '$5$b'), crypt('a', '$5$rounds=7$b'), fips_mode();
SELECT crypt('a', hash) = hash, length(hash) FROM crypt('a', gen_salt('sha512crypt', 1000)) hash;
SELECT crypt('a', '$5$ä');
SELECT crypt('a', '$6$rounds=x$b');
SELECT gen_salt('sha256crypt', 999);
DROP TABLE t;
DROP EXTENSION amcheck, ltree, pg_stat_statements, postgres_fdw;
SELECT proname FROM pg_proc WHERE proname ~ 'index_check|ltree|pg_stat_statements|postgres_fdw';
