//! Every metric with its HELP text, for `/metrics` and for `docs/metrics.md`.

use MetricType::{Counter, Gauge, Histogram};

#[derive(Clone, Copy, Debug)]
pub(crate) enum MetricType {
    Counter,
    Gauge,
    Histogram,
}

/// A metric's name, type and HELP text.
pub(crate) type Metric = (&'static str, MetricType, &'static str);

/// All metrics, grouped under their headings in the manual.
#[rustfmt::skip]
pub(crate) const METRICS: &[(&str, &[Metric])] = &[
    ("Sessions and queries", &[
        ("redoubt_commit_wait_seconds", Histogram, "Time from a commit until it reached a write quorum, for commits that a session waited for."),
        ("redoubt_commits_total", Counter, "Transactions committed."),
        ("redoubt_datafusion_retries_total", Counter, "Distributed queries that were retried without readers."),
        ("redoubt_datafusion_spilled_joins_total", Counter, "Hash joins that DataFusion has spilled."),
        ("redoubt_datafusion_subtrees_total", Counter, "Parts of plans that DataFusion has run."),
        ("redoubt_datafusion_tasks_total", Counter, "Tasks of distributed queries that this reader has run."),
        ("redoubt_oldest_transaction_seconds", Gauge, "Age of the oldest open transaction on this instance, without those of autovacuum and WAL senders."),
        ("redoubt_parses_total", Counter, "Statements parsed; reusing a cached plan does not count."),
        ("redoubt_plans_total", Counter, "Statements planned; reusing a cached plan does not count."),
        ("redoubt_rollbacks_total", Counter, "Transactions rolled back."),
        ("redoubt_sessions", Gauge, "Current number of sessions."),
        ("redoubt_statements_total", Counter, "Statements completed. Label: kind."),
    ]),
    ("Disk and memory, from instances and storage nodes", &[
        ("redoubt_disk_free_bytes", Gauge, "Free space on the file system of the data directory."),
        ("redoubt_disk_size_bytes", Gauge, "Size of the file system of the data directory."),
        ("redoubt_memory_limit_bytes", Gauge, "An instance's redoubt.memory_limit; 0 is no limit."),
        ("redoubt_memory_resident_bytes", Gauge, "Resident memory of the process, to which the limit applies."),
    ]),
    ("Compression, from instances and storage nodes", &[
        ("redoubt_compressed_bytes_total", Counter, "Bytes given to a compressor. Label: data, which is page, log, message, file_cache or archive."),
        ("redoubt_decompressed_bytes_total", Counter, "Bytes produced by a decompressor. Label: data."),
    ]),
    ("Caches", &[
        ("redoubt_buffer_hits_total", Counter, "Page requests served from shared_buffers."),
        ("redoubt_buffer_pages", Gauge, "Pages in shared_buffers now."),
        ("redoubt_file_cache_hits_total", Counter, "Pages read from the file cache."),
        ("redoubt_file_cache_pages", Gauge, "Pages in the file cache now."),
        ("redoubt_temporary_table_buffer_pages", Gauge, "Pages of temporary tables in memory now."),
        ("redoubt_temporary_table_file_pages", Gauge, "Pages of temporary tables in their temporary file now."),
        ("redoubt_page_read_round_trips_total", Counter, "Round trips to storage nodes for reads; concurrent reads count as one."),
        ("redoubt_page_reads_total", Counter, "Pages read from storage nodes."),
    ]),
    ("Instances", &[
        ("redoubt_capacity_units", Gauge, "The instance's capacity now, in units of 2 GB."),
        ("redoubt_configuration_differences", Gauge, "Differences between this instance's configuration and the cluster's at the last reload."),
        ("redoubt_is_writer", Gauge, "Whether this instance is the writer: 1 or 0."),
        ("redoubt_metadata_writable", Gauge, "Whether the metadata store is reachable from this instance and accepts writes: 1 or 0."),
        ("redoubt_reader_lag_seconds", Gauge, "Time until the writer's changes are visible on this reader."),
        ("redoubt_differing_pages", Gauge, "Pages whose copies are known to differ between storage nodes; up to 1,001 are counted."),
        ("redoubt_unresolved_damage", Gauge, "Lost pages and other damage that were found in the cluster's data and are not resolved."),
    ]),
    ("The archive, from a writer that has one", &[
        ("redoubt_archive_bytes", Gauge, "Size of the archive."),
        ("redoubt_archive_damaged_total", Counter, "Archived objects that were read back damaged."),
        ("redoubt_archive_drill_failed", Gauge, "1 if the last drill has failed."),
        ("redoubt_archive_drill_interval_seconds", Gauge, "How often drills are scheduled; 0 is never."),
        ("redoubt_archive_failures_total", Counter, "Attempts to archive that failed."),
        ("redoubt_archive_gaps_total", Counter, "Times that log records were discarded before they were archived."),
        ("redoubt_archive_lag_seconds", Gauge, "Time since the archive last held every commit."),
        ("redoubt_archive_lsn", Gauge, "How far the log is archived."),
        ("redoubt_archive_proven_lsn", Gauge, "The newest LSN that a drill (restore test) has verified."),
        ("redoubt_archive_proven_timestamp_seconds", Gauge, "The time of the newest point that a drill has verified; 0 before the first drill."),
        ("redoubt_archive_repaired_total", Counter, "Damaged objects that were replaced."),
        ("redoubt_archive_retention_cut", Gauge, "1 if the restore window is shorter than the retention time for lack of space."),
        ("redoubt_archive_scrubbed_bytes_total", Counter, "Archived data that the scrub has read and checked."),
        ("redoubt_archive_throttled_seconds_total", Counter, "Time that writers have waited because the archive was behind."),
        ("redoubt_archive_unshared_instances", Gauge, "Instances that do not see the writer's archive."),
        ("redoubt_archive_window_seconds", Gauge, "Length of the restore window, up to the end of the archive."),
    ]),
    ("Storage, from a storage node or an embedded server", &[
        ("redoubt_damage_found_total", Counter, "Damaged copies found."),
        ("redoubt_damage_repaired_total", Counter, "Damaged copies replaced."),
        ("redoubt_deltas_written_total", Counter, "Deltas written instead of full page images."),
        ("redoubt_images_from_log_total", Counter, "Pages whose image was stored as the writer had compressed it."),
        ("redoubt_images_scrubbed_total", Counter, "Page images checked."),
        ("redoubt_images_written_total", Counter, "Page images written."),
        ("redoubt_log_chunks", Gauge, "Chunks of the nodes' log that are in use."),
        ("redoubt_log_writes_total", Counter, "Flushed writes of the log."),
        ("redoubt_page_jobs_stolen_total", Counter, "Page jobs that a shard ran for another shard."),
        ("redoubt_records_applied_total", Counter, "Redo records applied to build page images."),
    ]),
    ("The volume, from the writer", &[
        ("redoubt_copies_missing", Gauge, "The largest number of segments missing from any protection group."),
        ("redoubt_damaged_reads_total", Counter, "Page reads that found a damaged copy."),
        ("redoubt_data_failures_tolerated", Gauge, "Further nodes that may be lost without losing data."),
        ("redoubt_disk_full", Gauge, "Whether writes fail because the nodes' disks are full: 1 or 0."),
        ("redoubt_hedged_reads_total", Counter, "Page reads that were also sent to a second segment."),
        ("redoubt_mtrs_total", Counter, "Mini-transactions appended to the log."),
        ("redoubt_oldest_prepared_transaction_seconds", Gauge, "Time since the oldest prepared transaction was prepared."),
        ("redoubt_quorum_lag_records", Gauge, "Records by which a node's segment lags its group's quorum. Labels: pg, node."),
        ("redoubt_redo_bytes_total", Counter, "Bytes of changes written to each copy."),
        ("redoubt_segment_ready", Gauge, "Whether a node's segment accepts records: 1 or 0. Labels: pg, node."),
        ("redoubt_slots_limit_bytes", Gauge, "The value of max_slot_wal_keep_size; -1 is no limit but the disk."),
        ("redoubt_slots_lost", Gauge, "Replication slots whose changes were discarded."),
        ("redoubt_slots_retained_bytes", Gauge, "Size of the changes that are kept for replication slots."),
        ("redoubt_unacked_bytes", Gauge, "Bytes of redo above the volume durable LSN."),
        ("redoubt_vdl", Gauge, "The durable end of the log (VDL), an LSN."),
        ("redoubt_write_backlog_seconds", Gauge, "Age of the oldest bulk write that is not yet durable."),
        ("redoubt_write_failures_tolerated", Gauge, "Further nodes that may fail without blocking commits."),
        ("redoubt_write_throttled_milliseconds_total", Counter, "Time that sessions have waited for the write throttle. Labels: cause."),
    ]),
];

/// Registers the HELP texts with the recorder.
pub(super) fn register_descriptions() {
    for &(name, metric_type, help) in METRICS.iter().flat_map(|(_, metrics)| *metrics) {
        match metric_type {
            Counter => metrics::describe_counter!(name, help),
            Gauge => metrics::describe_gauge!(name, help),
            Histogram => metrics::describe_histogram!(name, help),
        }
    }
}
