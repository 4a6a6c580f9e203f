//! UPDATE and DELETE of an inheritance tree: each row is changed in the table that it is in.

use super::{ModifyTableState, Target, finish_row};
use crate::exec::Exec;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Datum;
use redoubt_plan::Slot;
use redoubt_plan::modify::{ModifyTable, TargetTree};

impl ModifyTableState {
    /// Handles the child's rows up to the next one that RETURNING delivers; false at the end.
    pub(super) fn next_in_tree<'a>(
        &mut self,
        x: &mut Exec<'a>,
        node: &'a ModifyTable,
        tree: &'a TargetTree,
    ) -> PgResult<bool> {
        self.tables.resize_with(tree.tables.len(), || None);
        loop {
            x.ctx.check_for_interrupts()?;
            if let Some(values) = self.original.take() {
                x.write_live(self.child.id(), values);
            }
            if !self.child.next(x)? {
                self.done = true;
                return Ok(false);
            }
            let at = table_of_row(x, tree)?;
            let table = &tree.tables[at];
            let mut target = match self.tables[at].take() {
                Some(target) => target,
                None => {
                    x.enter_table(&table.node);
                    Target::open(x, &table.node)?
                }
            };
            let changed = self.change_row(x, &table.node, &mut target)?;
            self.tables[at] = Some(target);
            let changed = if std::mem::take(&mut self.moved) {
                copy(x, &table.returned);
                let routing = node.routing.as_ref();
                let routing = routing.ok_or_else(|| PgError::internal("a row moved without a way"))?;
                let arrived = self.place_row(x, node, routing)?;
                crate::referential::row_moved(x, node, &table.node, arrived)?;
                arrived
            } else {
                if changed && node.shows_rows() {
                    copy(x, &table.returned);
                }
                changed
            };
            if changed && finish_row(x, node)? {
                return Ok(true);
            }
        }
    }
}

fn table_of_row(x: &Exec<'_>, tree: &TargetTree) -> PgResult<usize> {
    let Datum::Oid(relid) = x.get(tree.tableoid) else {
        return Err(PgError::internal("a row to be changed has no tableoid"));
    };
    let found = tree.tables.iter().position(|table| table.node.relid == *relid);
    found.ok_or_else(|| PgError::internal(format!("a row of table {relid}, which is not being changed")))
}

/// Copies values from slot to slot.
pub(super) fn copy(x: &mut Exec<'_>, pairs: &[(Slot, Slot)]) {
    for (from, to) in pairs {
        let value = x.get(*from).clone();
        x.set(*to, value);
    }
}
