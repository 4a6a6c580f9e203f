//! Modifies a foreign table's rows, one at a time. Its constraints are checked by the remote side.

use super::returned;
use crate::exec::Exec;
use crate::foreign::{ForeignChange, permission_for};
use crate::referential::{Change, row_changed};
use redoubt_access::Tid;
use redoubt_access::value::Values;
use redoubt_analyze::query::{CheckedRow, CommandType};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Datum;
use redoubt_plan::NodeKind;
use redoubt_plan::facts::TriggerEvent;
use redoubt_plan::modify::ModifyTable;
use redoubt_txn::Xid;

/// Applies `operation` to the current row. Returns whether a row was changed.
pub(super) fn change_row<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    operation: CommandType,
) -> PgResult<bool> {
    if node.operation == CommandType::Merge
        || node.conflict.as_ref().is_some_and(|conflict| conflict.update.is_some())
    {
        return Err(PgError::unsupported("MERGE or ON CONFLICT DO UPDATE in a foreign table"));
    }
    if matches!(&x.plan.nodes[node.child.index()].kind, NodeKind::ForeignScan(scan) if scan.direct_command().is_some())
    {
        // The remote server has already changed the row.
        returned::deliver_unstored(x, node);
        return Ok(true);
    }
    let (event, change, checked) = match operation {
        CommandType::Insert => {
            (TriggerEvent::Insert, Change::Inserted(Tid::INVALID), Some(CheckedRow::Inserted))
        }
        CommandType::Update => (
            TriggerEvent::Update,
            Change::Updated { tid: Tid::INVALID, old_tid: Tid::INVALID, old_xmin: Xid::INVALID },
            Some(CheckedRow::Updated),
        ),
        _ => (TriggerEvent::Delete, Change::Deleted(Tid::INVALID), None),
    };
    returned::clear_old(x, node);
    let place = if event == TriggerEvent::Insert { [Datum::Null, Datum::Null] } else { unpack(x, node)? };
    if !x.before_row(node, event, Tid::INVALID)? {
        return Ok(false);
    }
    let mut written = vec![
        checked.is_some()
            && (event == TriggerEvent::Insert || x.has_before_row(node, event));
        node.rules.desc.len()
    ];
    if let Some(checked) = checked {
        x.run(&node.generated)?;
        x.check_policies(node, checked)?;
        x.check_partition(node, &node.rules.relation.name)?;
        node.assigned.iter().for_each(|(attno, _)| written[*attno as usize - 1] = true);
    }
    let returns = node.shows_rows() || node.has_triggers();
    let stored = x.ctx.storage.relations.change_foreign(&ForeignChange {
        relid: node.relid,
        user: permission_for(x.plan, node.range).map_or(0, |permission| permission.check_as_user),
        operation,
        place,
        row: &x.whole_row(node, node.new_row)?,
        written,
        ignores_conflicts: node.conflict.is_some(),
        is_moving: x.is_moving,
        returns,
    })?;
    let Some(stored) = stored else { return Ok(false) };
    if returns {
        x.set_row(node.new_row, &stored);
    }
    returned::deliver_unstored(x, node);
    row_changed(x, node, change).map(|()| true)
}

/// Fills the old and new rows from the encoded row that the scan put in the ctid column, and returns the remote
/// `tableoid` and `ctid`.
fn unpack(x: &mut Exec<'_>, node: &ModifyTable) -> PgResult<[Datum; 2]> {
    let (ctid, old) = node.ctid.zip(node.old_row).expect("UPDATE and DELETE keep the old row");
    let packed = x.get(ctid).clone();
    let mut values = Values::new(packed.as_bytes()?);
    for at in 0..node.rules.desc.len() {
        let value = values.read()?;
        x.set(old.plus(at), value.clone());
        x.set(node.new_row.plus(at), value);
    }
    for &(attno, slot) in &node.assigned {
        let value = x.get(slot).clone();
        x.set(node.new_row.plus(attno as usize - 1), value);
    }
    returned::deliver_old(x, node, None);
    Ok([values.read()?, values.read()?])
}
