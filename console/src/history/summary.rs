//! Summaries of the activity in a time interval. Summaries can be added together, and trimmed to a size without
//! changing their totals.
//!
//! Their JSON is stored and exchanged between releases, so a new field needs a default.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The maximum number of statements in a summary, and of values in each dimension.
pub(super) const MAX_SUMMARY_ROWS: usize = 50;

/// Identifies a statement by role, database and query ID. The all-zero key collects the totals of the statements that
/// were dropped from a summary to limit its size.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StatementKey(pub u32, pub u32, pub i64);

/// A dimension by which load can be broken down.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Dimension {
    Wait,
    Statement,
    Role,
    Application,
    Client,
    Instance,
}

/// The metrics that an instance measures each second. Gauges are summed like counters, and divided by `SampleCount` for
/// display. The order of the variants is part of the storage format.
#[derive(Clone, Copy)]
pub enum Metric {
    /// The number of measurements.
    SampleCount,
    /// The time since the previous measurement.
    ElapsedMs,
    /// Transactions committed.
    Commits,
    /// Statements that have succeeded.
    Calls,
    /// The total execution time of the successful statements.
    CallTimeUs,
    /// The number of responses to clients that had to wait for a write quorum first.
    CommitWaits,
    /// The total time spent waiting for a write quorum.
    CommitWaitUs,
    /// The process's CPU usage, in thousandths of all cores.
    CpuPermille,
    /// The process's resident memory.
    MemoryKb,
    /// Pages found in the buffer pool.
    CacheHits,
    /// Pages requested from the buffer pool.
    BufferPoolRequests,
    /// Pages read from storage nodes.
    StorageReads,
    /// The number of measurements taken on a reader.
    ReaderSampleCount,
    /// A reader's replication lag.
    ReplicationLagUs,
    /// Free space on the data directory's file system.
    FreeDiskMb,
    /// The number of measurements taken on a writer.
    WriterSampleCount,
    /// How long the oldest bulk write that is not yet durable has been waiting.
    BulkWriteBacklogUs,
    /// Time that sessions were throttled while waiting for earlier log records to become durable.
    QuorumThrottleUs,
    /// Time that sessions were throttled because the storage nodes' logs were filling up.
    CoalescingThrottleUs,
    /// Time that sessions were throttled because a reader was lagging.
    ReaderThrottleUs,
    /// Time that sessions were throttled because archiving was lagging.
    ArchiveThrottleUs,
    /// The number of samples that include the metrics `Connections`, `FailedStatements` and `Deadlocks`. Samples from
    /// release 0.5.0 lack these three.
    ClientSampleCount,
    /// The number of client sessions.
    Connections,
    /// Statements that have failed.
    FailedStatements,
    /// Statements that failed because of a deadlock.
    Deadlocks,
}

/// The statistics of one statement.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StatementStats {
    /// The number of successful executions.
    #[serde(rename = "c")]
    pub calls: u64,
    /// The total time of the successful executions.
    #[serde(rename = "t")]
    pub time_us: u64,
    /// Rows returned or changed.
    #[serde(rename = "r")]
    pub rows: u64,
    /// The hash of the statement's most recently seen plan.
    #[serde(rename = "p", skip_serializing_if = "Option::is_none")]
    pub plan: Option<u32>,
    /// The number of activity samples of the statement, by wait event.
    #[serde(rename = "w", skip_serializing_if = "BTreeMap::is_empty")]
    pub waits: BTreeMap<String, u64>,
}

/// The statements, load, metrics and latencies of one time interval.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PeriodSummary {
    /// The statements that caused the most load.
    #[serde(serialize_with = "serialize_as_pairs", deserialize_with = "from_pairs")]
    pub statements: BTreeMap<StatementKey, StatementStats>,
    /// The number of activity samples, keyed by dimension, role, and the dimension's value. The statement dimension is
    /// not included. Entries that were dropped to limit the summary's size are counted under role 0.
    #[serde(serialize_with = "serialize_as_pairs", deserialize_with = "from_pairs")]
    pub(super) load: BTreeMap<(Dimension, u32, String), u64>,
    /// For each instance, the sums of its metrics in the order of [`Metric`].
    pub(super) measures: BTreeMap<String, Vec<u64>>,
    /// A histogram of statement latencies: count by bucket, in microseconds. It covers all instances, because one
    /// histogram per instance would not fit in a page.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    latencies: BTreeMap<u64, u64>,
}

impl StatementStats {
    pub(super) fn sample_count(&self) -> u64 {
        self.waits.values().copied().fold(0, u64::saturating_add)
    }

    /// Returns the statement's total time: the larger of the time estimated from its activity samples (one second each)
    /// and its measured execution time.
    pub fn total_time_us(&self) -> u64 {
        self.sample_count().saturating_mul(1_000_000).max(self.time_us)
    }

    pub(super) fn add(&mut self, later: &StatementStats) {
        add_saturating(&mut self.calls, later.calls);
        add_saturating(&mut self.time_us, later.time_us);
        add_saturating(&mut self.rows, later.rows);
        self.plan = later.plan.or(self.plan);
        for (wait, samples) in &later.waits {
            add_saturating(self.waits.entry(wait.clone()).or_default(), *samples);
        }
    }
}

impl PeriodSummary {
    /// Adds one sample of an active session.
    pub fn add_sample(
        &mut self,
        key: StatementKey,
        wait: &str,
        application: &str,
        client: &str,
        instance: &str,
    ) {
        use Dimension::{Application, Client, Instance, Role, Wait};
        *self.statements.entry(key).or_default().waits.entry(wait.into()).or_default() += 1;
        for (dimension, value) in
            [(Wait, wait), (Role, ""), (Application, application), (Client, client), (Instance, instance)]
        {
            *self.load.entry((dimension, key.0, value.into())).or_default() += 1;
        }
    }

    /// Adds `amount` to one of an instance's metrics.
    pub fn add_metric(&mut self, instance: &str, measure: Metric, amount: u64) {
        add_saturating(&mut self.metric_sums_mut(instance, measure as usize + 1)[measure as usize], amount);
    }

    /// Adds `count` statements to the latency histogram's bucket for `time_us`.
    pub fn add_latency(&mut self, time_us: u64, count: u64) {
        add_saturating(self.latencies.entry(time_us).or_default(), count);
    }

    /// Returns the latency at the given percentile.
    pub(super) fn latency_percentile_us(&self, percent: u8) -> Option<u64> {
        let total: u128 = self.latencies.values().copied().map(u128::from).sum();
        let mut below = 0;
        self.latencies.iter().find_map(|(time_us, count)| {
            below += u128::from(*count);
            (below * 100 >= total * u128::from(percent)).then_some(*time_us)
        })
    }

    /// Keeps the statements and dimension values with the most load, and merges the rest into a remainder entry.
    pub fn keep_top_entries(&mut self) {
        self.trim_to_rows(MAX_SUMMARY_ROWS);
    }

    pub(super) fn metric_total(&self, instance: &str, measure: Metric) -> u64 {
        self.measures.get(instance).and_then(|sums| sums.get(measure as usize)).copied().unwrap_or(0)
    }

    pub(super) fn add(&mut self, later: &PeriodSummary) {
        for (key, figures) in &later.statements {
            self.statements.entry(*key).or_default().add(figures);
        }
        for (key, samples) in &later.load {
            add_saturating(self.load.entry(key.clone()).or_default(), *samples);
        }
        for (time_us, count) in &later.latencies {
            self.add_latency(*time_us, *count);
        }
        for (instance, more) in &later.measures {
            self.metric_sums_mut(instance, more.len())
                .iter_mut()
                .zip(more)
                .for_each(|(sum, more)| add_saturating(sum, *more));
        }
    }

    pub(super) fn trim_to_rows(&mut self, rows: usize) {
        let mut statements = Vec::from_iter(std::mem::take(&mut self.statements));
        statements.sort_by_key(|(_, figures)| Reverse(figures.total_time_us()));
        for (_, figures) in statements.split_off(rows.min(statements.len())) {
            self.statements
                .entry(StatementKey::default())
                .or_default()
                .add(&StatementStats { plan: None, ..figures });
        }
        statements.iter().for_each(|(key, figures)| self.statements.entry(*key).or_default().add(figures));

        let mut load = Vec::from_iter(std::mem::take(&mut self.load));
        load.sort_by_key(|(key, samples)| (key.0, Reverse(*samples)));
        for values in load.chunk_by(|(one, _), (other, _)| one.0 == other.0) {
            for (rank, (key, samples)) in values.iter().enumerate() {
                let key = if rank < rows { key.clone() } else { (key.0, 0, String::new()) };
                add_saturating(self.load.entry(key).or_default(), *samples);
            }
        }
    }

    fn metric_sums_mut(&mut self, instance: &str, count: usize) -> &mut [u64] {
        let sums = self.measures.entry(instance.into()).or_default();
        sums.resize(count.max(sums.len()), 0);
        sums
    }
}

/// Adds with saturation, because numbers read from a page or a peer are not trusted.
pub(super) fn add_saturating(sum: &mut u64, more: u64) {
    *sum = sum.saturating_add(more);
}

/// Serializes a map as a list of pairs, because JSON objects allow only strings as keys.
fn serialize_as_pairs<S: Serializer>(
    map: &BTreeMap<impl Serialize, impl Serialize>,
    to: S,
) -> Result<S::Ok, S::Error> {
    to.collect_seq(map)
}

fn from_pairs<'a, D: Deserializer<'a>, K: Deserialize<'a> + Ord, V: Deserialize<'a>>(
    from: D,
) -> Result<BTreeMap<K, V>, D::Error> {
    Vec::<(K, V)>::deserialize(from).map(BTreeMap::from_iter)
}
