//! The columns that expressions read and that nodes supply.

use super::{ExplainLayout, referenced_subplan};
use crate::builder::column_var;
use crate::explain::node_rt_index;
use crate::node::{NodeId, NodeKind, Plan, children};
use crate::planner::inspect::replace_vars;
use crate::planner::prep::copies;
use crate::projection::Projection;
use crate::range::RangeKind;
use redoubt_analyze::query::{AttributeKind, ColumnType, Expr, Var};
use redoubt_analyze::visit;
use redoubt_functions::types;
use std::collections::HashSet;

/// The maximum number of expression nodes that may be added when EXPLAIN replaces a computed column by its expression.
/// A column that would add more is not replaced, and is compared with other expressions as a column.
const MAX_COLUMN_EXPANSION_NODES: usize = 1000;

impl ExplainLayout<'_> {
    /// The columns that some expressions read, each once, in the order of their first use.
    pub(super) fn referenced_columns<'e>(&self, exprs: impl IntoIterator<Item = &'e Expr>) -> Vec<Expr> {
        let (mut columns, mut seen) = (Vec::new(), HashSet::new());
        exprs.into_iter().for_each(|expr| self.collect_columns(expr, &mut columns));
        columns.into_iter().filter(|var| seen.insert((var.rt, var.attno))).map(Expr::Var).collect()
    }

    fn collect_columns(&self, expr: &Expr, columns: &mut Vec<Var>) {
        visit::visit(expr, 0, &mut |node, _| {
            if let Some(id) = referenced_subplan(self.plan, node) {
                let subplan = &self.plan.subplans[id.index()];
                subplan
                    .tests
                    .iter()
                    .chain(&subplan.outer_columns)
                    .for_each(|read| self.collect_columns(read, columns));
                return false;
            }
            if let Expr::Var(var) = node
                && var.kind() != AttributeKind::RowPresence
            {
                columns.push(self.to_parent_var(var));
            }
            true
        });
    }

    /// Translates a column of an inheritance child to the corresponding column of the parent named in FROM.
    fn to_parent_var(&self, var: &Var) -> Var {
        let ranges = &self.plan.ranges;
        let Some(item) = ranges.get(var.rt).and_then(|range| range.parent) else { return *var };
        let AttributeKind::Column(at) = var.kind() else { return Var { rt: item, ..*var } };
        let name = ranges[var.rt].column_names.get(at);
        let place = ranges[item].column_names.iter().position(|other| Some(other) == name);
        place.map_or(*var, |place| Var { rt: item, attno: place as i16 + 1, ..*var })
    }

    /// Returns the subset of `columns` that a node can supply to its parent.
    pub(super) fn columns_supplied_by_node(&self, node: NodeId, columns: Vec<Expr>) -> Vec<Expr> {
        self.columns_supplied_with_projections(node, &self.plan.nodes[node.index()].projections, columns)
    }

    /// Returns the subset of `columns` that `node` can supply to its parent if only `projections` are applied to its
    /// rows. Columns inside a subquery are not visible.
    pub(super) fn columns_supplied_with_projections(
        &self,
        node: NodeId,
        projections: &[Projection],
        mut columns: Vec<Expr>,
    ) -> Vec<Expr> {
        let (mut ranges, mut open) = (HashSet::new(), vec![(node, projections)]);
        while let Some((id, projections)) = open.pop() {
            let last_level = projections.iter().rposition(Projection::ends_subquery);
            ranges.extend(
                projections[last_level.unwrap_or(0)..].iter().filter_map(Projection::range_table_index),
            );
            if last_level.is_none() {
                let kind = &self.plan.nodes[id.index()].kind;
                ranges
                    .extend(node_rt_index(kind).map(|range| self.plan.ranges[range].parent.unwrap_or(range)));
                if let NodeKind::ForeignScan(scan) = kind {
                    ranges.extend(scan.source.table_rt_indexes());
                }
                ranges.extend(self.rt_index_of_computed_columns(id));
                open.extend(
                    children(kind)
                        .into_iter()
                        .map(|child| (child, &self.plan.nodes[child.index()].projections[..])),
                );
            }
        }
        columns.retain(|column| matches!(column, Expr::Var(var) if ranges.contains(&var.rt)));
        columns
    }

    /// Returns the range-table entry for the aggregates, window functions or set-returning calls that a node computes.
    pub(super) fn rt_index_of_computed_columns(&self, node: NodeId) -> Option<usize> {
        let slot = match &self.plan.nodes[node.index()].kind {
            NodeKind::Aggregate(node) => {
                let moved =
                    node.keys.iter().zip(&node.key_output_slots).filter(|(key, out)| key.slot != **out);
                moved.map(|(_, out)| *out).chain(node.calls.iter().map(|call| call.out)).next()?
            }
            NodeKind::ForeignScan(node) => node.remote_query.as_ref()?.columns.first()?.slot?,
            NodeKind::Window(node) => node.calls.first()?.out,
            NodeKind::ProjectSet(node) => node.calls.first()?.out,
            _ => return None,
        };
        self.computed_columns_by_slot.get(&slot).map(|(range, _)| *range)
    }

    /// Returns the synthetic range-table entry for the values that a node computes, and its columns as expressions over
    /// the node's input.
    pub(super) fn computed_values(&self, node: NodeId) -> Option<(usize, Vec<Expr>)> {
        let range = self.rt_index_of_computed_columns(node)?;
        let RangeKind::Computed(mut values) = self.plan.ranges[range].kind.clone() else { return None };
        if let NodeKind::Aggregate(node) = &self.plan.nodes[node.index()].kind {
            for (key, out) in node.keys.iter().zip(&node.key_output_slots) {
                if let Some((_, attno)) =
                    self.computed_columns_by_slot.get(out).filter(|(own, _)| *own == range)
                {
                    values[*attno as usize - 1] = key.expr.clone();
                }
            }
        }
        Some((range, values))
    }

    /// Appends to a row those of the `values` that it does not contain yet.
    pub(super) fn extend_row(&self, row: &mut Vec<Expr>, values: impl IntoIterator<Item = Expr>) {
        for value in values {
            if self.find_in_row(row, &value).is_none() {
                row.push(value);
            }
        }
    }

    /// Returns the first entry of a row that is equivalent to `value`.
    pub(in crate::explain) fn find_in_row<'r>(&self, row: &'r [Expr], value: &Expr) -> Option<&'r Expr> {
        let wanted = self.normalize_for_comparison(value);
        row.iter().find(|entry| match (&self.normalize_for_comparison(entry), &wanted) {
            (Expr::Var(own), Expr::Var(other)) => (own.rt, own.attno) == (other.rt, other.attno),
            (own, other) => own == other,
        })
    }

    /// Normalizes an expression for comparison: expresses it in terms of FROM items, and strips relabelings and COLLATE
    /// from its top.
    fn normalize_for_comparison(&self, expr: &Expr) -> Expr {
        let mut expr = expr.clone();
        replace_vars(&mut expr, &mut |var| match (&self.plan.ranges.get(var.rt)?.kind, var.kind()) {
            (RangeKind::Computed(values), AttributeKind::Column(at)) => {
                self.normalize_column((var.rt, at), values.get(at)?)
            }
            _ => Some(Expr::Var(self.to_parent_var(var))),
        });
        while let Expr::Relabel { arg, .. } | Expr::Collate { arg, .. } = expr {
            expr = *arg;
        }
        expr
    }

    /// Expands a column that a lower node computes into an expression over FROM items, for comparisons. Returns `None`
    /// if the value is a constant or the expansion is too large. The column is then kept as it is.
    fn normalize_column(&self, column: (usize, usize), value: &Expr) -> Option<Expr> {
        if let Some(known) = self.normalized_columns.borrow().get(&column) {
            return known.clone();
        }
        let essence = (!matches!(value, Expr::Const { .. }))
            .then(|| self.normalize_for_comparison(value))
            .filter(|essence| {
                copies::expr_node_count(essence)
                    <= copies::expr_node_count(value) + MAX_COLUMN_EXPANSION_NODES
            });
        self.normalized_columns.borrow_mut().insert(column, essence.clone());
        essence
    }
}

pub(in crate::explain) fn is_column(plan: &Plan, expr: &Expr) -> bool {
    matches!(expr, Expr::Var(_)) && referenced_subplan(plan, expr).is_none()
}

/// Builds a column reference for display only, where the types of system columns and whole rows do not matter.
pub(super) fn display_column(plan: &Plan, range: usize, attno: i16) -> Expr {
    let ty = usize::try_from(attno - 1).ok().and_then(|at| plan.ranges[range].column_types.get(at).copied());
    column_var(range, attno, ty.unwrap_or(ColumnType { type_oid: types::RECORD, typmod: -1, collation: 0 }))
}

pub(super) fn all_columns(plan: &Plan, range: usize) -> Vec<Expr> {
    (1..).zip(&plan.ranges[range].column_types).map(|(attno, ty)| column_var(range, attno, *ty)).collect()
}

/// Replaces the columns of a range-table entry by their values.
pub(super) fn replace_columns_with_values(expr: &mut Expr, range: usize, values: &[Expr]) {
    replace_vars(expr, &mut |var| match var.kind() {
        AttributeKind::Column(at) if var.rt == range => values.get(at).cloned(),
        AttributeKind::WholeRow if var.rt == range => Some(make_row_expr(values)),
        _ => None,
    });
}

pub(in crate::explain) fn make_row_expr(values: &[Expr]) -> Expr {
    let ty = ColumnType { type_oid: types::RECORD, typmod: -1, collation: 0 };
    Expr::Row { fields: values.to_vec(), ty, names: Vec::new() }
}

/// Iterates over a node and all its descendants.
pub(super) fn subtree_nodes(plan: &Plan, node: NodeId) -> impl Iterator<Item = NodeId> {
    let mut open = vec![node];
    std::iter::from_fn(move || {
        let id = open.pop()?;
        open.extend(children(&plan.nodes[id.index()].kind));
        Some(id)
    })
}
