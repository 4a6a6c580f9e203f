//! The relations that the session's unfinished queries use. Locks keep other sessions' DDL from them, but not its own.

use crate::run::reads;
use crate::transaction::Transaction;
use redoubt_functions::Oid;
use redoubt_plan::{NodeKind, Plan, PlanNode, children};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

/// While it lives, a query's tables and indexes keep their storage.
#[must_use]
pub struct InnerQuery<'a> {
    all: &'a RefCell<Vec<Arc<Plan>>>,
    plan: Arc<Plan>,
}

impl Drop for InnerQuery<'_> {
    fn drop(&mut self) {
        let mut all = self.all.borrow_mut();
        if let Some(at) = all.iter().rposition(|plan| Arc::ptr_eq(plan, &self.plan)) {
            all.remove(at);
        }
    }
}

impl<'a> Transaction<'a> {
    /// To be held by a routine or a command while it runs a plan.
    pub fn begin_inner_query(self, plan: &Arc<Plan>) -> InnerQuery<'a> {
        self.state.inner_queries.borrow_mut().push(plan.clone());
        InnerQuery { all: &self.state.inner_queries, plan: plan.clone() }
    }

    /// Whether a cursor or a portal has rows of a table still to give.
    pub fn has_portal_on(self, table: Oid) -> bool {
        self.host.portal_plans().iter().any(|plan| reads(plan, table))
    }

    /// The tables and indexes that any unfinished query scans, and the tables that one changes.
    pub fn storage_in_use(self) -> BTreeSet<Oid> {
        let mut plans = self.host.portal_plans();
        plans.extend_from_slice(&self.state.running.borrow());
        plans.extend_from_slice(&self.state.inner_queries.borrow());
        plans.extend(self.state.writing.borrow().iter().map(|writing| writing.plan.clone()));
        let mut used = BTreeSet::new();
        for node in
            plans.iter().flat_map(|plan| plan.others().iter().chain([plan])).flat_map(|plan| unpruned(plan))
        {
            match &node.kind {
                NodeKind::SeqScan(node) => used.extend([node.scan.relid]),
                NodeKind::TidScan(node) => used.extend([node.scan.relid]),
                NodeKind::IndexScan(node) => used.extend([node.scan.relid, node.index.oid]),
                NodeKind::BitmapIndexScan(node) => used.extend([node.relid, node.index.oid]),
                NodeKind::ModifyTable(node) => used.extend([node.relid]),
                _ => {}
            }
        }
        used
    }
}

/// A plan's nodes but for the scans of partitions that are chosen while it runs: most of those are never opened.
fn unpruned(plan: &Plan) -> impl Iterator<Item = &PlanNode> {
    let prunes = |node: &&PlanNode| match &node.kind {
        NodeKind::Append { pruning, .. } => pruning.is_some(),
        NodeKind::MergeAppend(merge) => merge.pruning.is_some(),
        _ => false,
    };
    let is_prunable =
        plan.subtrees(plan.nodes.iter().filter(prunes).flat_map(|node| children(&node.kind)).collect());
    plan.nodes.iter().zip(is_prunable).filter_map(|(node, is_prunable)| (!is_prunable).then_some(node))
}
