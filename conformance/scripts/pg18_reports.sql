-- start: --postgres-version 18
-- Where errors point.
CREATE TABLE t (n int, twice int GENERATED ALWAYS AS (n * 2) STORED, note text);
TABLE t OFFSET 1 FETCH NEXT ROW WITH TIES;
CREATE TABLE p (n int) PARTITION BY chance (n);
ALTER TABLE t ALTER twice TYPE bigint USING 0;
SELECT to_regtype('big int');
ANALYZE (BUFFER_USAGE_LIMIT '9TB') t;
-- OLD and NEW keep their names in a plan.
EXPLAIN (VERBOSE, COSTS OFF) DELETE FROM t RETURNING old.n, new.n, n;
-- A variable of the type json.
SELECT JSON_QUERY('1', '$v.a' PASSING j AS v) FROM (VALUES (json '{"a": [1,  2]}'), (NULL)) v (j);
-- A session can keep its statements to itself.
SET track_activities = off;
SELECT state, query, query_start, xact_start FROM pg_stat_activity WHERE pid = pg_backend_pid();
RESET track_activities;
SELECT state, left(query, 12) FROM pg_stat_activity WHERE pid = pg_backend_pid();
-- A TOAST table counts its own vacuums.
VACUUM t;
VACUUM (PROCESS_MAIN off) t;
VACUUM (PROCESS_MAIN off) t;
VACUUM (PROCESS_TOAST off) t;
SELECT pg_stat_get_vacuum_count(oid) AS main, pg_stat_get_vacuum_count(reltoastrelid) AS toast FROM pg_class WHERE relname = 't';
-- Parameters that were written into the catalog do no harm.
UPDATE pg_class SET reloptions = '{fillfactor=0,toast_tuple_target=0,odd=1}' WHERE relname = 't';
INSERT INTO t (n, note) VALUES (1, repeat('ab', 2000)), (2, '');
ALTER TABLE t RESET (fillfactor, toast_tuple_target, odd);
SELECT n, length(note) FROM t;
-- The parts of a foreign key are numbered by the bounds, without gaps.
CREATE TABLE tree (id int PRIMARY KEY, up int) PARTITION BY LIST (id);
CREATE TABLE late PARTITION OF tree FOR VALUES IN (9);
CREATE TABLE early PARTITION OF tree FOR VALUES IN (1);
ALTER TABLE tree ADD CONSTRAINT up FOREIGN KEY (up) REFERENCES tree;
ALTER TABLE tree DETACH PARTITION late;
ALTER TABLE tree ATTACH PARTITION late FOR VALUES IN (9);
SELECT conname, conrelid::regclass::text, confrelid::regclass FROM pg_constraint WHERE contype = 'f' ORDER BY 1, 2;
INSERT INTO tree VALUES (9, NULL), (1, 9);
DELETE FROM late;
