//! The writer's list of its readers: what they still need, and when one is given up.
//!
//! A *barrier* is a record that a reader may pass only in the stream of the writer that logged it. So a reader that was given up
//! cannot go on under a later writer, whatever the routers and the metadata store remember.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use redoubt_page::Lsn;

use crate::planted::{Bugs, Planted};
use crate::throttle::Pressure;

/// A reader that has applied nothing for so long slows writers no more.
const PROGRESS_MS: u64 = 1000;

/// The oldest things that an instance may still ask for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Floors {
    /// No page is read as of an earlier position. Holds the nodes' log.
    pub read_point: Lsn,
    /// No snapshot is older. With `xmin`, holds vacuum.
    pub snapshot: Lsn,
    /// Every transaction below is settled for every snapshot.
    pub xmin: u64,
}

impl Floors {
    /// What both need.
    pub fn lowest(self, other: Self) -> Self {
        Self {
            read_point: self.read_point.min(other.read_point),
            snapshot: self.snapshot.min(other.snapshot),
            xmin: self.xmin.min(other.xmin),
        }
    }
}

#[derive(Debug)]
struct Entry {
    floors: Floors,
    heard_ms: u64,
    /// When its read point last rose.
    advanced_ms: Option<u64>,
}

/// See the module. Readers are named by a number that each start of a process draws anew.
#[derive(Debug)]
pub struct Roster {
    timeout_ms: u64,
    max_lag_bytes: u64,
    /// The end of the stream: where the next reader will begin.
    head: Floors,
    streamed_bytes: u64,
    /// Positions that some reader has not passed, with the bytes streamed before them.
    marks: VecDeque<(Lsn, u64)>,
    readers: BTreeMap<u64, Entry>,
    /// For each barrier that is not in the log yet, the floors that hold vacuum until it is.
    unlogged_barriers: VecDeque<Floors>,
    /// How many of them the driver has been asked for.
    requested_barriers: usize,
    bugs: Bugs,
}

impl Roster {
    /// No readers, and a stream that begins at `head`.
    pub fn new(head: Floors, timeout_ms: u64, max_lag_bytes: u64) -> Self {
        let (marks, readers, bugs) = Default::default();
        // For readers that this writer is not told of.
        let unlogged_barriers = [Floors::default()].into();
        Self {
            timeout_ms,
            max_lag_bytes,
            head,
            streamed_bytes: 0,
            marks,
            readers,
            unlogged_barriers,
            requested_barriers: 0,
            bugs,
        }
    }

    /// Plants a wrong variant, for the tests that must notice it.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub fn plant(&mut self, planted: Planted) {
        self.bugs = Bugs::planted(planted);
        if self.bugs.has(Planted::NoBarrierAtStart) {
            self.unlogged_barriers.clear();
        }
    }

    /// A new reader begins at the end of the stream.
    pub fn attach(&mut self, reader: u64, now_ms: u64) {
        self.readers.insert(reader, Entry { floors: self.head, heard_ms: now_ms, advanced_ms: None });
    }

    /// A reader of the writer before may need anything, until it reports.
    pub fn inherit(&mut self, reader: u64, now_ms: u64) {
        self.readers.insert(reader, Entry { floors: Floors::default(), heard_ms: now_ms, advanced_ms: None });
    }

    /// Whether a reader's floors count.
    pub fn contains(&self, reader: u64) -> bool {
        self.readers.contains_key(&reader)
    }

    /// Silence until now is not held against anybody.
    pub fn excuse(&mut self, now_ms: u64) {
        self.readers.values_mut().for_each(|entry| entry.heard_ms = now_ms);
    }

    /// A reader says what it needs.
    pub fn on_report(&mut self, reader: u64, floors: Floors, now_ms: u64) {
        if let Some(entry) = self.readers.get_mut(&reader) {
            let has_advanced = floors.read_point > entry.floors.read_point;
            let advanced_ms = if has_advanced { Some(now_ms) } else { entry.advanced_ms };
            *entry = Entry { floors, heard_ms: now_ms, advanced_ms };
        }
    }

    /// The stream has grown by so many bytes of records.
    pub fn on_streamed(&mut self, head: Floors, bytes: u64) {
        if bytes > 0 {
            self.marks.push_back((head.read_point, self.streamed_bytes));
        }
        (self.head, self.streamed_bytes) = (head, self.streamed_bytes + bytes);
        self.marks.drain(..self.marks_up_to(self.floors().read_point));
    }

    /// Bytes of records above a position that some reader is at.
    fn bytes_above(&self, lsn: Lsn) -> u64 {
        self.marks.get(self.marks_up_to(lsn)).map_or(0, |(_, before)| self.streamed_bytes - before)
    }

    fn marks_up_to(&self, lsn: Lsn) -> usize {
        self.marks.partition_point(|(mark, _)| *mark <= lsn)
    }

    /// How much the readers that are behind, and still make progress, slow heavy sessions.
    pub fn pressure(&self, now_ms: u64) -> Option<Pressure> {
        let advancing = |entry: &&Entry| entry.advanced_ms.is_some_and(|at_ms| now_ms < at_ms + PROGRESS_MS);
        let lags =
            self.readers.values().filter(advancing).map(|entry| self.bytes_above(entry.floors.read_point));
        Pressure::of_reader(lags.max()?, self.max_lag_bytes)
    }

    /// Readers that are silent or too far behind. They count until [`Roster::remove`].
    pub fn overdue(&self, now_ms: u64) -> Vec<u64> {
        let is_overdue = |entry: &Entry| {
            now_ms > entry.heard_ms + self.timeout_ms
                || self.bytes_above(entry.floors.read_point) > self.max_lag_bytes
        };
        self.readers.iter().filter(|(_, entry)| is_overdue(entry)).map(|(reader, _)| *reader).collect()
    }

    /// A reader gets no further record, from this writer or a later one.
    pub fn remove(&mut self, reader: u64) {
        self.unlogged_barriers.push_back(self.floors());
        self.readers.remove(&reader);
    }

    /// Whether the driver has to log one more barrier, and then call [`Roster::on_barrier_logged`].
    pub fn poll_barrier(&mut self) -> bool {
        let is_due = self.requested_barriers < self.unlogged_barriers.len();
        self.requested_barriers += usize::from(is_due);
        is_due
    }

    /// The oldest barrier that was asked for has its LSN.
    pub fn on_barrier_logged(&mut self) {
        self.unlogged_barriers.pop_front();
        self.requested_barriers = self.requested_barriers.saturating_sub(1);
    }

    /// What vacuum must keep. The nodes' log need not wait for a barrier, because a read below the floor fails.
    pub fn vacuum_floors(&self) -> Floors {
        let held = self.unlogged_barriers.iter().filter(|_| !self.bugs.has(Planted::VacuumBeforeBarrier));
        held.copied().fold(self.floors(), Floors::lowest)
    }

    /// What must be kept for the readers, present and to come.
    pub fn floors(&self) -> Floors {
        let counted = self.readers.values().filter(|_| !self.bugs.has(Planted::FloorForgotten));
        counted.fold(self.head, |lowest, entry| lowest.lowest(entry.floors))
    }
}
