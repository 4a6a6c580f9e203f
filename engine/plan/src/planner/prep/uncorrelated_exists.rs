//! Rewrites a correlated EXISTS as `(outer values) IN (SELECT ...)`, if only equalities link it to the outer row.
//!
//! The subquery must not be volatile. As in PostgreSQL, it may contain expressions that can raise an error. If there
//! are few outer rows, however, the rewrite is skipped for the expressions that commonly do so (see
//! `may_fail_on_unmatched_rows`).

use super::pullup::{has_outer_aggregate, is_plain_select, reads_work_table_or_correlated_cte};
use crate::builder::Builder;
use crate::metadata::operator_call;
use crate::planner::conditions::clause::{as_binary_operator, split_conjuncts};
use crate::planner::inspect;
use crate::planner::plan::sublink::outer_rt_indexes;
use crate::planner::relset::RelSet;
use redoubt_analyze::properties::{self, FailureMode};
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_error::PgResult;

/// The maximum number of outer rows for which one scan of the subquery per row is acceptable. With more rows the
/// subquery may be hashed regardless of its conditions, as in PostgreSQL.
const MAX_OUTER_ROWS_FOR_RESCAN: f64 = 20.0;

/// Removes the equalities that link a query to the outer row. Returns the remaining query, and those equalities as the
/// tests of an IN.
pub(crate) fn decorrelate(
    builder: &Builder<'_>,
    mut query: Query,
    outer_rows: f64,
) -> PgResult<Option<(Query, Vec<SubLinkTest>)>> {
    let outer = outer_rt_indexes(&query);
    let is_simple = is_plain_select(&query)
        && query.target_list.is_empty()
        && query.limit_count.is_none()
        && !properties::is_volatile_query(&query)
        && !reads_work_table_or_correlated_cte(&query);
    let Some(condition) =
        query.jointree.quals.take().filter(|condition| is_simple && !has_outer_aggregate(condition))
    else {
        return Ok(None);
    };
    let (mut conditions, mut rest, mut tests) = (Vec::new(), Vec::new(), Vec::new());
    split_conjuncts(condition, &mut conditions);
    for condition in conditions {
        let Some((test, expr)) = as_correlation_test(builder, &condition, &outer)? else {
            rest.push(condition);
            continue;
        };
        query.target_list.push(TargetEntry {
            expr,
            name: "".into(),
            junk: false,
            target_attno: 0,
            origin: (0, 0),
        });
        tests.push(test);
    }
    query.jointree.quals = Some(Expr::And(rest));
    // A plan for DataFusion must not fail where the row executor's plan would have used an index.
    let (is_for_few, is_columnar) =
        (outer_rows <= MAX_OUTER_ROWS_FOR_RESCAN, builder.ctx.settings.decorrelates_aggregates);
    let may_fail = (is_for_few || is_columnar)
        && visit::any_node_in_query(&query, &mut |node, depth| {
            may_fail_on_unmatched_rows(node, depth) || !is_columnar && casts_jsonb_column(node)
        });
    let is_hashable =
        !may_fail && outer_rt_indexes(&query).is_empty() && builder.are_tests_hashable(&tests)?;
    Ok(is_hashable.then_some((query, tests)))
}

/// If a condition compares a value of the outer query with a value of the subquery, returns the comparison that an
/// equivalent IN would make, and the subquery's value.
fn as_correlation_test(
    builder: &Builder<'_>,
    condition: &Expr,
    outer: &RelSet,
) -> PgResult<Option<(SubLinkTest, Expr)>> {
    let Some((call, operator)) = as_binary_operator(condition) else { return Ok(None) };
    let is_own = |expr: &Expr| !inspect::references_any_range(expr, outer);
    let is_outer = |expr: &Expr| {
        !is_own(expr)
            && !visit::any_node(expr, &mut |node, depth| match node {
                Expr::Var(var) => !outer.contains(var.rt),
                other => matches!(other, Expr::SubLink(_)) || may_fail_on_unmatched_rows(other, depth),
            })
    };
    let (outer, own, operator) = match &call.args[..] {
        [a, b] if is_outer(a) && is_own(b) => (a, b, operator),
        [a, b] if is_outer(b) && is_own(a) => {
            (b, a, builder.ctx.catalog.operator(operator)?.map_or(0, |facts| facts.commutator))
        }
        _ => return Ok(None),
    };
    Ok(
        match operator_call(
            builder.ctx.catalog,
            operator,
            outer.clone(),
            Expr::CaseTest(own.ty()),
            call.input_collation,
        )? {
            Some(Expr::Call(call)) => Some((SubLinkTest { left: outer.clone(), call: *call }, own.clone())),
            _ => None,
        },
    )
}

/// Whether an expression node parses a column's text, passes a column to a set-returning function, or divides by a
/// column. In an EXISTS subquery, such a node often succeeds only for the rows that match the outer row, whereas
/// hashing the subquery would evaluate it for all rows.
fn may_fail_on_unmatched_rows(node: &Expr, _depth: usize) -> bool {
    match node {
        Expr::CoerceViaIo { arg, ty, .. } => {
            ty.type_oid != redoubt_functions::types::TEXT && references_column(arg)
        }
        Expr::Call(call) if call.returns_set => references_column(node),
        Expr::Call(call) => {
            // A user-defined operator may also be a division.
            let may_divide = call.properties.failure_mode == FailureMode::DivisionByZero
                || !call.properties.is_native && matches!(call.form, CallForm::Operator { .. });
            may_divide && call.args.last().is_some_and(references_column)
        }
        _ => false,
    }
}

/// Whether an expression node casts a `jsonb` column. Such a cast may fail for rows that do not match the outer row.
fn casts_jsonb_column(node: &Expr) -> bool {
    matches!(node, Expr::Call(call) if call.form == CallForm::ExplicitCast && call.arg_types == [redoubt_functions::types::JSONB])
        && references_column(node)
}

fn references_column(expr: &Expr) -> bool {
    visit::any_node(expr, &mut |node, _| matches!(node, Expr::Var(_)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::planner::fixture::with_analyzed_query;

    /// Returns how many equalities of an EXISTS condition become comparisons of the equivalent IN.
    fn count_correlation_tests(condition: &str, outer_rows: f64) -> Option<usize> {
        const TEST_ROWS_SQL: &str = "(VALUES (1, 'a'::text), (2, 'b'))";
        let sql = format!(
            "SELECT EXISTS (SELECT FROM {TEST_ROWS_SQL} t(i, x) WHERE {condition}) FROM {TEST_ROWS_SQL} o(i, x)"
        );
        with_analyzed_query(&sql, |builder, query| {
            let Expr::SubLink(link) = &query.target_list[0].expr else { unreachable!("it is written so") };
            Ok(decorrelate(builder, link.query.clone(), outer_rows)?.map(|(_, tests)| tests.len()))
        })
    }

    #[test]
    fn only_equality_correlations_are_converted() {
        assert_eq!(count_correlation_tests("t.i = o.i AND o.x = t.x AND t.i / 2 > 0", 1.0), Some(2));
        assert_eq!(count_correlation_tests("t.i = o.i AND o.x < t.x", 1.0), None);
        assert_eq!(count_correlation_tests("t.i = o.i AND t.i < random()", 1.0), None);
    }

    #[test]
    fn exists_with_a_condition_that_may_fail_is_hashed_only_for_many_outer_rows() {
        for value in ["t.x::int", "1 / t.i", "mod(1, t.i)"] {
            let condition = format!("t.i = o.i AND {value} > 0");
            assert_eq!(
                [1.0, 1000.0].map(|rows| count_correlation_tests(&condition, rows)),
                [None, Some(1)],
                "{value}"
            );
        }
    }
}
