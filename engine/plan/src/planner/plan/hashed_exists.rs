//! An EXISTS that could not become a join runs for every outer row. If no index makes that cheap and only equalities
//! link it with that row, it is asked as `(outer values) IN (SELECT ...) IS TRUE`, which is hashed once.
//!
//! The subquery must not be volatile. As in PostgreSQL it may be able to fail, though for few outer rows not in the common ways.

use super::sublink::{outer_ranges, simplify_exists};
use crate::builder::Builder;
use crate::facts::{Rewrite, operator_call};
use crate::planner::conditions::clause::{conjuncts, operator_of};
use crate::planner::inspect;
use crate::planner::path::{self, Path};
use crate::planner::prep::pullup::{has_level_up, is_plain, reads_changing_store};
use crate::planner::relset::RelSet;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_error::PgResult;
use std::rc::Rc;

/// What a hashed row takes besides its keys.
const ENTRY_BYTES: f64 = 32.0;
/// For so many outer rows a scan each is bearable. For more, PostgreSQL hashes too, whatever the conditions are.
const FEW_ROWS: f64 = 20.0;
/// No more calls are counted on, since a LIMIT may end them.
const MAX_CALLS: f64 = 100.0;
/// A call that costs no more is served well by an index.
const LOOK_UP_COST: f64 = 25.0;

impl Builder<'_> {
    /// The hashed form of a subquery, if it has one that pays.
    pub(crate) fn hashed_exists(&mut self, link: &SubLink) -> PgResult<Option<Expr>> {
        if link.kind != SubLinkKind::Exists || !self.allows(Rewrite::HashedExists) {
            return Ok(None);
        }
        let mut written = link.query.clone();
        simplify_exists(&mut written);
        let Some((query, tests)) = self.uncorrelated(written.clone())? else { return Ok(None) };
        let (correlated, uncorrelated) = (self.trial(written, 1.0)?, self.trial(query.clone(), 0.0)?);
        let (Some(each), Some(whole), Some(all)) = (
            path::cheapest_fractional(&correlated, 1.0),
            path::cheapest_total(&correlated),
            path::cheapest_total(&uncorrelated),
        ) else {
            return Ok(None);
        };
        let settings = self.ctx.settings;
        let memory_bytes = settings.work_mem_kb as f64 * 1024.0 * settings.hash_mem_multiplier;
        // Without an index, a call that finds nothing reads it all.
        let first_row = each.startup + (each.total - each.startup) / each.rows.max(1.0);
        let calls = (self.expression_rows * self.expression_loops).clamp(1.0, MAX_CALLS);
        let pays = whole.total >= all.total || whole.total > LOOK_UP_COST && first_row * calls >= all.total;
        if !pays || all.rows * self.hashed_row_bytes(&query.target_list)? > memory_bytes {
            return Ok(None);
        }
        let any = SubLink {
            identity: link.identity,
            kind: SubLinkKind::Any,
            query,
            tests,
            ty: BOOL_TYPE,
            assignment: None,
        };
        Ok(Some(Expr::BooleanTest {
            arg: Box::new(Expr::SubLink(Box::new(any))),
            value: Some(true),
            negated: false,
        }))
    }

    /// The query without the equalities that link it with the outer row, and those as the tests of an IN.
    fn uncorrelated(&self, mut query: Query) -> PgResult<Option<(Query, Vec<SubLinkTest>)>> {
        let outer = outer_ranges(&query);
        let is_simple = is_plain(&query)
            && query.target_list.is_empty()
            && query.limit_count.is_none()
            && !properties::is_volatile_query(&query)
            && !reads_changing_store(&query);
        let Some(condition) =
            query.jointree.quals.take().filter(|condition| is_simple && !has_level_up(condition))
        else {
            return Ok(None);
        };
        let (mut conditions, mut rest, mut tests) = (Vec::new(), Vec::new(), Vec::new());
        conjuncts(condition, &mut conditions);
        for condition in conditions {
            let Some((test, expr)) = self.link_of(&condition, &outer)? else {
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
        // A plan for DataFusion must not fail where that for the row executor would have used an index.
        let (is_for_few, is_columnar) =
            (self.expression_rows <= FEW_ROWS, self.ctx.settings.groups_subqueries);
        let may_fail = (is_for_few || is_columnar)
            && visit::any_in_query(&query, &mut |node, depth| {
                may_rely_on_link(node, depth) || !is_columnar && casts_document(node)
            });
        let is_hashable = !may_fail && outer_ranges(&query).is_empty() && self.hashable_tests(&tests)?;
        Ok(is_hashable.then_some((query, tests)))
    }

    /// The paths of a query that may not become part of the plan.
    fn trial(&mut self, query: Query, fraction: f64) -> PgResult<Vec<Rc<Path>>> {
        let (places, rows) = (self.places_of(&query), self.expression_rows);
        let planned = self.plan_level(query, fraction)?;
        self.restore_places(&places);
        self.expression_rows = rows;
        Ok(planned.paths)
    }

    fn hashed_row_bytes(&self, keys: &[TargetEntry]) -> PgResult<f64> {
        let mut row_bytes = ENTRY_BYTES;
        for key in keys {
            row_bytes += f64::from(self.value_width(&key.expr)?);
        }
        Ok(row_bytes)
    }

    /// A comparison of an outer value with one of the subquery's own: as a test of IN, and that own value.
    fn link_of(&self, condition: &Expr, outer: &RelSet) -> PgResult<Option<(SubLinkTest, Expr)>> {
        let Some((call, operator)) = operator_of(condition) else { return Ok(None) };
        let is_own = |expr: &Expr| !inspect::mentions(expr, outer);
        let is_outer = |expr: &Expr| {
            !is_own(expr)
                && !visit::any(expr, &mut |node, depth| match node {
                    Expr::Var(var) => !outer.contains(var.rt),
                    other => matches!(other, Expr::SubLink(_)) || may_rely_on_link(other, depth),
                })
        };
        let (outer, own, operator) = match &call.args[..] {
            [a, b] if is_outer(a) && is_own(b) => (a, b, operator),
            [a, b] if is_outer(b) && is_own(a) => {
                (b, a, self.ctx.catalog.operator(operator)?.map_or(0, |facts| facts.commutator))
            }
            _ => return Ok(None),
        };
        Ok(
            match operator_call(
                self.ctx.catalog,
                operator,
                outer.clone(),
                Expr::CaseTest(own.ty()),
                call.input_collation,
            )? {
                Some(Expr::Call(call)) => {
                    Some((SubLinkTest { left: outer.clone(), call: *call }, own.clone()))
                }
                _ => None,
            },
        )
    }
}

/// Whether a node parses, expands or divides by a column. That commonly works only for the rows that the outer row is
/// linked with, and hashing would try it on all.
fn may_rely_on_link(node: &Expr, _depth: usize) -> bool {
    match node {
        Expr::CoerceViaIo { arg, ty, .. } => ty.type_oid != redoubt_functions::types::TEXT && has_column(arg),
        Expr::Call(call) if call.returns_set => has_column(node),
        Expr::Call(call) => {
            matches!(super::sublink::symbol(call), "/" | "%") && call.args.last().is_some_and(has_column)
        }
        _ => false,
    }
}

/// The same of a cast from `jsonb`.
fn casts_document(node: &Expr) -> bool {
    matches!(node, Expr::Call(call) if call.form == CallForm::ExplicitCast && call.arg_types == [redoubt_functions::types::JSONB])
        && has_column(node)
}

fn has_column(expr: &Expr) -> bool {
    visit::any(expr, &mut |node, _| matches!(node, Expr::Var(_)))
}
