-- INTO assigns a composite column to the first field of a row variable.
CREATE TYPE pair AS (a int, b int);
DO $$ DECLARE p pair; BEGIN SELECT (1, 2)::pair INTO p; END $$;
CREATE TYPE labelled AS (a text, b int);
DO $$ DECLARE p labelled; BEGIN SELECT ('x', 2)::labelled INTO p; RAISE NOTICE '%', p; END $$;
DO $$ DECLARE p labelled; BEGIN FOR p IN SELECT ('x', 2)::labelled LOOP RAISE NOTICE '%', p; END LOOP; END $$;

-- A literal in a row has the type unknown.
SELECT record_send(r), r, to_json(r) FROM (SELECT ROW(1, 'a', NULL) AS r) s;
SELECT ROW(n, 'a') FROM generate_series(1, 2) n ORDER BY n DESC;
SELECT array_agg(ROW(n, 'a')), json_agg(ROW(n, 'a')) FROM generate_series(1, 2) n;
CREATE VIEW shown AS SELECT ROW(1, 'a')::text AS t;
SELECT t, pg_get_viewdef('shown') FROM shown;
CREATE FUNCTION untyped() RETURNS record LANGUAGE plpgsql AS $$ BEGIN RETURN ROW(1, 'a'); END $$;
SELECT * FROM untyped() AS t (a int, b text);
CREATE FUNCTION typed() RETURNS labelled LANGUAGE plpgsql AS $$ BEGIN RETURN ROW('a', 1); END $$;
SELECT * FROM typed();
DO $$ DECLARE p pair; BEGIN p := ROW('1', NULL); RAISE NOTICE '%', p; END $$;

-- A prepared statement keeps its enum constants when their labels change.
CREATE TYPE mood AS ENUM ('a', 'b');
PREPARE first AS SELECT 'a'::mood, 'a'::mood::text;
PREPARE second (mood) AS SELECT 'b'::mood, 'b' = $1;
EXECUTE first;
SELECT 'a'::mood < 'b'::mood;
ALTER TYPE mood RENAME VALUE 'a' TO 'c';
ALTER TYPE mood RENAME VALUE 'b' TO 'a';
EXECUTE first;
EXECUTE second ('a');
SELECT 'a'::mood < 'b'::mood;

-- A deferred STABLE trigger function does not see the statement whose implicit transaction commits.
CREATE TABLE item (id int);
CREATE FUNCTION count_items() RETURNS trigger LANGUAGE plpgsql STABLE AS
    $$ BEGIN RAISE NOTICE '%', (SELECT count(*) FROM item); RETURN NULL; END $$;
CREATE CONSTRAINT TRIGGER counts AFTER INSERT ON item INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION count_items();
INSERT INTO item VALUES (1);
INSERT INTO item VALUES (2);
INSERT INTO item VALUES (3) \; INSERT INTO item VALUES (4);
BEGIN;
INSERT INTO item VALUES (5);
COMMIT;
DO $$ BEGIN INSERT INTO item VALUES (6); END $$;
ALTER FUNCTION count_items VOLATILE;
INSERT INTO item VALUES (7);

-- A loop does not use the partitions that its query has pruned, even before their scan starts.
CREATE TABLE part (k int) PARTITION BY LIST (k);
CREATE TABLE part_1 PARTITION OF part FOR VALUES IN (1);
CREATE TABLE part_2 PARTITION OF part FOR VALUES IN (2);
INSERT INTO part VALUES (1), (2);
CREATE FUNCTION one() RETURNS int LANGUAGE plpgsql STABLE AS $$ BEGIN RETURN 1; END $$;
CREATE FUNCTION empty_during_loop(partition text) RETURNS int LANGUAGE plpgsql AS $$
DECLARE n int; total int := 0;
BEGIN
    FOR n IN SELECT generate_series(1, 100) UNION ALL (SELECT k FROM part WHERE k = one() LIMIT 5) LOOP
        IF total = 0 THEN EXECUTE 'TRUNCATE ' || partition; END IF;
        total := total + 1;
    END LOOP;
    RETURN total;
END $$;
SELECT empty_during_loop('part_2');
SELECT empty_during_loop('part_1');

-- Frozen rows name the transaction that has inserted them.
CREATE MATERIALIZED VIEW snapshot AS SELECT 1 AS n;
CREATE TABLE loaded (n int);
BEGIN;
REFRESH MATERIALIZED VIEW snapshot;
TRUNCATE loaded;
COPY loaded FROM STDIN (FREEZE);
1
\.
SELECT pg_current_xact_id()::xid AS xid \gset
COMMIT;
SELECT xmin = :'xid' FROM snapshot UNION ALL SELECT xmin = :'xid' FROM loaded;
UPDATE loaded SET n = 2;
SELECT n, xmin = :'xid' FROM loaded;

-- ALTER TABLE needs the ownership of the children that it reaches.
CREATE ROLE owns_only_parent;
CREATE TABLE parent (n int);
CREATE TABLE child () INHERITS (parent);
ALTER TABLE parent OWNER TO owns_only_parent;
SET ROLE owns_only_parent;
ALTER TABLE parent ALTER n SET STATISTICS 5;
ALTER TABLE ONLY parent ALTER n SET STATISTICS 5;
RESET ROLE;
DROP OWNED BY owns_only_parent CASCADE;
DROP ROLE owns_only_parent;
