-- An INSERT of many rows stores them in batches. Nothing may show that they are stored late.
CREATE TABLE t (id int PRIMARY KEY, v varchar(8) NOT NULL CHECK (v <> 'bad'), seen bigint);
CREATE INDEX ON t (v);
INSERT INTO t SELECT i, 'v' || (i % 7)::text FROM generate_series(1, 2500) i;
SET enable_seqscan = off;
SELECT count(*), sum(id) FROM t WHERE id > 0;
SELECT count(*) FROM t WHERE v = 'v3';
RESET enable_seqscan;
SELECT count(*) FROM (SELECT id, lag(id) OVER (ORDER BY ctid) AS previous FROM t) s WHERE id <> previous + 1;
TRUNCATE t;
-- The first row's error is raised, whichever step finds it.
INSERT INTO t VALUES (1, 'a'), (1, 'b'), (2, NULL), (3, 'c');
INSERT INTO t VALUES (1, 'a'), (2, NULL), (1, 'b'), (3, 'c');
INSERT INTO t VALUES (1, 'a'), (2, 'b'), (2, 'c'), (3, 'bad');
INSERT INTO t SELECT least(i, 3), (10 / (6 - i))::text FROM generate_series(1, 9) i;
INSERT INTO t SELECT i, (10 / (6 - i))::text FROM generate_series(1, 9) i;
SELECT count(*) FROM t;
-- The rows after a duplicate do not advance a sequence.
CREATE TABLE numbered (n serial, k int UNIQUE);
INSERT INTO numbered (k) VALUES (1), (1), (2), (3), (4);
SELECT last_value FROM numbered_n_seq;
-- A trigger that only computes, skips a row, or fails.
CREATE FUNCTION edit() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF new.v = 'skip' THEN RETURN NULL; END IF;
    new.v := lower(new.v);
    IF new.v = 'zero' THEN new.id := new.id / (new.id - new.id);
    ELSIF new.v = 'long' THEN new.v := new.v || ' and longer';
    ELSIF new.v = 'count' THEN new.seen := (SELECT count(*) FROM t);
    ELSIF new.v = 'into' THEN SELECT count(*) INTO new.seen FROM t;
    ELSIF new.v = 'call' THEN new.seen := count_rows();
    ELSIF new.v = 'notice' THEN RAISE NOTICE 'reached';
    ELSIF new.v = 'handler' THEN
        BEGIN new.seen := 1 / (new.id - new.id); EXCEPTION WHEN OTHERS THEN new.seen := -1; END;
    END IF;
    RETURN new;
END $$;
CREATE FUNCTION count_rows() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN RETURN (SELECT count(*) FROM t); END $$;
CREATE TRIGGER edit BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION edit();
CREATE FUNCTION try(ids int[], vs text[]) RETURNS text LANGUAGE plpgsql AS $$
DECLARE n bigint; result text;
BEGIN
    INSERT INTO t SELECT * FROM unnest(ids, vs);
    GET DIAGNOSTICS n = ROW_COUNT;
    SELECT n || ': ' || string_agg(concat_ws(' ', id, v, seen), ', ' ORDER BY id) INTO result FROM t;
    DELETE FROM t;
    RETURN result;
EXCEPTION WHEN OTHERS THEN RETURN sqlerrm;
END $$;
-- Each case runs twice, since the first run compiles the trigger's expressions.
SELECT word, try('{1,2,3,4,5}', ARRAY['A', 'B', word, 'C', word])
FROM unnest('{X,X,skip,skip,zero,zero,long,long,count,count,into,into,call,call,notice,notice,handler,handler}'::text[]) word;
SELECT word, try('{1,1,3,4,5}', ARRAY['A', 'B', word, 'C', word])
FROM unnest('{X,skip,zero,long,count,into,call,notice,handler}'::text[]) word;
-- An earlier row's error does not have the trigger's context.
INSERT INTO t VALUES (1, 'a'), (1, 'b'), (2, 'count'), (3, 'c');
INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'zero'), (4, 'c');
-- A SET clause and a WHEN condition.
ALTER FUNCTION edit() SET work_mem = '1MB';
SELECT try('{1,2,3,4}', '{A,B,count,C}'), try('{1,1,3,4}', '{A,B,count,C}');
ALTER FUNCTION edit() RESET ALL;
CREATE TRIGGER guarded BEFORE INSERT ON t FOR EACH ROW WHEN (count_rows() = 2) EXECUTE FUNCTION suppress_redundant_updates_trigger();
SELECT try('{1,2,3,4}', '{A,B,C,D}');
DROP TRIGGER guarded ON t;
-- A replaced function takes effect at once, and a rollback restores it.
BEGIN;
CREATE OR REPLACE FUNCTION edit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN new.v := tg_table_name; RETURN new; END $$;
SELECT try('{1,2,3}', '{A,B,C}');
ROLLBACK;
SELECT try('{1,2,3}', '{A,B,C}');
CREATE OR REPLACE FUNCTION edit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN new.v := tg_table_name; RETURN new; END $$;
INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'c');
ALTER TABLE t RENAME TO u;
INSERT INTO u VALUES (4, 'a'), (5, 'b'), (6, 'c');
SELECT string_agg(v, ' ' ORDER BY id) FROM u;
-- Foreign keys, AFTER triggers, transition tables, generated columns, deferred keys and GIN see every row.
CREATE TABLE child (id int UNIQUE DEFERRABLE, parent int REFERENCES u, twice int GENERATED ALWAYS AS (id * 2) STORED, tags int[]);
CREATE INDEX ON child USING gin (tags);
CREATE FUNCTION report() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF tg_level = 'ROW' THEN RAISE NOTICE '% of %', new, (SELECT count(*) FROM child);
    ELSE RAISE NOTICE '%', (SELECT array_agg(twice) FROM added); END IF;
    RETURN NULL;
END $$;
CREATE TRIGGER each_row AFTER INSERT ON child FOR EACH ROW EXECUTE FUNCTION report();
CREATE TRIGGER all_rows AFTER INSERT ON child REFERENCING NEW TABLE AS added EXECUTE FUNCTION report();
INSERT INTO child (id, parent, tags) SELECT i, i, ARRAY[i, 0] FROM generate_series(1, 4) i;
DROP TRIGGER each_row ON child;
INSERT INTO child (id, parent) VALUES (5, 5), (6, 7), (7, 6);
INSERT INTO child (id, parent) VALUES (5, 5), (6, 6), (5, 6);
SET enable_seqscan = off;
SELECT count(*) FROM child WHERE tags @> '{0}';
RESET enable_seqscan;
-- Large rows between small ones.
CREATE TABLE wide (id int PRIMARY KEY, body text);
INSERT INTO wide SELECT i, repeat(md5(i::text), CASE WHEN i % 3 = 0 THEN 4000 ELSE 1 END) FROM generate_series(1, 10) i;
SELECT count(*), sum(length(body)) FROM wide;
-- Copied values keep their compression method, however many a batch would hold.
CREATE TABLE packed (a text COMPRESSION lz4, b text COMPRESSION lz4);
INSERT INTO packed SELECT repeat(i::text || 'a', 700), repeat(i::text || 'b', 700) FROM generate_series(10, 99) i;
CREATE TABLE repacked (a text COMPRESSION pglz);
INSERT INTO repacked SELECT a FROM packed WHERE b LIKE '%b' AND (a LIKE '_0a%' OR b LIKE 'x%');
SELECT pg_column_compression(a), count(*) FROM repacked GROUP BY 1;
-- A row's indexes reject it in their order.
CREATE TABLE ordered (id int PRIMARY KEY, d int);
CREATE INDEX ON ordered ((1 / d));
INSERT INTO ordered VALUES (1, 1), (2, 1), (2, 0), (3, 1);
INSERT INTO ordered VALUES (1, 1), (2, 1), (3, 0), (3, 1);
