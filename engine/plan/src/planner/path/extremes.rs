//! `min` and `max` need only the first row in the order of their argument. If all aggregates of a level are such, it
//! is enough to aggregate the first row of each.
//!
//! The arguments must not be volatile, nor a condition that several scans would test.

use super::finish::{first_row_cost, first_row_of};
use super::index_paths::matches_column;
use crate::facts::Rewrite;
use crate::planner::level::{BaseKind, LevelPlanner};
use crate::planner::path::{Path, PathKey, order_satisfies};
use crate::planner::relset::RelSet;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_error::PgResult;
use std::rc::Rc;

/// Strategy numbers of `<` and `>`.
const LESS: u8 = 1;
const GREATER: u8 = 5;

/// An aggregate whose result is the first value in some order.
pub(crate) struct Extreme {
    value: Expr,
    pub key: PathKey,
}

impl LevelPlanner<'_, '_> {
    /// The aggregates of a level over one relation, if all are extremes.
    pub(crate) fn find_extremes(&mut self) -> PgResult<Vec<Extreme>> {
        let query = &self.query;
        if !query.has_aggs
            || !query.group_by.is_empty()
            || query.grouping_sets.is_some()
            || self.from.len() != 1
            || !self.builder.allows(Rewrite::MinMax)
            || !self.builder.ctx.settings.enable_indexscan
        {
            return Ok(Vec::new());
        }
        let mut calls = Vec::new();
        self.each_upper_expr(&mut |expr| super::grouping::collect_calls(expr, &mut calls, &mut Vec::new()));
        let all = calls.iter().map(|call| self.as_extreme(call)).collect::<PgResult<Option<_>>>()?;
        Ok(all.unwrap_or_default())
    }

    fn as_extreme(&mut self, call: &Aggregate) -> PgResult<Option<Extreme>> {
        let ([value], [], None) = (&call.args[..], &call.order_by[..], &call.filter) else { return Ok(None) };
        let catalog = self.builder.ctx.catalog;
        let sort_operator = catalog.aggregate(call.proc_oid)?.map_or(0, |facts| facts.sort_operator);
        if sort_operator == 0 || properties::is_volatile(value) {
            return Ok(None);
        }
        let descending = match catalog.btree_members(sort_operator)?.first().map(|member| member.strategy) {
            Some(LESS) => false,
            Some(GREATER) => true,
            _ => return Ok(None),
        };
        let key = SortGroup { target: 0, descending, nulls_first: descending, sort_operator, eq_operator: 0 };
        Ok(self.path_key(value, &key)?.map(|key| Extreme { value: value.clone(), key }))
    }

    /// The first rows of all extremes, if each can be had without a sort.
    pub(crate) fn extreme_rows(&mut self) -> PgResult<Option<Rc<Path>>> {
        let extremes = std::mem::take(&mut self.extremes);
        let Some(range) = self.from.singleton().filter(|_| !extremes.is_empty()) else { return Ok(None) };
        let base = &self.bases[&range];
        let may_be_ordered = match base.kind {
            BaseKind::Table { .. } => extremes.iter().all(|extreme| {
                let mut columns = base.indexes.iter().flat_map(|index| &index.columns);
                columns.any(|column| matches_column(range, column, &extreme.value))
            }),
            BaseKind::Tree { .. } => self.builder.ranges[range].sample.is_none(),
            // Its plan can be made only once.
            BaseKind::Subquery(_) => extremes.len() == 1,
            _ => false,
        };
        let is_volatile = base.restrictions.iter().any(|clause| properties::is_volatile(&clause.expr));
        if !may_be_ordered || is_volatile && extremes.len() > 1 {
            return Ok(None);
        }
        let firsts = extremes.iter().map(|extreme| self.first_row(range, extreme));
        let Some(mut firsts) = firsts.collect::<PgResult<Option<Vec<_>>>>()? else { return Ok(None) };
        Ok(if firsts.len() == 1 { firsts.pop() } else { Some(self.append(firsts, range)) })
    }

    fn first_row(&mut self, range: usize, Extreme { value, key }: &Extreme) -> PgResult<Option<Rc<Path>>> {
        let not_null = Expr::IsNull { arg: Box::new(value.clone()), negated: true, row: false };
        let not_null = Rc::new(self.make_clause(not_null, true, false, None, RelSet::new())?);
        self.bases.get_mut(&range).expect("registered").restrictions.push(not_null);
        let fraction = std::mem::replace(&mut self.fraction, 1.0);
        let mut best = None;
        for nulls_first in [key.nulls_first, !key.nulls_first] {
            self.wanted_order = Vec::from_iter(
                (!self.class_is_constant(key.class)).then_some(PathKey { nulls_first, ..*key }),
            );
            self.plan_base(range)?;
            let ordered = self.bases[&range]
                .paths
                .iter()
                .filter(|path| order_satisfies(&path.order, &self.wanted_order));
            best = ordered.min_by(|a, b| first_row_cost(a).total_cmp(&first_row_cost(b))).cloned();
            if best.is_some() {
                break;
            }
        }
        (self.fraction, self.wanted_order) = (fraction, Vec::new());
        self.bases.get_mut(&range).expect("registered").restrictions.pop();
        Ok(best.map(|path| first_row_of(&path, Vec::new())))
    }
}
