//! VERBOSE's `Output`. The top node of a query level has its expressions; any other delivers the columns that are still
//! wanted above it.

use super::{Explainer, Prefix, Printer, Property};
use crate::builder::column_var;
use crate::explain::range_of;
use crate::node::{NodeKind, PlanNode};
use crate::planner::children;
use crate::range::RangeKind;
use redoubt_analyze::query::{AttributeKind, ColumnType, Expr};
use redoubt_analyze::visit;
use redoubt_error::PgResult;
use redoubt_functions::types;
use std::collections::BTreeSet;

impl Explainer<'_> {
    pub(super) fn output(&self, node: &PlanNode) -> PgResult<Option<(&'static str, Property)>> {
        use NodeKind as K;
        if !self.options.verbose
            || matches!(node.kind, K::Append { .. } | K::MergeAppend(_) | K::RecursiveUnion(_))
        {
            return Ok(None);
        }
        let printer = Printer { verbose: false, ..self.printer() };
        let print = |mut expr| {
            self.spell_out(node, &mut expr);
            printer.expr(&expr, Prefix::ByPlan)
        };
        let mut exprs = if node.output.is_empty() { self.live_columns(node) } else { node.output.clone() };
        let feeds_update = |above: &PlanNode| matches!(&above.kind, K::ModifyTable(modify) if std::ptr::eq(self.node_of(modify.child), node));
        if !node.output.is_empty() && self.plan.nodes.iter().any(feeds_update) {
            // The places of the rows go with their new values.
            exprs.extend(
                self.live_columns(node)
                    .into_iter()
                    .filter(|column| matches!(column, Expr::Var(var) if var.kind() == AttributeKind::System)),
            );
        }
        let texts: Vec<String> = exprs.into_iter().map(print).collect::<PgResult<_>>()?;
        Ok((!texts.is_empty()).then_some(("Output", Property::List(texts))))
    }

    /// What the node computes itself is shown as such; what comes from below keeps its parentheses.
    pub(super) fn spell_out(&self, node: &PlanNode, expr: &mut Expr) {
        let below = children(&node.kind);
        visit::rewrite(expr, 0, &mut |part, _| {
            while let Expr::Var(var) = part
                && let Some(RangeKind::Computed(exprs)) =
                    self.plan.ranges.get(var.rt).map(|range| &range.kind)
                && let Some(slot) = self.plan.column_slots.get(&(var.rt, var.attno))
                && !below.iter().any(|child| self.node_of(*child).live.contains(slot))
                && let Some(inner) = exprs.get(var.attno as usize - 1)
                && !matches!(inner, Expr::Grouping { .. })
            {
                *part = inner.clone();
            }
            true
        });
    }

    fn live_columns(&self, node: &PlanNode) -> Vec<Expr> {
        let (mut scanned, mut pending) = (BTreeSet::new(), vec![node]);
        while let Some(node) = pending.pop() {
            match range_of(&node.kind) {
                Some(range) => scanned.extend([range]),
                None => pending.extend(children(&node.kind).into_iter().map(|child| self.node_of(child))),
            }
        }
        // Of several names of one slot, that of a range which is read here is the best.
        let live = self.plan.column_slots.iter().filter(|(_, slot)| node.live.contains(slot));
        let mut named =
            Vec::from_iter(live.map(|(column, slot)| (*slot, !scanned.contains(&column.0), *column)));
        named.sort_unstable();
        named.dedup_by_key(|(slot, ..)| *slot);
        let ty = ColumnType { type_oid: types::TEXT, typmod: -1, collation: 0 };
        let var = |(_, _, column)| {
            let (range, attno) = self.as_inherited(node, column).unwrap_or(column);
            column_var(range, attno, ty)
        };
        named.into_iter().map(var).collect()
    }

    /// The tables of a tree write their parent's slots, and are shown under their own names.
    fn as_inherited(&self, node: &PlanNode, (parent, attno): (usize, i16)) -> Option<(usize, i16)> {
        let ranges = &self.plan.ranges;
        let own = range_of(&node.kind).filter(|own| ranges[*own].parent == Some(parent))?;
        let Ok(at) = usize::try_from(attno - 1) else { return Some((own, attno)) };
        let name = ranges[parent].column_names.get(at)?;
        Some((own, ranges[own].column_names.iter().position(|other| other == name)? as i16 + 1))
    }
}
