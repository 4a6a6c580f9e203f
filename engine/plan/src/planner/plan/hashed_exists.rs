//! Decides whether to hash a correlated EXISTS.
//!
//! An EXISTS that could not become a join runs for every outer row. If no index makes that cheap and only equalities
//! link it to that row, it is evaluated as `(outer values) IN (SELECT ...) IS TRUE`, which is hashed once.
//! `prep/uncorrelated_exists.rs` builds that form, and this module compares the costs.

use super::sublink::simplify_exists;
use crate::builder::Builder;
use crate::metadata::Rewrite;
use crate::planner::path::{self, Path};
use crate::planner::prep::uncorrelated_exists::decorrelate;
use redoubt_analyze::query::*;
use redoubt_error::PgResult;
use std::rc::Rc;

/// The overhead of a hashed row, in addition to its keys.
const ENTRY_OVERHEAD_BYTES: f64 = 32.0;
/// The maximum number of times that a correlated EXISTS is assumed to run, since a LIMIT may stop the outer query
/// early.
const MAX_ASSUMED_EXECUTIONS: f64 = 100.0;
/// An EXISTS subquery is hashed, even if the hash table exceeds its memory limit, when running it once per outer row
/// would cost more than this many full scans of the subquery.
const FORCE_HASH_COST_IN_FULL_SCANS: f64 = 1000.0;
/// The highest cost of one run of an EXISTS subquery that still counts as a cheap index lookup.
const MAX_INDEX_LOOKUP_COST: f64 = 25.0;

impl Builder<'_> {
    /// Returns the hashed form of an EXISTS subquery, if it has one and that is cheaper.
    pub(crate) fn hashed_exists(&mut self, link: &SubLink) -> PgResult<Option<Expr>> {
        if link.kind != SubLinkKind::Exists || !self.is_enabled(Rewrite::HashedExists) {
            return Ok(None);
        }
        let mut written = link.query.clone();
        simplify_exists(&mut written);
        let Some((query, tests)) = decorrelate(self, written.clone(), self.expression_eval_row_count)? else {
            return Ok(None);
        };
        let (correlated, uncorrelated) =
            (self.plan_for_costing(written, 1.0)?, self.plan_for_costing(query.clone(), 0.0)?);
        let (Some(each), Some(whole), Some(all)) = (
            path::cheapest_fractional(&correlated, 1.0),
            path::cheapest_total(&correlated),
            path::cheapest_total(&uncorrelated),
        ) else {
            return Ok(None);
        };
        let settings = self.ctx.settings;
        let memory_bytes = settings.work_mem_kb as f64 * 1024.0 * settings.hash_mem_multiplier;
        // Without an index, a call that finds no match reads all rows.
        let first_row = each.startup_cost + (each.total_cost - each.startup_cost) / each.rows.max(1.0);
        let calls =
            (self.expression_eval_row_count * self.node_loop_count).clamp(1.0, MAX_ASSUMED_EXECUTIONS);
        let pays = whole.total_cost >= all.total_cost
            || whole.total_cost > MAX_INDEX_LOOKUP_COST && first_row * calls >= all.total_cost;
        let is_quadratic = first_row * self.expression_eval_row_count * self.node_loop_count
            > FORCE_HASH_COST_IN_FULL_SCANS * all.total_cost
            && whole.total_cost >= all.total_cost;
        if !pays || !is_quadratic && all.rows * self.hashed_row_bytes(&query.target_list)? > memory_bytes {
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

    /// Plans a query only for its costs, and restores the builder's state afterwards.
    pub(crate) fn plan_for_costing(&mut self, query: Query, fraction: f64) -> PgResult<Vec<Rc<Path>>> {
        let (places, rows) = (self.ranges_with_local_indexes(&query), self.expression_eval_row_count);
        let planned = self.plan_level(query, fraction)?;
        self.restore_range_positions(&places);
        self.expression_eval_row_count = rows;
        Ok(planned.paths)
    }

    fn hashed_row_bytes(&self, keys: &[TargetEntry]) -> PgResult<f64> {
        let mut row_bytes = ENTRY_OVERHEAD_BYTES;
        for key in keys {
            row_bytes += f64::from(self.value_width(&key.expr)?);
        }
        Ok(row_bytes)
    }
}
