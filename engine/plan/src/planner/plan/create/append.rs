//! Creates Append and Merge Append nodes.

use crate::builder::{Builder, ChildColumns};
use crate::node::{MergeAppend, NodeId, NodeKind};
use crate::planner::conditions::clause::Clause;
use crate::planner::level::Level;
use crate::planner::path::{Path, SortItem};
use crate::prune::Pruning;
use crate::scan::ParentRowMap;
use crate::slot::Slot;
use redoubt_error::PgResult;
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;

/// The referenced columns of each range-table entry, as (attribute number, slot) in ascending order.
pub(super) type ColumnsByRange = HashMap<usize, Vec<(i16, Slot)>>;

impl Builder<'_> {
    /// Creates an Append node. If a FROM item has only one table to scan, that scan is returned without an Append.
    pub(super) fn create_append(
        &mut self,
        level: &Level,
        children: &[Rc<Path>],
        item: Option<usize>,
        joins: &[Rc<Clause>],
    ) -> PgResult<NodeId> {
        if let ([only], Some(item)) = (children, item) {
            let child = self.create_plan(level, only)?;
            if !self.is_partitioned(item) {
                self.single_child_scans.push(child);
            }
            return Ok(child);
        }
        let (children, pruning) = match item {
            Some(item) => self.create_member_scans(level, children, item, joins)?,
            None => {
                (children.iter().map(|child| self.create_plan(level, child)).collect::<PgResult<_>>()?, None)
            }
        };
        Ok(self.add_node(NodeKind::Append { children, parent_rt_index: item, pruning }))
    }

    /// Creates the scans of a FROM item's partitions or inheritance children, and the run-time pruning among them.
    fn create_member_scans(
        &mut self,
        level: &Level,
        scans: &[Rc<Path>],
        item: usize,
        joins: &[Rc<Clause>],
    ) -> PgResult<(Vec<NodeId>, Option<Box<Pruning>>)> {
        let children = scans.iter().map(|scan| self.create_plan(level, scan)).collect::<PgResult<_>>()?;
        let pruning = self.runtime_pruning(level, item, scans, joins)?;
        Ok((children, pruning))
    }

    /// Creates a Merge Append node. `keys` refer to the parent FROM item.
    pub(super) fn create_merge_append(
        &mut self,
        level: &Level,
        children: &[Rc<Path>],
        item: usize,
        keys: &[SortItem],
        is_disjoint: bool,
    ) -> PgResult<NodeId> {
        let (inputs, pruning) = self.create_member_scans(level, children, item, &[])?;
        let (mut key_slots, mut order) = (Vec::new(), Vec::new());
        for (path, &child) in children.iter().zip(&inputs) {
            let member = path.relids.only_member().filter(|member| self.child_columns.contains_key(member));
            let own = keys.iter().map(|key| {
                let expr = match member {
                    Some(member) => self.map_to_child_table(&key.expr, item, member),
                    None => key.expr.clone(),
                };
                SortItem { expr, ..key.clone() }
            });
            let own: Vec<SortItem> = own.collect();
            let sorted = self.sort_keys(child, &own)?;
            key_slots.push(sorted.iter().map(|key| key.slot).collect());
            if order.is_empty() {
                order = sorted;
            }
        }
        for (key, item) in order.iter_mut().zip(keys) {
            key.expr = item.expr.clone();
        }
        Ok(self.add_node(NodeKind::MergeAppend(MergeAppend {
            are_inputs_in_sequence: is_disjoint,
            children: inputs,
            parent_rt_index: item,
            keys: order,
            key_slots,
            pruning,
        })))
    }

    /// Inserts a Result node to compute expressions over the rows of an inheritance tree, as PostgreSQL does. The
    /// Result node takes over the node ID `id`.
    pub(super) fn add_result_above_inheritance_scan(&mut self, id: NodeId) {
        let node = &self.nodes[id.index()];
        let item = match &node.kind {
            NodeKind::Append { parent_rt_index, .. } => *parent_rt_index,
            NodeKind::MergeAppend(node) => Some(node.parent_rt_index),
            _ => None,
        };
        // The scans of a partitioned table compute such expressions themselves.
        let is_tree =
            item.is_some_and(|item| !self.is_partitioned(item)) || self.single_child_scans.contains(&id);
        if !is_tree || !node.projection_program.steps.is_empty() {
            return;
        }
        let estimate = node.estimate;
        let result = self.add_node(NodeKind::Result { child: None, one_time_filter: None });
        self.nodes.swap(id.index(), result.index());
        let upper = self.node_mut(id);
        upper.kind = NodeKind::Result { child: Some(result), one_time_filter: None };
        upper.estimate = estimate;
    }
}

/// Returns the conversion of a child table's whole row to the parent's row type, if the whole row is referenced.
pub(super) fn parent_row_mapping(
    inherited: &ChildColumns,
    columns: &ColumnsByRange,
) -> Option<Arc<ParentRowMap>> {
    let read = columns.get(&inherited.parent_rt_index)?.iter().any(|(attno, _)| *attno == 0);
    read.then(|| {
        Arc::new(ParentRowMap { desc: inherited.desc.clone(), attnos: inherited.attnos.clone().into() })
    })
}

/// Returns the columns that the scan of a partition or child table produces: those referenced through the parent, under
/// the child's attribute numbers, and those referenced on the child itself.
pub(super) fn child_scan_columns(
    inherited: &ChildColumns,
    range: usize,
    columns: &ColumnsByRange,
) -> Vec<(i16, Slot)> {
    let shared = columns.get(&inherited.parent_rt_index).into_iter().flatten();
    let mut own: Vec<(i16, Slot)> =
        shared.filter_map(|(attno, slot)| Some((inherited.child_attno(*attno)?, *slot))).collect();
    own.extend(columns.get(&range).into_iter().flatten());
    own.sort_unstable();
    own
}
