-- A transaction sees its own scans, by which test suites check that a query uses an index.
CREATE TABLE t (n int PRIMARY KEY, v int);
INSERT INTO t SELECT generate_series(1, 10);
CREATE VIEW scans AS SELECT seq_scan, seq_tup_read, idx_scan, idx_tup_fetch FROM pg_stat_xact_user_tables;
SELECT pg_stat_force_next_flush();
BEGIN;
SELECT count(v) FROM t;
SET LOCAL enable_seqscan = off;
SELECT v FROM t WHERE n = 3;
SELECT v FROM t WHERE n = 11;
TABLE scans;
COMMIT;
SELECT count(v) FROM t;
SELECT pg_stat_force_next_flush();
TABLE scans;
