//! Checks a new row against exclusion constraints.

use super::Target;
use super::index_entries::{Refused, check_later, values};
use crate::exclusion::{Rival, find_rival};
use crate::exec::Exec;
use crate::referential::conflicting;
use crate::table::deform_into;
use redoubt_access::{Tid, TupleRef};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, TupleDesc};
use redoubt_plan::Slot;
use redoubt_plan::modify::{IndexMaintenance, ModifyTable};

/// Finds a row, other than `own`, that conflicts with the new row, whose index columns must have been computed.
pub(super) fn find<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    index: &'a IndexMaintenance,
    target: &Target,
    own: Tid,
) -> PgResult<Option<Rival>> {
    let values = values(x, index);
    let (heap, desc) = (target.table.table.heap.clone(), target.table.desc.clone());
    let ctx = x.ctx;
    let read = &mut |tuple: TupleRef<'_>| columns_of(x, node, index, &desc, tuple);
    find_rival(ctx, &index.index, &heap, &values, own, read)
}

/// Computes the index's columns for an existing row. This uses the new row's slots, which are restored afterwards.
pub(super) fn columns_of<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    index: &'a IndexMaintenance,
    desc: &TupleDesc,
    tuple: TupleRef<'_>,
) -> PgResult<Vec<Datum>> {
    let row: Vec<(i16, Slot)> = (0..desc.len()).map(|at| (at as i16 + 1, node.new_row.plus(at))).collect();
    let slots = || row.iter().map(|(_, slot)| *slot).chain(index.columns.iter().copied());
    let new: Vec<Datum> = slots().map(|slot| x.get(slot).clone()).collect();
    deform_into(tuple, desc, &row, &mut x.frame)?;
    x.run(&index.program)?;
    let found = index.columns.iter().map(|slot| x.get(*slot).clone()).collect();
    for (slot, value) in slots().zip(new) {
        x.set(slot, value);
    }
    Ok(found)
}

/// Checks for rows that conflict with the new one, whose entry is already in the index, waiting for in-progress
/// transactions that affect the outcome. An ON CONFLICT arbiter rejects the row at once, so that it does not block
/// others while waiting.
pub(super) fn check<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    index: &'a IndexMaintenance,
    target: &Target,
    own: Tid,
    arbitrates: bool,
) -> PgResult<Option<Refused>> {
    while let Some(rival) = find(x, node, index, target, own)? {
        match rival.undecided {
            _ if arbitrates => return Ok(Some(Refused)),
            _ if !index.index.immediate => return check_later(x, node, index, own).map(|()| None),
            Some(xid) => {
                let (txn, heap) = (x.ctx.storage.txn, &target.table.table.heap);
                txn.at_row(heap.row_wait(rival.tid, redoubt_txn::RowAction::Exclude), || txn.wait_for(xid))?;
            }
            None => {
                return Err(conflicting(x.ctx, &node.rules, &index.index, &values(x, index), &rival.values)?);
            }
        }
    }
    Ok(None)
}
