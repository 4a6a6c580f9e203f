//! `x = ANY (ARRAY(SELECT ...))` in WHERE keeps all rows of the subquery in memory. If they are very many, it is
//! planned as `x IN (SELECT ...)`, which can use temporary files. That becomes a join, or stays a hashed filter if rows
//! are rechecked or addressed.

use crate::builder::Builder;
use crate::metadata::Rewrite;
use crate::planner::conditions::equivalence::strip_relabel;
use crate::planner::path;
use crate::planner::plan::sublink::outer_rt_indexes;
use crate::range::RangeKind;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_catalog::RelKind;
use redoubt_error::PgResult;

/// The minimum estimated row count for which `= ANY (ARRAY(SELECT ...))` is converted. Users write the array
/// form to get an index scan, so a smaller array is kept.
const MIN_ARRAY_ROWS_FOR_SUBQUERY: f64 = 500_000.0;
/// A filter reads the whole table. So the array stays if the table has this many times as many rows, which makes an
/// index scan much cheaper.
const MIN_TABLE_ROWS_PER_ELEMENT_FOR_INDEX: f64 = 10.0;

impl Builder<'_> {
    /// Rewrites each `x = ANY (ARRAY(SELECT ...))` among a condition's conjuncts as `x IN (SELECT ...)`, if the
    /// subquery has very many rows.
    pub(crate) fn convert_large_arrays_to_subqueries(&mut self, condition: &mut Expr) -> PgResult<()> {
        match condition {
            Expr::And(parts) => {
                return parts.iter_mut().try_for_each(|part| self.convert_large_arrays_to_subqueries(part));
            }
            Expr::ScalarArrayOp { call, any: true } if self.is_enabled(Rewrite::LargeArrays) => {
                let Some(link) = as_any_subquery(call) else { return Ok(()) };
                if !self.are_tests_hashable(&link.tests)? {
                    return Ok(());
                }
                let paths = self.plan_for_costing(link.query.clone(), 0.0)?;
                let rows = path::cheapest_total(&paths).map_or(0.0, |path| path.rows);
                if rows >= MIN_ARRAY_ROWS_FOR_SUBQUERY && !self.needs_array_for_index(&call.args[0], rows)? {
                    *condition = Expr::SubLink(Box::new(link));
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Whether only an array of this length lets an index find a small part of the table that `value` comes from.
    fn needs_array_for_index(&self, value: &Expr, length: f64) -> PgResult<bool> {
        if self.is_enabled(Rewrite::SublinkJoins) && self.is_enabled(Rewrite::DerivedSublinkJoins) {
            return Ok(false);
        }
        let Expr::Var(column) = strip_relabel(value) else { return Ok(false) };
        let RangeKind::Relation { relid, .. } = self.ranges[column.rt].kind else { return Ok(false) };
        let table_rows = f64::from(self.ctx.catalog.relation_size(relid)?.reltuples);
        Ok(table_rows >= length * MIN_TABLE_ROWS_PER_ELEMENT_FOR_INDEX)
    }
}

/// Converts the comparison to an ANY subquery, if the array comes from a query that reads only tables.
fn as_any_subquery(call: &Call) -> Option<SubLink> {
    let [left, Expr::SubLink(array)] = &call.args[..] else { return None };
    let query = &array.query;
    let column = query.target_list.iter().find(|entry| !entry.junk)?.expr.ty();
    let is_table = |entry: &RangeTblEntry| {
        matches!(
            entry.kind,
            RteKind::Relation { relkind: RelKind::Table | RelKind::MatView | RelKind::PartitionedTable, .. }
        )
    };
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
