//! INSERT ... ON CONFLICT.
//!
//! The arbiter indexes are checked first. If none contains the key, the row is inserted. If one of them has gained the
//! key in the meantime, the row is removed again and the process restarts (PostgreSQL's speculative insertion).

use super::index_entries::RowOrigin;
use super::update_delete::{
    check_self_modified, copy_row, form_updated_tuple, serialization_failure, update_lock_mode,
};
use super::{TargetTable, exclusion, index_entries, insert, set_returning_system_columns};
use crate::RowTids;
use crate::context::OpenIndex;
use crate::counters::ChangeCounts;
use crate::exec::Exec;
use crate::referential::{RowChangeKind, record_row_change};
use crate::table::{deform_into, system_column};
use redoubt_access::{FetchBuf, Tid, TmResult};
use redoubt_analyze::query::CheckedRow;
use redoubt_error::{PgError, PgResult, code};
use redoubt_plan::metadata::TriggerEvent;
use redoubt_plan::modify::{ConflictUpdate, ModifyTable, OnConflictPlan};
use redoubt_txn::{Isolation, LockWait, RowAction};

/// Inserts the new row, or applies the ON CONFLICT action to the row that it conflicts with.
pub(super) fn insert_on_conflict<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    conflict: &'a OnConflictPlan,
    target: &mut TargetTable,
) -> PgResult<bool> {
    loop {
        x.ctx.check_for_interrupts()?;
        if let Some(other) = find_conflict(x, node, conflict, target)? {
            match &conflict.update {
                None => {
                    check_conflict_is_visible(x, target, other)?;
                    return Ok(false);
                }
                Some(update) => match update_conflicting_row(x, node, update, target, other)? {
                    Some(changed) => return Ok(changed),
                    None => continue,
                },
            }
        }
        let speculation = x.ctx.storage.txn.begin_speculative_insertion()?;
        insert::form_new_tuple(x, node, target)?;
        let tid = insert::insert_into_heap(x, target)?;
        match index_entries::insert_index_entries(
            x,
            node,
            target,
            RowTids { new: tid, ..RowTids::NONE },
            RowOrigin::SpeculativeInsert(&conflict.arbiters),
        )? {
            None => {
                drop(speculation);
                insert::after_insert(x, node, target, tid)?;
                return Ok(true);
            }
            Some(index_entries::IndexConflict) => {
                x.count_changes(&target.table.table.heap, ChangeCounts::for_deletes(1));
                target.table.table.heap.abort_speculative(x.ctx.storage.txn, tid)?;
            }
        }
    }
}

/// Finds a live row with the new row's key in an arbiter index.
fn find_conflict<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    conflict: &OnConflictPlan,
    target: &mut TargetTable,
) -> PgResult<Option<Tid>> {
    for (at, index) in node.indexes.iter().enumerate() {
        let excludes = !index.index.exclusion_operators.is_empty();
        let arbitrates = conflict.arbiters.contains(&at)
            || conflict.arbiters.is_empty() && (index.index.unique || excludes);
        if !arbitrates {
            continue;
        }
        if !index.index.immediate {
            return Err(PgError::new(
                code::OBJECT_NOT_IN_PREREQUISITE_STATE,
                "ON CONFLICT does not support deferrable unique constraints/exclusion constraints as arbiters",
            ));
        }
        let Some(has_null) = index_entries::build_index_key(x, index, &mut target.key_buf)? else { continue };
        if has_null && !index.index.nulls_not_distinct {
            continue;
        }
        if excludes {
            while let Some(conflicting) = exclusion::find_conflict(x, node, index, target, Tid::INVALID)? {
                match conflicting.in_progress_xid {
                    Some(xid) => {
                        let (txn, heap) = (x.ctx.storage.txn, &target.table.table.heap);
                        txn.with_awaited_row(
                            heap.row_wait_info(conflicting.tid, RowAction::CheckExclusion),
                            || txn.wait_for_insertion(xid),
                        )?;
                    }
                    None => return Ok(Some(conflicting.tid)),
                }
            }
            continue;
        }
        if let Some(found) = find_unique_conflict(x, node, target, at)? {
            return Ok(Some(found));
        }
    }
    Ok(None)
}

/// Finds a live row with the new row's key in a unique index, waiting for in-progress transactions that affect the
/// outcome.
fn find_unique_conflict<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    target: &TargetTable,
    at: usize,
) -> PgResult<Option<Tid>> {
    let (txn, heap, index) = (x.ctx.storage.txn, &target.table.table.heap, &node.indexes[at]);
    let OpenIndex::BTree(tree) = &target.indexes[at] else { return Ok(None) };
    while let Some((tid, undecided)) = tree.find_conflict_nowait(txn, heap, &target.key_buf, Tid::INVALID)? {
        if index.index.columns.iter().any(|column| column.attno == 0) {
            // PostgreSQL evaluates the index expressions for each row that it finds here, and their side effects are
            // observable.
            let mut buf = FetchBuf::default();
            if heap.fetch_ignoring_visibility(tid, &mut buf)? {
                exclusion::index_values_for_tuple(x, node, index, &target.table.desc, buf.tuple())?;
            }
        }
        match undecided {
            None => return Ok(Some(tid)),
            Some(xid) => {
                let row = heap.row_wait_info(tid, RowAction::Insert { index_file_number: None });
                txn.with_awaited_row(row, || txn.wait_for_insertion(xid))?;
            }
        }
    }
    Ok(None)
}

/// Fails at REPEATABLE READ and above if the conflicting row is not visible to the snapshot.
fn check_conflict_is_visible(x: &Exec<'_>, target: &TargetTable, tid: Tid) -> PgResult<()> {
    let txn = x.ctx.storage.txn;
    if txn.isolation() == Isolation::ReadCommitted {
        return Ok(());
    }
    let mut buf = FetchBuf::default();
    let heap = &target.table.table.heap;
    if heap.fetch(tid, &x.ctx.storage.snapshot, &mut buf)? {
        return Ok(());
    }
    // A row that this command itself inserted still counts as a conflict.
    let own = heap.fetch_ignoring_visibility(tid, &mut buf)? && txn.is_current_xid(buf.tuple().xmin());
    if own { Ok(()) } else { Err(serialization_failure("update")) }
}

/// Performs DO UPDATE. Returns `None` if the row was changed or deleted concurrently, in which case the insertion must
/// be retried.
fn update_conflicting_row<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    update: &'a ConflictUpdate,
    target: &mut TargetTable,
    tid: Tid,
) -> PgResult<Option<bool>> {
    let txn = x.ctx.storage.txn;
    let heap = &target.table.table.heap;
    let mode = update_lock_mode(node, &update.assigned_columns);
    match heap.lock_tuple(txn, tid, mode, LockWait::Block, &mut target.locked_tuple_buf)? {
        TmResult::Ok => {}
        TmResult::Invisible | TmResult::SelfModified { .. } => return Err(affected_twice_error()),
        TmResult::Updated { .. } | TmResult::Deleted { .. }
            if txn.isolation() != Isolation::ReadCommitted =>
        {
            return Err(serialization_failure("update"));
        }
        TmResult::Updated { .. } | TmResult::Deleted { .. } => return Ok(None),
        TmResult::WouldBlock => unreachable!("the lock is waited for"),
    }
    check_conflict_is_visible(x, target, tid)?;
    let count = target.table.desc.len();
    copy_row(x, node.new_row, update.excluded_row_slots, count);
    let old = node.old_row.ok_or_else(|| PgError::internal("ON CONFLICT DO UPDATE keeps the old row"))?;
    deform_into(target.locked_tuple_buf.tuple(), &target.table.desc, &target.old_columns, &mut x.frame)?;
    super::returning::set_returning_old_columns(x, node, Some((tid, target.locked_tuple_buf.tuple().into())));
    for &(attno, slot) in &update.system_columns {
        let value = system_column(attno, node.relid, tid, target.locked_tuple_buf.tuple().into());
        x.set(slot, value);
    }
    if let Some(condition) = &update.condition
        && !x.run(&condition.program)?
    {
        return Ok(Some(false));
    }
    x.check_policies(node, CheckedRow::Conflicting)?;
    x.run(&update.assignment_program)?;
    // A WITH query or a function in SET may have changed the row. Then no trigger fires for it.
    if x.has_before_row_trigger(node, TriggerEvent::Update)
        && let TmResult::SelfModified { cmax } =
            heap.lock_tuple(txn, tid, mode, LockWait::Block, &mut FetchBuf::default())?
    {
        return check_self_modified(node, cmax, txn.command()).map(|()| Some(false));
    }
    copy_row(x, old, node.new_row, count);
    for &(attno, slot) in &update.assigned_columns {
        let value = x.get(slot).clone();
        x.set(node.new_row.column_slot(attno as usize - 1), value);
    }
    if !x.fire_before_row(node, TriggerEvent::Update, tid)? {
        return Ok(Some(false));
    }
    super::generated::recompute_generated(x, node, old, &update.assigned_columns)?;
    update_locked_row(x, node, target, tid).map(Some)
}

/// Replaces a locked row with the new row. Returns false if this command has already changed it.
fn update_locked_row<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    target: &mut TargetTable,
    tid: Tid,
) -> PgResult<bool> {
    // `shown` is set only for rows that were routed here from a partitioned table.
    if !node.error_message_columns.is_empty() && !x.belongs_to_partition(node)? {
        return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, "invalid ON UPDATE specification")
            .detail("The result tuple would appear in a different partition than the original tuple."));
    }
    let options = form_updated_tuple(
        x,
        node,
        &target.table,
        target.locked_tuple_buf.tuple().into(),
        &mut target.tuple_buf,
    )?;
    let (heap, origin) = (&target.table.table.heap, RowOrigin::Update { key_changed: options.key_changed });
    let updated = heap.update(x.ctx.storage.txn, tid, &mut target.tuple_buf, options, LockWait::Block)?;
    match updated.result {
        TmResult::Ok => {}
        TmResult::SelfModified { cmax } => {
            return check_self_modified(node, cmax, x.ctx.storage.txn.command()).map(|()| false);
        }
        other => return Err(PgError::internal(format!("a locked row could not be updated: {other:?}"))),
    }
    x.count_changes(heap, ChangeCounts::for_one_update(updated.is_hot, updated.tid.block != tid.block));
    if !updated.is_hot {
        index_entries::insert_index_entries(x, node, target, RowTids { old: tid, new: updated.tid }, origin)?;
    }
    record_row_change(
        x,
        node,
        RowChangeKind::Updated {
            tid: updated.tid,
            old_tid: tid,
            old_xmin: target.locked_tuple_buf.tuple().xmin(),
        },
    )?;
    set_returning_system_columns(x, node, updated.tid, &target.tuple_buf)?;
    Ok(true)
}

/// Returns the `21000` error for affecting a row twice.
fn affected_twice_error() -> PgError {
    PgError::new(
        code::CARDINALITY_VIOLATION,
        "ON CONFLICT DO UPDATE command cannot affect row a second time",
    )
    .hint("Ensure that no rows proposed for insertion within the same command have duplicate constrained values.")
}
