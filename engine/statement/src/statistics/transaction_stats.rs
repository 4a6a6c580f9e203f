//! Counts the rows that a transaction has changed. Whether they are live or dead is known only when it ends.

use super::counters::TableKey;
use crate::transaction::Transaction;
use redoubt_buffer::UsageCounter;
use redoubt_exec::ChangeCounts;
use redoubt_functions::Oid;
use redoubt_txn::RowCounts;
use rustc_hash::FxHashMap;
use std::time::Duration;

/// The statistics that a session's current transaction has accumulated.
#[derive(Default)]
pub struct TransactionStats {
    /// Whether the session is an autovacuum worker.
    pub is_autovacuum: bool,
    /// The stack of running functions that `track_functions` covers, each with the time spent in the tracked functions
    /// that it has called.
    pub(super) call_stack: Vec<(Oid, Duration)>,
    /// This transaction's call statistics for tracked functions.
    pub function_calls: FxHashMap<Oid, super::calls::FunctionCallStats>,
    /// The transaction's scan statistics, including those of aborted subtransactions.
    pub scan_stats: redoubt_exec::TransactionScans,
    /// The changes per table: first for the transaction, then for each open subtransaction.
    changes_by_level: Vec<FxHashMap<Oid, TableChanges>>,
}

#[derive(Clone, Copy, Default)]
struct TableChanges {
    changes: ChangeCounts,
    /// The row changes made before the first TRUNCATE. They are counted if the TRUNCATE is rolled back.
    counts_before_truncate: Option<ChangeCounts>,
    /// Whether the table is a shared catalog, whose counters belong to no database.
    is_shared: bool,
    /// Whether the rows are those of a catalog or of TOAST storage, which the instance's totals leave out.
    is_internal: bool,
}

impl TableChanges {
    fn record_truncate(&mut self) {
        self.counts_before_truncate.get_or_insert(std::mem::take(&mut self.changes));
    }
}

impl TransactionStats {
    fn table_changes_at_level(&mut self, level: usize, table: Oid) -> &mut TableChanges {
        if self.changes_by_level.len() <= level {
            self.changes_by_level.resize_with(level + 1, FxHashMap::default);
        }
        self.changes_by_level[level].entry(table).or_default()
    }

    /// Returns the transaction's changes to a table so far.
    pub fn table_changes(&self, table: Oid) -> ChangeCounts {
        let mut all = ChangeCounts::default();
        self.changes_by_level
            .iter()
            .filter_map(|level| level.get(&table))
            .for_each(|entry| all += entry.changes);
        all
    }

    /// Merges the row change counts of the committed subtransactions at this depth and deeper into their parent's.
    pub fn merge_into_parent(&mut self, depth: usize) {
        while self.changes_by_level.len() > depth.max(1) {
            for (table, inner) in self.changes_by_level.pop().unwrap_or_default() {
                let outer = self.table_changes_at_level(self.changes_by_level.len() - 1, table);
                if inner.counts_before_truncate.is_some() {
                    outer.record_truncate();
                }
                outer.changes += inner.changes;
                outer.is_shared |= inner.is_shared;
                outer.is_internal |= inner.is_internal;
            }
        }
    }
}

impl Transaction<'_> {
    /// Counts changed rows of a table.
    pub fn count_changes(self, table: Oid, changes: ChangeCounts) {
        self.state
            .transaction_stats
            .borrow_mut()
            .table_changes_at_level(self.subtransaction_depth(), table)
            .changes += changes;
    }

    /// Takes over the counts of changed catalog and TOAST rows, as changes of the subtransaction at `depth`.
    pub fn collect_row_counts(self, depth: usize) {
        for (table, rows) in self.session_info.backend.take_row_counts() {
            let is_shared = table.database == 0;
            // CREATE DATABASE changes a few rows in the new database.
            if is_shared || table.database == self.session_info.database {
                let mut ledger = self.state.transaction_stats.borrow_mut();
                let entry = ledger.table_changes_at_level(depth, table.relation);
                let RowCounts { inserted, updated, deleted } = rows;
                entry.changes += ChangeCounts { inserted, updated, deleted, ..ChangeCounts::default() };
                entry.is_shared |= is_shared;
                entry.is_internal = true;
            }
        }
    }

    /// Records that a table has been truncated.
    pub fn count_truncate(self, table: Oid) {
        self.collect_row_counts(self.subtransaction_depth());
        self.state
            .transaction_stats
            .borrow_mut()
            .table_changes_at_level(self.subtransaction_depth(), table)
            .record_truncate();
    }

    /// Adds the changes of an ended transaction (depth 0), or of an aborted subtransaction, to the shared counters.
    pub fn publish_changes(self, depth: usize, is_committed: bool) {
        /// The map of change counts by table is reused by the next transaction. This is the capacity that it may keep.
        const MAX_RETAINED_MAP_CAPACITY: usize = 14;
        self.collect_row_counts(depth);
        let mut ledger = self.state.transaction_stats.borrow_mut();
        ledger.merge_into_parent(depth + 1);
        if depth == 0 {
            ledger.function_calls.clear();
            ledger.scan_stats.clear(MAX_RETAINED_MAP_CAPACITY);
        }
        let Some(level) = ledger.changes_by_level.get_mut(depth).filter(|level| !level.is_empty()) else {
            return;
        };
        for (table, entry) in level.drain() {
            let changes = entry.counts_before_truncate.filter(|_| !is_committed).unwrap_or(entry.changes);
            if !entry.is_internal {
                UsageCounter::RowsInserted.record(changes.inserted);
                UsageCounter::RowsUpdated.record(changes.updated);
                UsageCounter::RowsDeleted.record(changes.deleted);
            }
            let database = if entry.is_shared { 0 } else { self.session_info.database };
            self.session_info.shared.table_counters.update_activity((database, table), |counted| {
                if is_committed && entry.counts_before_truncate.is_some() {
                    (counted.live_rows, counted.dead_rows, counted.inserted_since_vacuum) = (0, 0, 0);
                }
                counted.total_changes += changes;
                counted.inserted_since_vacuum += changes.inserted;
                counted.dead_rows +=
                    changes.updated + if is_committed { changes.deleted } else { changes.inserted };
                counted.dead_rows = counted.dead_rows.saturating_sub(changes.pruned_versions);
                if is_committed {
                    counted.live_rows += changes.net_row_change();
                    counted.changed_since_analyze += changes.inserted + changes.updated + changes.deleted;
                }
            });
        }
        level.shrink_to(MAX_RETAINED_MAP_CAPACITY);
    }

    /// Records a vacuum. `dead` is the number of dead rows that it left, and `live` holds the number of live rows and
    /// the vacuum's duration. A vacuum that rewrote the table passes `None` for `live` and is not counted as a run.
    pub fn record_vacuum(self, table: TableKey, live: Option<(f64, Duration)>, dead: u64) {
        self.session_info.shared.table_counters.update_activity(table, |counted| {
            (counted.dead_rows, counted.inserted_since_vacuum) = (dead, 0);
            if let Some((live, spent)) = live {
                counted.live_rows = live as i64;
                counted.manual_and_auto_vacuums
                    [usize::from(self.state.transaction_stats.borrow().is_autovacuum)]
                .record_run(spent);
            }
        });
    }

    /// Records an ANALYZE that found `rows` rows. That count includes this transaction's changes, which are not yet in
    /// the shared counters.
    pub fn count_analyze(self, table: TableKey, rows: f64, spent: Duration) {
        let ledger = self.state.transaction_stats.borrow();
        self.session_info.shared.table_counters.update_activity(table, |counted| {
            (counted.live_rows, counted.changed_since_analyze) =
                (rows as i64 - ledger.table_changes(table.1).net_row_change(), 0);
            counted.manual_and_auto_analyzes[usize::from(ledger.is_autovacuum)].record_run(spent);
        });
    }
}
