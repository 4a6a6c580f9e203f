//! The writer's list of its readers: what they still need retained, and when one is evicted.
//!
//! A *barrier* is a log record that stops evicted readers. A reader may apply a barrier only if it receives it from the
//! writer that logged it. So an evicted reader cannot continue under a later writer, whatever state the routers and the
//! metadata store have.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use redoubt_page::Lsn;

use crate::held_log::HeldLog;
use crate::injected_bugs::{BugInjection, InjectedBug};
use crate::throttle::Pressure;

/// How long a lagging reader may go without applying any record before the throttle stops slowing down writers for its
/// sake.
const READER_PROGRESS_TIMEOUT_MS: u64 = 1000;

/// The oldest page versions and snapshots that an instance may still need.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetentionHorizons {
    /// The oldest LSN as of which the instance may still read pages. The nodes must retain their log from there on.
    pub oldest_read_point: Lsn,
    /// The LSN of the oldest snapshot that the instance may still use. Together with `xmin`, it holds back vacuum.
    pub snapshot_lsn: Lsn,
    /// Every transaction below this ID has finished as seen by every snapshot.
    pub xmin: u64,
}

impl RetentionHorizons {
    /// Returns the horizons that retain everything that either `self` or `other` needs: the minimum of each field.
    pub fn fieldwise_min(self, other: Self) -> Self {
        Self {
            oldest_read_point: self.oldest_read_point.min(other.oldest_read_point),
            snapshot_lsn: self.snapshot_lsn.min(other.snapshot_lsn),
            xmin: self.xmin.min(other.xmin),
        }
    }
}

/// Why the writer evicts a reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvictionCause {
    /// The reader has not reported within the timeout.
    Silent,
    /// The reader holds too much of a node's log.
    HoldsLog,
    /// The records that the reader has not applied take too much memory.
    HoldsMemory,
}

#[derive(Debug)]
struct ReaderEntry {
    retention_horizons: RetentionHorizons,
    last_report_ms: u64,
    /// When the reader's read point last advanced.
    last_progress_ms: Option<u64>,
}

/// The writer's list of its readers. Each is identified by a number that its process chooses anew at each start.
#[derive(Debug)]
pub struct ReaderRegistry {
    timeout_ms: u64,
    /// How many bytes of records may wait in memory for one reader.
    max_lag_bytes: u64,
    held_log: HeldLog,
    /// The oldest page versions and snapshots that the next new reader will need. A new reader starts at the end of the
    /// replication stream.
    stream_end_horizons: RetentionHorizons,
    streamed_bytes: u64,
    /// Byte offsets in the replication stream, used to measure the readers' lag. Each entry is an LSN that some reader
    /// has not passed yet, with the number of bytes streamed before that LSN.
    stream_byte_offsets_by_lsn: VecDeque<(Lsn, u64)>,
    readers: BTreeMap<u64, ReaderEntry>,
    /// The oldest snapshot and page version of each evicted reader. Vacuum must keep respecting them until the writer
    /// has logged a barrier record, which stops that reader.
    evicted_reader_horizons: VecDeque<RetentionHorizons>,
    /// The number of barrier records that the writer was asked to log and has not logged yet. A barrier record makes
    /// evicted readers stop.
    pending_barrier_count: usize,
    bugs: BugInjection,
}

impl ReaderRegistry {
    /// Creates a registry without readers. `stream_end` holds the retention horizons, such as the oldest read point, at
    /// the current end of the replication stream.
    pub fn new(stream_end: RetentionHorizons, timeout_ms: u64, max_lag_bytes: u64) -> Self {
        let (stream_offsets, readers, bugs) = Default::default();
        // Start with one barrier, for readers that this writer does not know about.
        let unlogged_barriers = [RetentionHorizons::default()].into();
        Self {
            timeout_ms,
            max_lag_bytes,
            held_log: HeldLog::default(),
            stream_end_horizons: stream_end,
            streamed_bytes: 0,
            stream_byte_offsets_by_lsn: stream_offsets,
            readers,
            evicted_reader_horizons: unlogged_barriers,
            pending_barrier_count: 0,
            bugs,
        }
    }

    /// Injects a bug, for tests that must detect it.
    #[cfg(any(test, feature = "injected-bugs"))]
    pub fn inject_bug(&mut self, bug: InjectedBug) {
        self.bugs = BugInjection::with_bug(bug);
        if self.bugs.has(InjectedBug::NoReaderBarrierAtStart) {
            self.evicted_reader_horizons.clear();
        }
    }

    /// Adds a new reader, which starts at the end of the stream.
    pub fn add_new_reader(&mut self, reader: u64, now_ms: u64) {
        self.readers.insert(
            reader,
            ReaderEntry {
                retention_horizons: self.stream_end_horizons,
                last_report_ms: now_ms,
                last_progress_ms: None,
            },
        );
    }

    /// Adds a reader that was following the previous writer. All page versions and snapshots are retained for it until
    /// it reports which ones it needs.
    pub fn add_reader_of_previous_writer(&mut self, reader: u64, now_ms: u64) {
        self.readers.insert(
            reader,
            ReaderEntry {
                retention_horizons: RetentionHorizons::default(),
                last_report_ms: now_ms,
                last_progress_ms: None,
            },
        );
    }

    /// Whether the reader is registered, so that the page versions and snapshots that it needs are retained.
    pub fn contains(&self, reader: u64) -> bool {
        self.readers.contains_key(&reader)
    }

    /// Restarts every reader's timeout.
    pub fn reset_timeouts(&mut self, now_ms: u64) {
        self.readers.values_mut().for_each(|entry| entry.last_report_ms = now_ms);
    }

    /// Handles a reader's report of the oldest page versions and snapshots that it needs.
    pub fn on_report(&mut self, reader: u64, horizons: RetentionHorizons, now_ms: u64) {
        if let Some(entry) = self.readers.get_mut(&reader) {
            let has_advanced = horizons.oldest_read_point > entry.retention_horizons.oldest_read_point;
            let last_progress_ms = if has_advanced { Some(now_ms) } else { entry.last_progress_ms };
            *entry = ReaderEntry { retention_horizons: horizons, last_report_ms: now_ms, last_progress_ms };
        }
    }

    /// Notes that `bytes` more bytes of records were streamed to the readers. `head` holds the retention horizons, such
    /// as the oldest read point, at the new end of the stream.
    pub fn on_streamed(&mut self, head: RetentionHorizons, bytes: u64) {
        if bytes > 0 {
            self.stream_byte_offsets_by_lsn.push_back((head.oldest_read_point, self.streamed_bytes));
        }
        (self.stream_end_horizons, self.streamed_bytes) = (head, self.streamed_bytes + bytes);
        self.stream_byte_offsets_by_lsn.drain(..self.stream_offset_index(self.horizons().oldest_read_point));
    }

    /// Notes what the nodes have reported about the log that the read floor holds.
    pub fn set_held_log(&mut self, held_log: HeldLog) {
        self.held_log = held_log;
    }

    /// The number of bytes of records sent to readers after `lsn`, which must be the current position of some reader.
    fn streamed_bytes_after(&self, lsn: Lsn) -> u64 {
        self.stream_byte_offsets_by_lsn
            .get(self.stream_offset_index(lsn))
            .map_or(0, |(_, before)| self.streamed_bytes - before)
    }

    fn stream_offset_index(&self, lsn: Lsn) -> usize {
        self.stream_byte_offsets_by_lsn.partition_point(|(mark, _)| *mark <= lsn)
    }

    /// The limit on the rate of bulk writes, imposed while readers are lagging but still making progress.
    pub fn pressure(&self, now_ms: u64) -> Option<Pressure> {
        let advancing = |entry: &&ReaderEntry| {
            entry.last_progress_ms.is_some_and(|at_ms| now_ms < at_ms + READER_PROGRESS_TIMEOUT_MS)
        };
        let advancing_readers = self.readers.values().filter(advancing);
        let slowest = advancing_readers.map(|entry| entry.retention_horizons.oldest_read_point).min()?;
        let of_memory = Pressure::from_reader_lag(self.streamed_bytes_after(slowest), self.max_lag_bytes);
        let of_log = Pressure::from_held_log(self.held_log.permille(slowest));
        Pressure::most_restrictive(of_memory.into_iter().chain(of_log))
    }

    /// The readers that have timed out or are too far behind. The page and row versions that they need are still
    /// retained until [`ReaderRegistry::remove`].
    pub fn readers_to_evict(&self, now_ms: u64) -> Vec<(u64, EvictionCause)> {
        let cause = |entry: &ReaderEntry| {
            let read_point = entry.retention_horizons.oldest_read_point;
            // A reader of the previous writer has no read point until it reports.
            if read_point > Lsn::ZERO && self.held_log.must_release(read_point) {
                Some(EvictionCause::HoldsLog)
            } else if self.streamed_bytes_after(read_point) > self.max_lag_bytes {
                Some(EvictionCause::HoldsMemory)
            } else {
                (now_ms > entry.last_report_ms + self.timeout_ms).then_some(EvictionCause::Silent)
            }
        };
        self.readers.iter().filter_map(|(reader, entry)| Some((*reader, cause(entry)?))).collect()
    }

    /// Evicts a reader. The reader gets no further records from this writer or any later writer.
    pub fn remove(&mut self, reader: u64) {
        self.evicted_reader_horizons.push_back(self.horizons());
        self.readers.remove(&reader);
    }

    /// Whether the caller must log another barrier record, which stops evicted readers. After logging it, the caller
    /// must call [`ReaderRegistry::on_barrier_logged`].
    pub fn take_eviction_barrier_request(&mut self) -> bool {
        let is_due = self.pending_barrier_count < self.evicted_reader_horizons.len();
        self.pending_barrier_count += usize::from(is_due);
        is_due
    }

    /// Reports that the oldest outstanding barrier record has been given its LSN. A barrier record is a log record that
    /// makes evicted readers stop.
    pub fn on_barrier_logged(&mut self) {
        self.evicted_reader_horizons.pop_front();
        self.pending_barrier_count = self.pending_barrier_count.saturating_sub(1);
    }

    /// Returns the oldest snapshots and page versions that vacuum must preserve for readers. An evicted reader counts
    /// until the barrier record that stops it is logged. The read floor need not wait for that record, because a read
    /// below the floor fails instead of returning wrong rows.
    pub fn vacuum_horizons(&self) -> RetentionHorizons {
        let held =
            self.evicted_reader_horizons.iter().filter(|_| !self.bugs.has(InjectedBug::VacuumBeforeBarrier));
        held.copied().fold(self.horizons(), RetentionHorizons::fieldwise_min)
    }

    /// The oldest page versions and snapshots that must be retained for the current read replicas and any that join
    /// later.
    pub fn horizons(&self) -> RetentionHorizons {
        let counted = self.readers.values().filter(|_| !self.bugs.has(InjectedBug::ReaderHorizonsIgnored));
        counted.fold(self.stream_end_horizons, |lowest, entry| lowest.fieldwise_min(entry.retention_horizons))
    }
}
