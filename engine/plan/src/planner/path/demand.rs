//! What a query that reads only some rows, or reads them in order, asks of a subquery or a branch of UNION ALL. The subquery then also keeps
//! the paths that start quickly, or that have the order without a sort. It promises neither.

use crate::planner::conditions::equivalence::strip_relabel;
use crate::planner::level::LevelPlanner;
use crate::planner::path::PathKey;
use crate::planner::prep::pushdown::{is_plain_union_all, target_of};
use crate::planner::relset::RelSet;
use redoubt_analyze::query::{Expr, Query, SortGroup};
use redoubt_error::PgResult;

/// How the rows of a query level will be read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Demand {
    /// 0 for all rows, below 1 a share, from 1 on a count.
    pub fraction: f64,
    /// An order that would help; its targets count the visible columns.
    pub order: Vec<SortGroup>,
}

impl Demand {
    /// The order over the query's own target list; none if it would change which rows a LIMIT takes, or their effects.
    pub(crate) fn order_in(&self, query: &mut Query) -> Vec<SortGroup> {
        let is_cut = query.limit_count.is_some() || query.limit_offset.is_some();
        if self.order.is_empty() || is_cut || crate::planner::inspect::may_have_effects(query) {
            return Vec::new();
        }
        let own =
            |key: &SortGroup| Some(SortGroup { target: target_of(query, key.target as i16 + 1)?, ..*key });
        self.order.iter().map_while(own).collect()
    }
}

impl LevelPlanner<'_, '_> {
    /// What this level asks of the subquery that a range stands for.
    pub(crate) fn demand_on(&self, range: usize, subquery: &Query) -> PgResult<Demand> {
        let (fraction, order) = match &self.extremes[..] {
            [only] => (1.0, std::slice::from_ref(&only.key)),
            _ => (self.fraction, &self.wanted_order[..]),
        };
        let reads_all = self.query.has_aggs && order.is_empty();
        if fraction == 0.0 && !is_plain_union_all(subquery) || reads_all {
            return Ok(Demand::default());
        }
        Ok(Demand { fraction, order: self.over_columns(order, range)? })
    }

    /// The first keys of an order, as far as they are columns of the range.
    pub(crate) fn over_columns(&self, order: &[PathKey], range: usize) -> PgResult<Vec<SortGroup>> {
        let own = RelSet::single(range);
        let known =
            order.iter().take_while(|key| self.classes[key.class].member_within(&own).is_some()).count();
        let keys = self.sort_items(&order[..known], &own)?.into_iter().map_while(|item| {
            let Expr::Var(var) = strip_relabel(&item.expr) else { return None };
            Some(SortGroup {
                target: usize::try_from(var.attno - 1).ok().filter(|_| var.rt == range)?,
                descending: item.descending,
                nulls_first: item.nulls_first,
                sort_operator: item.operator,
                eq_operator: 0,
            })
        });
        Ok(keys.collect())
    }
}
