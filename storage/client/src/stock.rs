//! A pool of append budgets that are reserved in advance, so that a small mini-transaction takes the writer's lock only
//! to append.
//!
//! The budgets themselves are protected by that lock. An atomic counter tracks how many are still available.

use std::sync::atomic::{AtomicUsize, Ordering};

use redoubt_protocol::Budget;

use crate::core::Writing;

/// The target number of available budgets in the pool.
const BUDGETS: usize = 32;
/// The size of each budget, which is enough to change a row or an index entry, or to commit.
const RECORDS: u32 = 4;
const BYTES: u32 = 16 << 10;

/// The number of pooled budgets that are still available.
#[derive(Default)]
pub(crate) struct Stock(AtomicUsize);

impl Stock {
    /// Tries to reserve a pooled budget without locking. On success, the caller takes the budget when it next holds the
    /// lock.
    pub(crate) fn claim(&self, records: u32, bytes: u32) -> bool {
        records <= RECORDS
            && bytes <= BYTES
            && self.0.fetch_update(Ordering::AcqRel, Ordering::Acquire, |count| count.checked_sub(1)).is_ok()
    }

    /// Reserves a budget outside the pool. Returns `None` if too many records are not durable yet or the disks are
    /// full.
    pub(crate) fn reserve(&self, writing: &mut Writing, records: u32, bytes: u32) -> Option<Budget> {
        if !writing.disk_full.admits(writing.writer.unacked_bytes()) {
            return None;
        }
        writing.writer.reserve(records, bytes.into()).or_else(|| {
            self.release(writing);
            writing.writer.reserve(records, bytes.into())
        })
    }

    /// Refills the pool once half of it is used, as far as the writer's limits and the disks allow.
    pub(crate) fn refill(&self, Writing { stocked, writer, disk_full, .. }: &mut Writing) {
        if self.0.load(Ordering::Acquire) <= BUDGETS / 2 && disk_full.admits_all() {
            let before = stocked.len();
            stocked.extend((0..BUDGETS / 2).map_while(|_| writer.reserve(RECORDS, BYTES.into())));
            self.0.fetch_add(stocked.len() - before, Ordering::AcqRel);
        }
    }

    /// Returns the available budgets to the writer. Used when capacity is low, so that every reservation is checked
    /// individually.
    pub(crate) fn release(&self, Writing { stocked, writer, .. }: &mut Writing) {
        let claimed = stocked.len() - self.0.swap(0, Ordering::AcqRel);
        stocked.drain(claimed..).for_each(|budget| writer.release(budget));
    }
}

/// The budget behind a reservation: its own, or one from the pool.
#[derive(Debug)]
pub(crate) enum Reserved {
    Own(Budget),
    Claim,
}

impl Reserved {
    #[inline]
    pub(crate) fn into_budget(self, writing: &mut Writing) -> Budget {
        match self {
            Self::Own(budget) => budget,
            Self::Claim => writing.stocked.pop().expect("there is a budget for each claim"),
        }
    }
}
