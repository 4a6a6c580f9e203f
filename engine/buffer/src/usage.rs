//! Counting work where it is done.
//!
//! Each thread has running totals ([`Usage`]). A statement keeps its thread, so what a plan node, a statement or a session
//! has used is the difference of two readings. What is asked for by relation is also counted in [`Reads`].

use std::cell::Cell;
use std::ops::{AddAssign, Index, Sub};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// What is counted. The first five are also counted by relation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Count {
    /// Blocks found in the pool.
    BlocksHit,
    /// Blocks that came from storage or the file cache, counted at their first use.
    BlocksRead,
    /// Scans begun.
    Scans,
    /// Rows of sequential scans, and entries of index scans.
    Returned,
    /// Live rows that an index led to.
    Fetched,
    /// Rows inserted.
    Inserted,
    /// Rows updated.
    Updated,
    /// Rows deleted.
    Deleted,
    /// Redo records.
    RedoRecords,
    /// Bytes of their operations.
    RedoBytes,
    /// Temporary files made.
    TempFiles,
    /// Bytes read from them.
    TempReadBytes,
    /// Bytes written to them.
    TempWrittenBytes,
    /// Transactions committed.
    Commits,
    /// Transactions rolled back.
    Rollbacks,
    /// Statements that ended in a deadlock.
    Deadlocks,
    /// Sessions begun.
    Sessions,
    /// Sessions that an operator has ended.
    SessionsKilled,
    /// Sessions whose client went without a word.
    SessionsAbandoned,
    /// Sessions that another fatal error has ended.
    SessionsFatal,
    /// Sessions of a reader that were ended for a lock that the writer's commits need.
    LockConflicts,
    /// Those that were ended because their snapshot was too old.
    SnapshotConflicts,
    /// Time waiting for blocks from storage or the file cache.
    BlockReadUs,
    /// Time in statements.
    ActiveUs,
    /// Time between the statements of a transaction.
    IdleInTransactionUs,
    /// Time connected.
    SessionUs,
}

const COUNTS: usize = Count::SessionUs as usize + 1;
const BY_RELATION: usize = Count::Fetched as usize + 1;
/// Threads are spread over so many cache lines of a relation.
const STRIPES: usize = 8;

thread_local! {
    static TOTALS: Cell<[u64; COUNTS]> = const { Cell::new([0; COUNTS]) };
    static STRIPE: usize = {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        NEXT.fetch_add(1, Ordering::Relaxed) % STRIPES
    };
}

impl Count {
    /// Adds to this thread's total.
    #[inline]
    pub fn note(self, amount: u64) {
        TOTALS.with(|totals| totals.as_array_of_cells()[self as usize].update(|total| total + amount));
    }

    /// This thread's total.
    #[inline]
    pub fn so_far(self) -> u64 {
        TOTALS.with(|totals| totals.as_array_of_cells()[self as usize].get())
    }
}

/// A number for each [`Count`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage([u64; COUNTS]);

impl Usage {
    /// This thread's totals.
    #[inline]
    pub fn so_far() -> Usage {
        Usage(TOTALS.get())
    }

    /// Adds to this thread's totals what another has done for it.
    pub fn note(self) {
        let mut totals = Usage::so_far();
        totals += self;
        TOTALS.set(totals.0);
    }

    /// A count of bytes, in blocks.
    pub fn blocks(&self, bytes: Count) -> u64 {
        self[bytes].div_ceil(redoubt_page::PAGE_BYTES as u64)
    }
}

impl Index<Count> for Usage {
    type Output = u64;

    fn index(&self, count: Count) -> &u64 {
        &self.0[count as usize]
    }
}

impl Sub for Usage {
    type Output = Usage;

    #[inline]
    fn sub(self, earlier: Usage) -> Usage {
        Usage(std::array::from_fn(|at| self.0[at].saturating_sub(earlier.0[at])))
    }
}

impl AddAssign for Usage {
    #[inline]
    fn add_assign(&mut self, more: Usage) {
        self.0.iter_mut().zip(more.0).for_each(|(total, more)| *total = total.wrapping_add(more));
    }
}

/// How one relation has been read.
#[derive(Default)]
pub struct Reads([Stripe; STRIPES]);

/// The counts, then the time of the last scan.
#[derive(Default)]
#[repr(align(64))]
struct Stripe([AtomicU64; BY_RELATION + 1]);

impl Reads {
    /// Counts for the relation and for this thread.
    #[inline]
    pub fn note(&self, count: Count, amount: u64) {
        count.note(amount);
        self.add(count, amount);
    }

    /// Counts the block that `pin` pins, if it does: as read if the pool has noted a read meanwhile.
    #[inline]
    pub fn pinning<T, E>(&self, pin: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        let before = Count::BlocksRead.so_far();
        pin().inspect(|_| match Count::BlocksRead.so_far() == before {
            true => self.note(Count::BlocksHit, 1),
            false => self.add(Count::BlocksRead, 1),
        })
    }

    /// The total of all threads.
    pub fn total(&self, count: Count) -> u64 {
        self.0.iter().map(|stripe| stripe.0[count as usize].load(Ordering::Relaxed)).sum()
    }

    /// Notes when a scan took place.
    pub fn scanned_at(&self, time_us: i64) {
        self.0[STRIPE.with(|stripe| *stripe)].0[BY_RELATION]
            .store(time_us.cast_unsigned(), Ordering::Relaxed);
    }

    /// The latest such time.
    pub fn last_scan_us(&self) -> Option<i64> {
        self.0
            .iter()
            .map(|stripe| stripe.0[BY_RELATION].load(Ordering::Relaxed).cast_signed())
            .max()
            .filter(|time_us| *time_us != 0)
    }

    /// Takes over the numbers of other storage.
    pub fn copy_from(&self, other: &Reads) {
        for (own, other) in self.0.iter().zip(&other.0).flat_map(|(own, other)| own.0.iter().zip(&other.0)) {
            own.store(other.load(Ordering::Relaxed), Ordering::Relaxed);
        }
    }

    #[inline]
    fn add(&self, count: Count, amount: u64) {
        self.0[STRIPE.with(|stripe| *stripe)].0[count as usize].fetch_add(amount, Ordering::Relaxed);
    }
}
