//! Checks a new row against exclusion constraints.

use super::TargetTable;
use super::index_entries::{IndexConflict, index_values, queue_deferred_check};
use crate::exclusion::{ConflictingRow, find_conflicting_row};
use crate::exec::Exec;
use crate::referential::exclusion_violation;
use crate::table::deform_into;
use redoubt_access::{Tid, TupleRef};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, TupleDesc};
use redoubt_plan::Slot;
use redoubt_plan::modify::{IndexMaintenance, ModifyTable};

/// Finds a row, other than the one at `new_row_tid`, that conflicts with the new row. The new row's index columns must
/// have been computed.
pub(super) fn find_conflict<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    index: &'a IndexMaintenance,
    target: &TargetTable,
    new_row_tid: Tid,
) -> PgResult<Option<ConflictingRow>> {
    let values = index_values(x, index);
    let (heap, desc) = (target.table.table.heap.clone(), target.table.desc.clone());
    let ctx = x.ctx;
    let read = &mut |tuple: TupleRef<'_>| index_values_for_tuple(x, node, index, &desc, tuple);
    find_conflicting_row(ctx, &index.index, &heap, &values, new_row_tid, read)
}

/// Computes the index's columns for an existing row. This uses the new row's slots, which are restored afterwards.
pub(super) fn index_values_for_tuple<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    index: &'a IndexMaintenance,
    desc: &TupleDesc,
    tuple: TupleRef<'_>,
) -> PgResult<Vec<Datum>> {
    let row: Vec<(i16, Slot)> =
        (0..desc.len()).map(|at| (at as i16 + 1, node.new_row.column_slot(at))).collect();
    let slots = || row.iter().map(|(_, slot)| *slot).chain(index.column_slots.iter().copied());
    let new: Vec<Datum> = slots().map(|slot| x.get(slot).clone()).collect();
    deform_into(tuple, desc, &row, &mut x.frame)?;
    x.run(&index.expression_program)?;
    let found = index.column_slots.iter().map(|slot| x.get(*slot).clone()).collect();
    for (slot, value) in slots().zip(new) {
        x.set(slot, value);
    }
    Ok(found)
}

/// Checks for rows that conflict with the new row, whose entry is already in the index. If the answer depends on the
/// outcome of an in-progress transaction, waits for that transaction.
///
/// An ON CONFLICT arbiter index reports the possible conflict at once instead. Otherwise the new row would block other
/// transactions during the wait.
pub(super) fn check_exclusion_constraint<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    index: &'a IndexMaintenance,
    target: &TargetTable,
    new_row_tid: Tid,
    is_arbiter: bool,
) -> PgResult<Option<IndexConflict>> {
    while let Some(conflicting) = find_conflict(x, node, index, target, new_row_tid)? {
        match conflicting.in_progress_xid {
            _ if is_arbiter => return Ok(Some(IndexConflict)),
            _ if !index.index.immediate => {
                return queue_deferred_check(x, node, index, new_row_tid).map(|()| None);
            }
            Some(xid) => {
                let (txn, heap) = (x.ctx.storage.txn, &target.table.table.heap);
                txn.with_awaited_row(
                    heap.row_wait_info(conflicting.tid, redoubt_txn::RowAction::CheckExclusion),
                    || txn.wait_for_xid(xid),
                )?;
            }
            None => {
                return Err(exclusion_violation(
                    x.ctx,
                    &node.write_info,
                    &index.index,
                    &index_values(x, index),
                    &conflicting.values,
                )?);
            }
        }
    }
    Ok(None)
}
