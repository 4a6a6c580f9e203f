//! UPDATE, DELETE and MERGE on an inheritance tree. Each row is changed in the table that contains it.

use super::{ModifyTableState, TargetTable, finish_row};
use crate::exec::Exec;
use redoubt_analyze::query::CommandType;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Datum;
use redoubt_plan::Slot;
use redoubt_plan::modify::{ModifyTable, TargetTree};

impl ModifyTableState {
    /// Processes the child's rows up to the next one that RETURNING outputs. Returns false at the end.
    pub(super) fn next_inheritance_row<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        tree: &'a TargetTree,
    ) -> PgResult<bool> {
        while self.next_source_row(x)? {
            if self.change_inheritance_row(x, node, tree, node.operation)? && finish_row(x, node)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Updates or deletes the child's current row. Returns whether it was changed.
    pub(super) fn change_inheritance_row<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        tree: &'a TargetTree,
        operation: CommandType,
    ) -> PgResult<bool> {
        self.inheritance_tables.resize_with(tree.tables.len(), || None);
        let at = table_index_for_row(x, tree)?;
        let table = &tree.tables[at];
        if table.node.write_info.relation.kind == 'f' {
            if self.reached_foreign_tables.insert(at) {
                x.register_trigger_table(&table.node);
            }
            return super::foreign::change_foreign_row(x, &table.node, operation)
                .inspect(|_| copy_slots(x, &table.returning_copies));
        }
        let mut target = match self.inheritance_tables[at].take() {
            Some(target) => target,
            None => {
                x.register_trigger_table(&table.node);
                TargetTable::open(x, &table.node)?
            }
        };
        let changed = self.change_row(x, &table.node, &mut target, operation)?;
        self.inheritance_tables[at] = Some(target);
        if x.is_moving_row {
            copy_slots(x, &table.returning_copies);
            let routing = node.routing.as_ref();
            let routing = routing.ok_or_else(|| PgError::internal("a row moved without a way"))?;
            let arrived = self.route_and_insert(x, node, routing)?;
            x.is_moving_row = false;
            if arrived {
                super::routing::check_returning_system_columns(x, node, routing, Some(&table.node))?;
            }
            crate::referential::record_row_move(x, node, &table.node, arrived)?;
            return Ok(arrived);
        }
        if changed && node.reads_modified_rows() {
            copy_slots(x, &table.returning_copies);
        }
        Ok(changed)
    }
}

pub(super) fn table_index_for_row(x: &Exec<'_>, tree: &TargetTree) -> PgResult<usize> {
    let Datum::Oid(relid) = x.get(tree.tableoid) else {
        return Err(PgError::internal("a row to be changed has no tableoid"));
    };
    let found = tree.tables.iter().position(|table| table.node.relid == *relid);
    found.ok_or_else(|| PgError::internal(format!("a row of table {relid}, which is not being changed")))
}

/// Copies values between pairs of slots.
pub(super) fn copy_slots(x: &mut Exec<'_>, pairs: &[(Slot, Slot)]) {
    for (from, to) in pairs {
        let value = x.get(*from).clone();
        x.set(*to, value);
    }
}
