//! The settings of a branch's process. It takes those of its parent that affect how SQL behaves, and none that name a
//! port or a place to write to.

use super::HISTORY_DIR;
use redoubt_page::PAGE_BYTES;
use redoubt_session::settings::{Context, Parameter, SettingSource, Settings};

/// The beginnings of the names of the server-wide parameters that a branch inherits. It also inherits every parameter
/// that a session can set.
const INHERITED_SERVER_PARAMETERS: &[&str] = &[
    "autovacuum",
    "cron.",
    "log_line_prefix",
    "log_timezone",
    "max_connections",
    "max_pred_locks_",
    "max_prepared_transactions",
    "max_replication_slots",
    "max_wal_senders",
    "pg_stat_statements.",
    "rds.",
    "redoubt.archive_head_lag",
    "redoubt.archive_retention",
    "redoubt.archive_size",
    "redoubt.branch_",
    "redoubt.io_method",
    "redoubt.max_moments",
    "redoubt.tsearch_data",
    "reserved_connections",
    "shared_preload_libraries",
    "superuser_reserved_connections",
    "track_commit_timestamp",
    "wal_consistency_checking",
    "wal_level",
];

/// The settings that keep a branch's process private and small. Its file caches would outlast it, so it has none. Its
/// archive serves only queries of the past, so `archive_mode` is off, and with it restore points and snapshots.
const FIXED_SETTINGS: &[&str] = &[
    "listen_addresses=",
    "archive_mode=off",
    "redoubt.archive_buffers=32MB",
    "redoubt.archive_scrub_rate=0",
    "redoubt.shards=1",
    "redoubt.log_size=256MB",
    "redoubt.file_cache_size=0",
    "redoubt.column_cache_file_size=0",
    "redoubt.prewarm=off",
    "redoubt.scrub_days=0",
];

/// Returns the settings of a new process, each as `NAME=VALUE`.
pub(super) fn for_child(parent: &Settings) -> Vec<String> {
    let is_inherited = |parameter: &Parameter| {
        let definition = parameter.definition();
        let is_set = parent.pg_settings_values(*parameter).2 != SettingSource::Default;
        is_set
            && match definition.context {
                Context::Internal => false,
                Context::Postmaster | Context::Sighup => {
                    INHERITED_SERVER_PARAMETERS.iter().any(|prefix| definition.name.starts_with(prefix))
                }
                _ => true,
            }
    };
    let mut inherited = Vec::from_iter(parent.listed_parameters().into_iter().filter(is_inherited));
    // A library's parameters exist only once it is loaded.
    inherited.sort_by_key(|parameter| *parameter != Parameter::SharedPreloadLibraries);
    let known = inherited
        .iter()
        .map(|one| format!("{}={}", one.definition().name, parent.pg_settings_values(*one).0));
    let custom = parent.custom_names().filter_map(|name| Some(format!("{name}={}", parent.show(name).ok()?)));
    let memory_kb = parent.int(Parameter::BranchMemoryLimit);
    let computed = [
        format!("redoubt.archive_location={HISTORY_DIR}"),
        format!("redoubt.memory_limit={memory_kb}"),
        format!("shared_buffers={}", memory_kb / 4 * 1024 / PAGE_BYTES as i64),
    ];
    known
        .chain(custom)
        .chain(computed)
        .chain(FIXED_SETTINGS.iter().map(|setting| setting.to_string()))
        .collect()
}
