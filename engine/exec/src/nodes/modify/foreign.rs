//! Modifies a foreign table's rows, one at a time. Its constraints are checked by the remote side.

use super::returning;
use crate::exec::Exec;
use crate::foreign::{ForeignChange, permission_for_range};
use crate::referential::{RowChangeKind, record_row_change};
use redoubt_access::Tid;
use redoubt_access::value::ValueReader;
use redoubt_analyze::query::{CheckedRow, CommandType};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Datum;
use redoubt_plan::NodeKind;
use redoubt_plan::metadata::TriggerEvent;
use redoubt_plan::modify::ModifyTable;
use redoubt_txn::Xid;

/// Applies `operation` to the current row. Returns whether a row was changed.
pub(super) fn change_foreign_row<'a>(
    x: &mut Exec<'a>,
    node: &'a ModifyTable,
    operation: CommandType,
) -> PgResult<bool> {
    if node.operation == CommandType::Merge
        || node.on_conflict.as_ref().is_some_and(|conflict| conflict.update.is_some())
    {
        return Err(PgError::unsupported("MERGE or ON CONFLICT DO UPDATE in a foreign table"));
    }
    if matches!(&x.plan.nodes[node.child.index()].kind, NodeKind::ForeignScan(scan) if scan.direct_modify_command().is_some())
    {
        // The remote server has already changed the row.
        returning::set_view_or_foreign_system_columns(x, node);
        return Ok(true);
    }
    let (event, change, checked) = match operation {
        CommandType::Insert => {
            (TriggerEvent::Insert, RowChangeKind::Inserted(Tid::INVALID), Some(CheckedRow::Inserted))
        }
        CommandType::Update => (
            TriggerEvent::Update,
            RowChangeKind::Updated { tid: Tid::INVALID, old_tid: Tid::INVALID, old_xmin: Xid::INVALID },
            Some(CheckedRow::Updated),
        ),
        _ => (TriggerEvent::Delete, RowChangeKind::Deleted(Tid::INVALID), None),
    };
    returning::clear_old_columns(x, node);
    let remote_row_id =
        if event == TriggerEvent::Insert { [Datum::Null, Datum::Null] } else { unpack_scanned_row(x, node)? };
    if !x.fire_before_row(node, event, Tid::INVALID)? {
        return Ok(false);
    }
    let mut written_columns =
        vec![
            checked.is_some() && (event == TriggerEvent::Insert || x.has_before_row_trigger(node, event));
            node.write_info.desc.len()
        ];
    if let Some(checked) = checked {
        super::generated::compute_generated(x, node)?;
        x.check_policies(node, checked)?;
        x.check_partition(node, &node.write_info.relation.name)?;
        node.assigned_columns.iter().for_each(|(attno, _)| written_columns[*attno as usize - 1] = true);
    }
    let needs_returning = node.reads_modified_rows() || node.has_triggers();
    let stored = x.ctx.storage.session_interface.modify_foreign_row(&ForeignChange {
        relid: node.relid,
        user: permission_for_range(x.plan, node.rt_index).map_or(0, |permission| permission.check_as_user),
        operation,
        remote_row_id,
        row: &x.detoasted_row(node, node.new_row)?,
        written_columns,
        on_conflict_do_nothing: node.on_conflict.is_some(),
        is_moved_row: x.is_cross_partition_update,
        needs_returning,
    })?;
    let Some(stored) = stored else { return Ok(false) };
    if needs_returning {
        x.set_row(node.new_row, &stored);
    }
    returning::set_view_or_foreign_system_columns(x, node);
    record_row_change(x, node, change).map(|()| true)
}

/// Fills the old and new rows from the encoded row that the scan put in the ctid column, and returns the remote
/// `tableoid` and `ctid`.
fn unpack_scanned_row(x: &mut Exec<'_>, node: &ModifyTable) -> PgResult<[Datum; 2]> {
    let (ctid, old) = node.ctid.zip(node.old_row).expect("UPDATE and DELETE keep the old row");
    let packed = x.get(ctid).clone();
    let mut values = ValueReader::new(packed.as_bytes()?);
    for at in 0..node.write_info.desc.len() {
        let value = values.read()?;
        x.set(old.column_slot(at), value.clone());
        x.set(node.new_row.column_slot(at), value);
    }
    for &(attno, slot) in &node.assigned_columns {
        let value = x.get(slot).clone();
        x.set(node.new_row.column_slot(attno as usize - 1), value);
    }
    returning::set_returning_old_columns(x, node, None);
    Ok([values.read()?, values.read()?])
}
