//! Counting work where it is done.
//!
//! Each thread has running totals ([`Usage`]). A statement keeps its thread, so what a plan node, a statement or a session
//! has used is the difference of two readings. What is asked for by relation is also counted in [`Reads`].

use std::cell::Cell;
use std::ops::{AddAssign, Index, Sub};
use std::sync::atomic::Ordering;

use crate::striped::Striped;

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
/// Where [`Reads`] has the time of the last scan, behind the counts.
const LAST_SCAN: usize = BY_RELATION;

thread_local! {
    static TOTALS: Cell<[u64; COUNTS]> = const { Cell::new([0; COUNTS]) };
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

    /// Adds what this thread has counted since it read `before`.
    #[inline]
    pub fn add_since(&mut self, before: &Usage) {
        TOTALS.with(|totals| {
            for ((sum, total), before) in self.0.iter_mut().zip(totals.as_array_of_cells()).zip(&before.0) {
                *sum = sum.wrapping_add(total.get().wrapping_sub(*before));
            }
        });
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
pub struct Reads(Striped);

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
        self.0.parts(count as usize).sum()
    }

    /// Notes when a scan took place.
    #[inline]
    pub fn scanned_at(&self, time_us: i64) {
        self.0.own_part(LAST_SCAN).store(time_us.cast_unsigned(), Ordering::Relaxed);
    }

    /// The latest such time.
    pub fn last_scan_us(&self) -> Option<i64> {
        self.0.parts(LAST_SCAN).map(u64::cast_signed).max().filter(|time_us| *time_us != 0)
    }

    /// Takes over the numbers of other storage.
    pub fn copy_from(&self, other: &Reads) {
        (0..BY_RELATION).for_each(|index| self.0.set(index, other.0.parts(index).sum()));
        self.0.set(LAST_SCAN, other.last_scan_us().unwrap_or(0).cast_unsigned());
    }

    #[inline]
    fn add(&self, count: Count, amount: u64) {
        self.0.add(count as usize, amount);
    }
}
