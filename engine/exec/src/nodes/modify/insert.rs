//! Inserting rows.

use super::{Target, conflict, deliver_system, index_entries};
use crate::RowPlaces;
use crate::exec::Exec;
use crate::referential::{Change, row_changed};
use crate::tally::Changes;
use redoubt_access::{Tid, form_tuple};
use redoubt_analyze::query::CheckedRow;
use redoubt_error::PgResult;
use redoubt_plan::facts::TriggerEvent;
use redoubt_plan::modify::ModifyTable;

/// Inserts the new row. Returns false if a trigger or ON CONFLICT skipped it.
pub(super) fn insert<'a>(x: &mut Exec<'a>, node: &'a ModifyTable, target: &mut Target) -> PgResult<bool> {
    if !x.before_row(node, TriggerEvent::Insert, redoubt_access::Tid::INVALID)? {
        return Ok(false);
    }
    super::returned::clear_old(x, node);
    x.run(&node.generated)?;
    x.check_policies(node, if x.is_moving { CheckedRow::Updated } else { CheckedRow::Inserted })?;
    x.check_row(node, &target.table.table)?;
    if let Some(conflict) = &node.conflict {
        return conflict::insert(x, node, conflict, target);
    }
    let tid = store(x, node, target)?;
    index_entries::insert_all(x, node, target, RowPlaces { new: tid, ..RowPlaces::NONE }, None)?;
    inserted(x, node, target, tid)?;
    Ok(true)
}

/// Inserts the new row into the heap.
pub(super) fn store(x: &mut Exec<'_>, node: &ModifyTable, target: &mut Target) -> PgResult<Tid> {
    let desc = &target.table.desc;
    form_tuple(desc, &x.whole_row(node, node.new_row)?, &mut target.tuple)?;
    x.count_changes(&target.table.table.heap, Changes::inserted(1));
    let options = target.table.table.insert_options();
    target.table.table.heap.insert(x.ctx.storage.txn, &mut target.tuple, options)
}

/// Does the work that follows once a row and all its index entries have been inserted.
pub(super) fn inserted<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    target: &Target,
    tid: Tid,
) -> PgResult<()> {
    row_changed(x, node, Change::Inserted(tid))?;
    deliver_system(x, node, tid, &target.tuple)
}
