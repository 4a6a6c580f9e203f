//! The `pg_stat_statements` extension: call counts, times and row counts per statement.
//!
//! The counters belong to the server, so the extension's three functions are implemented in the session crate.

mod fingerprint;
mod tokens;

use crate::Extension;
use crate::calls::build_record;
use crate::definition::ExtensionDefinition;
use fingerprint::Fingerprint;
use parking_lot::Mutex;
use redoubt_functions::{Attribute, Datum, Oid, TupleDesc, timestamp, types};
use redoubt_version::PostgresVersion;
use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub(crate) const EXTENSION: Extension = Extension {
    name: "pg_stat_statements",
    version: "1.10",
    comment: "calls, time and rows of statements",
    trusted: false,
    define_objects,
};

const MAX_QUERY_BYTES: usize = 16 * 1024;

/// The view's columns, as pairs of a type and space-separated column names. Extension version 1.12 adds the columns
/// marked `+` and drops those marked `-`.
const VIEW_COLUMNS: &[(&str, &str)] = &[
    ("oid", "userid dbid"),
    ("bool", "toplevel"),
    ("int8", "queryid"),
    ("text", "query"),
    ("int8", "plans"),
    ("float8", "total_plan_time min_plan_time max_plan_time mean_plan_time stddev_plan_time"),
    ("int8", "calls"),
    ("float8", "total_exec_time min_exec_time max_exec_time mean_exec_time stddev_exec_time"),
    ("int8", "rows shared_blks_hit shared_blks_read shared_blks_dirtied shared_blks_written"),
    ("int8", "local_blks_hit local_blks_read local_blks_dirtied local_blks_written"),
    ("int8", "temp_blks_read temp_blks_written"),
    ("float8", "-blk_read_time -blk_write_time +shared_blk_read_time +shared_blk_write_time"),
    ("float8", "+local_blk_read_time +local_blk_write_time temp_blk_read_time temp_blk_write_time"),
    ("int8", "wal_records wal_fpi"),
    ("numeric", "wal_bytes"),
    ("int8", "+wal_buffers_full jit_functions"),
    ("float8", "jit_generation_time"),
    ("int8", "jit_inlining_count"),
    ("float8", "jit_inlining_time"),
    ("int8", "jit_optimization_count"),
    ("float8", "jit_optimization_time"),
    ("int8", "jit_emission_count"),
    ("float8", "jit_emission_time"),
    ("int8", "+jit_deform_count"),
    ("float8", "+jit_deform_time"),
    ("int8", "+parallel_workers_to_launch +parallel_workers_launched"),
    ("timestamptz", "+stats_since +minmax_stats_since"),
];

fn define_objects(x: &mut ExtensionDefinition) {
    let (absent, reset) = if x.postgres_version >= PostgresVersion::V18 {
        ('-', ", minmax_only bool = false) timestamptz")
    } else {
        ('+', ") void")
    };
    let outputs = VIEW_COLUMNS.iter().flat_map(|(type_name, names)| {
        let names = names.split(' ').filter(|name| !name.starts_with(absent));
        names.map(move |name| format!("out {} {type_name}", name.trim_start_matches(['+', '-'])))
    });
    let outputs = Vec::from_iter(outputs).join(", ");
    x.declare_function(&format!("pg_stat_statements(showtext bool, {outputs}) setof record"), None)
        .volatile()
        .wrapper_view_arguments = Some("true");
    x.declare_function(
        "pg_stat_statements_info(out dealloc int8, out stats_reset timestamptz) record",
        None,
    )
    .volatile()
    .wrapper_view_arguments = Some("");
    x.declare_function(
        &format!("pg_stat_statements_reset(userid oid = 0, dbid oid = 0, queryid int8 = 0{reset}"),
        None,
    )
    .volatile()
    .is_executable_by_public = false;
}

/// Computes a statement's query ID.
pub fn query_id(text: &str) -> Option<i64> {
    Fingerprint::from_text(text).map(|print| print.query_id)
}

/// Returns a statement's query ID, and its text with the constants replaced by parameters.
pub fn normalized_statement(text: &str) -> Option<(i64, String)> {
    Fingerprint::from_text(text).map(|print| (print.query_id, print.normalized_text()))
}

/// Measurements of one execution of a statement, or of one fetch if its rows are fetched in batches.
#[derive(Clone, Copy, Debug)]
pub struct StatementExecution {
    /// The current role.
    pub user: Oid,
    /// The session's database.
    pub database: Oid,
    /// The execution time.
    pub execution_ms: f64,
    /// The planning time, if the statement was planned and planning is tracked.
    pub planning_ms: Option<f64>,
    /// Rows returned or changed.
    pub rows: i64,
    /// Resource usage, in this order: blocks hit, blocks read, temporary blocks read, temporary blocks written, redo
    /// records, redo bytes, and microseconds spent reading.
    pub resource_usage: [u64; 7],
    /// Whether the statement has finished. False if the client has more rows to fetch.
    pub is_complete: bool,
    /// Whether a client sent the statement. False for a statement that runs inside a function or procedure.
    pub is_top_level: bool,
}

/// The `pg_stat_statements` counters of one server.
pub struct StatementStatistics {
    max_entries: usize,
    state: Mutex<StatisticsState>,
}

/// The key of an entry: user, database, query ID, and whether the statement is top-level (sent by a client).
type EntryKey = (Oid, Oid, i64, bool);

#[derive(Clone, Default)]
struct StatisticsState {
    entries: FxHashMap<EntryKey, StatementEntry>,
    evictions: i64,
    last_reset_at_us: i64,
}

/// The counters of an instance that steps down, on their way to the next instance.
#[derive(Serialize, Deserialize)]
pub struct MovedStatementStatistics {
    /// Each entry with its text.
    entries: Vec<(EntryKey, String, StatementEntry)>,
    evictions: i64,
    last_reset_at_us: i64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct StatementEntry {
    #[serde(skip)]
    query: Arc<str>,
    planning_stats: TimingStats,
    execution_stats: TimingStats,
    resource_usage: [i64; 7],
    rows: i64,
    /// The time spent so far in fetches from an execution of the statement that has not finished yet.
    unfinished_fetch_ms: f64,
    /// The entry's usage score, which decides eviction. It counts executions, and is reduced by 1% at each eviction
    /// pass so that statements that no longer run are eventually evicted.
    usage_score: u64,
    stats_since_us: i64,
    min_max_since_us: i64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct TimingStats {
    count: i64,
    total_ms: f64,
    total_squared_ms: f64,
    /// The minimum and maximum time since they were last reset.
    min_max_ms: Option<(f64, f64)>,
}

impl StatementStatistics {
    /// Creates counters for at most `max_entries` distinct statements.
    pub fn new(max_entries: usize) -> Self {
        StatementStatistics {
            max_entries,
            state: Mutex::new(StatisticsState {
                last_reset_at_us: timestamp::now_us(),
                ..StatisticsState::default()
            }),
        }
    }

    /// Records an execution of the statement `text`.
    pub fn record(&self, text: &str, run: StatementExecution, with_utility: bool) {
        let Some(print) = Fingerprint::from_text(text).filter(|print| with_utility || !print.is_utility)
        else {
            return;
        };
        let (key, mut state) =
            ((run.user, run.database, print.query_id, run.is_top_level), self.state.lock());
        if state.entries.len() >= self.max_entries && !state.entries.contains_key(&key) {
            state.evict_least_used();
        }
        let new = || {
            let (query, stats_since_us) = (print.normalized_text(), timestamp::now_us());
            StatementEntry {
                query: query[..query.floor_char_boundary(MAX_QUERY_BYTES)].into(),
                stats_since_us,
                min_max_since_us: stats_since_us,
                ..StatementEntry::default()
            }
        };
        state.entries.entry(key).or_insert_with(new).record_execution(run);
    }

    /// Removes the entries that match a user, a database and a query ID, where 0 matches any value. With
    /// `only_min_max`, only resets their minimum and maximum times. Returns the time of the reset.
    pub fn reset(&self, user: Oid, database: Oid, id: i64, only_min_max: bool) -> i64 {
        let (mut state, now_us) = (self.state.lock(), timestamp::now_us());
        state.entries.retain(|key, entry| {
            let is_meant =
                [0, key.0].contains(&user) && [0, key.1].contains(&database) && [0, key.2].contains(&id);
            if is_meant {
                (entry.planning_stats.min_max_ms, entry.execution_stats.min_max_ms, entry.min_max_since_us) =
                    (None, None, now_us);
            }
            only_min_max || !is_meant
        });
        if state.entries.is_empty() {
            (state.evictions, state.last_reset_at_us) = (0, now_us);
        }
        now_us
    }

    /// Exports the counters for [`StatementStatistics::merge`] on another instance.
    pub fn export_for_move(&self) -> MovedStatementStatistics {
        let StatisticsState { entries, evictions, last_reset_at_us } = self.state.lock().clone();
        let entries = entries.into_iter().map(|(key, entry)| (key, entry.query.to_string(), entry)).collect();
        MovedStatementStatistics { entries, evictions, last_reset_at_us }
    }

    /// Adds the counters of another instance to these.
    pub fn merge(&self, moved: MovedStatementStatistics) {
        let mut state = self.state.lock();
        for (key, query, entry) in moved.entries {
            let merged = StatementEntry { query: query.into(), ..entry };
            let own = state.entries.remove(&key);
            state.entries.insert(key, own.iter().fold(merged, StatementEntry::merged_with));
        }
        state.evictions += moved.evictions;
        state.last_reset_at_us = state.last_reset_at_us.min(moved.last_reset_at_us);
        while state.entries.len() > self.max_entries {
            state.evict_least_used();
        }
    }

    /// Returns the row of `pg_stat_statements_info`.
    pub fn info_row(&self) -> Datum {
        let state = self.state.lock();
        let desc = TupleDesc::new([
            Attribute::new("dealloc", types::INT8),
            Attribute::new("stats_reset", types::TIMESTAMPTZ),
        ]);
        build_record(
            types::RECORD,
            &desc,
            vec![Datum::Int8(state.evictions), Datum::TimestampTz(state.last_reset_at_us)],
        )
    }

    /// Returns the rows of `pg_stat_statements`. `may_read` decides whether the caller may see a given user's
    /// statements.
    pub fn view_rows(&self, desc: &TupleDesc, with_text: bool, may_read: impl Fn(Oid) -> bool) -> Vec<Datum> {
        let entries = self.state.lock().entries.clone();
        let row = |((user, database, id, is_top_level), entry): (EntryKey, StatementEntry)| {
            let fields = desc.attrs.iter().map(|column| match &*column.name {
                "userid" => Datum::Oid(user),
                "dbid" => Datum::Oid(database),
                "toplevel" => Datum::Bool(is_top_level),
                "queryid" if may_read(user) => Datum::Int8(id),
                "query" if with_text && may_read(user) => Datum::Text(entry.query.clone()),
                "query" if with_text => Datum::text("<insufficient privilege>"),
                _ => entry.column_value(column),
            });
            build_record(types::RECORD, desc, fields.collect())
        };
        entries.into_iter().filter(|(_, entry)| entry.execution_stats.count > 0).map(row).collect()
    }
}

impl StatisticsState {
    /// Evicts the least used 5% of the entries.
    fn evict_least_used(&mut self) {
        let mut by_usage: Vec<_> =
            self.entries.iter().map(|(key, entry)| (entry.usage_score, *key)).collect();
        by_usage.sort_unstable();
        for (_, key) in &by_usage[..by_usage.len().div_ceil(20)] {
            self.entries.remove(key);
        }
        self.entries.values_mut().for_each(|entry| entry.usage_score -= entry.usage_score.div_ceil(100));
        self.evictions += 1;
    }
}

impl StatementEntry {
    fn merged_with(mut self, other: &Self) -> Self {
        self.planning_stats.merge(&other.planning_stats);
        self.execution_stats.merge(&other.execution_stats);
        self.resource_usage.iter_mut().zip(other.resource_usage).for_each(|(total, more)| *total += more);
        self.rows += other.rows;
        self.unfinished_fetch_ms = other.unfinished_fetch_ms;
        self.usage_score += other.usage_score;
        self.stats_since_us = self.stats_since_us.min(other.stats_since_us);
        self.min_max_since_us = self.min_max_since_us.min(other.min_max_since_us);
        self
    }

    fn record_execution(&mut self, run: StatementExecution) {
        self.usage_score += 1;
        self.rows += run.rows;
        self.resource_usage
            .iter_mut()
            .zip(run.resource_usage)
            .for_each(|(total, more)| *total += more.cast_signed());
        self.unfinished_fetch_ms += run.execution_ms;
        if let Some(time_ms) = run.planning_ms {
            self.planning_stats.add(time_ms);
        }
        if run.is_complete {
            self.execution_stats.add(std::mem::take(&mut self.unfinished_fetch_ms));
        }
    }

    fn column_value(&self, column: &Attribute) -> Datum {
        match &*column.name {
            "plans" => Datum::Int8(self.planning_stats.count),
            "calls" => Datum::Int8(self.execution_stats.count),
            "rows" => Datum::Int8(self.rows),
            "shared_blks_hit" => Datum::Int8(self.resource_usage[0]),
            "shared_blks_read" => Datum::Int8(self.resource_usage[1]),
            "temp_blks_read" => Datum::Int8(self.resource_usage[2]),
            "temp_blks_written" => Datum::Int8(self.resource_usage[3]),
            "stats_since" => Datum::TimestampTz(self.stats_since_us),
            "minmax_stats_since" => Datum::TimestampTz(self.min_max_since_us),
            "blk_read_time" | "shared_blk_read_time" => Datum::Float8(self.resource_usage[6] as f64 / 1000.0),
            "wal_records" => Datum::Int8(self.resource_usage[4]),
            "wal_bytes" => Datum::numeric(self.resource_usage[5].into()),
            name if name.ends_with("_plan_time") => Datum::Float8(self.planning_stats.statistic_ms(name)),
            name if name.ends_with("_exec_time") => Datum::Float8(self.execution_stats.statistic_ms(name)),
            // Zero, as in PostgreSQL without `track_io_timing` and `jit`.
            name if name.ends_with("_time") => Datum::Float8(0.0),
            "query" | "queryid" => Datum::Null,
            // These counters are always 0: no block is ever dirty, written or local, the log has no full page images,
            // and there are no parallel workers.
            _ => Datum::Int8(0),
        }
    }
}

impl TimingStats {
    fn merge(&mut self, other: &Self) {
        let ranges = self.min_max_ms.into_iter().chain(other.min_max_ms);
        self.min_max_ms = ranges.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));
        self.count += other.count;
        self.total_ms += other.total_ms;
        self.total_squared_ms += other.total_squared_ms;
    }

    fn add(&mut self, time_ms: f64) {
        let (min_ms, max_ms) = self.min_max_ms.unwrap_or((time_ms, time_ms));
        self.min_max_ms = Some((min_ms.min(time_ms), max_ms.max(time_ms)));
        self.count += 1;
        self.total_ms += time_ms;
        self.total_squared_ms += time_ms * time_ms;
    }

    /// Returns the statistic named by the first word of `column`: `min`, `max`, `mean`, `stddev`, or otherwise the
    /// total.
    fn statistic_ms(&self, column: &str) -> f64 {
        let mean = |total: f64| total / self.count.max(1) as f64;
        match column.split('_').next() {
            Some("min") => self.min_max_ms.unwrap_or_default().0,
            Some("max") => self.min_max_ms.unwrap_or_default().1,
            Some("mean") => mean(self.total_ms),
            Some("stddev") => (mean(self.total_squared_ms) - mean(self.total_ms).powi(2)).max(0.0).sqrt(),
            _ => self.total_ms,
        }
    }
}
