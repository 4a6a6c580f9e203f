-- start: --postgres-version 18
-- Every system view can be read.
DO $$
DECLARE name regclass;
BEGIN
    FOR name IN SELECT oid FROM pg_class WHERE relkind = 'v' AND relname !~ 'numa' LOOP
        EXECUTE format('SELECT v::text FROM %s v LIMIT %s', name, (name::text !~ '^information_schema')::int);
    END LOOP;
END $$;
PREPARE two (int) AS SELECT $1, 'x';
SELECT parameter_types, result_types, from_sql FROM pg_prepared_statements;
SELECT type, name FROM pg_wait_events WHERE name IN ('PgSleep', 'BuffileRead', 'tuple') ORDER BY 1;
SELECT min(rule_number), bool_and(file_name LIKE '%pg_hba.conf') FROM pg_hba_file_rules;
SELECT pg_walfile_name('0/2000000'), * FROM pg_split_walfile_name('0000000200000001000000aF');
SELECT pg_read_file('nowhere', true);
CREATE SEQUENCE counter START 7;
SELECT pg_get_sequence_data('counter'), pg_get_sequence_data('pg_class');
-- Settings
SHOW lc_collate;
SELECT name, boot_val, context FROM pg_settings WHERE name ~ 'parallel_(query|mode)|^effective_io|^autovacuum_max' ORDER BY 1;
RESET transaction_isolation;
-- VACUUM and ANALYZE
CREATE TABLE parent (a int, b text[], c int4range) WITH (autovacuum_enabled = off);
CREATE TABLE child () INHERITS (parent) WITH (autovacuum_enabled = off);
INSERT INTO child SELECT generate_series(1, 500);
UPDATE child SET a = 0 WHERE a = 1;
ANALYZE ONLY parent;
VACUUM (PROCESS_MAIN false) child;
SELECT reltuples FROM pg_class WHERE relname = 'child';
VACUUM (BUFFER_USAGE_LIMIT '256kB', SKIP_DATABASE_STATS) parent;
SELECT reltuples FROM pg_class WHERE relname = 'child';
VACUUM (BUFFER_USAGE_LIMIT 1) parent;
VACUUM (ONLY_DATABASE_STATS) parent;
VACUUM (ONLY_DATABASE_STATS);
CREATE TABLE parted (a int) PARTITION BY LIST (a);
CREATE TABLE part PARTITION OF parted DEFAULT;
ANALYZE ONLY parted;
REINDEX DATABASE;
SELECT pg_stat_force_next_flush();
SELECT relname, last_seq_scan <= now() AS scanned, n_tup_newpage_upd, vacuum_count, analyze_count
FROM pg_stat_user_tables ORDER BY 1;
SELECT sum(hits) > 0 FROM pg_stat_io WHERE backend_type = 'client backend';
SELECT wal_bytes > 0 FROM pg_stat_get_backend_wal(pg_backend_pid());
DELETE FROM child;
SET vacuum_truncate = off;
VACUUM child;
SELECT pg_relation_size('child') > 0;
-- Imported statistics
SELECT pg_restore_relation_stats('schemaname', 'public', 'relname', 'child', 'relpages', 9, 'reltuples', 80::real, 'size', 1);
BEGIN;
SELECT pg_clear_relation_stats('public', 'child');
ROLLBACK;
SELECT relpages, reltuples FROM pg_class WHERE relname = 'child';
PREPARE give (text, text, text, text, real[]) AS
SELECT pg_restore_attribute_stats('schemaname', 'public', 'relname', 'child', 'attname', $1, 'inherited', false, $2, $3, $4, $5);
EXECUTE give ('a', 'most_common_vals', '{1,2}', 'most_common_freqs', '{0.5,0.25}');
EXECUTE give ('a', 'most_common_vals', '{1,x}', 'most_common_freqs', '{0.5,0.25}');
EXECUTE give ('a', 'most_common_vals', '{1}', 'most_common_freqs', NULL);
EXECUTE give ('a', 'range_bounds_histogram', '{1}', '', NULL);
EXECUTE give ('b', 'histogram_bounds', '{"{a}","{b,c}"}', 'elem_count_histogram', '{1,2}');
EXECUTE give ('c', 'range_bounds_histogram', '{"[1,2]","[5,9)"}', '', NULL);
EXECUTE give ('ctid', '', NULL, '', NULL);
SELECT attname, most_common_vals, most_common_freqs, histogram_bounds, elem_count_histogram, range_bounds_histogram
FROM pg_stats WHERE tablename = 'child' ORDER BY 1;
SELECT pg_clear_attribute_stats('public', 'child', 'b', false);
SELECT count(*) FROM pg_stats WHERE tablename = 'child';
-- Nonsense does not stop the planner.
CREATE INDEX ON child (a);
SELECT pg_restore_relation_stats('schemaname', 'public', 'relname', 'child', 'relpages', -5, 'reltuples', 3e38::real),
       pg_restore_attribute_stats('schemaname', 'public', 'relname', 'child', 'attname', 'a', 'inherited', false,
           'null_frac', 'NaN'::real, 'n_distinct', '-Infinity'::real, 'avg_width', 2147483647, 'histogram_bounds', '{9}');
SELECT x.a FROM child x JOIN child y USING (a) WHERE x.a > 3 GROUP BY 1 ORDER BY 1;
