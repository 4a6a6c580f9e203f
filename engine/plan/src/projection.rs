//! Records the expressions that a node's projection was compiled from.
//!
//! Any node can compute values from its rows. If a node is the top node of several nested query levels, it computes the
//! outputs of all of them. EXPLAIN uses these records to separate those levels again.

use crate::builder::Builder;
use crate::node::{NodeId, PlanNode};
use crate::slot::Slot;
use redoubt_analyze::query::{Expr, TargetEntry};

/// One part of a node's projection.
#[derive(Clone, Debug)]
pub struct Projection {
    /// What the projection computes.
    pub(crate) kind: ProjectionKind,
    /// The expressions and their destination slots.
    pub(crate) values: Vec<(Expr, Slot)>,
    /// The query level's targets that are not output columns, such as sort keys, each with its position in the full
    /// target list.
    pub(crate) hidden_targets: Vec<(usize, Expr)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProjectionKind {
    /// The projection computes the row of a statement, a subplan or a WITH query, or the input of a ModifyTable.
    Row,
    /// The columns of a computed range-table entry.
    Computed(usize),
    /// The projection computes the columns of a subquery in FROM. `is_plain` is true if the subquery only joins and
    /// filters.
    Subquery { range: usize, is_plain: bool },
    /// The projection copies the row of one input of a set operation to the columns of `result`.
    SetOpBranch { range: usize, result: usize },
}

impl Projection {
    pub(crate) fn new(kind: ProjectionKind, values: Vec<(Expr, Slot)>) -> Self {
        Projection { kind, values, hidden_targets: Vec::new() }
    }

    /// Returns all targets of the query level in their original order, including the hidden ones.
    pub(crate) fn targets(&self) -> Vec<Expr> {
        let mut targets = Vec::from_iter(self.values.iter().map(|(expr, _)| expr.clone()));
        for (place, expr) in &self.hidden_targets {
            targets.insert(targets.len().min(*place), expr.clone());
        }
        targets
    }

    pub(crate) fn ends_subquery(&self) -> bool {
        matches!(self.kind, ProjectionKind::Subquery { .. } | ProjectionKind::SetOpBranch { .. })
    }

    /// Returns the range-table entry whose columns this projection computes.
    pub(crate) fn range_table_index(&self) -> Option<usize> {
        match self.kind {
            ProjectionKind::Row => None,
            ProjectionKind::Computed(range)
            | ProjectionKind::Subquery { range, .. }
            | ProjectionKind::SetOpBranch { result: range, .. } => Some(range),
        }
    }
}

impl PlanNode {
    /// Returns the expressions of the node's last projection.
    pub(crate) fn last_projection_exprs(&self) -> impl Iterator<Item = &Expr> {
        self.projections.last().into_iter().flat_map(|last| &last.values).map(|(expr, _)| expr)
    }
}

impl Builder<'_> {
    /// Sets the kind and the hidden targets of the projection that was just added to a node.
    pub(crate) fn set_last_projection_metadata(
        &mut self,
        node: NodeId,
        kind: ProjectionKind,
        hidden: Vec<(usize, Expr)>,
    ) {
        let row = self.node_mut(node).projections.last_mut().expect("a row was projected");
        (row.kind, row.hidden_targets) = (kind, hidden);
    }
}

/// Returns the junk targets of a query, each with its position in the target list.
pub(crate) fn junk_targets(targets: &[TargetEntry]) -> Vec<(usize, Expr)> {
    targets.iter().filter(|entry| entry.junk).map(|entry| (usize::MAX, entry.expr.clone())).collect()
}
