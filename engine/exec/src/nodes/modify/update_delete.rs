//! Updates and deletes rows, including the READ COMMITTED handling of rows that were changed concurrently.

use super::index_entries::RowOrigin;
use super::merge::MergeFailure;
use super::{
    ModifyTableState, TargetTable, index_entries, modify_table_plan, set_returning_system_columns,
    set_system_columns_from_tuple, target_tid,
};
use crate::RowTids;
use crate::counters::ChangeCounts;
use crate::exec::Exec;
use crate::recheck::RecheckRow;
use crate::referential::{RowChangeKind, logs_changed_rows, record_row_change};
use crate::table::TableReader;
use redoubt_access::{FetchBuf, Heap, MaybeToastedTuple, RowLockQueueEntry, Tid, TmResult, UpdateOptions};
use redoubt_analyze::query::{CheckedRow, CommandType};
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use redoubt_plan::Slot;
use redoubt_plan::metadata::TriggerEvent;
use redoubt_plan::modify::ModifyTable;
use redoubt_plan::slot::RowSlots;
use redoubt_txn::{CommandId, Isolation, LockWait, RowLockMode};

/// Decoding a row of up to this size costs less than keeping track of its unread values.
const SHORT_ROW_BYTES: usize = 128;

/// What to do with a row that could not be changed.
enum UpdateFailureAction {
    /// Leave the row unchanged.
    Skip,
    /// Retry the change with this version of the row, whose values are now in the slots.
    Retry(Tid),
}

impl ModifyTableState {
    /// Updates the child's current row.
    pub(super) fn update<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut TargetTable,
    ) -> PgResult<bool> {
        let mut tid = target_tid(x, node)?;
        loop {
            match self.lock_for_triggers(x, node, target, tid, TriggerEvent::Update)? {
                None => {}
                Some(UpdateFailureAction::Skip) => return Ok(false),
                Some(UpdateFailureAction::Retry(newer)) => {
                    tid = newer;
                    continue;
                }
            }
            self.fetch_old_row(x, node, target, tid)?;
            if !self.build_updated_row(x, node, target, tid)? {
                return Ok(false);
            }
            if node.root_write_info.is_some() && !x.belongs_to_partition(node)? {
                match self.delete_for_cross_partition_update(x, node, target, tid)? {
                    None => return Ok(true),
                    Some(UpdateFailureAction::Skip) => return Ok(false),
                    Some(UpdateFailureAction::Retry(newer)) => tid = newer,
                }
                continue;
            }
            let options = form_updated_tuple(
                x,
                node,
                &target.table,
                target.old_tuple_buf.tuple(),
                &mut target.tuple_buf,
            )?;
            let origin = RowOrigin::Update { key_changed: options.key_changed };
            let heap = &target.table.table.heap;
            let mut queue =
                RowLockQueueEntry::following_updates(heap, x.ctx.storage.txn, tid, options.lock_mode());
            let updated =
                heap.update_with_queue_entry(&mut queue, &mut target.tuple_buf, options, LockWait::Block)?;
            if updated.result == TmResult::Ok {
                drop(queue);
                check_crosscheck_snapshot(x, heap, tid)?;
                x.count_changes(
                    heap,
                    ChangeCounts::for_one_update(updated.is_hot, updated.tid.block != tid.block),
                );
                if !updated.is_hot {
                    index_entries::insert_index_entries(
                        x,
                        node,
                        target,
                        RowTids { old: tid, new: updated.tid },
                        origin,
                    )?;
                }
                let old_xmin = target.old_tuple_buf.tuple().mvcc_header().xmin;
                record_row_change(
                    x,
                    node,
                    RowChangeKind::Updated { tid: updated.tid, old_tid: tid, old_xmin },
                )?;
                set_returning_system_columns(x, node, updated.tid, &target.tuple_buf)?;
                return Ok(true);
            }
            match self.handle_concurrent_modification(x, node, heap, queue, updated.result)? {
                UpdateFailureAction::Skip => return Ok(false),
                UpdateFailureAction::Retry(newer) => tid = newer,
            }
        }
    }

    /// Deletes a row that an update moves to another partition. Returns `None` if the row was deleted. Otherwise
    /// returns how to proceed, such as retrying with a newer version.
    fn delete_for_cross_partition_update<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut TargetTable,
        tid: Tid,
    ) -> PgResult<Option<UpdateFailureAction>> {
        if let Some(action) = self.lock_for_triggers(x, node, target, tid, TriggerEvent::Delete)? {
            return Ok(Some(action));
        }
        if !x.fire_before_row(node, TriggerEvent::Delete, tid)? {
            return Ok(Some(UpdateFailureAction::Skip));
        }
        let heap = &target.table.table.heap;
        let mut queue =
            RowLockQueueEntry::following_updates(heap, x.ctx.storage.txn, tid, RowLockMode::Update);
        let result = heap.delete_for_partition_move(&mut queue, LockWait::Block)?;
        if result == TmResult::Ok {
            check_crosscheck_snapshot(x, heap, tid)?;
            x.count_changes(heap, ChangeCounts::for_deletes(1));
            x.is_cross_partition_update = true;
            record_row_change(x, node, RowChangeKind::MovedToOtherPartition(tid))?;
            return Ok(None);
        }
        self.handle_concurrent_modification(x, node, heap, queue, result).map(Some)
    }

    /// Deletes the child's current row.
    pub(super) fn delete<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut TargetTable,
    ) -> PgResult<bool> {
        let tid = target_tid(x, node)?;
        self.delete_row(x, node, target, tid)
    }

    /// Deletes the row whose version at `tid` the child has returned.
    pub(super) fn delete_row<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut TargetTable,
        mut tid: Tid,
    ) -> PgResult<bool> {
        loop {
            match self.lock_for_triggers(x, node, target, tid, TriggerEvent::Delete)? {
                None => {}
                Some(UpdateFailureAction::Skip) => return Ok(false),
                Some(UpdateFailureAction::Retry(newer)) => {
                    tid = newer;
                    continue;
                }
            }
            if x.has_before_row_trigger(node, TriggerEvent::Delete) {
                self.fetch_old_row(x, node, target, tid)?;
                if !x.fire_before_row(node, TriggerEvent::Delete, tid)? {
                    return Ok(false);
                }
            }
            let heap = &target.table.table.heap;
            let mut queue =
                RowLockQueueEntry::following_updates(heap, x.ctx.storage.txn, tid, RowLockMode::Update);
            let result = heap.delete_with_queue_entry(&mut queue, LockWait::Block)?;
            if result == TmResult::Ok {
                drop(queue);
                return self.after_delete(x, node, target, tid).map(|()| true);
            }
            match self.handle_concurrent_modification(x, node, heap, queue, result)? {
                UpdateFailureAction::Skip => return Ok(false),
                UpdateFailureAction::Retry(newer) => tid = newer,
            }
        }
    }

    /// Does the work that follows once the version at `tid` has been deleted.
    pub(super) fn after_delete<'a>(
        &self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut TargetTable,
        tid: Tid,
    ) -> PgResult<()> {
        let heap = &target.table.table.heap;
        check_crosscheck_snapshot(x, heap, tid)?;
        x.count_changes(heap, ChangeCounts::for_deletes(1));
        if node.has_returning
            || node.has_triggers()
            || !node.write_info.referenced_by.is_empty()
            || logs_changed_rows(x, node)?
        {
            self.fetch_old_row(x, node, target, tid)?;
        }
        record_row_change(x, node, RowChangeKind::Deleted(tid))?;
        // MERGE has slots for both the old and the new row, and returns the old one here.
        if let Some(old) = node.old_row.filter(|old| node.has_returning && *old != node.new_row) {
            copy_row(x, old, node.new_row, target.table.desc.len());
        }
        if node.has_returning {
            set_system_columns_from_tuple(x, node, tid, target.old_tuple_buf.tuple());
        }
        Ok(())
    }

    /// Locks a row before its BEFORE triggers fire, so that they fire only for the row version that gets changed.
    /// Returns `None` if the caller can proceed with the version at `tid`, or if there are no such triggers.
    fn lock_for_triggers<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut TargetTable,
        tid: Tid,
        event: TriggerEvent,
    ) -> PgResult<Option<UpdateFailureAction>> {
        if !x.has_before_row_trigger(node, event) {
            return Ok(None);
        }
        let mode = if event == TriggerEvent::Delete {
            RowLockMode::Update
        } else {
            update_lock_mode(node, &node.assigned_columns)
        };
        let heap = &target.table.table.heap;
        let mut queue = RowLockQueueEntry::following_updates(heap, x.ctx.storage.txn, tid, mode);
        match heap.lock_with_queue_entry(&mut queue, LockWait::Block, &mut target.locked_tuple_buf)? {
            TmResult::Ok => Ok(None),
            // PostgreSQL's message says "updated" for both events here.
            TmResult::SelfModified { cmax }
                if node.operation == CommandType::Delete && cmax != x.ctx.storage.txn.command() =>
            {
                Err(already_modified_error("updated"))
            }
            other => self.handle_concurrent_modification(x, node, heap, queue, other).map(Some),
        }
    }

    /// Fetches and deforms the version to be changed. The values of the [`ModifyTable::is_column_unread`] columns are
    /// neither detoasted nor decoded.
    fn fetch_old_row(
        &self,
        x: &mut Exec<'_>,
        node: &ModifyTable,
        target: &mut TargetTable,
        tid: Tid,
    ) -> PgResult<()> {
        let (heap, desc) = (&target.table.table.heap, &target.table.desc);
        let is_unread = |column| node.is_column_unread.get(column) == Some(&true);
        if !heap.fetch_partially_detoasted(tid, |column| !is_unread(column), &mut target.old_tuple_buf)? {
            return Err(PgError::data_corrupted(format!("there is no row at {tid}")));
        }
        let old = node.old_row.ok_or_else(|| PgError::internal("UPDATE and DELETE keep the old row"))?;
        match target.old_tuple_buf.tuple().as_plain().filter(|row| row.bytes().len() > SHORT_ROW_BYTES) {
            Some(row) if !node.is_column_unread.is_empty() && !may_log_changed_rows(x, node)? => {
                x.deform_for_update((heap, desc), (tid, row), old, is_unread)?;
            }
            _ => {
                x.deform_partial((heap, desc), target.old_tuple_buf.tuple(), &target.old_columns, &|_| true)?
            }
        }
        super::returning::set_returning_old_columns(x, node, Some((tid, target.old_tuple_buf.tuple())));
        Ok(())
    }

    /// Builds the new row from the old one and the assigned columns. Returns false if a trigger skips the update.
    fn build_updated_row<'a>(
        &self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        target: &mut TargetTable,
        tid: Tid,
    ) -> PgResult<bool> {
        let old = node.old_row.expect("UPDATE keeps the old row");
        copy_row(x, old, node.new_row, target.table.desc.len());
        for &(attno, slot) in &node.assigned_columns {
            let value = x.get(slot).clone();
            x.set(node.new_row.column_slot(attno as usize - 1), value);
        }
        if !x.fire_before_row(node, TriggerEvent::Update, tid)? {
            return Ok(false);
        }
        super::generated::recompute_generated(x, node, old, &node.assigned_columns)?;
        Ok(true)
    }

    /// Decides what to do with a row that was modified concurrently. For MERGE, records the reason and skips the row,
    /// so that the WHEN clauses are evaluated again.
    fn handle_concurrent_modification<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        heap: &Heap,
        queue: RowLockQueueEntry<'_>,
        result: TmResult,
    ) -> PgResult<UpdateFailureAction> {
        let next = self.resolve_failure(x, node, heap, queue, result)?;
        if node.operation != CommandType::Merge {
            return Ok(next);
        }
        self.merge_failure = Some(if matches!(next, UpdateFailureAction::Retry(_)) {
            MergeFailure::ConcurrentlyUpdated
        } else {
            MergeFailure::DeletedOrUnmatched
        });
        Ok(UpdateFailureAction::Skip)
    }

    fn resolve_failure<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        heap: &Heap,
        queue: RowLockQueueEntry<'_>,
        result: TmResult,
    ) -> PgResult<UpdateFailureAction> {
        let txn = x.ctx.storage.txn;
        match result {
            TmResult::Ok | TmResult::WouldBlock => unreachable!("the change waits until it is done"),
            TmResult::Invisible => Err(PgError::internal("attempted to change an invisible tuple")),
            TmResult::SelfModified { cmax }
                if node.operation == CommandType::Merge && cmax == txn.command() =>
            {
                Err(super::merge::affected_twice_error())
            }
            TmResult::SelfModified { cmax } => {
                check_self_modified(node, cmax, txn.command()).map(|()| UpdateFailureAction::Skip)
            }
            TmResult::Deleted { .. } if txn.isolation() == Isolation::ReadCommitted => {
                Ok(UpdateFailureAction::Skip)
            }
            TmResult::Deleted { .. } => Err(serialization_failure("delete")),
            TmResult::Updated { .. } if txn.isolation() != Isolation::ReadCommitted => {
                Err(serialization_failure("update"))
            }
            TmResult::Updated { .. } => {
                let mut newest = FetchBuf::default();
                let locked = heap.lock_latest_with_queue_entry(queue, LockWait::Block, &mut newest)?;
                match locked.result {
                    TmResult::Ok => self.recheck_row(x, node, locked.tid, &newest),
                    TmResult::SelfModified { cmax }
                        if node.operation == CommandType::Merge && cmax == txn.command() =>
                    {
                        Err(super::merge::affected_twice_error())
                    }
                    TmResult::SelfModified { cmax } => {
                        check_self_modified(node, cmax, txn.command()).map(|()| UpdateFailureAction::Skip)
                    }
                    TmResult::Deleted { .. } => Ok(UpdateFailureAction::Skip),
                    other => {
                        Err(PgError::internal(format!("unexpected outcome of locking a row: {other:?}")))
                    }
                }
            }
        }
    }

    /// Rechecks the statement's conditions against the row's newest version, whose values replace the row in the slots.
    fn recheck_row<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        tid: Tid,
        newest: &FetchBuf,
    ) -> PgResult<UpdateFailureAction> {
        let root = modify_table_plan(x, self.id);
        let holds = if root.operation == CommandType::Merge {
            self.recheck_match(x, node, tid, newest)?
        } else {
            let newer = vec![RecheckRow::from_version(root.rt_index, node.relid, tid, newest)];
            x.recheck(root.child, &root.recheck, newer, &mut self.original_row)?
        };
        Ok(if holds { UpdateFailureAction::Retry(tid) } else { UpdateFailureAction::Skip })
    }
}

/// Checks the new row, forms its tuple in `out`, and returns which kinds of columns differ from the old row.
pub(super) fn form_updated_tuple<'a, 't>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    table: &'t TableReader,
    old: MaybeToastedTuple<'_>,
    out: &mut Vec<u8>,
) -> PgResult<UpdateOptions<'t>> {
    x.check_policies(node, CheckedRow::Updated)?;
    x.check_row(node, &table.table)?;
    let values = (0..table.desc.len()).map(|at| x.get(node.new_row.column_slot(at)));
    table.table.heap.form_updated_tuple(&table.desc, old, values, out)?;
    let new = super::bulk_insert::as_tuple_ref(out)?.into();
    let differs = |columns: &[bool]| -> PgResult<bool> {
        let Some(last) = columns.iter().rposition(|is_marked| *is_marked) else { return Ok(false) };
        Ok(!old.has_same_column_values(new, &node.write_info.desc, &columns[..=last])?)
    };
    let indexed_column_changed = differs(&node.is_column_indexed)?;
    Ok(UpdateOptions {
        // Every column that a foreign key can reference is indexed.
        key_changed: indexed_column_changed && differs(&node.may_be_fk_target_by_column)?,
        indexed_column_changed,
        insert_options: table.table.insert_options(),
    })
}

/// Like [`logs_changed_rows`], also for a transaction that has not written yet. The change log needs all values of a row.
fn may_log_changed_rows(x: &Exec<'_>, node: &ModifyTable) -> PgResult<bool> {
    let txn = x.ctx.storage.txn;
    Ok(!txn.logs_changes() && txn.is_change_log_enabled() || logs_changed_rows(x, node)?)
}

/// Whether the values of a changed row cannot affect anything else: no result, no trigger and no index conflict.
pub(super) fn is_blind_write(node: &ModifyTable) -> bool {
    let is_indexed =
        |&(attno, _): &(i16, Slot)| node.is_column_indexed.get(attno as usize - 1) == Some(&true);
    node.operation != CommandType::Merge
        && !node.has_returning
        && !node.has_triggers()
        && !node.assigned_columns.iter().any(is_indexed)
}

/// Fails if a row is not visible to the crosscheck snapshot, if there is one. A foreign key action finds the latest
/// rows, but at REPEATABLE READ and above it may change only those that the transaction can see.
fn check_crosscheck_snapshot(x: &Exec<'_>, heap: &Heap, tid: Tid) -> PgResult<()> {
    match &x.crosscheck_snapshot {
        Some(snapshot)
            if !heap.fetch(
                tid,
                &snapshot.with_command(x.ctx.storage.snapshot.command()),
                &mut FetchBuf::default(),
            )? =>
        {
            Err(serialization_failure("update"))
        }
        _ => Ok(()),
    }
}

/// Returns the lock mode to use before a row's new values are known, assuming that every assigned column changes.
pub(super) fn update_lock_mode(node: &ModifyTable, assigned: &[(i16, Slot)]) -> RowLockMode {
    let assigns_key = assigned.iter().any(|(attno, _)| node.may_be_fk_target_by_column[*attno as usize - 1]);
    if assigns_key { RowLockMode::Update } else { RowLockMode::NoKeyUpdate }
}

/// Checks a row that the current transaction has already changed. Succeeds if the current command itself changed it,
/// because the row had several join partners; the caller then skips the row. Fails if a later command changed it.
pub(super) fn check_self_modified(node: &ModifyTable, cmax: CommandId, command: CommandId) -> PgResult<()> {
    if cmax == command {
        return Ok(());
    }
    let what = match node.operation {
        CommandType::Delete => "deleted",
        CommandType::Merge => "updated or deleted",
        _ => "updated",
    };
    Err(already_modified_error(what))
}

fn already_modified_error(what: &str) -> PgError {
    PgError::new(
        code::TRIGGERED_DATA_CHANGE_VIOLATION,
        format!("tuple to be {what} was already modified by an operation triggered by the current command"),
    )
    .hint("Consider using an AFTER trigger instead of a BEFORE trigger to propagate changes to other rows.")
}

/// Returns the `40001` error for a concurrent update or delete.
pub(super) fn serialization_failure(what: &str) -> PgError {
    PgError::new(
        code::T_R_SERIALIZATION_FAILURE,
        format!("could not serialize access due to concurrent {what}"),
    )
}

/// Copies the columns of a row from one range of slots to another.
pub(super) fn copy_row(x: &mut Exec<'_>, from: RowSlots, to: RowSlots, count: usize) {
    for at in 0..count {
        let value: Datum = x.get(from.column_slot(at)).clone();
        x.set(to.column_slot(at), value);
    }
}
