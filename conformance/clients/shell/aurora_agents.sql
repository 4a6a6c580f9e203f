-- pganalyze's collector
SELECT 'recognition by a setting', count(*) = 1 FROM pg_settings WHERE name = 'rds.extensions' AND setting ~ 'aurora_stat_utils';
SELECT 'list of functions', count(*) = 1 FROM pg_catalog.aurora_list_builtins() WHERE "Name" = 'aurora_db_instance_identifier';
SELECT 'own role and position', count(*) = 1 AND bool_and((session_id <> 'MASTER_SESSION_ID') = :is_reader AND durable_lsn > 0)
FROM pg_catalog.aurora_replica_status() WHERE server_id = pg_catalog.aurora_db_instance_identifier();
SELECT 'lag of a reader', num_nonnulls(highest_lsn_rcvd - durable_lsn, (replica_lag_in_msec / 1000)::int) = 2 * :is_reader::int
FROM pg_catalog.aurora_replica_status() WHERE server_id = pg_catalog.aurora_db_instance_identifier();
\if :is_reader
\else
SELECT 'horizon of readers', max(age(feedback_xmin::text::xid)) IS NOT NULL FROM aurora_replica_status();
SELECT 'transaction counters', pg_current_xact_id() > '0' AND next_multixact_id IS NOT NULL FROM pg_control_checkpoint();
\endif
-- Without this setting it does not call aurora_stat_plans().
SELECT 'no statistics of plans', count(*) = 0 FROM pg_settings WHERE name = 'aurora_compute_plan_id';
-- It identifies a session by its start and its process id, in one bigint.
SELECT 'process ids of seven digits', bool_and(to_char(pid, 'FM0000000') ~ '^\d{7}$') FROM pg_stat_activity;
-- It leaves its own statements out by their leading comment. PostgreSQL 18 drops that too.
/* collector */ SELECT 'a tagged statement', count(*) = 0 FROM pg_class WHERE relname = '';
SELECT 'tags of statements', (count(*) = 1) = (current_setting('server_version_num')::int < 180000)
FROM pg_stat_statements(true) WHERE query LIKE '/* collector */%';
SELECT 'resets of statements', dealloc = 0 AND stats_reset <= now() FROM pg_stat_statements_info;
SELECT 'own log', bool_and(pg_read_file(concat_ws('/', current_setting('data_directory'), current_setting('log_directory'), name), 0, size) ~ 'LOG')
    AND count(*) > 0 FROM pg_ls_logdir() WHERE modification > now() - interval '1 hour';

-- Datadog's agent
SELECT 'recognition by an extension', count(*) > 0 FROM pg_available_extension_versions WHERE name ILIKE '%aurora%';
SELECT 'version', aurora_version() ~ '^\d+\.\d+\.\d+$';
SELECT 'uptime and identity', pg_postmaster_start_time() < now() AND system_identifier <> 0 FROM pg_control_system();
SELECT 'checkpoint', timeline_id > 0 AND checkpoint_time IS NOT NULL
    AND pg_wal_lsn_diff(CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END, redo_lsn) IS NOT NULL
FROM pg_control_checkpoint();
SELECT 'snapshot', pg_snapshot_xmin(s) <= pg_snapshot_xmax(s) AND (SELECT count(*) FROM pg_snapshot_xip(s)) >= 0 FROM pg_current_snapshot() s;
SELECT 'databases', sum(numbackends) > 0 AND sum(pg_database_size(datid)) > 0
FROM pg_stat_database JOIN pg_stat_database_conflicts USING (datid);
SELECT 'sessions and their waits', count(*) FILTER (WHERE state = 'active' AND xact_start <= clock_timestamp()) > 0
    AND count(wait_event) + count(age(backend_xid)) + count(age(backend_xmin)) >= 0 FROM pg_stat_activity WHERE backend_type = 'client backend';
SELECT 'locks', count(*) > 0 FROM pg_locks JOIN pg_class ON oid = relation;
SELECT 'tables and indexes', pg_total_relation_size(relid) > 0 AND t.seq_scan + i.idx_scan + b.heap_blks_hit >= 0
FROM pg_stat_user_tables t JOIN pg_stat_user_indexes i USING (relid) JOIN pg_statio_user_tables b USING (relid);
SELECT 'followers', count(age(backend_xmin)) = (NOT :is_reader)::int FROM pg_stat_replication;
-- These have no rows, or a fixed number.
SELECT format('SELECT %L, count(v::text) >= 0 FROM %I v', name, name) FROM unnest(ARRAY['pg_stat_bgwriter', 'pg_stat_archiver', 'pg_stat_slru',
    'pg_replication_slots', 'pg_stat_replication_slots', 'pg_stat_subscription', 'pg_stat_subscription_stats', 'pg_subscription_rel',
    'pg_stat_user_functions', 'pg_stat_progress_vacuum', 'pg_stat_progress_analyze', 'pg_stat_progress_cluster',
    'pg_stat_progress_create_index']) name \gexec

-- PgDog asks for the version, and from then on only for the role.
SELECT 'role', pg_is_in_recovery() = :is_reader;
