//! UPDATE, DELETE and MERGE on an inheritance tree. Each row is changed in the table that contains it.

use super::{ModifyTableState, TargetTable, finish_row};
use crate::exec::Exec;
use redoubt_analyze::query::CommandType;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Datum;
use redoubt_plan::RelKind;
use redoubt_plan::Slot;
use redoubt_plan::modify::{InheritanceTargets, ModifyTable};

impl ModifyTableState {
    /// Processes the child's rows up to the next one that RETURNING outputs. Returns false at the end.
    pub(super) fn next_inheritance_row<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        tree: &'a InheritanceTargets,
    ) -> PgResult<bool> {
        while self.next_source_row(x)? {
            if self.modify_child_table_row(x, node, tree, node.operation)? && finish_row(x, node)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Updates or deletes the child's current row. Returns whether it was changed.
    pub(super) fn modify_child_table_row<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        tree: &'a InheritanceTargets,
        operation: CommandType,
    ) -> PgResult<bool> {
        self.inheritance_tables.resize_with(tree.tables.len(), || None);
        let at = table_index_for_row(x, tree)?;
        let table = &tree.tables[at];
        if table.modify_node.write_info.relation.kind == RelKind::ForeignTable {
            if self.foreign_tables_with_rows.insert(at) {
                x.register_trigger_table(&table.modify_node);
            }
            return super::foreign::change_foreign_row(x, &table.modify_node, operation)
                .inspect(|_| copy_slots(x, &table.returning_slot_copies));
        }
        let mut target = match self.inheritance_tables[at].take() {
            Some(target) => target,
            None => {
                x.register_trigger_table(&table.modify_node);
                TargetTable::open(x, &table.modify_node)?
            }
        };
        let changed = self.change_row(x, &table.modify_node, &mut target, operation)?;
        self.inheritance_tables[at] = Some(target);
        if x.is_cross_partition_update {
            copy_slots(x, &table.returning_slot_copies);
            let routing = node.routing.as_ref();
            let routing = routing.ok_or_else(|| PgError::internal("a row moved without a way"))?;
            let arrived = self.route_and_insert(x, node, routing)?;
            x.is_cross_partition_update = false;
            if arrived {
                super::routing::check_returning_system_columns(x, node, routing, Some(&table.modify_node))?;
            }
            crate::referential::record_row_move(x, node, &table.modify_node, arrived)?;
            return Ok(arrived);
        }
        if changed && node.reads_modified_rows() {
            copy_slots(x, &table.returning_slot_copies);
        }
        Ok(changed)
    }
}

pub(super) fn table_index_for_row(x: &Exec<'_>, tree: &InheritanceTargets) -> PgResult<usize> {
    let Datum::Oid(relid) = x.get(tree.tableoid) else {
        return Err(PgError::internal("a row to be changed has no tableoid"));
    };
    let found = tree.tables.iter().position(|table| table.modify_node.relid == *relid);
    found.ok_or_else(|| PgError::internal(format!("a row of table {relid}, which is not being changed")))
}

/// Copies values between pairs of slots.
pub(super) fn copy_slots(x: &mut Exec<'_>, pairs: &[(Slot, Slot)]) {
    for (from, to) in pairs {
        let value = x.get(*from).clone();
        x.set(*to, value);
    }
}
