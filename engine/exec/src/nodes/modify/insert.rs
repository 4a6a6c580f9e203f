//! Inserting rows.

use super::index_entries::RowOrigin;
use super::{TargetTable, conflict, index_entries, set_returning_system_columns};
use crate::RowTids;
use crate::counters::ChangeCounts;
use crate::exec::Exec;
use crate::referential::{RowChangeKind, record_row_change};
use redoubt_access::{Tid, form_tuple};
use redoubt_analyze::query::CheckedRow;
use redoubt_error::PgResult;
use redoubt_plan::metadata::TriggerEvent;
use redoubt_plan::modify::ModifyTable;

/// Inserts the new row. Returns false if a trigger or ON CONFLICT skipped it.
pub(super) fn insert<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    target: &mut TargetTable,
) -> PgResult<bool> {
    if !x.fire_before_row(node, TriggerEvent::Insert, redoubt_access::Tid::INVALID)? {
        return Ok(false);
    }
    super::returning::clear_old_columns(x, node);
    super::generated::compute_generated(x, node)?;
    x.check_policies(
        node,
        if x.is_cross_partition_update { CheckedRow::Updated } else { CheckedRow::Inserted },
    )?;
    x.check_row(node, &target.table.table)?;
    if let Some(conflict) = &node.on_conflict {
        return conflict::insert_on_conflict(x, node, conflict, target);
    }
    form_new_tuple(x, node, target)?;
    store_new_tuple(x, node, target)?;
    Ok(true)
}

/// Inserts the tuple in `target.tuple_buf` into the heap and the indexes, and queues its events.
#[inline]
pub(super) fn store_new_tuple<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    target: &mut TargetTable,
) -> PgResult<()> {
    let tid = insert_into_heap(x, target)?;
    index_entries::insert_index_entries(
        x,
        node,
        target,
        RowTids { new: tid, ..RowTids::NONE },
        RowOrigin::Insert,
    )?;
    after_insert(x, node, target, tid)
}

/// Forms the new row's tuple in `target.tuple_buf`.
#[inline]
pub(super) fn form_new_tuple(x: &Exec<'_>, node: &ModifyTable, target: &mut TargetTable) -> PgResult<()> {
    form_tuple(&target.table.desc, &x.detoasted_row(node, node.new_row)?, &mut target.tuple_buf)
}

/// Inserts the tuple in `target.tuple_buf` into the heap.
#[inline]
pub(super) fn insert_into_heap(x: &mut Exec<'_>, target: &mut TargetTable) -> PgResult<Tid> {
    x.count_changes(&target.table.table.heap, ChangeCounts::for_inserts(1));
    let options = target.table.table.insert_options();
    target.table.table.heap.insert(x.ctx.storage.txn, &mut target.tuple_buf, options)
}

/// Does the work that follows once a row and all its index entries have been inserted.
pub(super) fn after_insert<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    target: &TargetTable,
    tid: Tid,
) -> PgResult<()> {
    record_row_change(x, node, RowChangeKind::Inserted(tid))?;
    set_returning_system_columns(x, node, tid, &target.tuple_buf)
}
