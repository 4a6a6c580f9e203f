//! The kinds of faults, the plan that selects their strengths for a seed, and the counters of how often each actually
//! occurred.

use std::collections::BTreeMap;
use std::fmt;

use redoubt_protocol::CopyCount;

use crate::rng::Rng;

macro_rules! faults {
    ($($(#[$doc:meta])* $name:ident $word:literal mean_ms $mean:literal,)*) => {
        /// A kind of fault.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Fault { $($(#[$doc])* $name,)* }

        impl Fault {
            /// All kinds of fault.
            pub const ALL: &'static [Fault] = &[$(Fault::$name,)*];

            /// Returns the fault's name in traces and on the command line.
            pub fn word(self) -> &'static str {
                match self { $(Fault::$name => $word,)* }
            }

            /// Returns the mean interval between two faults of this kind at the highest fault strength, in milliseconds
            /// of virtual time. It is zero for faults that affect individual messages.
            fn mean_ms(self) -> u64 {
                match self { $(Fault::$name => $mean,)* }
            }
        }
    };
}

faults! {
    /// A message is lost.
    Loss "loss" mean_ms 0,
    /// A message arrives twice.
    Duplicate "duplicate" mean_ms 0,
    /// A message is delayed, so that later messages overtake it.
    Delay "delay" mean_ms 0,
    /// Some hosts or compute processes are cut off from the others in both directions.
    Partition "partition" mean_ms 150,
    /// Messages between two hosts or compute processes are blocked in one direction only.
    OneWay "one-way" mean_ms 60,
    /// A host is killed and restarted. Its unflushed writes are lost, kept or torn.
    Kill "kill" mean_ms 80,
    /// All hosts of a zone are killed and stay down for a while.
    ZoneLoss "zone-loss" mean_ms 400,
    /// All flushes of a host are slow for a while.
    Slow "slow" mean_ms 150,
    /// A host's process is suspended for a while and then resumes.
    Pause "pause" mean_ms 150,
    /// A flush fails and its data is lost, although later operations succeed.
    FlushError "flush-error" mean_ms 300,
    /// A write fails.
    WriteError "write-error" mean_ms 400,
    /// A read fails.
    ReadError "read-error" mean_ms 200,
    /// A durable sector is silently corrupted.
    Rot "rot" mean_ms 300,
    /// A host's disk is full for a while.
    DiskFull "disk-full" mean_ms 300,
    /// The writer is killed, and another one recovers the volume.
    WriterKill "writer-kill" mean_ms 250,
    /// Another writer takes over while the old one is still running and unaware of it.
    Takeover "takeover" mean_ms 250,
    /// A host loses its disk and restarts empty.
    Wipe "wipe" mean_ms 500,
    /// One bit changes in a superblock, list, index node, image or delta of a page store.
    WrongBit "wrong-bit" mean_ms 150,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

/// The faults that a seed enables, each with a strength from 1 to 3.
#[derive(Clone, Debug)]
pub struct FaultPlan {
    strength: BTreeMap<Fault, u64>,
    /// Whether the logs are small enough to wrap around, so that nodes coalesce and recycle log chunks throughout the
    /// run. Only such runs get full disks from `from_seed`. Their faults are limited to `SMALL_LOG_FAULTS` or
    /// `SHARED_LOG_FAULTS`, so no segment stays down while its peers' logs wrap. `with_long_outages` and some scripts
    /// test that case, in which the segment catches up from page images (`storage/protocol/CATCH_UP.md`).
    pub has_small_logs: bool,
    /// Whether all nodes share one small log, as in an embedded cluster. Their host may then be killed while the log
    /// wraps around, because no segment can fall behind the others by more than the log holds.
    pub nodes_share_one_log: bool,
    /// Whether a script drives the run. A scripted run has no random faults, one host per node, and several protection
    /// groups.
    pub is_scripted: bool,
    /// Whether nodes 3 to 5 have tail (log-only) segments. Each node then has its own host.
    pub has_tail_segments: bool,
    /// Whether there are six spare hosts, which start without segments.
    pub has_spare_hosts: bool,
    /// Whether writers discard pages.
    pub has_page_discards: bool,
    /// Whether writers log compressed page images.
    pub has_compressed_images: bool,
    /// Whether most pages are rarely changed.
    pub has_cold_pages: bool,
    /// Whether segments fall behind by more than their peers' logs hold, and catch up over slow links.
    pub has_long_outages: bool,
    /// Whether the volume is twenty times as large as a log.
    pub has_large_volume: bool,
    /// Whether background jobs on pages are delayed like flushes, as if another thread ran them.
    pub offloads_page_work: bool,
    /// Whether writers keep several batches in flight.
    pub pipelines_write_batches: bool,
    /// Whether messages travel in bundles.
    pub bundles_messages: bool,
    /// The factor by which all links and disks are slowed down for the whole run. Timers are not slowed.
    pub slowdown_factor: u64,
    /// The number of copies, `n`. Each group starts on the first `n` nodes. If each node has its own host, the segments
    /// are later rebalanced over the other nodes of their zones.
    pub copy_count: CopyCount,
}

/// The faults allowed in simulation runs whose nodes have small logs.
const SMALL_LOG_FAULTS: &[Fault] = &[
    Fault::Duplicate,
    Fault::ReadError,
    Fault::DiskFull,
    Fault::WriterKill,
    Fault::Takeover,
    Fault::WrongBit,
];

/// The faults allowed in seeds with one small log shared by all nodes.
const SHARED_LOG_FAULTS: &[Fault] = &[
    Fault::Duplicate,
    Fault::Kill,
    Fault::FlushError,
    Fault::WriteError,
    Fault::ReadError,
    Fault::DiskFull,
    Fault::WriterKill,
    Fault::Takeover,
];

impl FaultPlan {
    /// Chooses the faults of a seed at random. The faults in `without` are omitted without affecting the choice of the
    /// others.
    pub fn from_seed(seed: u64, without: &[Fault]) -> FaultPlan {
        let mut rng = Rng::new(seed, 1);
        // Vary the fault probability between seeds, because a fixed probability would hide some bugs.
        let likely = [250, 450, 650][rng.next_below(3)];
        let has_small_logs = rng.chance_permille(250);
        let shares_log = has_small_logs && Rng::new(seed, 10).chance_permille(400);
        let mut strength = BTreeMap::new();
        for fault in Fault::ALL {
            let (is_on, how) = (rng.chance_permille(likely), 1 + rng.next_below(3) as u64);
            let fits = match (has_small_logs, shares_log) {
                (true, true) => SHARED_LOG_FAULTS.contains(fault) || *fault == Fault::WrongBit,
                (true, false) => SMALL_LOG_FAULTS.contains(fault),
                (false, _) => ![Fault::DiskFull, Fault::WrongBit].contains(fault),
            };
            if is_on && fits && !without.contains(fault) {
                strength.insert(*fault, how);
            }
        }
        FaultPlan {
            strength,
            has_small_logs,
            nodes_share_one_log: shares_log,
            is_scripted: false,
            has_tail_segments: false,
            has_spare_hosts: false,
            has_page_discards: false,
            has_compressed_images: false,
            has_cold_pages: false,
            has_long_outages: false,
            has_large_volume: false,
            offloads_page_work: false,
            pipelines_write_batches: false,
            bundles_messages: false,
            slowdown_factor: 1,
            copy_count: CopyCount::Six,
        }
    }

    /// Returns a fault plan in which all nodes share one small log. It draws from the faults in `SHARED_LOG_FAULTS`,
    /// plus sector corruption and wrong bits.
    pub fn with_shared_log(seed: u64, without: &[Fault]) -> FaultPlan {
        let mut rng = Rng::new(seed, 1);
        let drawn = SHARED_LOG_FAULTS
            .iter()
            .chain(&[Fault::Rot, Fault::WrongBit])
            .map(|fault| (*fault, rng.next_below(4) as u64));
        let strength = drawn.filter(|(fault, how)| *how > 0 && !without.contains(fault)).collect();
        FaultPlan {
            strength,
            has_small_logs: true,
            nodes_share_one_log: true,
            ..Self::from_seed(seed, without)
        }
    }

    /// Returns a fault plan that combines small logs with every kind of fault.
    pub fn with_long_outages(seed: u64, without: &[Fault]) -> FaultPlan {
        let mut rng = Rng::new(seed, 1);
        let drawn = Fault::ALL.iter().map(|fault| (*fault, (rng.next_below(6) as u64).saturating_sub(2)));
        let strength = drawn.filter(|(fault, how)| *how > 0 && !without.contains(fault)).collect();
        FaultPlan {
            strength,
            has_small_logs: true,
            has_long_outages: true,
            nodes_share_one_log: false,
            ..Self::from_seed(seed, without)
        }
    }

    /// Returns a fault plan without random faults, for a scripted scenario. With half of the seeds, the nodes have
    /// small logs.
    pub fn scripted(seed: u64) -> FaultPlan {
        let has_small_logs = Rng::new(seed, 1).chance_permille(500);
        FaultPlan {
            strength: BTreeMap::new(),
            has_small_logs,
            nodes_share_one_log: false,
            is_scripted: true,
            has_tail_segments: false,
            has_spare_hosts: false,
            has_page_discards: false,
            has_compressed_images: false,
            has_cold_pages: false,
            has_long_outages: false,
            has_large_volume: false,
            offloads_page_work: false,
            pipelines_write_batches: false,
            bundles_messages: false,
            slowdown_factor: 1,
            copy_count: CopyCount::Six,
        }
    }

    /// Returns the strength of a fault, or zero if the plan does not include it.
    pub fn strength(&self, fault: Fault) -> u64 {
        self.strength.get(&fault).copied().unwrap_or(0)
    }

    /// Returns the faults that the plan includes.
    pub fn enabled_faults(&self) -> impl Iterator<Item = Fault> {
        self.strength.keys().copied()
    }

    /// Returns the mean interval between two faults of a kind, in microseconds. `None` if the fault affects individual
    /// messages or is not in the plan.
    pub fn mean_interval_us(&self, fault: Fault) -> Option<u64> {
        let strength = self.strength(fault);
        (strength > 0 && fault.mean_ms() > 0).then(|| fault.mean_ms() * 3000 / strength)
    }
}

impl fmt::Display for FaultPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.strength.is_empty() {
            return f.write_str("no faults");
        }
        let words: Vec<String> = self.strength.iter().map(|(fault, how)| format!("{fault} {how}")).collect();
        f.write_str(&words.join(", "))
    }
}

/// Counts how often each named event occurred in a run.
#[derive(Clone, Debug, Default)]
pub struct EventCoverage {
    counts: BTreeMap<&'static str, u64>,
}

impl EventCoverage {
    /// Counts one occurrence of an event.
    pub fn count_event(&mut self, what: &'static str) {
        self.add(what, 1);
    }

    /// Counts `count` occurrences of an event.
    pub fn add(&mut self, what: &'static str, count: u64) {
        *self.counts.entry(what).or_default() += count;
    }

    /// Returns how often an event occurred.
    pub fn event_count(&self, what: &str) -> u64 {
        self.counts.get(what).copied().unwrap_or(0)
    }

    /// Adds the counts of another run.
    pub fn merge(&mut self, other: &EventCoverage) {
        other.counts.iter().for_each(|(what, count)| self.add(what, *count));
    }

    /// Returns all events with their counts, ordered by name.
    pub fn iter(&self) -> impl Iterator<Item = (&'static str, u64)> {
        self.counts.iter().map(|(what, count)| (*what, *count))
    }
}

/// The events that must each occur at least once in a long range of seeds: every fault, and every situation that the
/// protocol exists to handle. If one never occurs, the range has not tested enough.
pub const REQUIRED_EVENTS: &[&str] = &[
    "message lost",
    "message duplicated",
    "message overtaken",
    "message blocked by a partition",
    "message blocked one way",
    "host killed",
    "host killed with writes in flight",
    "zone lost",
    "slow host flushed",
    "host paused",
    "flush failed",
    "write failed",
    "read failed",
    "sector rotted",
    "bit flipped",
    "segment found damaged",
    "disk full",
    "writer killed",
    "writer overtaken",
    "zombie appended after being overtaken",
    "writer fenced",
    "volume opened",
    "disk wiped",
    "segment replaced",
    "records void in the end",
    "gap filled by a peer",
    "page read and compared",
    "read refused: behind",
    "log recycled",
    "mini-transaction over several groups acknowledged",
];
