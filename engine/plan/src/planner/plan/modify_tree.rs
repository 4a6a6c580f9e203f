//! Plans UPDATE and DELETE of inheritance trees, in which each table has its own columns, indexes and constraints.

use super::modify::ModifyTarget;
use super::routing::{columns_in_target_order, common_column_slots};
use crate::builder::Builder;
use crate::metadata::TriggerEvent;
use crate::modify::{ChildTables, InheritanceTarget, InheritanceTargets, ModifyTable};
use crate::range::RangeKind;
use crate::slot::RowSlots;
use redoubt_analyze::query::{CommandType, MergeCommand};
use redoubt_catalog::RelKind;
use redoubt_error::{PgError, PgResult};
use redoubt_functions::Oid;

/// The attribute number of `tableoid`.
pub(crate) const TABLEOID: i16 = -6;

impl Builder<'_> {
    /// Returns the tables that a FROM item expands to, if it is an inheritance parent or a partitioned table.
    pub(crate) fn child_tables_of_from_item(&mut self, item: usize) -> Option<ChildTables> {
        let member = |(range, entry): (usize, &crate::range::PlanRange)| match entry.kind {
            RangeKind::Relation { relid, .. }
                if entry.parent == Some(item) && self.child_columns.contains_key(&range) =>
            {
                Some((range, relid))
            }
            _ => None,
        };
        let tables: Vec<_> = self.ranges.iter().enumerate().filter_map(member).collect();
        (!tables.is_empty()).then(|| ChildTables { tableoid: self.column_slot(item, TABLEOID), tables })
    }

    /// Builds a ModifyTable node for each partition or inheritance child of the target that the plan reads.
    pub(crate) fn build_target_tree(
        &mut self,
        root: &ModifyTable,
        target: &ModifyTarget,
    ) -> PgResult<InheritanceTargets> {
        let tableoid = self.column_slot(target.range, TABLEOID);
        let tables =
            self.child_tables_of_from_item(target.range).map(|members| members.tables).unwrap_or_default();
        let moves = self.is_partitioned(target.range) && self.needs_routing(root, target)?;
        let mut targets = Vec::with_capacity(tables.len());
        for (range, _) in tables {
            if self.nodes.iter().any(|node| crate::explain::node_rt_index(&node.kind) == Some(range)) {
                targets.push(self.build_member_target(root, target, range, moves)?);
            }
        }
        Ok(InheritanceTargets { tableoid, tables: targets })
    }

    /// Whether a range-table entry is a partitioned table.
    pub(crate) fn is_partitioned(&self, range: usize) -> bool {
        matches!(self.ranges[range].kind, RangeKind::Relation { relkind: RelKind::PartitionedTable, .. })
    }

    /// Whether a statement needs tuple routing: it inserts rows, assigns to a partition key column at any level, or
    /// fires triggers that may do so.
    pub(crate) fn needs_routing(&mut self, node: &ModifyTable, target: &ModifyTarget) -> PgResult<bool> {
        match node.operation {
            CommandType::Insert => Ok(true),
            CommandType::Merge
                if node.merge_clauses.iter().any(|when| when.command == MergeCommand::Insert) =>
            {
                Ok(true)
            }
            CommandType::Update | CommandType::Merge => {
                // If the target is itself a partition, rows must also stay within its own bound.
                Ok(!target.write_info.partition_constraint.is_empty()
                    || self.assigns_partition_key(target.relid, node, target)?
                    || self.has_before_update_triggers(target.range)?)
            }
            _ => Ok(false),
        }
    }

    /// Whether a partition or inheritance child has BEFORE UPDATE row triggers, which may change the new rows.
    fn has_before_update_triggers(&mut self, item: usize) -> PgResult<bool> {
        for (_, table) in self.child_tables_of_from_item(item).into_iter().flat_map(|members| members.tables)
        {
            let rules = self.ctx.catalog.table_write_info(table)?;
            if rules.triggers.iter().any(|trigger| trigger.is_before_row(TriggerEvent::Update)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn assigns_partition_key(&self, table: Oid, node: &ModifyTable, target: &ModifyTarget) -> PgResult<bool> {
        let facts = self.ctx.catalog.partition_info(table)?;
        let mut found = false;
        for column in &facts.key.columns {
            crate::planner::inspect::for_each_var(&column.expr, &mut |var| {
                let name = var.attno.checked_sub(1).and_then(|at| facts.desc.attrs.get(at as usize));
                let attno =
                    name.and_then(|column| target.desc.position(&column.name)).map(|at| at as i16 + 1);
                found |= var.attno == 0
                    || node.assigned_columns.iter().any(|(assigned, _)| Some(*assigned) == attno);
            });
        }
        for partition in
            facts.partitions.iter().filter(|partition| partition.relkind == RelKind::PartitionedTable)
        {
            found = found || self.assigns_partition_key(partition.relid, node, target)?;
        }
        Ok(found)
    }

    fn build_member_target(
        &mut self,
        root: &ModifyTable,
        target: &ModifyTarget,
        range: usize,
        moves: bool,
    ) -> PgResult<InheritanceTarget> {
        let own = self.modify_target_for_range(range)?;
        let mut node = ModifyTable::for_child_table(&own, root);
        node.error_message_columns = columns_in_target_order(&target.desc, &own);
        let columns = &self.child_columns[&range];
        for (attno, slot) in &root.assigned_columns {
            let attno = columns.child_attno(*attno);
            node.assigned_columns
                .push((attno.ok_or_else(|| PgError::internal("a table lacks a column"))?, *slot));
        }
        let returning_copies = match root.reads_modified_rows() || moves {
            true => common_column_slots(&own.desc, own.new_row_slot, &target.desc, target.new_row_slot),
            false => Vec::new(),
        };
        if root.operation != CommandType::Delete {
            node.old_row = Some(RowSlots(self.new_slots(own.desc.len())));
            self.compile_row_checks(&mut node, &own)?;
            if !moves {
                node.partition_check = None;
            }
        }
        Ok(InheritanceTarget { modify_node: node, returning_slot_copies: returning_copies })
    }
}
