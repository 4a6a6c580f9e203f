//! The value slots that a ModifyTable node reads and writes, and the columns that an UPDATE copies unchanged to the new
//! row version.

use super::{LivenessPass, SlotEffects};
use crate::modify::{ModifyTable, PartitionRouter, RouterTarget};
use crate::program::Program;
use crate::slot::SlotSet;
use redoubt_analyze::query::CommandType;

impl LivenessPass<'_> {
    fn add_router_effects(&mut self, router: &PartitionRouter, effect: &mut SlotEffects) {
        self.add_program_effects(&router.partition_key_program, effect);
        effect.reads.extend(router.keys.iter().map(|key| key.slot));
        for place in &router.targets {
            if let RouterTarget::Subpartitioned(further) = place {
                self.add_router_effects(further, effect);
            }
        }
    }

    pub(super) fn add_modify_effects(&mut self, node: &ModifyTable, effect: &mut SlotEffects) {
        if let Some(routing) = &node.routing {
            self.add_router_effects(&routing.router, effect);
            for leaf in &routing.leaves {
                self.add_modify_effects(&leaf.node, effect);
                effect.reads.extend(
                    leaf.input_slots.iter().chain(&leaf.returning_slot_copies).map(|(from, _)| *from),
                );
            }
        }
        if let Some(tree) = &node.target_tree {
            effect.reads.insert(tree.tableoid);
            for table in &tree.tables {
                self.add_modify_effects(&table.modify_node, effect);
                effect.reads.extend(table.returning_slot_copies.iter().map(|(from, _)| *from));
            }
        }
        let attributes = node.write_info.desc.len();
        effect.reads.extend((0..attributes).map(|at| node.new_row.column_slot(at)));
        for row in node.old_row.into_iter().chain([node.new_row]) {
            effect.writes.extend((0..attributes).map(|at| row.column_slot(at)));
        }
        self.add_row_expression_effects(node, effect);
    }

    /// Adds to `effect` the slots (plan variables) that are read and written by the expressions that one target table
    /// evaluates for each row.
    fn add_row_expression_effects(&mut self, node: &ModifyTable, effect: &mut SlotEffects) {
        // Every field is listed, because an expression that is missed here would see values that were not fetched.
        #[rustfmt::skip]
        let ModifyTable {
            ctid, assigned_columns, write_info, generated_columns, not_null_virtual_columns, copy_where_condition: copy_condition, partition_check, check_constraints: checks, view_check_options: view_checks, policy_checks, indexes,
            on_conflict, merge_clauses, source_row_test, returning_slots, returning_system_columns, recheck,
            child: _, operation: _, relid: _, rt_index: _, new_row: _, old_row: _, root_write_info: _, may_read_copied_rows: _, reads_whole_input_first: _, is_column_indexed: _,
            may_be_fk_target_by_column: _, is_column_unread: _, has_returning: _, sets_command_tag: _, target_tree: _, error_message_columns: _, routing: _,
        } = node;
        effect.reads.extend(
            assigned_columns.iter().map(|(_, slot)| *slot).chain(*ctid).chain(recheck.row_mark_slots()),
        );
        effect.writes.extend(
            returning_system_columns.iter().map(|(_, slot)| *slot).chain(returning_slots.written_slots()),
        );
        not_null_virtual_columns
            .iter()
            .map(|(_, value)| value)
            .chain(source_row_test)
            .for_each(|value| self.add_value_effects(value, effect));
        for when in merge_clauses {
            when.condition.iter().for_each(|condition| self.add_value_effects(condition, effect));
            self.add_program_effects(&when.assignment_program, effect);
        }
        generated_columns.iter().for_each(|column| self.add_program_effects(&column.program, effect));
        copy_condition.iter().chain(partition_check).for_each(|value| self.add_value_effects(value, effect));
        policy_checks.iter().for_each(|check| self.add_value_effects(&check.condition, effect));
        checks.iter().chain(view_checks).for_each(|(_, value)| self.add_value_effects(value, effect));
        for index in indexes {
            self.add_program_effects(&index.expression_program, effect);
            index.predicate.iter().for_each(|value| self.add_value_effects(value, effect));
        }
        if let Some(update) = on_conflict.as_ref().and_then(|conflict| conflict.update.as_ref()) {
            effect
                .writes
                .extend((0..write_info.desc.len()).map(|at| update.excluded_row_slots.column_slot(at)));
            effect.writes.extend(update.system_columns.iter().map(|(_, slot)| *slot));
            self.add_filter_effects(&update.condition, effect);
            self.add_program_effects(&update.assignment_program, effect);
        }
    }

    /// Sets [`ModifyTable::is_column_unread`] for each target table of an UPDATE, by finding which column values the
    /// statement's compiled expressions read.
    pub(super) fn find_unread_columns(&mut self, root: &mut ModifyTable, returning: &Program) {
        if root.operation != CommandType::Update || root.routing.is_some() {
            return;
        }
        let mut all = SlotEffects::default();
        self.add_row_expression_effects(root, &mut all);
        self.add_program_effects(returning, &mut all);
        all.reads.extend(root.returning_slots.new_slot_copies.iter().map(|(from, _)| *from));
        let Some(tree) = &mut root.target_tree else {
            root.is_column_unread = unread_attributes(root, &all.reads);
            return;
        };
        for table in &mut tree.tables {
            let mut own = SlotEffects::default();
            self.add_row_expression_effects(&table.modify_node, &mut own);
            own.reads.extend(
                table
                    .returning_slot_copies
                    .iter()
                    .filter(|(_, to)| all.reads.contains(*to))
                    .map(|(from, _)| *from),
            );
            table.modify_node.is_column_unread = unread_attributes(&table.modify_node, &own.reads);
        }
    }
}

fn unread_attributes(node: &ModifyTable, reads: &SlotSet) -> Vec<bool> {
    // Each trigger would read the values again.
    if node.has_triggers() {
        return Vec::new();
    }
    Vec::from_iter(node.write_info.desc.attrs.iter().enumerate().map(|(at, column)| {
        !(node.is_column_indexed[at]
            || column.generated != 0
            || node.write_info.foreign_keys.iter().any(|key| key.columns.contains(&(at as i16 + 1)))
            || node.old_row.into_iter().chain([node.new_row]).any(|row| reads.contains(row.column_slot(at)))
            || node
                .assigned_columns
                .iter()
                .chain(&node.returning_slots.old_slots_by_attno)
                .any(|(attno, _)| *attno == at as i16 + 1))
    }))
}
