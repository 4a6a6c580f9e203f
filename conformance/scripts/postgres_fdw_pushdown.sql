-- What postgres_fdw leaves to the remote server, which is this one.
\pset format unaligned
\pset tuples_only on
\set SHOW_CONTEXT never
CREATE EXTENSION postgres_fdw;
CREATE SERVER far FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '127.0.0.1', port :'PORT', dbname 'postgres', fetch_size '20');
CREATE USER MAPPING FOR CURRENT_USER SERVER far OPTIONS (user 'postgres');
CREATE SCHEMA there;
CREATE TABLE there.a (id int PRIMARY KEY, k int, "s ""x" varchar(9), n numeric(5,1), at timestamptz, list int[]);
CREATE TABLE there.b (id int PRIMARY KEY, name text);
CREATE TABLE there.big (id int PRIMARY KEY);
INSERT INTO there.a SELECT g, nullif(g % 5, 0), 'v' || g % 7, g / 4.0, '2020-01-01 UTC'::timestamptz + g * interval '1 h', ARRAY[g, 1]
  FROM generate_series(1, 100) g;
INSERT INTO there.b VALUES (1, 'one'), (2, 'Two'), (3, E'it''s \\ $1'), (9, NULL);
INSERT INTO there.big SELECT generate_series(1, 20000);
CREATE TABLE keys AS SELECT generate_series(2, 3) AS id;
ANALYZE there.a, there.b, there.big, keys;
IMPORT FOREIGN SCHEMA there FROM SERVER far INTO public;
CREATE FUNCTION here(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN $1; END';
-- Gives a query's rows, and for each foreign scan the number of rows that it has fetched.
CREATE FUNCTION run(query text, OUT rows text, OUT fetched text) LANGUAGE plpgsql AS $$ DECLARE plan jsonb; r record; BEGIN
  FOR r IN EXECUTE query LOOP rows := concat(rows, r); END LOOP;
  EXECUTE 'EXPLAIN (ANALYZE, VERBOSE, FORMAT JSON) ' || query INTO plan;
  SELECT string_agg(n::text, '+' ORDER BY n) INTO fetched FROM jsonb_path_query(plan, 'strict $.** ? (@."Node Type" == "Foreign Scan")') s,
    int4(((s->'Actual Rows')::int + coalesce((s->'Rows Removed by Filter')::int, 0)) * (s->'Actual Loops')::int) n;
END $$;
SET timezone = 'Asia/Tokyo';
-- Conditions and parameters
SELECT * FROM run('SELECT k FROM a WHERE id = (SELECT 7)');
SELECT * FROM run('SELECT id FROM a WHERE id = ANY (ARRAY(TABLE keys))');
SELECT * FROM run('SELECT id FROM a WHERE abs(-id) % 50 = 1 AND n::int8 < 5 AND list[2] = 1 AND k IS DISTINCT FROM 2');
SELECT * FROM run($$SELECT id FROM a WHERE upper("s ""x") = 'V1' AND CASE k WHEN 1 THEN true ELSE id < 9 END$$);
SELECT * FROM run($$SELECT id FROM b WHERE name = E'it''s \\ $1' OR name < 'a'$$);
SELECT * FROM run('SELECT id FROM b WHERE name = (SELECT name FROM there.b WHERE id = 3)');
SELECT * FROM run('SELECT id FROM a WHERE here(id) = 4 AND id < 10');
SELECT * FROM run('SELECT id FROM a WHERE extract(hour FROM at) = 10');
SELECT * FROM run($$SELECT id FROM b WHERE name < 'p' COLLATE "en-x-icu"$$);
SELECT * FROM run('SELECT (SELECT n FROM a WHERE a.id = keys.id) FROM keys');
ALTER FOREIGN TABLE big OPTIONS (use_remote_estimate 'true');
SELECT * FROM run('SELECT * FROM keys LEFT JOIN big ON big.id = keys.id * 2');
PREPARE named AS SELECT name FROM b WHERE id = 1;
EXECUTE named;
BEGIN; ALTER FOREIGN TABLE b ALTER name OPTIONS (SET column_name 'id'); EXECUTE named; ROLLBACK;
-- ORDER BY and LIMIT
SELECT * FROM run('SELECT id FROM a ORDER BY k DESC, -id LIMIT 2 OFFSET 19');
SELECT * FROM run('SELECT here(id) FROM b ORDER BY name NULLS FIRST LIMIT (SELECT 2)');
SELECT * FROM run('SELECT id FROM b ORDER BY name COLLATE "en-x-icu" LIMIT 1');
SELECT * FROM run('SELECT id FROM a WHERE here(k) = 1 ORDER BY id DESC LIMIT 2');
SELECT count(*) FROM (SELECT FROM a ORDER BY k FETCH FIRST ROW WITH TIES) s;
SELECT * FROM run('SELECT * FROM keys, LATERAL (SELECT id FROM a WHERE k = keys.id ORDER BY id DESC LIMIT 1) s');
BEGIN; SELECT id FROM a ORDER BY id LIMIT 1 FOR UPDATE; SELECT count(*) FROM (SELECT FROM there.a FOR UPDATE SKIP LOCKED) s; COMMIT;
-- Joins
SET client_min_messages = error;
ANALYZE a, b;
SELECT * FROM run('SELECT a.id, name FROM a JOIN b ON b.id = a.k ORDER BY 1 LIMIT 2');
SELECT * FROM run('SELECT a.id, name FROM a LEFT JOIN b ON b.id = a.k AND b.id > 1 WHERE a.id < 3 ORDER BY 1');
SELECT * FROM run('SELECT a.id, b.id FROM a FULL JOIN b ON b.id = a.k WHERE a.id IS NULL OR a.id = 4 ORDER BY 1');
SELECT a.id, b.id FROM (SELECT * FROM a WHERE id < 3) a FULL JOIN b ON b.id = a.k ORDER BY 2;
SELECT a.id, one, b FROM a LEFT JOIN (SELECT id, 1 AS one FROM b) b ON b.id = a.k WHERE a.id IN (3, 4) ORDER BY 1;
SELECT a.id, b.id FROM a LEFT JOIN b ON b.id = here(a.k) WHERE a.id IN (3, 4) ORDER BY 1;
EXPLAIN (COSTS OFF) SELECT name FROM a x LEFT JOIN b ON b.id = x.k ORDER BY x.id LIMIT 1;
-- Aggregates
SELECT * FROM run('SELECT count(*), avg(n), max("s ""x"), count(DISTINCT k), array_agg(id ORDER BY n DESC) FILTER (WHERE id < 3) FROM a');
SELECT * FROM run('SELECT count(*), sum(id) FROM a WHERE id < 0');
SELECT * FROM run('SELECT k + 1, sum(id) FROM a GROUP BY 1 HAVING sum(id) > 1000 ORDER BY 2 DESC LIMIT 2');
SELECT * FROM run('SELECT count(*) FROM a JOIN b ON b.id = a.k');
SELECT * FROM run('SELECT sum(here(id)) FROM a');
SELECT k FROM a GROUP BY k HAVING here(min(id)) > 2 ORDER BY k LIMIT 1;
SELECT k, count(*) FROM a WHERE k < 3 GROUP BY ROLLUP (k) ORDER BY 1;
SELECT count(*) FROM a WHERE (SELECT false);
-- UPDATE and DELETE
EXPLAIN (COSTS OFF) UPDATE a SET k = k + 1 WHERE id = 7;
EXPLAIN (COSTS OFF) DELETE FROM a WHERE id > 90 RETURNING id;
EXPLAIN (COSTS OFF) UPDATE a SET k = here(k) WHERE id = 7;
\set QUIET off
BEGIN; UPDATE a SET k = 0 WHERE id = (SELECT 7); SELECT count(*) FROM (SELECT FROM there.a FOR UPDATE SKIP LOCKED) s; COMMIT;
UPDATE a SET n = n / 3, "s ""x" = E'''\\' WHERE id < 3 RETURNING a, here(id), tableoid::regclass;
UPDATE a SET "s ""x" = "s ""x" || 'much too long' WHERE id = 1;
DELETE FROM a WHERE id > 90;
WITH gone AS (DELETE FROM a WHERE id > 50 RETURNING id) SELECT 1;
SELECT count(*) FROM there.a;
BEGIN; ALTER FOREIGN TABLE a OPTIONS (updatable 'false'); DELETE FROM a; ROLLBACK;
