//! Determines the aggregates that storage nodes can compute partially.

use super::PushdownTranslator;
use redoubt_analyze::query::Expr;
use redoubt_functions::{Oid, types};
use redoubt_page::filter::FieldRole;
use redoubt_plan::aggregate::AggStrategy;
use redoubt_plan::scan::ScanColumns;
use redoubt_plan::{NodeId, NodeKind};

/// The largest expected number of groups for which aggregation is pushed down to storage nodes. With more, few rows of
/// a page share a group, so pushdown does not help.
const MAX_PUSHDOWN_GROUPS: f64 = 200.0;
/// The OIDs of `count`, and of `sum` and `avg` of exact numbers.
const ADDITIVE_AGGREGATE_OIDS: [Oid; 10] = [2803, 2147, 2100, 2101, 2102, 2103, 2107, 2108, 2109, 2114];
/// The OIDs of `min` and `max` of integers, dates, timestamps and `numeric`.
const MIN_MAX_AGGREGATE_OIDS: [Oid; 14] =
    [2131, 2132, 2133, 2138, 2142, 2143, 2146, 2115, 2116, 2117, 2122, 2126, 2127, 2130];

impl PushdownTranslator<'_> {
    /// Returns how the aggregate node above a scan uses each column. Returns `None` unless that node only groups by and
    /// aggregates plain columns, in a way that does not depend on row order.
    pub(super) fn column_aggregation_roles(&self, id: NodeId, scan: &ScanColumns) -> Option<Vec<FieldRole>> {
        let aggregation = self.plan.nodes.iter().find_map(|node| match &node.kind {
            NodeKind::Aggregate(aggregation) if aggregation.child == id => Some(aggregation),
            _ => None,
        })?;
        let is_plain = matches!(aggregation.strategy, AggStrategy::Plain | AggStrategy::Hashed)
            && aggregation.grouping_sets.is_none()
            && aggregation.estimated_groups <= MAX_PUSHDOWN_GROUPS
            && aggregation.dependent_columns.is_empty()
            && self.plan.nodes[id.index()].projection_program.steps.is_empty()
            && scan.system_columns.is_empty()
            && scan.whole_row_slot.is_none();
        let width = scan.columns.iter().map(|(attno, _)| *attno as usize).max();
        let mut roles = is_plain.then(|| vec![FieldRole::AnyValue; width.unwrap_or(0)])?;
        for call in &aggregation.calls {
            let Expr::Aggregate(call) = &call.expr else { return None };
            let is_extreme = MIN_MAX_AGGREGATE_OIDS.contains(&call.proc_oid);
            let is_known = is_extreme || ADDITIVE_AGGREGATE_OIDS.contains(&call.proc_oid);
            if !is_known || call.distinct || call.filter.is_some() || !call.order_by.is_empty() {
                return None;
            }
            for arg in &call.args {
                *roles.get_mut(usize::from(self.as_column(arg)?))? = match arg.ty().type_oid {
                    // Which of 1.0 and 1.00 is returned as the minimum depends on their order.
                    types::NUMERIC if is_extreme && arg.ty().typmod < 0 => return None,
                    types::NUMERIC => FieldRole::SummedDecimal,
                    types::INT2 | types::INT4 | types::INT8 => FieldRole::SummedInteger,
                    types::DATE | types::TIMESTAMP | types::TIMESTAMPTZ => FieldRole::SummedInteger,
                    _ => FieldRole::GroupKey,
                };
            }
        }
        for key in &aggregation.keys {
            *roles.get_mut(usize::from(self.as_column(&key.expr)?))? = FieldRole::GroupKey;
        }
        Some(roles)
    }
}
