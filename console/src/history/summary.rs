//! What happened in a stretch of time. Summaries add up, and can be cut to a size without changing their totals.
//!
//! Their JSON is stored and sent between releases: a field that is added needs a default.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The most statements of a summary, and the most values of each dimension.
pub(super) const MAX_ROWS: usize = 50;

/// Role, database and query id. All zeros stand for the statements that were cut.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StatementKey(pub u32, pub u32, pub i64);

/// What load is divided by.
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

/// What an instance measures each second. Levels are summed too, and divided by `Seconds`. The order is stored.
#[derive(Clone, Copy)]
pub enum Measure {
    /// One for each measurement.
    Seconds,
    /// Time since the one before.
    ElapsedMs,
    /// Transactions committed.
    Commits,
    /// Statements that have succeeded.
    Calls,
    /// Their time.
    CallUs,
    /// Answers that waited for a write quorum.
    CommitWaits,
    /// Their time.
    CommitWaitUs,
    /// The process's share of all cores.
    ProcessorPermille,
    /// Its resident memory.
    MemoryKb,
    /// Pages found in the buffer pool.
    CacheHits,
    /// Pages asked for.
    CacheRequests,
    /// Pages read from storage nodes.
    StorageReads,
    /// One for each measurement on a reader.
    ReaderSeconds,
    /// A reader's lag.
    LagUs,
    /// Room on the data directory's file system.
    FreeDiskMb,
    /// One for each measurement on a writer.
    WriterSeconds,
    /// For how long the oldest bulk write that is not durable has been waiting.
    BacklogUs,
    /// Time that sessions were throttled until earlier records were durable.
    QuorumThrottleUs,
    /// Time that they were throttled because the nodes' logs were filling.
    CoalescingThrottleUs,
    /// Time that they were throttled because a reader was behind.
    ReaderThrottleUs,
    /// Time that they were throttled because the archive was behind.
    ArchiveThrottleUs,
    /// One for each measurement that has the next three. Release 0.5.0 lacks them.
    ClientSeconds,
    /// Clients' sessions.
    Connections,
    /// Statements that have failed.
    Errors,
    /// Those of them that were ended by a deadlock.
    Deadlocks,
}

/// Of one statement.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Figures {
    /// How often it has succeeded.
    #[serde(rename = "c")]
    pub calls: u64,
    /// The time of those calls.
    #[serde(rename = "t")]
    pub time_us: u64,
    /// Rows returned or changed.
    #[serde(rename = "r")]
    pub rows: u64,
    /// The hash of the last plan that it was seen with.
    #[serde(rename = "p", skip_serializing_if = "Option::is_none")]
    pub plan: Option<u32>,
    /// Samples by wait event.
    #[serde(rename = "w", skip_serializing_if = "BTreeMap::is_empty")]
    pub waits: BTreeMap<String, u64>,
}

/// See the module.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// The heaviest statements.
    #[serde(serialize_with = "to_pairs", deserialize_with = "from_pairs")]
    pub statements: BTreeMap<StatementKey, Figures>,
    /// Samples by the other dimensions, each value apart for each role. Role 0 has those that were cut.
    #[serde(serialize_with = "to_pairs", deserialize_with = "from_pairs")]
    pub(super) load: BTreeMap<(Dimension, u32, String), u64>,
    /// By instance, in the order of [`Measure`].
    pub(super) measures: BTreeMap<String, Vec<u64>>,
    /// How many statements took about so many microseconds. One histogram for each instance would not fit a page.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    latencies: BTreeMap<u64, u64>,
}

impl Figures {
    pub(super) fn samples(&self) -> u64 {
        self.waits.values().copied().fold(0, u64::saturating_add)
    }

    /// The time that it has taken, as sampled or as counted.
    pub fn weight_us(&self) -> u64 {
        self.samples().saturating_mul(1_000_000).max(self.time_us)
    }

    pub(super) fn add(&mut self, later: &Figures) {
        increase(&mut self.calls, later.calls);
        increase(&mut self.time_us, later.time_us);
        increase(&mut self.rows, later.rows);
        self.plan = later.plan.or(self.plan);
        for (wait, samples) in &later.waits {
            increase(self.waits.entry(wait.clone()).or_default(), *samples);
        }
    }
}

impl Summary {
    /// Counts an active session.
    pub fn add_sample(
        &mut self,
        of: StatementKey,
        wait: &str,
        application: &str,
        client: &str,
        instance: &str,
    ) {
        use Dimension::{Application, Client, Instance, Role, Wait};
        *self.statements.entry(of).or_default().waits.entry(wait.into()).or_default() += 1;
        for (dimension, value) in
            [(Wait, wait), (Role, ""), (Application, application), (Client, client), (Instance, instance)]
        {
            *self.load.entry((dimension, of.0, value.into())).or_default() += 1;
        }
    }

    /// Adds to one of an instance's sums.
    pub fn measure(&mut self, instance: &str, measure: Measure, amount: u64) {
        increase(&mut self.sums(instance, measure as usize + 1)[measure as usize], amount);
    }

    /// Counts statements in a bucket of the histogram.
    pub fn add_latency(&mut self, time_us: u64, count: u64) {
        increase(self.latencies.entry(time_us).or_default(), count);
    }

    /// The time that so many percent of the statements did not exceed.
    pub(super) fn latency_us(&self, percent: u8) -> Option<u64> {
        let total: u128 = self.latencies.values().copied().map(u128::from).sum();
        let mut below = 0;
        self.latencies.iter().find_map(|(time_us, count)| {
            below += u128::from(*count);
            (below * 100 >= total * u128::from(percent)).then_some(*time_us)
        })
    }

    /// Keeps the heaviest statements and values, and counts the others together.
    pub fn cut(&mut self) {
        self.cut_to(MAX_ROWS);
    }

    pub(super) fn measured(&self, instance: &str, measure: Measure) -> u64 {
        self.measures.get(instance).and_then(|sums| sums.get(measure as usize)).copied().unwrap_or(0)
    }

    pub(super) fn add(&mut self, later: &Summary) {
        for (key, figures) in &later.statements {
            self.statements.entry(*key).or_default().add(figures);
        }
        for (key, samples) in &later.load {
            increase(self.load.entry(key.clone()).or_default(), *samples);
        }
        for (time_us, count) in &later.latencies {
            self.add_latency(*time_us, *count);
        }
        for (instance, more) in &later.measures {
            self.sums(instance, more.len()).iter_mut().zip(more).for_each(|(sum, more)| increase(sum, *more));
        }
    }

    pub(super) fn cut_to(&mut self, rows: usize) {
        let mut statements = Vec::from_iter(std::mem::take(&mut self.statements));
        statements.sort_by_key(|(_, figures)| Reverse(figures.weight_us()));
        for (_, figures) in statements.split_off(rows.min(statements.len())) {
            self.statements
                .entry(StatementKey::default())
                .or_default()
                .add(&Figures { plan: None, ..figures });
        }
        statements.iter().for_each(|(key, figures)| self.statements.entry(*key).or_default().add(figures));

        let mut load = Vec::from_iter(std::mem::take(&mut self.load));
        load.sort_by_key(|(key, samples)| (key.0, Reverse(*samples)));
        for values in load.chunk_by(|(one, _), (other, _)| one.0 == other.0) {
            for (rank, (key, samples)) in values.iter().enumerate() {
                let key = if rank < rows { key.clone() } else { (key.0, 0, String::new()) };
                increase(self.load.entry(key).or_default(), *samples);
            }
        }
    }

    fn sums(&mut self, instance: &str, count: usize) -> &mut [u64] {
        let sums = self.measures.entry(instance.into()).or_default();
        sums.resize(count.max(sums.len()), 0);
        sums
    }
}

/// Numbers from a page or a peer may be anything.
pub(super) fn increase(sum: &mut u64, more: u64) {
    *sum = sum.saturating_add(more);
}

/// JSON's own maps have only strings as keys.
fn to_pairs<S: Serializer>(map: &BTreeMap<impl Serialize, impl Serialize>, to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(map)
}

fn from_pairs<'a, D: Deserializer<'a>, K: Deserialize<'a> + Ord, V: Deserialize<'a>>(
    from: D,
) -> Result<BTreeMap<K, V>, D::Error> {
    Vec::<(K, V)>::deserialize(from).map(BTreeMap::from_iter)
}
