//! Offloads a subtree of a plan to another executor.
//!
//! The row executor runs every plan. If another executor is better suited to a subtree, a [`NodeKind::Offload`] node is
//! inserted above it. The subtree's nodes and slots keep their meaning, and only the executor changes.

use crate::node::{NodeId, NodeKind, Plan, PlanNode};
use crate::planner::children;
use crate::program::Program;

impl Plan {
    /// Offloads the subtree under `child` to the named executor. The new node returns the same rows as `child`.
    pub fn offload(&mut self, child: NodeId, executor: &'static str) {
        // The other executor reads rows from the scans and replaces the nodes that would fetch deferred values, so
        // scans must not defer any.
        self.nodes
            .iter_mut()
            .filter_map(|node| node.kind.table_scan_mut())
            .for_each(|scan| scan.deferred_toast_slots = Default::default());
        self.insert_node_above(child, NodeKind::Offload { child, executor });
    }

    /// Adds a Material node on top, so that a cursor can scroll backwards.
    pub fn add_material_on_top(&mut self) {
        self.insert_node_above(self.root, NodeKind::Material(self.root));
    }

    fn insert_node_above(&mut self, child: NodeId, kind: NodeKind) {
        let top = &self.nodes[child.index()];
        let node = PlanNode {
            kind,
            filter: None,
            deferred_toast_slots: Vec::new(),
            projection_program: Program::default(),
            subplans: Vec::new(),
            caches_to_reset: Default::default(),
            live_slots: top.live_slots.clone(),
            slots_read_from_outside: top.slots_read_from_outside.clone(),
            estimate: top.estimate,
            projections: Vec::new(),
        };
        let offload = NodeId(self.nodes.len() as u32);
        let parent = self.nodes.iter().position(|node| children(&node.kind).contains(&child));
        self.nodes.push(node);
        match parent {
            Some(parent) => replace_child(&mut self.nodes[parent].kind, child, offload),
            None => {
                let mut roots = self
                    .subplans
                    .iter_mut()
                    .map(|subplan| &mut subplan.root)
                    .chain(self.ctes.iter_mut().flatten().map(|cte| &mut cte.root))
                    .chain([&mut self.root]);
                *roots.find(|root| **root == child).expect("a node without parent is a root") = offload;
            }
        }
    }

    /// Returns the root of each offloaded subtree, with its executor's name.
    pub fn offloaded_subtrees(&self) -> impl Iterator<Item = (NodeId, &'static str)> + '_ {
        self.nodes.iter().filter_map(|node| match node.kind {
            NodeKind::Offload { child, executor } => Some((child, executor)),
            _ => None,
        })
    }
}

fn replace_child(kind: &mut NodeKind, old: NodeId, new: NodeId) {
    let replace = |child: &mut NodeId| {
        if *child == old {
            *child = new;
        }
    };
    match kind {
        NodeKind::Result { child: Some(child), .. }
        | NodeKind::Hash(child)
        | NodeKind::Material(child)
        | NodeKind::Memoize { child, .. }
        | NodeKind::SubqueryScan { child, .. }
        | NodeKind::Sort { child, .. }
        | NodeKind::Unique { child, .. }
        | NodeKind::Group { child, .. } => replace(child),
        NodeKind::ProjectSet(node) => replace(&mut node.child),
        NodeKind::Limit(node) => replace(&mut node.child),
        NodeKind::Aggregate(node) => replace(&mut node.child),
        NodeKind::Window(node) => replace(&mut node.child),
        NodeKind::SetOp(node) => replace(&mut node.child),
        NodeKind::LockRows(node) => replace(&mut node.child),
        NodeKind::ModifyTable(node) => replace(&mut node.child),
        NodeKind::Append { children, .. } => children.iter_mut().for_each(replace),
        NodeKind::MergeAppend(node) => node.children.iter_mut().for_each(replace),
        NodeKind::NestedLoop(node) => [&mut node.outer, &mut node.inner].into_iter().for_each(replace),
        NodeKind::MergeJoin(node) => [&mut node.outer, &mut node.inner].into_iter().for_each(replace),
        NodeKind::HashJoin(node) => [&mut node.outer, &mut node.inner].into_iter().for_each(replace),
        NodeKind::RecursiveUnion(node) => {
            [&mut node.non_recursive_term, &mut node.recursive_term].into_iter().for_each(replace)
        }
        _ => unreachable!("only nodes with inputs have this child"),
    }
}
