//! Sets the values of OLD, NEW and `merge_action()` for RETURNING.

use crate::exec::Exec;
use crate::table::system_column;
use redoubt_access::{MaybeToastedTuple, Tid};
use redoubt_analyze::query::CommandType;
use redoubt_functions::Datum;
use redoubt_plan::modify::ModifyTable;

/// Sets the OLD columns to NULL before an insert. A row moved from another partition keeps its old values.
pub(super) fn clear_old_columns(x: &mut Exec<'_>, node: &ModifyTable) {
    if !x.is_cross_partition_update {
        node.returning_slots.old_slots_by_attno.iter().for_each(|(_, slot)| x.set(*slot, Datum::Null));
    }
}

/// Sets the OLD columns from the existing row in the node's slots. `version` is `None` for views and foreign tables.
pub(super) fn set_returning_old_columns(
    x: &mut Exec<'_>,
    node: &ModifyTable,
    version: Option<(Tid, MaybeToastedTuple<'_>)>,
) {
    let Some(first) = node.old_row else { return };
    for &(attno, slot) in &node.returning_slots.old_slots_by_attno {
        let value = match (usize::try_from(attno - 1), version) {
            (Ok(at), _) => x.get(first.column_slot(at)).clone(),
            (_, Some((tid, tuple))) => system_column(attno, node.relid, tid, tuple),
            (_, None) => system_column_of_unstored_row(node, attno),
        };
        x.set(slot, value);
    }
}

pub(super) fn set_returning_new_columns(x: &mut Exec<'_>, node: &ModifyTable, action: CommandType) {
    for &(from, to) in &node.returning_slots.new_slot_copies {
        let value = if action == CommandType::Delete { Datum::Null } else { x.get(from).clone() };
        x.set(to, value);
    }
    if let Some(slot) = node.returning_slots.merge_action {
        let word = match action {
            CommandType::Insert => "INSERT",
            CommandType::Update => "UPDATE",
            _ => "DELETE",
        };
        x.set(slot, Datum::text(word));
    }
}

/// Sets the system columns for a changed row of a view or foreign table.
pub(super) fn set_view_or_foreign_system_columns(x: &mut Exec<'_>, node: &ModifyTable) {
    for &(attno, slot) in &node.returning_system_columns {
        x.set(slot, system_column_of_unstored_row(node, attno));
    }
}

fn system_column_of_unstored_row(node: &ModifyTable, attno: i16) -> Datum {
    const TABLEOID_ATTNO: i16 = -6;
    if attno == TABLEOID_ATTNO { Datum::Oid(node.relid) } else { Datum::Null }
}
