//! Limits the rewrites that replace a subquery's columns by their expressions.
//!
//! A column that is used twice duplicates its expression, and a chain of such subqueries doubles it at every step. A
//! rewrite checks here first, and leaves the subquery unchanged if the copies would be too large. The subquery then
//! computes each column once per row.

use redoubt_analyze::query::{AttributeKind, Expr, TargetEntry};
use redoubt_analyze::visit;

/// The maximum number of expression nodes that substituting one subquery column may add. Only repeated doubling
/// normally reaches it, so other plans stay as in PostgreSQL.
pub(crate) const MAX_ADDED_EXPR_NODES: usize = 25_000;
/// The maximum number of expression nodes that substituting one column may add, in a statement with a long chain of
/// single-row VALUES lists. In such a chain, each list computes one step of a calculation from earlier steps. With the
/// higher limit `MAX_ADDED_EXPR_NODES`, each row would compute the first steps thousands of times.
pub(crate) const MAX_ADDED_NODES_IN_LONG_CHAIN: usize = 500;
/// The maximum number of VALUES lists for which a statement still uses the higher limit `MAX_ADDED_EXPR_NODES`. With so
/// few lists, subqueries are pulled up as far as possible. A subquery that is not pulled up computes all its values,
/// even those that a CASE would skip, and those may raise an error.
pub(crate) const MAX_VALUES_LISTS_IN_SHORT_CHAIN: usize = 16;

/// The number of nodes of an expression, with those of its subqueries.
pub(crate) fn expr_node_count(expr: &Expr) -> usize {
    let mut nodes = 0;
    visit::visit(expr, 0, &mut |_, _| {
        nodes += 1;
        true
    });
    nodes
}

/// Counts the references to the columns of one subquery.
pub(crate) struct ColumnReferenceCounts {
    rt_index: usize,
    uses_per_column: Vec<usize>,
    whole_row_uses: usize,
}

impl ColumnReferenceCounts {
    pub(crate) fn new(rt_index: usize) -> Self {
        ColumnReferenceCounts { rt_index, uses_per_column: Vec::new(), whole_row_uses: 0 }
    }

    /// Counts the node if it refers to a column of the subquery. Always returns true, so that an expression walk
    /// continues.
    pub(crate) fn count_reference(&mut self, node: &Expr) -> bool {
        match node {
            Expr::Var(var) if var.rt == self.rt_index => match var.kind() {
                AttributeKind::Column(at) => {
                    self.uses_per_column.resize(self.uses_per_column.len().max(at + 1), 0);
                    self.uses_per_column[at] += 1;
                }
                AttributeKind::WholeRow => self.whole_row_uses += 1,
                AttributeKind::System | AttributeKind::RowPresence => {}
            },
            _ => {}
        }
        true
    }

    /// Whether replacing a subquery's columns by `values` would copy too much. It would if, for any column or for the
    /// whole row, the copies after the first add more than `limit` expression nodes.
    pub(crate) fn exceeds_limit<'a>(&self, values: impl IntoIterator<Item = &'a Expr>, limit: usize) -> bool {
        let exceeds = |uses: usize, nodes: usize| uses.saturating_sub(1).saturating_mul(nodes) > limit;
        values.into_iter().enumerate().any(|(at, value)| {
            let uses = self.uses_per_column.get(at).unwrap_or(&0) + self.whole_row_uses;
            uses > 1 && exceeds(uses, expr_node_count(value) - 1) || exceeds(self.whole_row_uses, at + 1)
        })
    }
}

/// The expressions of a subquery's columns.
pub(crate) fn column_exprs(targets: &[TargetEntry]) -> impl Iterator<Item = &Expr> {
    targets.iter().filter(|entry| !entry.junk).map(|entry| &entry.expr)
}

/// Whether an expression over `range` would grow too large if its columns were replaced by these targets.
pub(crate) fn substitution_would_be_too_large(expr: &Expr, range: usize, targets: &[TargetEntry]) -> bool {
    let mut uses = ColumnReferenceCounts::new(range);
    visit::visit(expr, 0, &mut |node, _| uses.count_reference(node));
    uses.exceeds_limit(column_exprs(targets), MAX_ADDED_EXPR_NODES)
}
