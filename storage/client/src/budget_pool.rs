//! A pool of append budgets (reserved capacity for one mini-transaction each). They are reserved in advance, so that a
//! small mini-transaction takes the writer's lock only to append.
//!
//! The budgets themselves are protected by that lock. An atomic counter tracks how many are still available.

use std::sync::atomic::{AtomicUsize, Ordering};

use redoubt_protocol::AppendBudget;

use crate::core::WriteState;

/// The target number of available append budgets in the pool.
const POOL_SIZE: usize = 32;
/// The number of records that each pooled append budget (log capacity reserved for one mini-transaction) allows. It is
/// enough to change a row or an index entry, or to commit.
const POOLED_BUDGET_RECORDS: u32 = 4;
const POOLED_BUDGET_BYTES: u32 = 16 << 10;

/// A pool of log capacity that was reserved in advance. It counts the available budgets, each of which is enough to
/// append one mini-transaction.
#[derive(Default)]
pub(crate) struct AppendBudgetPool(AtomicUsize);

impl AppendBudgetPool {
    /// Tries to reserve an append budget (capacity for one mini-transaction) from the pool without locking. On success,
    /// the caller must take the budget from the pool when it next holds the writer's lock.
    pub(crate) fn try_reserve_pooled(&self, records: u32, bytes: u32) -> bool {
        records <= POOLED_BUDGET_RECORDS
            && bytes <= POOLED_BUDGET_BYTES
            && self.0.try_update(Ordering::AcqRel, Ordering::Acquire, |count| count.checked_sub(1)).is_ok()
    }

    /// Reserves log capacity for a mini-transaction directly from the writer, bypassing the pool of budgets reserved in
    /// advance. Returns `None` if too many records are not durable yet or the disks are full.
    pub(crate) fn reserve_unpooled(
        &self,
        writing: &mut WriteState,
        records: u32,
        bytes: u32,
    ) -> Option<AppendBudget> {
        if !writing.disk_full.allows_append(writing.writer.unacked_bytes()) {
            return None;
        }
        writing.writer.reserve_append_budget(records, bytes.into()).or_else(|| {
            self.release_unused_budgets(writing);
            writing.writer.reserve_append_budget(records, bytes.into())
        })
    }

    /// Refills the pool once half of its append budgets (log capacity for one mini-transaction each) are used, unless
    /// the writer's limits or low disk space prevent that.
    pub(crate) fn refill(
        &self,
        WriteState { reserved_append_budgets: pooled_budgets, writer, disk_full, .. }: &mut WriteState,
    ) {
        if self.0.load(Ordering::Acquire) <= POOL_SIZE / 2 && disk_full.allows_all_appends() {
            let before = pooled_budgets.len();
            pooled_budgets.extend((0..POOL_SIZE / 2).map_while(|_| {
                writer.reserve_append_budget(POOLED_BUDGET_RECORDS, POOLED_BUDGET_BYTES.into())
            }));
            self.0.fetch_add(pooled_budgets.len() - before, Ordering::AcqRel);
        }
    }

    /// Gives the pool's unused append budgets (log capacity for one mini-transaction each) back to the writer. Used
    /// when capacity is low, so that every reservation is checked individually.
    pub(crate) fn release_unused_budgets(
        &self,
        WriteState { reserved_append_budgets: pooled_budgets, writer, .. }: &mut WriteState,
    ) {
        let claimed = pooled_budgets.len() - self.0.swap(0, Ordering::AcqRel);
        pooled_budgets.drain(claimed..).for_each(|budget| writer.release_unused_budget(budget));
    }
}

/// Where the log capacity for one append comes from: it was either reserved just for this append, or claimed from the
/// pool of budgets reserved in advance.
#[derive(Debug)]
pub(crate) enum ReservedBudget {
    Unpooled(AppendBudget),
    Pooled,
}

impl ReservedBudget {
    #[inline]
    pub(crate) fn into_budget(self, writing: &mut WriteState) -> AppendBudget {
        match self {
            Self::Unpooled(budget) => budget,
            Self::Pooled => writing.reserved_append_budgets.pop().expect("there is a budget for each claim"),
        }
    }
}
