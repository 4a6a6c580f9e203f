//! One table of an online rewrite: its first copy, and the rounds that bring the copy up to date.
//!
//! After each of these steps the new storage holds the table as of one snapshot, with the versions that older snapshots
//! see. Every transaction ID in it has committed. So its unique keys are checked without waiting, and a duplicate is a
//! real one.

use super::rows::RowWork;
use crate::ddl::index_builds::catch_up::TableIndexes;
use crate::ddl::index_builds::index_build::as_tuple;
use crate::ddl::indexes::index_states::wait_for_lockers;
use crate::ddl::tables::rewrite::{forget_missing_values, rebuild_indexes};
use crate::ddl::tables::toast::drop_unneeded_toast_table;
use crate::vacuum::{PHASE_REBUILDING_INDEX, visit_rows_in_order};
use redoubt_access::compression::CompressionReuseGuard;
use redoubt_access::{
    ChangeTracker, CopiedVersions, Heap, HeapRewrite, RowVersionScan, TupleRef, VersionChange,
};
use redoubt_catalog::ddl::Ddl;
use redoubt_error::{PgError, PgResult, propagate_transient_error};
use redoubt_exec::{ExecContext, OpenTable, SessionInterface};
use redoubt_functions::Oid;
use redoubt_statement::modes::OnlineTableWork;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::transaction::Transaction;
use redoubt_txn::progress::ProgressParam;
use redoubt_txn::{LockMode, Xid};
use std::sync::Arc;
use std::time::Duration;

/// A table that is being copied or checked.
pub(super) struct OnlineTable {
    oid: Oid,
    tracker: ChangeTracker,
    /// The new storage, unless the rows are only checked.
    target: Option<OpenTable>,
    copies: CopiedVersions,
    copier: VersionCopier,
}

/// Applies one change of the old storage.
struct VersionCopier {
    rows: RowWork,
    indexes: TableIndexes,
    copy: Vec<u8>,
    live_rows: u64,
    dead_rows: u64,
    /// The last transaction that has ended a version which could not be copied.
    last_omitted: Option<Xid>,
}

impl OnlineTable {
    /// Starts to follow the table's changes, then copies or checks its rows, and builds the new indexes.
    pub(super) fn start(tx: Transaction<'_>, oid: Oid, work: OnlineTableWork) -> PgResult<Self> {
        let old = StatementScope::current(tx)?.open(oid)?;
        // Earlier writers have not marked the blocks that they changed.
        let tracker = ChangeTracker::start(old.heap.clone(), || {
            wait_for_lockers(tx, oid, LockMode::Share)?;
            tx.txn().latest_snapshot()
        })?;
        let scope = StatementScope::current(tx)?;
        let heap = work.needs_copy.then(|| scope.create_new_heap(oid)).transpose()?;
        let copier = VersionCopier {
            rows: RowWork::new(&scope, scope.relation(oid)?, &work)?,
            indexes: if work.needs_copy { TableIndexes::open(tx, oid)? } else { TableIndexes::none(oid) },
            copy: Vec::new(),
            live_rows: 0,
            dead_rows: 0,
            last_omitted: None,
        };
        drop(scope);
        let target = heap.clone().map(|heap| OpenTable { heap, ..old });
        let mut table = OnlineTable { oid, tracker, target, copies: CopiedVersions::default(), copier };
        match work.order {
            Some(_) => tx.run_as_table_owner(oid, || table.copy_rows(tx, work.order))?,
            None => tx.with_table_in_use(oid, || table.copy_rows(tx, None))?,
        }
        heap.map_or(Ok(()), |heap| table.switch_storage(tx, &heap))?;
        Ok(table)
    }

    fn copy_rows(&mut self, tx: Transaction<'_>, order: Option<Oid>) -> PgResult<()> {
        let Self { tracker, target, copies, copier, .. } = self;
        let (scope, old, txn) = (StatementScope::current(tx)?, tracker.heap(), tx.txn());
        let new_scan = || match target.is_some() {
            true => RowVersionScan::created_before_snapshot(old.clone(), txn, tracker.snapshot().clone()),
            false => RowVersionScan::visible_to_snapshot(old.clone(), txn, tracker.snapshot().clone()),
        };
        let mut rewrite = target.as_ref().map(|target| {
            HeapRewrite::new(&target.heap, txn, target.insert_options().with_append_only())
                .online(copies, old.horizon_of_others(txn))
        });
        let relation = copier.rows.relation.clone();
        scope.with_executor(|context| {
            visit_rows_in_order(&scope, &relation, order, &new_scan, &mut |row| {
                for (at, bytes) in row.versions.iter().enumerate() {
                    let (tid, version) = (row.version_tid(at), as_tuple(bytes)?);
                    let change = match row.is_live && at + 1 == row.versions.len() {
                        true => VersionChange::Live(tid, version),
                        false => VersionChange::Superseded(tid, version),
                    };
                    copier.apply(&scope, context, change, rewrite.as_mut())?;
                }
                Ok(())
            })
        })?;
        rewrite.map_or(Ok(()), HeapRewrite::finish)
    }

    /// Makes the copy the table's storage for this transaction, and builds the indexes on it.
    fn switch_storage(&mut self, tx: Transaction<'_>, heap: &Arc<Heap>) -> PgResult<()> {
        let scope = StatementScope::current(tx)?;
        let ddl = Ddl::new(scope.store(), &scope.search_path);
        ddl.switch_to_storage(self.oid, heap.rel_node())?;
        if self.copier.rows.converts() {
            forget_missing_values(&ddl, &self.copier.rows.relation)?;
        }
        ddl.update_relation_in_place(self.oid, |row| {
            (row.relpages, row.reltuples) = (heap.nblocks() as i32, self.copier.live_rows as f32);
        })?;
        tx.session_info.backend.progress.set(ProgressParam::CLUSTER_PHASE, PHASE_REBUILDING_INDEX);
        rebuild_indexes(tx, self.oid)?;
        drop_unneeded_toast_table(tx, self.oid)?;
        self.copier.indexes = TableIndexes::open(tx, self.oid)?;
        // The copies so far are in the indexes.
        self.copies.take_new_copies();
        Ok(())
    }

    /// Applies the changes that have committed since the last round.
    pub(super) fn catch_up(
        &mut self,
        tx: Transaction<'_>,
        tick: &mut dyn FnMut() -> PgResult<()>,
    ) -> PgResult<()> {
        let Self { tracker, target, copies, copier, .. } = self;
        let snapshot = tx.txn().latest_snapshot()?;
        if tracker.skip_to(&snapshot) {
            return Ok(());
        }
        let (scope, horizon) = (StatementScope::current(tx)?, tracker.heap().horizon_of_others(tx.txn()));
        let mut rewrite = target.as_ref().map(|target| {
            HeapRewrite::new(&target.heap, tx.txn(), target.insert_options().with_append_only())
                .online(copies, horizon.clone())
        });
        let _reuse = CompressionReuseGuard::begin();
        scope.with_executor(|context| {
            tracker.advance(snapshot, &horizon, tick, &mut |change| {
                copier.apply(&scope, context, change, rewrite.as_mut())
            })
        })?;
        rewrite.map_or(Ok(()), HeapRewrite::finish)?;
        // Only now has every version ended whose key a new one may have taken.
        copier.indexes.insert_entries(tx, &copies.take_new_copies(), tick)
    }

    pub(super) fn slow_writers(&self, delay: Duration) {
        self.tracker.slow_writers(delay);
    }

    /// Called under the table's lock, after the last round.
    pub(super) fn finish(self, tx: Transaction<'_>) -> PgResult<()> {
        let VersionCopier { rows, dead_rows, last_omitted, .. } = self.copier;
        if !self.tracker.is_complete() {
            let message =
                format!("table \"{}\" was changed under the lock of its rewrite", rows.relation.name);
            return Err(PgError::internal(message));
        }
        if self.target.is_some() {
            tx.record_vacuum((rows.relation.database, self.oid), None, dead_rows);
        }
        last_omitted.map_or(Ok(()), |xid| StatementScope::current(tx)?.record_omitted_version(self.oid, xid))
    }
}

impl VersionCopier {
    fn apply(
        &mut self,
        scope: &StatementScope<'_>,
        context: &ExecContext<'_>,
        change: VersionChange<'_>,
        rewrite: Option<&mut HeapRewrite<'_>>,
    ) -> PgResult<()> {
        let (tx, progress) = (scope.tx, &scope.tx.session_info.backend.progress);
        match (change, rewrite) {
            (VersionChange::Live(tid, version), rewrite) => {
                self.rows.apply(tx, context, (version, true), &mut self.copy)?;
                let Some(rewrite) = rewrite else { return Ok(()) };
                self.live_rows += 1;
                progress.add(ProgressParam::CLUSTER_HEAP_TUPLES_WRITTEN, 1);
                rewrite.insert_live(tid, version, &mut self.copy)
            }
            (_, None) => Ok(()),
            (VersionChange::Ended(tid, version), Some(rewrite)) => {
                self.dead_rows += 1;
                let counter = match version.ctid().is_valid() {
                    true => ProgressParam::REPACK_HEAP_TUPLES_UPDATED,
                    false => ProgressParam::REPACK_HEAP_TUPLES_DELETED,
                };
                progress.add(counter, 1);
                rewrite.end_version(tid, version)
            }
            (VersionChange::Superseded(tid, version), Some(rewrite)) => {
                // The plain statement would not read this version, so its values must not make the rewrite fail.
                if !self.try_convert(tx, context, version)? {
                    self.last_omitted = Some(scope.later_commit(self.last_omitted, version.xmax())?);
                    return Ok(());
                }
                self.dead_rows += 1;
                progress.add(ProgressParam::CLUSTER_HEAP_TUPLES_WRITTEN, 1);
                rewrite.insert(tid, version, &mut self.copy)
            }
        }
    }

    /// Builds the copy of a version that has ended. Returns false if its conversion or an index's expression fails.
    fn try_convert(
        &mut self,
        tx: Transaction<'_>,
        context: &ExecContext<'_>,
        version: TupleRef<'_>,
    ) -> PgResult<bool> {
        // A function that fails leaves state behind that only a rollback removes.
        tx.host.begin_subtransaction()?;
        let converted = self.rows.apply(tx, context, (version, false), &mut self.copy);
        let indexed = converted.and_then(|()| self.indexes.compute_keys(tx, as_tuple(&self.copy)?));
        match indexed {
            Ok(()) => tx.host.commit_subtransaction(),
            Err(_) => tx.host.abort_subtransaction(),
        }
        Ok(propagate_transient_error(indexed)?.is_ok())
    }
}
