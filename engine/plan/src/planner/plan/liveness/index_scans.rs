//! What scans by an index need not read: columns that only their recheck wants, and entries behind a LIMIT.

use super::{Effect, Pass};
use crate::node::{MergeAppend, NodeId, NodeKind, Plan};

impl Pass<'_> {
    /// Fills in `columns` of exact searches, and `wanted_entries`.
    pub(super) fn trim_index_scans(&mut self) {
        for at in 0..self.plan.nodes.len() {
            match &self.plan.nodes[at].kind {
                NodeKind::IndexScan(_) | NodeKind::BitmapHeapScan(_) => self.choose_exact_columns(at),
                NodeKind::Limit(limit) if limit.offset.is_none() => {
                    let (child, nodes) = (limit.child, &self.plan.nodes);
                    let fraction = nodes[at].estimate.rows / nodes[child.index()].estimate.rows;
                    if fraction < 1.0 {
                        expect_fraction(self.plan, child, fraction);
                    }
                }
                _ => {}
            }
        }
    }

    fn choose_exact_columns(&mut self, at: usize) {
        let node = &mut self.plan.nodes[at];
        let mut kind = std::mem::replace(&mut node.kind, NodeKind::BitmapAnd(Vec::new()));
        let (filter, project) = (node.filter.take(), std::mem::take(&mut node.project));
        let (scan, recheck, exact) = match &mut kind {
            NodeKind::IndexScan(node) => (&node.scan, &node.recheck, &mut node.exact),
            NodeKind::BitmapHeapScan(node) => (&node.scan, &node.recheck, &mut node.exact),
            _ => unreachable!("only these have a recheck"),
        };
        if let Some(exact) = exact {
            let (mut tested, mut used) = (Effect::default(), Effect::default());
            if self.plan.read_only && self.effects[at].is_some() {
                self.program(&recheck.program, &mut tested);
                self.filter(&filter, &mut used);
                self.program(&project, &mut used);
                used.reads.extend(self.plan.nodes[at].live.iter().copied());
                tested.reads.subtract(&used.reads);
            }
            exact.columns =
                scan.columns.iter().filter(|(_, slot)| !tested.reads.contains(*slot)).copied().collect();
        }
        let node = &mut self.plan.nodes[at];
        (node.kind, node.filter, node.project) = (kind, filter, project);
    }
}

/// Only this part of a node's rows will be read.
fn expect_fraction(plan: &mut Plan, id: NodeId, fraction: f64) {
    let inputs = match &mut plan.nodes[id.index()].kind {
        NodeKind::IndexScan(scan) => {
            scan.wanted_entries = Some((scan.fetched_rows * fraction).round() as usize);
            return;
        }
        NodeKind::NestedLoop(join) => vec![join.outer],
        NodeKind::LockRows(node) => vec![node.child],
        NodeKind::SubqueryScan { child, .. } | NodeKind::Result { child: Some(child), .. } => vec![*child],
        NodeKind::MergeAppend(MergeAppend { children, .. }) => children.to_vec(),
        _ => return,
    };
    inputs.into_iter().for_each(|input| expect_fraction(plan, input, fraction));
}
