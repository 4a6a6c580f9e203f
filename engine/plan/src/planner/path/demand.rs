//! Passes a query's row limit and sort order down to a subquery or a branch of UNION ALL. The subquery then also keeps
//! the paths that start quickly, or that have the order without a sort. It need not follow the limit or the order.
//!
//! A sort key may be an expression over the subquery's columns. A branch without an index on that expression is sorted,
//! which evaluates the key even for rows that the joins and conditions above would remove. A key that can raise an
//! error is therefore passed down only through query levels that remove no rows.

use crate::metadata::Rewrite;
use crate::planner::conditions::equivalence::{EquivalenceMember, strip_relabel};
use crate::planner::inspect;
use crate::planner::level::{BaseRel, Level, LevelPlanner};
use crate::planner::path::{PathKey, SortItem};
use crate::planner::prep::copies;
use crate::planner::prep::pushdown::is_plain_union_all;
use crate::planner::relset::RelSet;
use redoubt_analyze::query::{Expr, Query, SortGroup, TargetEntry};
use redoubt_analyze::{properties, visit};
use redoubt_error::PgResult;

/// The row count and sort order that an enclosing query requests from a query level. Neither is binding.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestedRowsAndOrder {
    /// How many rows will be fetched: 0 for all, a fraction if below 1, or a count if 1 or more.
    pub tuple_fraction: f64,
    /// The range-table entry under which the enclosing query sees this query level.
    pub rt_index: usize,
    /// A sort order that the enclosing query can use, in terms of the columns of `range`.
    pub sort_order: Vec<SortItem>,
    /// Whether the level is a branch of UNION ALL.
    pub is_union_branch: bool,
}

impl RequestedRowsAndOrder {
    /// Returns the part of this request that a query can follow. The requested order is dropped if it would change
    /// which rows the query's LIMIT selects, or would change their side effects.
    pub(crate) fn restricted_for_query(&self, query: &mut Query) -> RequestedRowsAndOrder {
        let is_cut = query.limit_count.is_some() || query.limit_offset.is_some();
        if self.sort_order.is_empty() || is_cut || inspect::may_have_side_effects(query) {
            return RequestedRowsAndOrder { sort_order: Vec::new(), ..*self };
        }
        self.clone()
    }
}

impl LevelPlanner<'_, '_> {
    /// Returns the row count and order that this level requests from the subquery of a base relation. The relation's
    /// conditions must already be pushed down.
    pub(crate) fn output_requested_from_subquery(
        &self,
        base: &BaseRel,
        subquery: &Query,
    ) -> PgResult<RequestedRowsAndOrder> {
        let (tuple_fraction, order) = match &self.min_max_aggs[..] {
            [only] => (1.0, std::slice::from_ref(&only.key)),
            _ => (self.tuple_fraction, &self.query_order[..]),
        };
        let (reads_all, is_union) = (self.query.has_aggs && order.is_empty(), is_plain_union_all(subquery));
        if tuple_fraction == 0.0 && !is_union || reads_all {
            return Ok(RequestedRowsAndOrder::default());
        }
        let takes_expressions = is_union && self.builder.is_enabled(Rewrite::OrderedAppend);
        let takes_all_rows = base.restrictions.is_empty() && self.outputs_every_scanned_row();
        let order =
            self.sort_keys_computable_by_subquery(order, base.rt_index)?.into_iter().take_while(|key| {
                is_column(&key.expr) || takes_expressions && (takes_all_rows || !key_can_fail(&key.expr))
            });
        Ok(RequestedRowsAndOrder {
            tuple_fraction,
            rt_index: base.rt_index,
            sort_order: order.collect(),
            is_union_branch: false,
        })
    }

    /// Returns the leading keys of a sort order that the subquery at range-table index `range` can compute.
    pub(crate) fn sort_keys_computable_by_subquery(
        &self,
        order: &[PathKey],
        range: usize,
    ) -> PgResult<Vec<SortItem>> {
        let own = RelSet::single(range);
        let known = order
            .iter()
            .take_while(|key| {
                self.equivalence_classes[key.equivalence_class].member_computable_from_rels(&own).is_some()
            })
            .count();
        let keys = self.sort_items(&order[..known], &own)?;
        Ok(keys.into_iter().take_while(|key| is_movable_across_query_levels(&key.expr)).collect())
    }

    /// Returns the order that the enclosing query requests, as far as this level's FROM can supply it.
    pub(crate) fn requested_order(&mut self) -> PgResult<Vec<PathKey>> {
        let mut order = Vec::new();
        for SortItem { expr, descending, nulls_first, operator } in self.requested_output.sort_order.clone() {
            let Some(own) =
                substitute_targets(&expr, self.requested_output.rt_index, &self.query.target_list)
            else {
                break;
            };
            if inspect::returns_set(&own) || key_can_fail(&expr) && !self.outputs_every_scanned_row() {
                break;
            }
            let key =
                SortGroup { target: 0, descending, nulls_first, sort_operator: operator, eq_operator: 0 };
            let Some(key) = self.path_key(&own.with_collation(expr.ty().collation), &key)? else { break };
            self.push_key_unless_redundant(&mut order, key);
        }
        Ok(order)
    }

    /// Returns the key of this query's wanted sort order whose expression equals the sort key `key` of the subquery at
    /// range-table index `range`.
    pub(super) fn matching_outer_path_key(
        &self,
        range: usize,
        subquery: &Level,
        key: &PathKey,
    ) -> Option<PathKey> {
        let inner = &subquery.equivalence_classes[key.equivalence_class];
        let is_inner_key = |member: &EquivalenceMember| {
            member.relids.only_member() == Some(range)
                && !is_column(&member.expr)
                && substitute_targets(&member.expr, range, &subquery.targets).is_some_and(|value| {
                    is_movable_across_query_levels(&value)
                        && inner
                            .find_member(&value)
                            .is_some_and(|own| !own.is_constant && own.type_oid == member.type_oid)
                })
        };
        let wanted = self.query_order.iter().find(|wanted| {
            let class = &self.equivalence_classes[wanted.equivalence_class];
            (wanted.family, class.collation) == (key.family, inner.collation)
                && class.members.iter().any(is_inner_key)
        });
        wanted.map(|wanted| PathKey { equivalence_class: wanted.equivalence_class, ..*key })
    }

    /// Whether every row that a scan returns reaches the output, because there is no join and no set-returning target
    /// that could remove it.
    fn outputs_every_scanned_row(&self) -> bool {
        self.from_rels.len() == 1 && !self.query.has_target_srfs
    }
}

/// Rewrites a sort key that reads the subquery at range-table index `range` in terms of the subquery's target
/// expressions. Returns `None` if the key reads the whole row or a column whose type differs from its target's, or if
/// the key would grow too large.
fn substitute_targets(key: &Expr, range: usize, targets: &[TargetEntry]) -> Option<Expr> {
    if copies::substitution_would_be_too_large(key, range, targets) {
        return None;
    }
    let (mut own, mut fits) = (key.clone(), true);
    inspect::replace_vars(&mut own, &mut |var| {
        if var.rt != range {
            return None;
        }
        let mut values = targets.iter().filter(|entry| !entry.junk).map(|entry| &entry.expr);
        let value = usize::try_from(i32::from(var.attno) - 1).ok().and_then(|at| values.nth(at));
        fits &= value.is_some_and(|value| is_column(key) || value.ty().type_oid == var.type_oid);
        value.cloned()
    });
    fits.then_some(own)
}

fn is_column(key: &Expr) -> bool {
    matches!(strip_relabel(key), Expr::Var(_))
}

fn key_can_fail(key: &Expr) -> bool {
    visit::any_node(strip_relabel(key), &mut |node, _| properties::node_can_fail(node))
}

/// Whether a sort key keeps its meaning if moved to another query level: it has no volatile call, subquery, aggregate
/// or GROUPING.
fn is_movable_across_query_levels(key: &Expr) -> bool {
    !visit::any_node(key, &mut |node, _| {
        properties::calls_volatile(node)
            || matches!(node, Expr::SubLink(_) | Expr::Aggregate(_) | Expr::Grouping { .. })
    })
}
