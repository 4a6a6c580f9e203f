//! `x = ANY (ARRAY(SELECT ...))` in WHERE keeps all rows of the subquery in memory. If they are very many, it is
//! planned as `x IN (SELECT ...)`, which becomes a join that can use temporary files.

use crate::builder::Builder;
use crate::metadata::Rewrite;
use crate::planner::path;
use crate::planner::plan::sublink::outer_rt_indexes;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_error::PgResult;

/// The minimum estimated row count for which `= ANY (ARRAY(SELECT ...))` is converted to a join. Users write the array
/// form to get an index scan, so a smaller array is kept.
const MIN_ARRAY_ROWS_FOR_JOIN: f64 = 500_000.0;

impl Builder<'_> {
    /// Rewrites each `x = ANY (ARRAY(SELECT ...))` among a condition's conjuncts as `x IN (SELECT ...)`, if the
    /// subquery has very many rows.
    pub(crate) fn convert_large_arrays_to_joins(&mut self, condition: &mut Expr) -> PgResult<()> {
        match condition {
            Expr::And(parts) => {
                return parts.iter_mut().try_for_each(|part| self.convert_large_arrays_to_joins(part));
            }
            Expr::ScalarArrayOp { call, any: true } if self.is_enabled(Rewrite::SublinkJoins) => {
                let Some(link) = as_any_subquery(call) else { return Ok(()) };
                if self.are_tests_hashable(&link.tests)?
                    && path::cheapest_total(&self.plan_for_costing(link.query.clone(), 0.0)?)
                        .is_some_and(|path| path.rows >= MIN_ARRAY_ROWS_FOR_JOIN)
                {
                    *condition = Expr::SubLink(Box::new(link));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Converts the comparison to an ANY subquery, if the array comes from a query that reads only tables.
fn as_any_subquery(call: &Call) -> Option<SubLink> {
    let [left, Expr::SubLink(array)] = &call.args[..] else { return None };
    let query = &array.query;
    let column = query.target_list.iter().find(|entry| !entry.junk)?.expr.ty();
    let is_table =
        |entry: &RangeTblEntry| matches!(entry.kind, RteKind::Relation { relkind: 'r' | 'm' | 'p', .. });
    // ARRAY() over a column of arrays is excluded, because ANY then compares with the inner elements.
    let is_simple = array.kind == SubLinkKind::Array
        && column.type_oid != array.ty.type_oid
        && query.ctes.is_empty()
        && query.row_marks.is_empty()
        && query.rtable.iter().all(|entry| is_table(entry) || matches!(entry.kind, RteKind::Join))
        && outer_rt_indexes(query).is_empty()
        && !properties::is_volatile_query(query)
        && !visit::any_node_in_query(query, &mut |node, _| matches!(node, Expr::SubLink(_)));
    is_simple.then(|| {
        let args = vec![left.clone(), Expr::CaseTest(column)];
        let call =
            Call { arg_types: args.iter().map(|arg| arg.ty().type_oid).collect(), args, ..call.clone() };
        SubLink {
            identity: array.identity,
            kind: SubLinkKind::Any,
            query: query.clone(),
            tests: vec![SubLinkTest { left: left.clone(), call }],
            ty: BOOL_TYPE,
            assignment: None,
        }
    })
}
