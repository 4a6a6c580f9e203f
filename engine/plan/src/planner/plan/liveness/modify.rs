//! The slots that a ModifyTable node reads and writes, and the columns that an UPDATE only copies to the new row
//! version.

use super::{LivenessPass, SlotEffects};
use crate::modify::{ModifyTable, Router, RouterTarget};
use crate::program::Program;
use crate::slot::SlotSet;
use redoubt_analyze::query::CommandType;

impl LivenessPass<'_> {
    fn router(&mut self, router: &Router, effect: &mut SlotEffects) {
        self.program(&router.program, effect);
        effect.reads.extend(router.keys.iter().map(|key| key.slot));
        for place in &router.targets {
            if let RouterTarget::Subpartitioned(further) = place {
                self.router(further, effect);
            }
        }
    }

    pub(super) fn modify(&mut self, node: &ModifyTable, effect: &mut SlotEffects) {
        if let Some(routing) = &node.routing {
            self.router(&routing.router, effect);
            for leaf in &routing.leaves {
                self.modify(&leaf.node, effect);
                effect.reads.extend(leaf.input_slots.iter().chain(&leaf.returned).map(|(from, _)| *from));
            }
        }
        if let Some(tree) = &node.tree {
            effect.reads.insert(tree.tableoid);
            for table in &tree.tables {
                self.modify(&table.node, effect);
                effect.reads.extend(table.returned.iter().map(|(from, _)| *from));
            }
        }
        let attributes = node.write_info.desc.len();
        effect.reads.extend((0..attributes).map(|at| node.new_row.plus(at)));
        for row in node.old_row.into_iter().chain([node.new_row]) {
            effect.writes.extend((0..attributes).map(|at| row.plus(at)));
        }
        self.row_expressions(node, effect);
    }

    /// Adds the slot reads and writes of all expressions that one target table evaluates for a row.
    fn row_expressions(&mut self, node: &ModifyTable, effect: &mut SlotEffects) {
        // Every field is listed, because an expression that is missed here would see values that were not fetched.
        #[rustfmt::skip]
        let ModifyTable {
            ctid, assigned, write_info, generated, not_null_virtuals, condition, partition_check, checks, view_checks, policy_checks, indexes,
            conflict, merge, has_source, returned, returning_system, recheck,
            child: _, operation: _, relid: _, range: _, new_row: _, old_row: _, root_write_info: _, reads_earlier_rows: _, indexed: _,
            referenceable: _, unread: _, returning: _, sets_tag: _, tree: _, error_columns: _, routing: _,
        } = node;
        effect.reads.extend(assigned.iter().map(|(_, slot)| *slot).chain(*ctid).chain(recheck.slots()));
        effect.writes.extend(returning_system.iter().map(|(_, slot)| *slot).chain(returned.written()));
        not_null_virtuals
            .iter()
            .map(|(_, value)| value)
            .chain(has_source)
            .for_each(|value| self.value(value, effect));
        for when in merge {
            when.condition.iter().for_each(|condition| self.value(condition, effect));
            self.program(&when.set, effect);
        }
        self.program(generated, effect);
        condition.iter().chain(partition_check).for_each(|value| self.value(value, effect));
        policy_checks.iter().for_each(|check| self.value(&check.condition, effect));
        checks.iter().chain(view_checks).for_each(|(_, value)| self.value(value, effect));
        for index in indexes {
            self.program(&index.program, effect);
            index.predicate.iter().for_each(|value| self.value(value, effect));
        }
        if let Some(update) = conflict.as_ref().and_then(|conflict| conflict.update.as_ref()) {
            effect.writes.extend((0..write_info.desc.len()).map(|at| update.excluded.plus(at)));
            effect.writes.extend(update.system.iter().map(|(_, slot)| *slot));
            self.filter(&update.condition, effect);
            self.program(&update.set, effect);
        }
    }

    /// Sets [`ModifyTable::is_column_unread`] for each table of a statement, from the slots that its compiled
    /// expressions read.
    pub(super) fn find_unread_columns(&mut self, root: &mut ModifyTable, returning: &Program) {
        if root.operation != CommandType::Update || root.routing.is_some() {
            return;
        }
        let mut all = SlotEffects::default();
        self.row_expressions(root, &mut all);
        self.program(returning, &mut all);
        all.reads.extend(root.returned.new.iter().map(|(from, _)| *from));
        let Some(tree) = &mut root.tree else {
            root.unread = unread_attributes(root, &all.reads);
            return;
        };
        for table in &mut tree.tables {
            let mut own = SlotEffects::default();
            self.row_expressions(&table.node, &mut own);
            own.reads.extend(
                table.returned.iter().filter(|(_, to)| all.reads.contains(*to)).map(|(from, _)| *from),
            );
            table.node.unread = unread_attributes(&table.node, &own.reads);
        }
    }
}

fn unread_attributes(node: &ModifyTable, reads: &SlotSet) -> Vec<bool> {
    // Each trigger would read the values again.
    if node.has_triggers() {
        return Vec::new();
    }
    Vec::from_iter(node.write_info.desc.attrs.iter().enumerate().map(|(at, column)| {
        !(node.indexed[at]
            || column.generated != 0
            || node.old_row.into_iter().chain([node.new_row]).any(|row| reads.contains(row.plus(at)))
            || node.assigned.iter().chain(&node.returned.old).any(|(attno, _)| *attno == at as i16 + 1))
    }))
}
