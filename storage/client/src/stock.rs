//! Budgets that are reserved in advance, so that a small mini-transaction takes the writer's lock only to append.
//!
//! The budgets stay under that lock. An atomic counter says how many of them are unclaimed.

use std::sync::atomic::{AtomicUsize, Ordering};

use redoubt_protocol::Budget;

use crate::core::Writing;

/// How many are kept unclaimed.
const BUDGETS: usize = 32;
/// Each is enough to change a row or an index entry, or to commit.
const RECORDS: u32 = 4;
const BYTES: u32 = 16 << 10;

/// The counter.
#[derive(Default)]
pub(crate) struct Stock(AtomicUsize);

impl Stock {
    /// Whether the caller may take one of the budgets when it next has the lock.
    pub(crate) fn claim(&self, records: u32, bytes: u32) -> bool {
        records <= RECORDS
            && bytes <= BYTES
            && self.0.fetch_update(Ordering::AcqRel, Ordering::Acquire, |count| count.checked_sub(1)).is_ok()
    }

    /// Leave to append for who has no claim, unless too much is not durable yet or disks are full.
    pub(crate) fn reserve(&self, writing: &mut Writing, records: u32, bytes: u32) -> Option<Budget> {
        if !writing.disk_full.admits(writing.writer.unacked_bytes()) {
            return None;
        }
        writing.writer.reserve(records, bytes.into()).or_else(|| {
            self.release(writing);
            writing.writer.reserve(records, bytes.into())
        })
    }

    /// Reserves more once half are claimed, as far as the writer's limits and the disks allow.
    pub(crate) fn refill(&self, Writing { stocked, writer, disk_full, .. }: &mut Writing) {
        if self.0.load(Ordering::Acquire) <= BUDGETS / 2 && disk_full.admits_all() {
            let before = stocked.len();
            stocked.extend((0..BUDGETS / 2).map_while(|_| writer.reserve(RECORDS, BYTES.into())));
            self.0.fetch_add(stocked.len() - before, Ordering::AcqRel);
        }
    }

    /// Gives the unclaimed ones back: room is short, and each reservation has to be judged.
    pub(crate) fn release(&self, Writing { stocked, writer, .. }: &mut Writing) {
        let claimed = stocked.len() - self.0.swap(0, Ordering::AcqRel);
        stocked.drain(claimed..).for_each(|budget| writer.release(budget));
    }
}

/// What a reservation holds.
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
