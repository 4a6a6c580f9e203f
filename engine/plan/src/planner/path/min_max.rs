//! The MIN/MAX optimization. `min` and `max` need only the first row in the order of their argument. If a query level
//! has no other aggregates, each call becomes an init plan that reads that row.
//!
//! The arguments must not be volatile. If there are several calls, each has its own scan, so the query's conditions
//! must not be volatile either.

use super::grouping::for_each_expr_above_grouping;
use super::index_paths::matches_column;
use super::select::gating_path;
use super::upper::{first_row_cost, limit_one_path};
use crate::metadata::Rewrite;
use crate::planner::estimate::cost::{Cost, exprs_cost};
use crate::planner::level::{BaseRelKind, LevelPlanner};
use crate::planner::path::{AggregateSpec, Path, PathKey, PathKind, order_satisfies};
use crate::planner::prep::pushdown::{ConditionSource, PushdownResult, push_down};
use crate::planner::relset::RelSet;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_error::PgResult;
use std::rc::Rc;

/// The strategy number of `<` in B-tree operator families.
const LESS_STRATEGY: u8 = 1;
const GREATER_STRATEGY: u8 = 5;

/// An aggregate whose result is the first value in some order.
pub(crate) struct MinMaxAgg {
    value: Expr,
    pub key: PathKey,
}

impl LevelPlanner<'_, '_> {
    /// Returns the aggregates of a level over one relation, if they are all `min` or `max`.
    pub(crate) fn find_min_max_aggs(&mut self) -> PgResult<Vec<MinMaxAgg>> {
        let query = &self.query;
        if !query.has_aggs
            || !query.group_by.is_empty()
            || query.grouping_sets.as_ref().is_some_and(|sets| sets.len() > 1)
            || self.from_rels.len() != 1
            || !self.builder.is_enabled(Rewrite::MinMax)
            || !self.builder.ctx.settings.enable_indexscan
        {
            return Ok(Vec::new());
        }
        let mut calls = Vec::new();
        for_each_expr_above_grouping(&self.query, &mut |expr| {
            super::grouping::collect_aggregates_and_groupings(expr, &mut calls, &mut Vec::new())
        });
        let all = calls.iter().map(|call| self.as_min_max_agg(call)).collect::<PgResult<Option<_>>>()?;
        Ok(all.unwrap_or_default())
    }

    fn as_min_max_agg(&mut self, call: &Aggregate) -> PgResult<Option<MinMaxAgg>> {
        let ([value], [], None) = (&call.args[..], &call.order_by[..], &call.filter) else { return Ok(None) };
        let catalog = self.builder.ctx.catalog;
        // The result must be the argument's value, unchanged.
        let facts = catalog
            .aggregate_info(call.proc_oid)?
            .filter(|facts| facts.initial_value.is_none() && facts.final_symbol.is_none());
        let sort_operator = facts.map_or(0, |facts| facts.sort_operator);
        if sort_operator == 0 || call.ty.type_oid != value.ty().type_oid || properties::is_volatile(value) {
            return Ok(None);
        }
        let descending = match catalog.btree_members(sort_operator)?.first().map(|member| member.strategy) {
            Some(LESS_STRATEGY) => false,
            Some(GREATER_STRATEGY) => true,
            _ => return Ok(None),
        };
        let key = SortGroup { target: 0, descending, nulls_first: descending, sort_operator, eq_operator: 0 };
        Ok(self.path_key(value, &key)?.map(|key| MinMaxAgg { value: value.clone(), key }))
    }

    /// Returns the path that computes each `min` or `max` from the first row of an ordered scan, if such scans were
    /// planned for this query level.
    pub(crate) fn min_max_path(&mut self, spec: &Rc<AggregateSpec>) -> PgResult<Option<Path>> {
        let scans = std::mem::take(&mut self.min_max_scans);
        if scans.is_empty() || !spec.dependent_columns.is_empty() {
            return Ok(None);
        }
        assert_eq!(scans.len(), spec.calls.len(), "each call has its scan");
        let first_row_paths = Vec::from_iter(scans.iter().map(|scan| limit_one_path(scan, Vec::new())));
        let startup: f64 = first_row_paths.iter().map(|first| first.total_cost).sum();
        let cost = Cost { startup, total: startup + self.builder.ctx.settings.cpu_tuple_cost };
        self.grouped_path(PathKind::MinMax { first_row_paths, spec: spec.clone() }, &scans[0], spec, cost)
            .map(Some)
    }

    /// Returns an ordered scan for each `min` or `max`, if none of them needs a sort.
    pub(crate) fn plan_min_max_scans(&mut self) -> PgResult<Vec<Rc<Path>>> {
        let extremes = std::mem::take(&mut self.min_max_aggs);
        let Some(range) = self.from_rels.only_member().filter(|_| !extremes.is_empty()) else {
            return Ok(Vec::new());
        };
        let base = &self.base_rels[&range];
        let may_be_ordered = match base.kind {
            BaseRelKind::Table { .. } => extremes.iter().all(|extreme| {
                let mut columns = base.indexes.iter().flat_map(|index| &index.columns);
                columns.any(|column| matches_column(range, column, &extreme.value))
            }),
            BaseRelKind::InheritanceTree { .. } => self.builder.ranges[range].sample.is_none(),
            // A subquery other than UNION ALL has been planned for one order only.
            BaseRelKind::Subquery(_) => extremes.len() == 1 || base.saved_subquery.is_some(),
            _ => false,
        };
        let is_volatile = base.restrictions.iter().any(|clause| properties::is_volatile(&clause.expr));
        if !may_be_ordered || is_volatile && extremes.len() > 1 {
            return Ok(Vec::new());
        }
        let scans = extremes.iter().map(|extreme| self.ordered_scan(range, extreme));
        let scans = scans.collect::<PgResult<Option<Vec<_>>>>()?.unwrap_or_default();
        if self.constant_quals.is_empty() {
            return Ok(scans);
        }
        let cost = exprs_cost(self.builder, &self.constant_quals)?;
        Ok(scans
            .into_iter()
            .map(|scan| gating_path(scan, self.constant_quals.clone(), cost.startup + cost.total))
            .collect())
    }

    fn ordered_scan(
        &mut self,
        range: usize,
        MinMaxAgg { value, key }: &MinMaxAgg,
    ) -> PgResult<Option<Rc<Path>>> {
        let not_null = Expr::IsNull { arg: Box::new(value.clone()), negated: true, row: false };
        let fraction = std::mem::replace(&mut self.tuple_fraction, 1.0);
        let mut best = None;
        for nulls_first in [key.nulls_first, !key.nulls_first] {
            self.query_order = Vec::from_iter(
                (!self.class_is_constant(key.equivalence_class)).then_some(PathKey { nulls_first, ..*key }),
            );
            match self.replan_union_for_min_max(range, &not_null)? {
                Some(PushdownResult::FullyPushed) => self.plan_base_rel(range)?,
                Some(_) => self.plan_base_rel_with_not_null(range, &not_null)?,
                None => break,
            }
            let ordered = self.base_rels[&range]
                .paths
                .iter()
                .filter(|path| order_satisfies(&path.order, &self.query_order));
            best = ordered.min_by(|a, b| first_row_cost(a).total_cmp(&first_row_cost(b))).cloned();
            if best.is_some() {
                break;
            }
        }
        (self.tuple_fraction, self.query_order) = (fraction, Vec::new());
        Ok(best)
    }

    /// Builds a relation's paths with an additional IS NOT NULL condition.
    fn plan_base_rel_with_not_null(&mut self, range: usize, not_null: &Expr) -> PgResult<()> {
        let clause = Rc::new(self.make_clause(not_null.clone(), true, false, None, RelSet::new())?);
        // If the value can fail, test it last, because the other conditions may be guarding it.
        let can_fail =
            redoubt_analyze::visit::any_node(not_null, &mut |node, _| properties::node_can_fail(node));
        let place = if can_fail { self.base_rels[&range].restrictions.len() } else { 0 };
        self.base_rels.get_mut(&range).expect("registered").restrictions.insert(place, clause);
        self.plan_base_rel(range)?;
        self.base_rels.get_mut(&range).expect("registered").restrictions.remove(place);
        Ok(())
    }

    /// If the relation is a UNION ALL, plans it again in the sort order that a `min` or `max` call needs. Returns how
    /// far the condition `not_null` was pushed down, or `None` if there is no plan for this aggregate.
    fn replan_union_for_min_max(
        &mut self,
        range: usize,
        not_null: &Expr,
    ) -> PgResult<Option<PushdownResult>> {
        let Some(unplanned) = self.base_rels.get_mut(&range).expect("registered").saved_subquery.take()
        else {
            return Ok(Some(PushdownResult::NotPushed));
        };
        let mut query = unplanned.query.clone();
        // Like a join condition, this condition must not fail on rows that a branch would remove.
        let pushed = if has_branch_reading_non_table(&query) {
            PushdownResult::NotPushed
        } else {
            push_down(self.builder, &mut query, range, not_null, ConditionSource::Join)?
        };
        let demand = self.output_requested_from_subquery(&self.base_rels[&range], &query)?;
        let planned = self.replan_subquery(range, &unplanned, query, &RelSet::new(), &demand)?;
        let base = self.base_rels.get_mut(&range).expect("registered");
        base.saved_subquery = Some(unplanned);
        let Some(planned) = planned else { return Ok(None) };
        base.kind = BaseRelKind::Subquery(Rc::new(planned));
        Ok(Some(pushed))
    }
}

/// Whether a branch of a UNION ALL reads anything other than tables. Pulling up such a FROM item may replace a column
/// by an expression that can fail.
fn has_branch_reading_non_table(union: &Query) -> bool {
    let is_table = |entry: &RangeTblEntry| matches!(entry.kind, RteKind::Relation { .. } | RteKind::Join);
    let mut entries = union.rtable.iter();
    entries
        .any(|entry| matches!(&entry.kind, RteKind::Subquery(branch) if !branch.rtable.iter().all(is_table)))
}
