//! Resource usage counters.
//!
//! Each thread has running totals ([`Usage`]). A statement stays on one thread, so the usage of a plan node, a
//! statement or a session is the difference of two readings. Per-relation statistics are also counted in
//! [`RelationReadStats`].

use std::cell::Cell;
use std::ops::{AddAssign, Index, Sub};
use std::sync::atomic::Ordering;

use crate::striped::StripedCounters;

/// A resource usage counter. The first five variants are also counted per relation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UsageCounter {
    /// Blocks found in the pool.
    BlocksHit,
    /// Blocks that came from storage or the file cache, counted at their first use.
    BlocksRead,
    /// Scans started.
    Scans,
    /// Rows returned by sequential scans, and entries returned by index scans.
    RowsReturned,
    /// Live rows fetched through an index.
    RowsFetched,
    /// Rows inserted.
    RowsInserted,
    /// Rows updated.
    RowsUpdated,
    /// Rows deleted.
    RowsDeleted,
    /// The number of redo records written.
    RedoRecords,
    /// Bytes of operations in redo records.
    RedoBytes,
    /// Temporary files created.
    TempFiles,
    /// Bytes read from temporary files.
    TempReadBytes,
    /// Bytes written to temporary files.
    TempWrittenBytes,
    /// Transactions committed.
    Commits,
    /// Transactions rolled back.
    Rollbacks,
    /// Statements that ended in a deadlock.
    Deadlocks,
    /// Sessions started.
    Sessions,
    /// Sessions terminated by an operator.
    SessionsKilled,
    /// Sessions whose client connection was lost.
    SessionsAbandoned,
    /// Sessions ended by any other fatal error.
    SessionsFatal,
    /// Sessions on a reader that were terminated because they held a lock needed to replay the writer's commits.
    LockConflicts,
    /// Sessions on a reader that were terminated because their snapshot was too old.
    SnapshotConflicts,
    /// Time waiting for blocks from storage or the file cache.
    BlockReadUs,
    /// The time spent executing statements.
    StatementTimeUs,
    /// The time spent idle between the statements of a transaction.
    IdleInTransactionUs,
    /// The time for which sessions were connected.
    SessionUs,
}

const NUM_COUNTERS: usize = UsageCounter::SessionUs as usize + 1;
const NUM_RELATION_COUNTERS: usize = UsageCounter::RowsFetched as usize + 1;
/// The index at which [`RelationReadStats`] stores the time of the last scan, after the counters.
const LAST_SCAN_TIME_INDEX: usize = NUM_RELATION_COUNTERS;

thread_local! {
    static THREAD_TOTALS: Cell<[u64; NUM_COUNTERS]> = const { Cell::new([0; NUM_COUNTERS]) };
}

impl UsageCounter {
    /// Adds to this thread's total.
    #[inline]
    pub fn record(self, amount: u64) {
        THREAD_TOTALS.with(|totals| totals.as_array_of_cells()[self as usize].update(|total| total + amount));
    }

    /// This thread's total.
    #[inline]
    pub fn thread_total(self) -> u64 {
        THREAD_TOTALS.with(|totals| totals.as_array_of_cells()[self as usize].get())
    }
}

/// A value for each [`UsageCounter`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage([u64; NUM_COUNTERS]);

impl Usage {
    /// This thread's totals.
    #[inline]
    pub fn thread_totals() -> Usage {
        Usage(THREAD_TOTALS.get())
    }

    /// Adds this usage to the current thread's totals, for work that another thread did on its behalf.
    pub fn add_to_thread_totals(self) {
        let mut totals = Usage::thread_totals();
        totals += self;
        THREAD_TOTALS.set(totals.0);
    }

    /// Adds what this thread has counted since it read `before`.
    #[inline]
    pub fn add_thread_delta(&mut self, before: &Usage) {
        THREAD_TOTALS.with(|totals| {
            for ((sum, total), before) in self.0.iter_mut().zip(totals.as_array_of_cells()).zip(&before.0) {
                *sum = sum.wrapping_add(total.get().wrapping_sub(*before));
            }
        });
    }

    /// Returns the value of a byte counter, converted to blocks.
    pub fn bytes_as_blocks(&self, bytes: UsageCounter) -> u64 {
        self[bytes].div_ceil(redoubt_page::PAGE_BYTES as u64)
    }
}

impl Index<UsageCounter> for Usage {
    type Output = u64;

    fn index(&self, count: UsageCounter) -> &u64 {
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

/// The read statistics of one relation.
#[derive(Default)]
pub struct RelationReadStats(StripedCounters);

impl RelationReadStats {
    /// Adds to both the relation's counter and this thread's total.
    #[inline]
    pub fn record(&self, count: UsageCounter, amount: u64) {
        count.record(amount);
        self.add_to_relation_counter(count, amount);
    }

    /// Runs `pin` and, if it succeeds, counts the block: as a read if the pool recorded a read meanwhile, otherwise as
    /// a hit.
    #[inline]
    pub fn count_block_hit_or_read<T, E>(&self, pin: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        let before = UsageCounter::BlocksRead.thread_total();
        pin().inspect(|_| match UsageCounter::BlocksRead.thread_total() == before {
            true => self.record(UsageCounter::BlocksHit, 1),
            false => self.add_to_relation_counter(UsageCounter::BlocksRead, 1),
        })
    }

    /// Returns a counter's total over all threads.
    pub fn total(&self, count: UsageCounter) -> u64 {
        self.0.stripe_values(count as usize).sum()
    }

    /// Records the time of a scan.
    #[inline]
    pub fn record_scan_time(&self, time_us: i64) {
        self.0.thread_counter(LAST_SCAN_TIME_INDEX).store(time_us.cast_unsigned(), Ordering::Relaxed);
    }

    /// Returns the time of the latest scan.
    pub fn last_scan_at_us(&self) -> Option<i64> {
        self.0.stripe_values(LAST_SCAN_TIME_INDEX).map(u64::cast_signed).max().filter(|time_us| *time_us != 0)
    }

    /// Replaces these statistics with those of `other`.
    pub fn copy_from(&self, other: &RelationReadStats) {
        (0..NUM_RELATION_COUNTERS).for_each(|index| self.0.set(index, other.0.stripe_values(index).sum()));
        self.0.set(LAST_SCAN_TIME_INDEX, other.last_scan_at_us().unwrap_or(0).cast_unsigned());
    }

    #[inline]
    fn add_to_relation_counter(&self, count: UsageCounter, amount: u64) {
        self.0.add(count as usize, amount);
    }
}
