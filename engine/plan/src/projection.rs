//! What a node's projection was compiled from.
//!
//! Any node can compute values on its rows, and does so for all query levels that end at it. EXPLAIN tells those
//! levels apart again by these notes.

use crate::builder::Builder;
use crate::node::{NodeId, PlanNode};
use crate::slot::Slot;
use redoubt_analyze::query::{Expr, TargetEntry};

/// One part of a node's projection.
#[derive(Clone, Debug)]
pub struct Projection {
    /// What it is for.
    pub(crate) kind: ProjectionKind,
    /// The values and where they go.
    pub(crate) values: Vec<(Expr, Slot)>,
    /// The other targets of the query level, such as sort keys, with their places among all.
    pub(crate) hidden: Vec<(usize, Expr)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProjectionKind {
    /// The row of a statement, a subplan or a WITH query, or the input of a ModifyTable.
    Row,
    /// The columns of a computed range.
    Computed(usize),
    /// The columns of a subquery in FROM. A plain one only joins and filters.
    Subquery { range: usize, is_plain: bool },
    /// One input of a set operation, which writes the columns of `result`.
    Branch { range: usize, result: usize },
}

impl Projection {
    pub(crate) fn new(kind: ProjectionKind, values: Vec<(Expr, Slot)>) -> Self {
        Projection { kind, values, hidden: Vec::new() }
    }

    /// All targets in their order.
    pub(crate) fn targets(&self) -> Vec<Expr> {
        let mut targets = Vec::from_iter(self.values.iter().map(|(expr, _)| expr.clone()));
        for (place, expr) in &self.hidden {
            targets.insert(targets.len().min(*place), expr.clone());
        }
        targets
    }

    pub(crate) fn ends_subquery(&self) -> bool {
        matches!(self.kind, ProjectionKind::Subquery { .. } | ProjectionKind::Branch { .. })
    }

    /// The range whose columns it computes.
    pub(crate) fn range(&self) -> Option<usize> {
        match self.kind {
            ProjectionKind::Row => None,
            ProjectionKind::Computed(range)
            | ProjectionKind::Subquery { range, .. }
            | ProjectionKind::Branch { result: range, .. } => Some(range),
        }
    }
}

impl PlanNode {
    /// The values that it computes last.
    pub(crate) fn last_values(&self) -> impl Iterator<Item = &Expr> {
        self.output.last().into_iter().flat_map(|last| &last.values).map(|(expr, _)| expr)
    }
}

impl Builder<'_> {
    /// Says more about the row that was just projected on a node.
    pub(crate) fn describe_row(&mut self, node: NodeId, kind: ProjectionKind, hidden: Vec<(usize, Expr)>) {
        let row = self.node_mut(node).output.last_mut().expect("a row was projected");
        (row.kind, row.hidden) = (kind, hidden);
    }
}

/// The targets that are no columns of their query, as [`Projection::hidden`].
pub(crate) fn junk_targets(targets: &[TargetEntry]) -> Vec<(usize, Expr)> {
    targets.iter().filter(|entry| entry.junk).map(|entry| (usize::MAX, entry.expr.clone())).collect()
}
