//! Parameterized paths of subqueries that are not pulled up, especially UNION ALL. For each candidate set of outer
//! relations, the subquery is planned again with the join conditions pushed into it, so that each outer row finds its
//! matches by index.
//!
//! The subquery must not be volatile. `prep/join_pushdown.rs` lists the requirements for the conditions.

use super::demand::RequestedRowsAndOrder;
use crate::builder::Builder;
use crate::flatten::any_query_level;
use crate::metadata::Rewrite;
use crate::planner::conditions::clause::Clause;
use crate::planner::inspect;
use crate::planner::level::{BaseRel, LevelPlanner, PlannedLevel};
use crate::planner::path::{self, Path};
use crate::planner::prep::join_pushdown::{JoinCondition, with_join_conditions};
use crate::planner::prep::pushdown::ConditionSource;
use crate::planner::relset::RelSet;
use redoubt_analyze::properties;
use redoubt_analyze::query::{Query, RangeTblEntry, RteKind};
use redoubt_error::PgResult;
use std::rc::Rc;

/// The minimum cost of a subquery for which planning it again with join conditions is worthwhile.
const MIN_REPLAN_COST: f64 = 40.0;
/// The minimum row count for parameterizing a cheap subquery scan by one more outer relation. A scan is cheap if it
/// costs less than `MIN_REPLAN_COST`.
const MIN_ROWS_TO_PARAMETERIZE: f64 = 20.0;
/// The maximum number of relations that are tried as outer relations, first alone and then in pairs. Those with the
/// fewest rows are chosen.
const MAX_OUTER_CANDIDATES: usize = 4;
/// The minimum number of parameterized plans to try for a subquery that costs at least `MIN_REPLAN_COST`.
const MIN_PLAN_ATTEMPTS: usize = 2;
/// The cost that a subquery must have, per range-table entry, for each additional parameterized plan that is tried.
/// This keeps the planning effort small compared with the cost of running the subquery.
const MIN_COST_PER_EXTRA_PLAN: f64 = 25.0;
/// How deeply subqueries that are planned again with pushed-down join conditions may nest. It is limited because the
/// number of copies grows exponentially.
const MAX_REPLAN_NESTING: usize = 2;
/// The factor by which the pushed join conditions must reduce a subquery's cost. A margin is needed because the number
/// of outer rows is only an estimate.
const MIN_COST_REDUCTION_FACTOR: f64 = 3.0;

/// A copy of a subquery from before pull-up moved its range-table entries.
#[derive(Debug)]
pub(crate) struct SubqueryBeforePullUp {
    pub query: Query,
    range_table_positions: Vec<(usize, usize)>,
}

/// The state of a subquery while it is planned again with join conditions pushed into it.
pub(crate) struct SubqueryReplanState {
    /// The outer relations that supply its parameters.
    outer_rels: RelSet,
    /// The estimated number of outer rows.
    outer_rows: f64,
    /// Whether a pushed join condition can raise an error inside the subquery. If so, the new plan must not be used.
    can_pushed_condition_fail: bool,
}

impl LevelPlanner<'_, '_> {
    /// Whether a joined subquery may be run any number of times, instead of exactly once, without changing the result.
    pub(crate) fn is_subquery_safe_to_rerun(&self, base: &BaseRel, query: &mut Query) -> bool {
        // Other materialized WITH queries run only once, however often they are read.
        let is_changing_store = |entry: &RangeTblEntry| matches!(&entry.kind, RteKind::Cte { self_reference, outer_references: outer, .. } if *self_reference || !outer.is_empty());
        self.from_rels.len() > 1
            && !base.restrictions.iter().any(|clause| properties::is_volatile(&clause.expr))
            && !properties::is_volatile_query(query)
            && !any_query_level(query, |level| {
                !level.row_marks.is_empty() || level.rtable.iter().any(is_changing_store)
            })
    }

    /// Adds the parameterized scans of a subquery. The join conditions that they use are still tested at the join too.
    pub(crate) fn add_parameterized_subquery(
        &mut self,
        range: usize,
        clauses: &[Rc<Clause>],
        paths: &mut Vec<Rc<Path>>,
    ) -> PgResult<()> {
        let kept = &mut self.base_rels.get_mut(&range).expect("registered").saved_subquery;
        let Some(unplanned) = kept.take_if(|_| self.from_rels.len() > 1) else {
            return Ok(());
        };
        let lateral = self.base_rels[&range].lateral_relids.clone();
        let whole = path::cheapest_for_outer_rels(paths, &lateral).map_or(0.0, |path| path.total_cost);
        if whole < MIN_REPLAN_COST {
            return Ok(());
        }
        let places = self.builder.ranges_with_local_indexes(&unplanned.query);
        let affordable = (whole / (MIN_COST_PER_EXTRA_PLAN * places.len().max(1) as f64)) as usize;
        let mut plans_left = affordable.saturating_add(MIN_PLAN_ATTEMPTS);
        for required_outer in self.candidate_outer_rel_sets(range) {
            let is_served = |path: &Rc<Path>| {
                path.required_outer.is_subset_of(&required_outer)
                    && path.total_cost < MIN_REPLAN_COST
                    && path.rows < MIN_ROWS_TO_PARAMETERIZE
            };
            if plans_left == 0 || paths.iter().any(is_served) {
                continue;
            }
            let joins = self.parameterized_clauses(range, &required_outer)?;
            let Some(query) = with_join_conditions(
                self.builder,
                &unplanned.query,
                range,
                join_conditions_on_range(range, &joins),
            )?
            else {
                continue;
            };
            plans_left -= 1;
            let mut planned = self.replan_subquery(
                range,
                &unplanned,
                query,
                &required_outer,
                &RequestedRowsAndOrder::default(),
            )?;
            // If a non-equality condition made the plan unusable, retry with the equalities alone.
            let keys = Vec::from_iter(joins.iter().filter(|join| join.equality.is_some()).cloned());
            if planned.is_none()
                && keys.len() < joins.len()
                && let Some(query) = with_join_conditions(
                    self.builder,
                    &unplanned.query,
                    range,
                    join_conditions_on_range(range, &keys),
                )?
            {
                planned = self.replan_subquery(
                    range,
                    &unplanned,
                    query,
                    &required_outer,
                    &RequestedRowsAndOrder::default(),
                )?;
            }
            if let Some(planned) = planned
                && let Some(sub) = path::cheapest_total(&planned.paths)
                && sub.total_cost * MIN_COST_REDUCTION_FACTOR < whole
            {
                let scan = self.subquery_scan_path(range, &planned.level, sub, clauses, Vec::new())?;
                self.add_path(paths, Path { required_outer, rows: sub.rows.min(scan.rows), ..scan });
                // The rows now depend on the join's columns too.
                self.base_rels.get_mut(&range).expect("registered").memoize_keys.clear();
            }
        }
        Ok(())
    }

    /// Returns the sets of outer relations that could parameterize a subquery, most promising first. For a LATERAL
    /// subquery this is just the set that it refers to, because it already runs once per row of those relations.
    fn candidate_outer_rel_sets(&self, range: usize) -> Vec<RelSet> {
        let lateral = &self.base_rels[&range].lateral_relids;
        if !lateral.is_empty() {
            return vec![lateral.clone()];
        }
        let mut singles = self.joinable_rel_sets(range);
        singles.sort_by(|a, b| self.loop_count(a).total_cmp(&self.loop_count(b)));
        singles.truncate(MAX_OUTER_CANDIDATES);
        let mut drivers = super::parameterization::outer_rel_sets_with_pairwise_unions(&singles);
        drivers.sort_by_key(|outer| !singles.contains(outer));
        drivers
    }

    /// Plans a copy of the subquery into which the join conditions with the `outer` relations were pushed. Returns
    /// `None` if the resulting plan must not be used.
    pub(super) fn replan_subquery(
        &mut self,
        range: usize,
        unplanned: &SubqueryBeforePullUp,
        query: Query,
        outer: &RelSet,
        demand: &RequestedRowsAndOrder,
    ) -> PgResult<Option<PlannedLevel>> {
        let (places, outer_rows) =
            (self.builder.ranges_with_local_indexes(&unplanned.query), self.loop_count(outer));
        self.builder.restore_range_positions(&unplanned.range_table_positions);
        self.builder.replanned_subqueries.push(SubqueryReplanState {
            outer_rels: outer.clone(),
            outer_rows,
            can_pushed_condition_fail: false,
        });
        let planned = self.builder.plan_subquery(query, &self.builder.used_columns(range), demand)?;
        let can_fail =
            self.builder.replanned_subqueries.pop().expect("just pushed").can_pushed_condition_fail;
        // All alternative plans must leave the range-table entries at the same positions, since any of them may be
        // chosen.
        let is_alike = self.builder.ranges_with_local_indexes(&unplanned.query) == places;
        self.builder.restore_range_positions(&places);
        Ok((is_alike && !can_fail).then_some(planned))
    }

    /// Checks again whether the pushed join conditions can fail, now that pull-up has replaced their columns by
    /// expressions.
    pub(super) fn recheck_pushed_conditions_for_errors(&mut self) -> PgResult<()> {
        for at in 0..self.builder.replanned_subqueries.len() {
            for clause in
                self.base_rels.values().flat_map(|base| base.restrictions.iter().chain(&base.join_clauses))
            {
                if inspect::references_any_range(
                    &clause.expr,
                    &self.builder.replanned_subqueries[at].outer_rels,
                ) && self.builder.can_fail_on_rows(&clause.expr, &clause.relids)?
                {
                    self.builder.replanned_subqueries[at].can_pushed_condition_fail = true;
                }
            }
        }
        Ok(())
    }
}

pub(crate) fn save_for_parameterization(
    builder: &Builder<'_>,
    query: &Query,
) -> Option<Box<SubqueryBeforePullUp>> {
    let may_be_driven = builder.is_enabled(Rewrite::ParameterizedSubqueries)
        && !query.has_aggs
        && builder.ctx.settings.enable_nestloop;
    if may_be_driven { save_subquery(builder, query) } else { None }
}

pub(crate) fn save_subquery(builder: &Builder<'_>, query: &Query) -> Option<Box<SubqueryBeforePullUp>> {
    let is_kept = builder.replanned_subqueries.len() < MAX_REPLAN_NESTING;
    is_kept.then(|| {
        Box::new(SubqueryBeforePullUp {
            query: query.clone(),
            range_table_positions: builder.ranges_with_local_indexes(query),
        })
    })
}

/// Classifies a restriction as an ordinary one, or as a join condition that was pushed into a parameterized subquery.
pub(super) fn condition_source(builder: &Builder<'_>, restriction: &Clause) -> ConditionSource {
    let is_driving =
        |around: &SubqueryReplanState| inspect::references_any_range(&restriction.expr, &around.outer_rels);
    if builder.replanned_subqueries.iter().any(is_driving) {
        ConditionSource::Join
    } else {
        ConditionSource::Restriction
    }
}

/// Returns how often an index search with these conditions is repeated by the parameterized subquery that contains it.
/// The repetitions are cheaper, because they find pages in the cache.
pub(crate) fn enclosing_loop_count<'c>(
    builder: &Builder<'_>,
    conditions: impl Iterator<Item = &'c Rc<Clause>> + Clone,
) -> f64 {
    let drives =
        |outer| conditions.clone().any(|condition| inspect::references_any_range(&condition.expr, outer));
    builder
        .replanned_subqueries
        .iter()
        .filter(|around| drives(&around.outer_rels))
        .map(|around| around.outer_rows)
        .product()
}

fn join_conditions_on_range(range: usize, joins: &[Rc<Clause>]) -> impl Iterator<Item = JoinCondition<'_>> {
    let own = joins.iter().filter(move |join| join.relids.contains(range));
    own.map(|join| JoinCondition { expr: &join.expr, is_equality: join.equality.is_some() })
}
