-- Work that a query can do without, and the answers without it.
\pset format unaligned
\pset tuples_only
CREATE FUNCTION plan_of(query text, OUT plan jsonb) LANGUAGE plpgsql AS $$
BEGIN
    EXECUTE 'EXPLAIN (ANALYZE, BUFFERS, FORMAT json) ' || query INTO plan;
    plan := plan -> 0 -> 'Plan';
END $$;
CREATE FUNCTION run(query text, most_blocks int, OUT answer text, OUT is_cheap bool) LANGUAGE plpgsql AS $$
DECLARE
    found record;
BEGIN
    FOR found IN EXECUTE query LOOP answer := md5(concat(answer, found)); END LOOP;
    SELECT (plan -> 'Shared Hit Blocks')::int + (plan -> 'Shared Read Blocks')::int <= most_blocks INTO is_cheap FROM plan_of(query);
END $$;
-- Long values of the rows that a filter or a limit drops.
CREATE TABLE docs (id int, title text, body text, parts text[]);
ALTER TABLE docs ALTER body SET STORAGE EXTERNAL, ALTER parts SET STORAGE EXTERNAL;
INSERT INTO docs SELECT i, md5(i::text), repeat(i::text, i % 5 * 1500), ARRAY[repeat('p', 4000 + i)] FROM generate_series(1, 1000) i;
ANALYZE docs;
SELECT * FROM run('SELECT * FROM docs ORDER BY title LIMIT 3', 300);
SELECT * FROM run('SELECT md5(body), parts[1] FROM docs WHERE id % 400 = 3', 300);
SELECT * FROM run('SELECT a.body, b.parts FROM docs a LEFT JOIN docs b ON b.id = 2 * a.id ORDER BY a.title LIMIT 5', 500);
SELECT answer FROM run('SELECT parts, body FROM docs WHERE body > ''8'' ORDER BY parts DESC LIMIT 2', 0);
SELECT answer FROM run('SELECT d.body, s.n FROM docs d, LATERAL (SELECT length(d.body) AS n OFFSET 0) s ORDER BY title LIMIT 4', 0);
SELECT * FROM run('SELECT count(*) FROM docs WHERE parts IS NOT NULL', 300);
SELECT * FROM run('SELECT id % 2, count(*) FILTER (WHERE parts IS NULL) FROM docs GROUP BY 1 ORDER BY 1', 300);
SELECT answer FROM run('SELECT parts, (SELECT body) FROM docs WHERE parts IS NOT NULL AND body IS NOT NULL AND id < 5', 0);
SET work_mem = 64;
SELECT * FROM run('SELECT * FROM docs ORDER BY title OFFSET 996', 300);
RESET work_mem;
-- Partitions beyond a limit.
CREATE TABLE days (day int, n int) PARTITION BY RANGE (day);
CREATE TABLE days_2 PARTITION OF days FOR VALUES FROM (1000) TO (2000);
CREATE TABLE days_1 PARTITION OF days FOR VALUES FROM (0) TO (1000);
CREATE TABLE days_3 PARTITION OF days FOR VALUES FROM (3000) TO (4000);
CREATE INDEX ON days (day, n);
INSERT INTO days SELECT i, i % 3 FROM generate_series(0, 3999) i WHERE i / 1000 <> 2;
VACUUM ANALYZE days;
EXPLAIN (COSTS off) SELECT * FROM days ORDER BY day DESC, n DESC LIMIT 2;
SELECT jsonb_path_query_array(plan_of('SELECT * FROM days ORDER BY day LIMIT 2'), '$.Plans.Plans."Actual Loops"');
SELECT * FROM days WHERE day < (SELECT 1002) ORDER BY day DESC LIMIT 3;
CREATE TABLE days_other PARTITION OF days DEFAULT;
INSERT INTO days VALUES (2500, 0), (NULL, 0), (-1, 0);
SELECT * FROM days WHERE day > 1998 ORDER BY day LIMIT 3;
SELECT * FROM days ORDER BY day DESC LIMIT 2;
-- A second parse of the documents that an index has found.
CREATE FUNCTION words(text) RETURNS tsvector IMMUTABLE LANGUAGE plpgsql AS $$
BEGIN
    PERFORM set_config('own.parsed', 'yes', true);
    RETURN $1::tsvector;
END $$;
CREATE TABLE notes AS SELECT unnest(ARRAY['a:1A b:2', 'b:1 a:2', 'ab', repeat('x', 300) || 'y']) AS body;
CREATE INDEX ON notes USING gin (words(body));
SET enable_seqscan = off;
SELECT count(*), current_setting('own.parsed') FROM notes WHERE words(body) @@ 'a:* & (b | ab)';
SELECT (SELECT count(*) FROM notes WHERE words(body) @@ query::tsquery)
    FROM unnest(ARRAY['a', 'a:A', 'a <-> b', 'a:* & !b', repeat('x', 256), repeat('x', 300) || 'z']) query;
-- An index scan visits a page once for the rows that follow each other on it.
CREATE EXTENSION pg_trgm;
CREATE TABLE wares AS SELECT i AS id, 'product ' || left(md5(i::text), 10) AS name FROM generate_series(1, 3000) i;
CREATE INDEX ON wares (id);
CREATE INDEX ON wares USING gist (name gist_trgm_ops);
ANALYZE wares;
SELECT * FROM run('SELECT * FROM wares ORDER BY id OFFSET 2000 LIMIT 1', 100);
-- Texts that share only a common word with the one that is sought.
BEGIN;
SELECT pg_stat_get_xact_tuples_fetched('wares_name_idx'::regclass) AS before \gset
SELECT name <-> 'product abc123' FROM wares ORDER BY 1 LIMIT 5;
SELECT pg_stat_get_xact_tuples_fetched('wares_name_idx'::regclass) - :before BETWEEN 5 AND 300;
COMMIT;
-- The width of a column is what ANALYZE has found.
SELECT plan -> 'Plan Width' FROM plan_of('SELECT name FROM wares');
-- A subquery that runs once gives an index its value, even if it is volatile.
CREATE SEQUENCE turn;
SELECT * FROM run($$SELECT name FROM wares WHERE id = (SELECT nextval('turn'))$$, 10);
SELECT * FROM run($$SELECT name FROM wares WHERE id = (SELECT nextval('turn')) OR id = (SELECT 9)$$, 12);
SELECT currval('turn');
