-- A statement or cursor does not use the partitions that it has pruned at its start.
CREATE TABLE part (k int) PARTITION BY LIST (k);
CREATE TABLE part_1 PARTITION OF part FOR VALUES IN (1);
CREATE TABLE part_2 PARTITION OF part FOR VALUES IN (2);
INSERT INTO part VALUES (1), (1), (2);
CREATE FUNCTION same(k int) RETURNS int LANGUAGE plpgsql STABLE AS $$ BEGIN RETURN k; END $$;
CREATE FUNCTION run(command text) RETURNS int LANGUAGE plpgsql AS $$ BEGIN EXECUTE command; RETURN 0; END $$;
\set VERBOSITY terse
SELECT run('TRUNCATE part_2') UNION ALL SELECT k FROM part WHERE k = same(1);
SELECT run('TRUNCATE part_1') UNION ALL SELECT k FROM part WHERE k = same(1);
SELECT run('TRUNCATE part_2') UNION ALL SELECT k FROM part WHERE k = same(1) UNION ALL TABLE part_2;
SELECT run('TRUNCATE part') UNION ALL SELECT k FROM part WHERE k = same(1);
BEGIN;
DECLARE c SCROLL CURSOR FOR SELECT k FROM part WHERE k = same(1);
CREATE INDEX ON part_2 (k);
FETCH c;
DROP TABLE part_2;
FETCH ALL c;
FETCH FIRST c;
TRUNCATE part_1;
ROLLBACK;

-- Two cursors of one statement keep their own partitions.
CREATE FUNCTION open_at(wanted int) RETURNS refcursor LANGUAGE plpgsql AS $$
DECLARE c refcursor := 'at_' || wanted;
BEGIN OPEN c FOR SELECT k FROM part WHERE k = wanted; RETURN c; END $$;
SET plan_cache_mode = force_generic_plan;
BEGIN;
SELECT open_at(1), open_at(2);
CLOSE at_2;
TRUNCATE part_2;
FETCH at_1;
TRUNCATE part_1;
ROLLBACK;

-- A rescan keeps the first choice, although the STABLE function would now choose another partition.
INSERT INTO part SELECT k FROM generate_series(1, 2) k, generate_series(1, 3000);
SET a.b = 1;
DO $$ DECLARE r record; of_second int := 0; BEGIN
    FOR r IN SELECT p.* FROM generate_series(1, 2) g,
        LATERAL (SELECT k, g FROM part WHERE k = current_setting('a.b')::int OFFSET 0) p
    LOOP
        PERFORM set_config('a.b', '2', true);
        IF r.k = 2 THEN of_second := of_second + 1; TRUNCATE part_2; END IF;
    END LOOP;
    RAISE NOTICE '% rows of the second partition', of_second;
END $$;
BEGIN;
DECLARE c CURSOR FOR SELECT p.* FROM generate_series(1, 2) g,
    LATERAL (SELECT k, g FROM part WHERE k = current_setting('a.b')::int OFFSET 0) p;
DECLARE back SCROLL CURSOR FOR SELECT k FROM part WHERE k = current_setting('a.b')::int;
FETCH c;
MOVE LAST IN back;
DROP TABLE part_2;
SET a.b = 2;
MOVE ALL IN c;
MOVE ABSOLUTE 0 IN back;
MOVE ALL IN back;
COMMIT;
