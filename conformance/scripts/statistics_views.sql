-- The counters of pg_stat_* and pg_statio_*, and EXPLAIN's BUFFERS and WAL.
CREATE TABLE t (id int, v int) WITH (autovacuum_enabled = off, fillfactor = 50);
CREATE UNIQUE INDEX t_id ON t (id);
CREATE TABLE p (id int) PARTITION BY RANGE (id);
CREATE TABLE p1 PARTITION OF p FOR VALUES FROM (0) TO (10);
CREATE TABLE p2 PARTITION OF p FOR VALUES FROM (10) TO (20);
-- After HOT updates, PostgreSQL's dead rows depend on when it prunes.
CREATE VIEW changes AS SELECT relname, n_tup_ins, n_tup_upd, n_tup_hot_upd, n_tup_del, n_live_tup, n_mod_since_analyze,
        CASE n_tup_hot_upd WHEN 0 THEN n_dead_tup END AS n_dead_tup
    FROM pg_stat_user_tables ORDER BY 1;
\set flush 'SELECT pg_stat_force_next_flush() \\gset'
INSERT INTO t SELECT g, 0 FROM generate_series(1, 1000) g;
UPDATE t SET v = 1 WHERE id <= 3;
UPDATE t SET id = -id WHERE id = 4;
INSERT INTO t VALUES (5, 0), (1001, 0) ON CONFLICT (id) DO UPDATE SET v = 2;
WITH gone AS (DELETE FROM t WHERE id BETWEEN 7 AND 11 RETURNING id) INSERT INTO p SELECT id FROM gone;
UPDATE p SET id = 15 WHERE id = 7;
CREATE TABLE made AS SELECT generate_series(1, 7);
COPY made FROM stdin;
8
\.
:flush
TABLE changes;
-- What is undone is dead.
BEGIN;
INSERT INTO made VALUES (1);
SAVEPOINT a;
INSERT INTO made VALUES (2), (3);
SELECT n_tup_ins FROM pg_stat_xact_user_tables WHERE relname = 'made';
TRUNCATE made;
ROLLBACK TO a;
TRUNCATE p1;
INSERT INTO p1 VALUES (1);
COMMIT;
BEGIN; DELETE FROM p2; INSERT INTO p2 VALUES (12); ROLLBACK;
:flush
TABLE changes;
VACUUM ANALYZE t;
SELECT n_live_tup, n_dead_tup, vacuum_count, analyze_count, autovacuum_count, last_vacuum <= last_analyze AS dated
    FROM pg_stat_user_tables WHERE relname = 't';
:flush
SELECT pg_stat_reset();
SELECT count(v) FROM t;
SELECT 1 FROM t LIMIT 2;
SET enable_seqscan = off;
SET enable_bitmapscan = off;
SELECT v FROM t WHERE id IN (500, 600);
SET enable_bitmapscan = on;
SET enable_indexscan = off;
SELECT count(v) FROM t WHERE id BETWEEN 501 AND 510;
RESET ALL;
SELECT 1 / 0;
:flush
SELECT seq_scan, seq_tup_read, idx_scan, idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 't';
SELECT heap_blks_hit > 5 AS heap, heap_blks_read, idx_blks_hit > 2 AS index FROM pg_statio_user_tables WHERE relname = 't';
REINDEX INDEX t_id;
SELECT idx_scan, idx_tup_read, idx_tup_fetch FROM pg_stat_user_indexes;
REINDEX INDEX CONCURRENTLY t_id;
SELECT idx_scan, idx_tup_read, idx_tup_fetch FROM pg_stat_user_indexes;
SELECT xact_commit > 4 AS commits, xact_rollback, blks_hit > 0 AS hits, tup_returned > 1000 AS returned, active_time > 0 AS timed,
    stats_reset IS NOT NULL AS reset FROM pg_stat_database WHERE datname = current_database();
CREATE FUNCTION plan(query text) RETURNS json LANGUAGE plpgsql AS $$
DECLARE found json;
BEGIN
    EXECUTE 'EXPLAIN (ANALYZE, BUFFERS, WAL, FORMAT JSON) ' || query INTO found;
    RETURN found -> 0 -> 'Plan';
END $$;
SELECT (plan('TABLE t') ->> 'Shared Hit Blocks')::int = relpages AS each_once FROM pg_class WHERE relname = 't';
SELECT wal_bytes AS before FROM pg_stat_wal \gset
SELECT p ->> 'WAL Records' AS records, (p ->> 'WAL Bytes')::int > 50 AS bytes FROM plan('INSERT INTO made VALUES (1), (2), (3) RETURNING 1') p;
SET work_mem = 64;
SELECT (p ->> 'Temp Written Blocks')::int > 0 AS written, (p ->> 'Temp Read Blocks')::int > 0 AS read
    FROM plan('SELECT repeat(id::text, 100) FROM t ORDER BY 1') p;
:flush
SELECT wal_bytes > :before AS logged, temp_files > 0 AS spilled FROM pg_stat_wal, pg_stat_database WHERE datname = current_database();
SELECT count(*) FROM (TABLE p2 OFFSET 0) warm;
EXPLAIN (ANALYZE, BUFFERS, WAL, COSTS OFF, TIMING OFF, SUMMARY OFF) TABLE p2;
EXPLAIN (ANALYZE, BUFFERS, WAL, COSTS OFF, TIMING OFF, SUMMARY OFF, FORMAT YAML) TABLE p2;
SET track_functions = pl;
CREATE FUNCTION nap(n int) RETURNS int LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(0.01), nap(n - 1) WHERE n > 0; RETURN n; END';
SELECT plan('SELECT nap(3)') IS NULL;
:flush
SELECT funcname, calls, total_time >= 30 AS timed, total_time - self_time >= 29 AS in_others FROM pg_stat_user_functions ORDER BY 1;
