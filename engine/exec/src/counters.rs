//! The counts of rows read and changed that the executor reports to the statistics system.

use crate::exec::Exec;
use redoubt_access::Heap;
use redoubt_buffer::{RelKey, RelNode, Relation, UsageCounter};
use redoubt_error::PgResult;
use redoubt_version::Behavior;
use rustc_hash::FxHashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The numbers of rows changed in one table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChangeCounts {
    /// The number of rows inserted.
    pub inserted: u64,
    /// The number of rows updated.
    pub updated: u64,
    /// The number of updates that needed no new index entries (HOT updates).
    pub hot_updated: u64,
    /// The number of updates whose new row version is on another page.
    pub new_page_updated: u64,
    /// The number of rows deleted.
    pub deleted: u64,
    /// The number of dead row versions that updates have pruned.
    pub pruned_versions: u64,
}

impl ChangeCounts {
    /// Returns the counts for this many inserted rows.
    pub fn for_inserts(inserted: u64) -> Self {
        ChangeCounts { inserted, ..Self::default() }
    }

    /// Returns the counts for this many deleted rows.
    pub fn for_deletes(deleted: u64) -> Self {
        ChangeCounts { deleted, ..Self::default() }
    }

    pub(crate) fn for_one_update(is_hot: bool, on_new_page: bool) -> Self {
        ChangeCounts {
            updated: 1,
            hot_updated: is_hot.into(),
            new_page_updated: on_new_page.into(),
            ..Self::default()
        }
    }

    /// Returns the net change in the table's row count.
    pub fn net_row_change(&self) -> i64 {
        self.inserted.cast_signed() - self.deleted.cast_signed()
    }
}

impl std::ops::AddAssign for ChangeCounts {
    fn add_assign(&mut self, more: ChangeCounts) {
        self.inserted += more.inserted;
        self.updated += more.updated;
        self.hot_updated += more.hot_updated;
        self.new_page_updated += more.new_page_updated;
        self.deleted += more.deleted;
        self.pruned_versions += more.pruned_versions;
    }
}

impl Exec<'_> {
    pub(crate) fn count_changes(&self, heap: &Heap, changes: ChangeCounts) {
        let changes = ChangeCounts { pruned_versions: heap.take_pruned_count().into(), ..changes };
        self.ctx.storage.session_interface.count_changes(heap.table_id().relation, changes);
    }
}

/// A transaction's scan counters for one table or index.
#[derive(Clone, Copy, Default)]
pub struct ScanCounts {
    /// The number of scans started.
    pub scan_count: u64,
    /// The number of rows returned by sequential scans, or of entries returned by index scans.
    pub tuples_returned: u64,
    /// The number of live rows fetched through an index.
    pub tuples_fetched: u64,
}

/// The counters of a transaction's finished scans, by relation file number. Each scan node keeps a reference to them,
/// because it has no execution context when it ends and has to add its counts.
#[derive(Clone, Default)]
pub struct TransactionScans(Arc<Mutex<FxHashMap<u32, ScanCounts>>>);

impl TransactionScans {
    /// Returns the counters for one table or index.
    pub fn for_storage(&self, storage: RelNode) -> ScanCounts {
        self.lock().get(&storage.0).copied().unwrap_or_default()
    }

    /// Clears all counters, but keeps allocated space for about `retained` relations.
    pub fn clear(&self, retained: usize) {
        let mut all = self.lock();
        all.clear();
        if all.capacity() > 2 * retained {
            all.shrink_to(retained);
        }
    }

    fn lock(&self) -> MutexGuard<'_, FxHashMap<u32, ScanCounts>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The statistics counters of one scan node. They are added to the relation's statistics only when the execution ends,
/// so that counting a row costs just a non-atomic addition.
#[derive(Default)]
pub(crate) struct NodeScanCounters {
    relation: Option<Arc<Relation>>,
    transaction_counts: Option<(TransactionScans, u32)>,
    pub scan_count: u64,
    pub tuples_returned: u64,
    pub tuples_fetched: u64,
}

impl NodeScanCounters {
    pub(crate) fn new(x: &Exec<'_>, storage: u32) -> PgResult<Self> {
        let relation = x.ctx.storage.engine.space().relation(RelKey::main(RelNode(storage)))?;
        let transaction_counts = Some((x.ctx.storage.session_interface.scan_counters(), storage));
        Ok(NodeScanCounters {
            relation,
            transaction_counts,
            scan_count: 0,
            tuples_returned: 0,
            tuples_fetched: 0,
        })
    }

    /// Adds the counts to the relation's and the transaction's statistics, and resets the counts to zero.
    pub(crate) fn flush(&mut self) {
        if self.scan_count | self.tuples_returned | self.tuples_fetched == 0 {
            return;
        }
        if let Some(relation) = &self.relation {
            relation.read_stats.record(UsageCounter::Scans, self.scan_count);
            if self.scan_count > 0 && Behavior::DetailedStatistics.is_enabled() {
                relation.read_stats.record_scan_time(redoubt_functions::timestamp::now_us());
            }
            relation.read_stats.record(UsageCounter::RowsReturned, self.tuples_returned);
            relation.read_stats.record(UsageCounter::RowsFetched, self.tuples_fetched);
        }
        if let Some((scans, storage)) = &self.transaction_counts {
            let mut all = scans.lock();
            let own = all.entry(*storage).or_default();
            own.scan_count += self.scan_count;
            own.tuples_returned += self.tuples_returned;
            own.tuples_fetched += self.tuples_fetched;
        }
        (self.scan_count, self.tuples_returned, self.tuples_fetched) = (0, 0, 0);
    }
}

impl Drop for NodeScanCounters {
    fn drop(&mut self) {
        self.flush();
    }
}
