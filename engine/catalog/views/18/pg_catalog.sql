-- The views of pg_catalog that PostgreSQL 18 adds or changes. The others are those of ../pg_catalog.sql.

CREATE VIEW pg_stats AS
SELECT n.nspname, c.relname, a.attname, s.stainherit, s.stanullfrac, s.stawidth, s.stadistinct,
       CASE 1 WHEN s.stakind1 THEN s.stavalues1 WHEN s.stakind2 THEN s.stavalues2 WHEN s.stakind3 THEN s.stavalues3
              WHEN s.stakind4 THEN s.stavalues4 WHEN s.stakind5 THEN s.stavalues5 END,
       CASE 1 WHEN s.stakind1 THEN s.stanumbers1 WHEN s.stakind2 THEN s.stanumbers2 WHEN s.stakind3 THEN s.stanumbers3
              WHEN s.stakind4 THEN s.stanumbers4 WHEN s.stakind5 THEN s.stanumbers5 END,
       CASE 2 WHEN s.stakind1 THEN s.stavalues1 WHEN s.stakind2 THEN s.stavalues2 WHEN s.stakind3 THEN s.stavalues3
              WHEN s.stakind4 THEN s.stavalues4 WHEN s.stakind5 THEN s.stavalues5 END,
       CASE 3 WHEN s.stakind1 THEN s.stanumbers1[1] WHEN s.stakind2 THEN s.stanumbers2[1]
              WHEN s.stakind3 THEN s.stanumbers3[1] WHEN s.stakind4 THEN s.stanumbers4[1]
              WHEN s.stakind5 THEN s.stanumbers5[1] END,
       CASE 4 WHEN s.stakind1 THEN s.stavalues1 WHEN s.stakind2 THEN s.stavalues2 WHEN s.stakind3 THEN s.stavalues3
              WHEN s.stakind4 THEN s.stavalues4 WHEN s.stakind5 THEN s.stavalues5 END,
       CASE 4 WHEN s.stakind1 THEN s.stanumbers1 WHEN s.stakind2 THEN s.stanumbers2 WHEN s.stakind3 THEN s.stanumbers3
              WHEN s.stakind4 THEN s.stanumbers4 WHEN s.stakind5 THEN s.stanumbers5 END,
       CASE 5 WHEN s.stakind1 THEN s.stanumbers1 WHEN s.stakind2 THEN s.stanumbers2 WHEN s.stakind3 THEN s.stanumbers3
              WHEN s.stakind4 THEN s.stanumbers4 WHEN s.stakind5 THEN s.stanumbers5 END,
       CASE 6 WHEN s.stakind1 THEN s.stavalues1 WHEN s.stakind2 THEN s.stavalues2
              WHEN s.stakind3 THEN s.stavalues3 WHEN s.stakind4 THEN s.stavalues4
              WHEN s.stakind5 THEN s.stavalues5 END,
       CASE 6 WHEN s.stakind1 THEN s.stanumbers1[1] WHEN s.stakind2 THEN s.stanumbers2[1]
              WHEN s.stakind3 THEN s.stanumbers3[1] WHEN s.stakind4 THEN s.stanumbers4[1]
              WHEN s.stakind5 THEN s.stanumbers5[1] END,
       CASE 7 WHEN s.stakind1 THEN s.stavalues1 WHEN s.stakind2 THEN s.stavalues2
              WHEN s.stakind3 THEN s.stavalues3 WHEN s.stakind4 THEN s.stavalues4
              WHEN s.stakind5 THEN s.stavalues5 END
FROM pg_statistic s
     JOIN pg_class c ON c.oid = s.starelid
     JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = s.staattnum
     LEFT JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE NOT a.attisdropped AND has_column_privilege(c.oid, a.attnum, 'select')
      AND (NOT c.relrowsecurity OR NOT row_security_active(c.oid));

CREATE VIEW pg_prepared_statements AS
SELECT * FROM pg_prepared_statement();

CREATE VIEW pg_hba_file_rules AS
SELECT * FROM pg_hba_file_rules();

CREATE VIEW pg_ident_file_mappings AS
SELECT * FROM pg_ident_file_mappings();

CREATE VIEW pg_timezone_abbrevs AS
SELECT * FROM pg_timezone_abbrevs_zone()
UNION ALL
SELECT * FROM pg_timezone_abbrevs_abbrevs() WHERE abbrev NOT IN (SELECT abbrev FROM pg_timezone_abbrevs_zone())
ORDER BY abbrev;

CREATE VIEW pg_shmem_allocations_numa AS
SELECT * FROM pg_get_shmem_allocations_numa();

CREATE VIEW pg_backend_memory_contexts AS
SELECT * FROM pg_get_backend_memory_contexts();

CREATE VIEW pg_aios AS
SELECT * FROM pg_get_aios();

CREATE VIEW pg_wait_events AS
SELECT * FROM pg_get_wait_events();

CREATE VIEW pg_stat_all_tables AS
SELECT c.oid, n.nspname, c.relname, pg_stat_get_numscans(c.oid), pg_stat_get_lastscan(c.oid),
       pg_stat_get_tuples_returned(c.oid),
       CAST(sum(pg_stat_get_numscans(i.indexrelid)) AS bigint), max(pg_stat_get_lastscan(i.indexrelid)),
       CAST(sum(pg_stat_get_tuples_fetched(i.indexrelid)) AS bigint) + pg_stat_get_tuples_fetched(c.oid),
       pg_stat_get_tuples_inserted(c.oid), pg_stat_get_tuples_updated(c.oid), pg_stat_get_tuples_deleted(c.oid),
       pg_stat_get_tuples_hot_updated(c.oid), pg_stat_get_tuples_newpage_updated(c.oid),
       pg_stat_get_live_tuples(c.oid), pg_stat_get_dead_tuples(c.oid),
       pg_stat_get_mod_since_analyze(c.oid), pg_stat_get_ins_since_vacuum(c.oid), pg_stat_get_last_vacuum_time(c.oid),
       pg_stat_get_last_autovacuum_time(c.oid), pg_stat_get_last_analyze_time(c.oid),
       pg_stat_get_last_autoanalyze_time(c.oid), pg_stat_get_vacuum_count(c.oid), pg_stat_get_autovacuum_count(c.oid),
       pg_stat_get_analyze_count(c.oid), pg_stat_get_autoanalyze_count(c.oid),
       pg_stat_get_total_vacuum_time(c.oid), pg_stat_get_total_autovacuum_time(c.oid),
       pg_stat_get_total_analyze_time(c.oid), pg_stat_get_total_autoanalyze_time(c.oid)
FROM pg_class c LEFT JOIN pg_index i ON i.indrelid = c.oid LEFT JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 't', 'm', 'p')
GROUP BY c.oid, n.nspname, c.relname;

CREATE VIEW pg_stat_xact_all_tables AS
SELECT c.oid, n.nspname, c.relname, pg_stat_get_xact_numscans(c.oid), pg_stat_get_xact_tuples_returned(c.oid),
       CAST(sum(pg_stat_get_xact_numscans(i.indexrelid)) AS bigint),
       CAST(sum(pg_stat_get_xact_tuples_fetched(i.indexrelid)) AS bigint) + pg_stat_get_xact_tuples_fetched(c.oid),
       pg_stat_get_xact_tuples_inserted(c.oid), pg_stat_get_xact_tuples_updated(c.oid),
       pg_stat_get_xact_tuples_deleted(c.oid), pg_stat_get_xact_tuples_hot_updated(c.oid),
       pg_stat_get_xact_tuples_newpage_updated(c.oid)
FROM pg_class c LEFT JOIN pg_index i ON i.indrelid = c.oid LEFT JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 't', 'm', 'p')
GROUP BY c.oid, n.nspname, c.relname;

CREATE VIEW pg_stat_all_indexes AS
SELECT c.oid, i.oid, n.nspname, c.relname, i.relname, pg_stat_get_numscans(i.oid), pg_stat_get_lastscan(i.oid),
       pg_stat_get_tuples_returned(i.oid), pg_stat_get_tuples_fetched(i.oid)
FROM pg_class c JOIN pg_index x ON x.indrelid = c.oid JOIN pg_class i ON i.oid = x.indexrelid
     LEFT JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 't', 'm');

CREATE VIEW pg_stat_subscription AS
SELECT u.oid, u.subname, s.worker_type, s.pid, s.leader_pid, s.relid, s.received_lsn,
       s.last_msg_send_time, s.last_msg_receipt_time, s.latest_end_lsn, s.latest_end_time
FROM pg_subscription u LEFT JOIN pg_stat_get_subscription(CAST(NULL AS oid)) s ON s.subid = u.oid;

CREATE VIEW pg_stat_gssapi AS
SELECT s.pid, s.gss_auth, s.gss_princ, s.gss_enc, s.gss_delegation
FROM pg_stat_get_activity(CAST(NULL AS integer)) s
WHERE s.client_port IS NOT NULL;

CREATE VIEW pg_replication_slots AS
SELECT l.slot_name, l.plugin, l.slot_type, l.datoid, d.datname, l.temporary, l.active, l.active_pid, l.xmin,
       l.catalog_xmin, l.restart_lsn, l.confirmed_flush_lsn, l.wal_status, l.safe_wal_size, l.two_phase,
       l.two_phase_at, l.inactive_since, l.conflicting, l.invalidation_reason, l.failover, l.synced
FROM pg_get_replication_slots() l LEFT JOIN pg_database d ON d.oid = l.datoid;

CREATE VIEW pg_stat_database AS
SELECT d.oid, d.datname, CASE WHEN d.oid = 0 THEN 0 ELSE pg_stat_get_db_numbackends(d.oid) END,
       pg_stat_get_db_xact_commit(d.oid), pg_stat_get_db_xact_rollback(d.oid),
       pg_stat_get_db_blocks_fetched(d.oid) - pg_stat_get_db_blocks_hit(d.oid), pg_stat_get_db_blocks_hit(d.oid),
       pg_stat_get_db_tuples_returned(d.oid), pg_stat_get_db_tuples_fetched(d.oid), pg_stat_get_db_tuples_inserted(d.oid),
       pg_stat_get_db_tuples_updated(d.oid), pg_stat_get_db_tuples_deleted(d.oid), pg_stat_get_db_conflict_all(d.oid),
       pg_stat_get_db_temp_files(d.oid), pg_stat_get_db_temp_bytes(d.oid), pg_stat_get_db_deadlocks(d.oid),
       pg_stat_get_db_checksum_failures(d.oid), pg_stat_get_db_checksum_last_failure(d.oid),
       pg_stat_get_db_blk_read_time(d.oid), pg_stat_get_db_blk_write_time(d.oid), pg_stat_get_db_session_time(d.oid),
       pg_stat_get_db_active_time(d.oid), pg_stat_get_db_idle_in_transaction_time(d.oid), pg_stat_get_db_sessions(d.oid),
       pg_stat_get_db_sessions_abandoned(d.oid), pg_stat_get_db_sessions_fatal(d.oid),
       pg_stat_get_db_sessions_killed(d.oid), pg_stat_get_db_parallel_workers_to_launch(d.oid),
       pg_stat_get_db_parallel_workers_launched(d.oid), pg_stat_get_db_stat_reset_time(d.oid)
FROM (SELECT CAST(0 AS oid) AS oid, CAST(NULL AS name) AS datname
      UNION ALL
      SELECT oid, datname FROM pg_database) d;

CREATE VIEW pg_stat_database_conflicts AS
SELECT d.oid, d.datname, pg_stat_get_db_conflict_tablespace(d.oid), pg_stat_get_db_conflict_lock(d.oid),
       pg_stat_get_db_conflict_snapshot(d.oid), pg_stat_get_db_conflict_bufferpin(d.oid),
       pg_stat_get_db_conflict_startup_deadlock(d.oid), pg_stat_get_db_conflict_logicalslot(d.oid)
FROM pg_database d;

CREATE VIEW pg_stat_bgwriter AS
SELECT pg_stat_get_bgwriter_buf_written_clean(), pg_stat_get_bgwriter_maxwritten_clean(), pg_stat_get_buf_alloc(),
       pg_stat_get_bgwriter_stat_reset_time();

CREATE VIEW pg_stat_checkpointer AS
SELECT pg_stat_get_checkpointer_num_timed(), pg_stat_get_checkpointer_num_requested(),
       pg_stat_get_checkpointer_num_performed(), pg_stat_get_checkpointer_restartpoints_timed(),
       pg_stat_get_checkpointer_restartpoints_requested(), pg_stat_get_checkpointer_restartpoints_performed(),
       pg_stat_get_checkpointer_write_time(), pg_stat_get_checkpointer_sync_time(),
       pg_stat_get_checkpointer_buffers_written(), pg_stat_get_checkpointer_slru_written(),
       pg_stat_get_checkpointer_stat_reset_time();

CREATE VIEW pg_stat_io AS
SELECT * FROM pg_stat_get_io();

CREATE VIEW pg_stat_wal AS
SELECT * FROM pg_stat_get_wal();

CREATE VIEW pg_stat_progress_analyze AS
SELECT s.pid, s.datid, d.datname, s.relid,
       CASE s.param1 WHEN 0 THEN 'initializing' WHEN 1 THEN 'acquiring sample rows'
            WHEN 2 THEN 'acquiring inherited sample rows' WHEN 3 THEN 'computing statistics'
            WHEN 4 THEN 'computing extended statistics' WHEN 5 THEN 'finalizing analyze' END,
       s.param2, s.param3, s.param4, s.param5, s.param6, s.param7, CAST(s.param8 AS oid), CAST(s.param9 AS float8) / 1e6
FROM pg_stat_get_progress_info('ANALYZE') s LEFT JOIN pg_database d ON d.oid = s.datid;

CREATE VIEW pg_stat_progress_vacuum AS
SELECT s.pid, s.datid, d.datname, s.relid,
       CASE s.param1 WHEN 0 THEN 'initializing' WHEN 1 THEN 'scanning heap' WHEN 2 THEN 'vacuuming indexes'
            WHEN 3 THEN 'vacuuming heap' WHEN 4 THEN 'cleaning up indexes' WHEN 5 THEN 'truncating heap'
            WHEN 6 THEN 'performing final cleanup' END,
       s.param2, s.param3, s.param4, s.param5, s.param6, s.param7, s.param8, s.param9, s.param10,
       CAST(s.param11 AS float8) / 1e6
FROM pg_stat_get_progress_info('VACUUM') s LEFT JOIN pg_database d ON d.oid = s.datid;

CREATE VIEW pg_stat_progress_copy AS
SELECT s.pid, s.datid, d.datname, s.relid,
       CASE s.param5 WHEN 1 THEN 'COPY FROM' WHEN 2 THEN 'COPY TO' END,
       CASE s.param6 WHEN 1 THEN 'FILE' WHEN 2 THEN 'PROGRAM' WHEN 3 THEN 'PIPE' WHEN 4 THEN 'CALLBACK' END,
       s.param1, s.param2, s.param3, s.param4, s.param7
FROM pg_stat_get_progress_info('COPY') s LEFT JOIN pg_database d ON d.oid = s.datid;

CREATE VIEW pg_stat_subscription_stats AS
SELECT s.oid, s.subname, t.apply_error_count, t.sync_error_count, t.confl_insert_exists,
       t.confl_update_origin_differs, t.confl_update_exists, t.confl_update_missing, t.confl_delete_origin_differs,
       t.confl_delete_missing, t.confl_multiple_unique_conflicts, t.stats_reset
FROM pg_subscription s CROSS JOIN LATERAL pg_stat_get_subscription_stats(s.oid) t;
