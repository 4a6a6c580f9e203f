//! Decorrelates subqueries by computing them for all keys at once and joining the result.
//!
//! ```sql
//! SELECT (SELECT count(*) FROM b WHERE b.x = a.x) FROM a
//! -- becomes
//! SELECT coalesce(g.n, 0) FROM a LEFT JOIN (SELECT x, count(*) AS n FROM b GROUP BY x) g ON g.x = a.x
//! ```
//!
//! This applies if only equalities link the subquery to the outer row, and it has one result per key: it aggregates, is
//! an EXISTS, or finds its row by a unique key. The rewrite also computes groups that no outer row needs, so nothing in
//! the subquery may be volatile or able to fail.

use super::range_table::add_subquery;
use super::reduce_outer_joins::reduce_outer_joins;
use crate::builder::{Builder, column_var};
use crate::join::JoinType;
use crate::metadata::{IndexColumn, Rewrite, RewritePermit};
use crate::planner::conditions::clause::{as_binary_operator, split_conjuncts};
use crate::planner::conditions::equivalence::strip_relabel;
use crate::planner::inspect;
use crate::planner::level::JoinTree;
use crate::planner::plan::sublink::{outer_rt_indexes, simplify_exists};
use crate::planner::relset::RelSet;
use crate::range::RangeKind;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_catalog::RelKind;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_version::is_built_in;

/// The strategy number of `<` in B-tree operator families.
const LESS_STRATEGY: u8 = 1;
const EQUAL_STRATEGY: u8 = 3;

/// A correlated subquery that has been rewritten to return one row for each value of its correlation keys.
struct GroupedSubquery {
    /// The rewritten query. Its columns are the correlation keys, followed by the values that the subquery's result is
    /// computed from.
    query: Query,
    /// For each correlation key, the equality that compares it with an outer column, and which argument of that
    /// equality is the key.
    correlation_equalities: Vec<(Call, usize)>,
    result: SubqueryResult,
}

/// How the subquery's result for one key is obtained.
enum SubqueryResult {
    /// The result is this expression over aggregates, each of which is an output column.
    Aggregates(Expr),
    /// The result is whether a row with the key exists.
    Exists,
    /// The subquery has at most one row for each correlation key, and its result is the last output column of that row.
    UniqueRow,
}

/// Converts correlated subqueries in conditions and in the select list to joins with a subquery that is grouped by the
/// correlation keys.
pub(crate) fn join_grouped_subqueries(
    builder: &mut Builder<'_>,
    parent: &mut Query,
    tree: &mut JoinTree,
) -> PgResult<()> {
    let Some(permit) = builder.permit(Rewrite::GroupedSubqueries) else { return Ok(()) };
    let is_grouped = parent.has_aggs || !parent.group_by.is_empty() || parent.grouping_sets.is_some();
    let keys = rewritable_group_keys(parent);
    let mut targets = std::mem::take(&mut parent.target_list);
    let (mut known, mut done) = (Vec::new(), Ok(()));
    join_subqueries_in_conditions(builder, permit, parent, tree, &mut known)?;
    for (at, target) in targets.iter_mut().enumerate() {
        let is_grouped = is_grouped && !keys.contains(&at);
        visit::rewrite(&mut target.expr, 0, &mut |node, depth| {
            let is_of_rows = !is_grouped || matches!(node, Expr::Aggregate(own) if own.levels_up == depth);
            if is_of_rows && done.is_ok() {
                done = join_subqueries_in_expr(builder, permit, parent, node, tree, &mut known);
            }
            !is_of_rows && !matches!(node, Expr::SubLink(_))
        });
    }
    parent.target_list = targets;
    if !matches!(tree, JoinTree::From { .. }) {
        *tree = JoinTree::From { items: vec![take_tree(tree)], quals: Vec::new() };
    }
    reduce_outer_joins(tree);
    done
}

fn join_subqueries_in_conditions(
    builder: &mut Builder<'_>,
    permit: RewritePermit,
    parent: &mut Query,
    tree: &mut JoinTree,
    known: &mut Vec<SubLinkAndReplacement>,
) -> PgResult<()> {
    let mut quals = match tree {
        JoinTree::Rel(_) => return Ok(()),
        JoinTree::From { items, quals } => {
            items.iter_mut().try_for_each(|item| {
                join_subqueries_in_conditions(builder, permit, parent, item, &mut Vec::new())
            })?;
            std::mem::take(quals)
        }
        JoinTree::Join { left, right, .. } => {
            join_subqueries_in_conditions(builder, permit, parent, left, &mut Vec::new())?;
            return join_subqueries_in_conditions(builder, permit, parent, right, &mut Vec::new());
        }
    };
    quals
        .iter_mut()
        .try_for_each(|qual| join_subqueries_in_expr(builder, permit, parent, qual, tree, known))?;
    match tree {
        JoinTree::From { quals: own, .. } => *own = quals,
        joined => *joined = JoinTree::From { items: vec![take_tree(joined)], quals },
    }
    Ok(())
}

/// Replaces the subqueries in an expression over `tree` by columns of grouped subqueries that are joined to it.
fn join_subqueries_in_expr(
    builder: &mut Builder<'_>,
    permit: RewritePermit,
    parent: &mut Query,
    expr: &mut Expr,
    tree: &mut JoinTree,
    known: &mut Vec<SubLinkAndReplacement>,
) -> PgResult<()> {
    let mut done = Ok(());
    visit::rewrite(expr, 0, &mut |node, _| {
        let Expr::SubLink(link) = node else { return done.is_ok() };
        if !known.iter().any(|(known, _)| known == &**link) {
            match builder.as_grouped_subquery(link, &tree.relids()) {
                Ok(grouped) => {
                    known.extend(grouped.map(|it| {
                        ((**link).clone(), join_grouped_subquery(builder, permit, parent, it, tree))
                    }))
                }
                Err(error) => done = Err(error),
            }
        }
        if let Some((_, value)) = known.iter().find(|(known, _)| known == &**link) {
            *node = value.clone();
        }
        false
    });
    done
}

fn join_grouped_subquery(
    builder: &mut Builder<'_>,
    permit: RewritePermit,
    parent: &mut Query,
    GroupedSubquery { query, correlation_equalities, result }: GroupedSubquery,
    tree: &mut JoinTree,
) -> Expr {
    let columns: Vec<ColumnType> = query.target_list.iter().map(|entry| entry.expr.ty()).collect();
    let range = add_subquery(builder, permit, parent, query, &columns, "EXPR_subquery");
    builder.referenced_columns.insert(range, (1..=columns.len() as i16).collect());
    let mut next = (1..).zip(columns).map(|(attno, ty)| column_var(range, attno, ty));
    let first_key = next.clone().next().expect("a subquery is linked by a key");
    let linked = correlation_equalities.into_iter().zip(next.by_ref()).map(|((mut call, side), key)| {
        call.args[side] = key;
        Expr::Call(Box::new(call))
    });
    let (quals, right) = (linked.collect(), Box::new(JoinTree::Rel(range)));
    *tree = JoinTree::Join { join: JoinType::Left, left: Box::new(take_tree(tree)), right, quals };
    let mut value = match result {
        SubqueryResult::Aggregates(value) => value,
        SubqueryResult::Exists => {
            return Expr::IsNull { arg: Box::new(first_key), negated: true, row: false };
        }
        SubqueryResult::UniqueRow => return next.next().expect("the value has a column"),
    };
    visit::rewrite(&mut value, 0, &mut |node, _| {
        let Expr::Aggregate(aggregate) = node else { return true };
        let (column, ty) = (next.next().expect("each aggregate has a column"), aggregate.ty);
        *node = match &*aggregate.name {
            "count" => Expr::Coalesce { args: vec![column, Expr::Const { value: Datum::Int8(0), ty }], ty },
            _ => column,
        };
        false
    });
    value
}

/// A subquery that was converted to a join, and the expression that replaces it.
type SubLinkAndReplacement = (SubLink, Expr);

/// Returns the GROUP BY targets whose subqueries may be converted to joins. The list is empty if another expression
/// could contain a copy of one of those subqueries. Such a copy must stay equal to the grouping key.
fn rewritable_group_keys(query: &Query) -> Vec<usize> {
    let keys: Vec<_> = query.group_by.iter().map(|key| key.target).collect();
    let others = query.target_list.iter().enumerate().filter(|(at, _)| !keys.contains(at));
    let mut is_repeated = query.grouping_sets.is_some();
    for expr in others.map(|(_, entry)| &entry.expr).chain(&query.having) {
        visit::visit(expr, 0, &mut |node, _| {
            is_repeated |= matches!(node, Expr::SubLink(_));
            !is_repeated && !matches!(node, Expr::Aggregate(_))
        });
    }
    if is_repeated { Vec::new() } else { keys }
}

fn take_tree(tree: &mut JoinTree) -> JoinTree {
    std::mem::replace(tree, JoinTree::Rel(0))
}

impl Builder<'_> {
    fn as_grouped_subquery(
        &mut self,
        link: &SubLink,
        available: &RelSet,
    ) -> PgResult<Option<GroupedSubquery>> {
        let (outer, mut query) = (outer_rt_indexes(&link.query), link.query.clone());
        match link.kind {
            SubLinkKind::Exists => simplify_exists(&mut query),
            SubLinkKind::Expr => {}
            _ => return Ok(None),
        }
        let has_its_targets = query.target_list.len() == usize::from(link.kind == SubLinkKind::Expr);
        if !has_its_targets
            || !reads_only_tables(&query)
            || outer.is_empty()
            || !outer.is_subset_of(available)
        {
            return Ok(None);
        }
        self.fold_query(&mut query)?;
        let target = query.target_list.pop().map(|entry| entry.expr);
        let correlation_equalities = self.group_by_correlation_keys(&mut query, &outer)?;
        let Some(result) = self.add_result_columns(target, &mut query)? else { return Ok(None) };
        if correlation_equalities.is_empty()
            || !outer_rt_indexes(&query).is_empty()
            || visit::any_node_in_query(&query, &mut |node, _| properties::node_can_fail(node) || properties::calls_volatile(node))
            // Two copies of one subquery would share the slots of its tables.
            || self.grouped_subqueries.contains(&link.query.jointree.items)
        {
            return Ok(None);
        }
        self.grouped_subqueries.push(link.query.jointree.items.clone());
        Ok(Some(GroupedSubquery { query, correlation_equalities, result }))
    }

    /// Removes the equalities with outer columns from a subquery whose target list is empty. The inner operands of
    /// these equalities become its output columns and grouping keys.
    fn group_by_correlation_keys(&self, query: &mut Query, outer: &RelSet) -> PgResult<Vec<(Call, usize)>> {
        let (mut conditions, mut rest, mut links) = (Vec::new(), Vec::new(), Vec::new());
        query.jointree.quals.take().into_iter().for_each(|all| split_conjuncts(all, &mut conditions));
        for condition in conditions {
            match self.as_correlation_key(&condition, outer, links.len())? {
                Some((call, side, key)) => {
                    query.target_list.push(new_target_entry(call.args[side].clone()));
                    query.group_by.push(key);
                    links.push((call.clone(), side));
                }
                None => rest.push(condition),
            }
        }
        query.jointree.quals = (!rest.is_empty()).then_some(Expr::And(rest));
        Ok(links)
    }

    /// Appends to a grouped subquery, after its key columns, the output columns that its target expression needs.
    /// Returns how to compute the subquery's result from them.
    fn add_result_columns(
        &self,
        target: Option<Expr>,
        query: &mut Query,
    ) -> PgResult<Option<SubqueryResult>> {
        let Some(target) = target else { return Ok((!query.has_aggs).then_some(SubqueryResult::Exists)) };
        if !query.has_aggs {
            let is_unique = self.are_targets_unique(query)?;
            query.group_by.clear();
            query.target_list.push(new_target_entry(target));
            return Ok(is_unique.then_some(SubqueryResult::UniqueRow));
        }
        visit::visit(&target, 0, &mut |node, _| {
            let is_aggregate = matches!(node, Expr::Aggregate(_));
            query.target_list.extend(is_aggregate.then(|| new_target_entry(node.clone())));
            !is_aggregate
        });
        let has_subquery = visit::any_node(&target, &mut |node, _| matches!(node, Expr::SubLink(_)));
        Ok((!has_subquery && !properties::is_volatile(&target)).then_some(SubqueryResult::Aggregates(target)))
    }

    /// Whether a query reads a single table, and no two of the table's rows have equal values for all of the query's
    /// targets.
    fn are_targets_unique(&self, query: &Query) -> PgResult<bool> {
        let &[FromItem::Rte(range)] = &query.jointree.items[..] else { return Ok(false) };
        let RangeKind::Relation { relid, relkind: RelKind::Table | RelKind::MatView, .. } =
            self.ranges[range].kind
        else {
            return Ok(false);
        };
        let (catalog, mut keys) = (self.ctx.catalog, Vec::new());
        for TargetEntry { expr, .. } in &query.target_list {
            if let Expr::Var(var) = strip_relabel(expr) {
                keys.push((
                    var.attno,
                    catalog.default_btree_family(expr.ty().type_oid)?,
                    expr.ty().collation,
                ));
            }
        }
        let is_key = |column: &IndexColumn| {
            keys.iter().any(|&(attno, family, collation)| {
                (attno, family) == (column.attno, column.family)
                    && attno != 0
                    && self.collations_have_same_equality(collation, column.collation)
            })
        };
        let is_covered = self.ctx.indexes(relid)?.iter().any(|index| {
            index.unique
                && index.immediate
                && index.valid
                && index.predicate.is_none()
                && index.columns[..index.key_column_count].iter().all(is_key)
        });
        Ok(is_covered && catalog.inheritance_tree(relid)?.is_none())
    }

    /// Checks whether a condition equates an inner column with an outer one. If so, returns the equality call, the
    /// index of its inner operand, and a grouping key for that operand. The key refers to the target list entry with
    /// number `target`.
    fn as_correlation_key<'e>(
        &self,
        condition: &'e Expr,
        outer: &RelSet,
        target: usize,
    ) -> PgResult<Option<(&'e Call, usize, SortGroup)>> {
        let Some((call, operator)) = as_binary_operator(condition) else { return Ok(None) };
        let is_outer = |side: usize| match strip_relabel(&call.args[side]) {
            Expr::Var(var) => Some(outer.contains(var.rt)),
            _ => None,
        };
        let side = match (is_outer(0), is_outer(1)) {
            (Some(false), Some(true)) => 0,
            (Some(true), Some(false)) => 1,
            _ => return Ok(None),
        };
        let (catalog, own) = (self.ctx.catalog, call.args[side].ty());
        let family = catalog.default_btree_family(own.type_oid)?;
        let members = catalog.btree_members(operator)?;
        let Some(member) =
            members.iter().find(|member| (member.family, member.strategy) == (family, EQUAL_STRATEGY))
        else {
            return Ok(None);
        };
        let compared = [member.left_type, member.right_type][side];
        let is_hashed = catalog.operator(operator)?.is_some_and(|facts| facts.can_hash);
        if !is_hashed || call.input_collation != own.collation || inspect::is_polymorphic(compared) {
            return Ok(None);
        }
        let of = |strategy| catalog.btree_operator(family, strategy, compared, compared);
        let (sort_operator, eq_operator) = (of(LESS_STRATEGY)?, of(EQUAL_STRATEGY)?);
        let key = SortGroup { target, descending: false, nulls_first: false, sort_operator, eq_operator };
        Ok((is_built_in(call.proc_oid)).then_some((call, side, key)))
    }
}

/// Whether a query only filters, joins and perhaps aggregates tables.
fn reads_only_tables(query: &Query) -> bool {
    let is_table = |entry: &RangeTblEntry| {
        let is_own = matches!(
            entry.kind,
            RteKind::Relation { relkind: RelKind::Table | RelKind::PartitionedTable | RelKind::MatView, .. }
                | RteKind::Join
        );
        is_own && entry.sample.is_none()
    };
    super::pullup::is_plain_select(&Query { has_aggs: false, ..query.clone() })
        && query.limit_count.is_none()
        && query.distinct.is_none()
        && query.sort.is_empty()
        && query.ctes.is_empty()
        && query.rtable.iter().all(is_table)
}

fn new_target_entry(expr: Expr) -> TargetEntry {
    let name = match &expr {
        Expr::Aggregate(aggregate) => aggregate.name.clone(),
        _ => "key".into(),
    };
    TargetEntry { expr, name, junk: false, target_attno: 0, origin: (0, 0) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::planner::fixture::check_join_trees;

    #[test]
    fn subqueries_linked_by_equalities_become_left_joins() {
        let cases = [
            ("SELECT (SELECT count(*) FROM $b WHERE b.x = a.x) FROM $a", "(a Left EXPR_subquery)"),
            ("SELECT EXISTS (SELECT FROM $b WHERE b.x = a.x) FROM $a", "(a Left EXPR_subquery)"),
            ("SELECT (SELECT b.y FROM $b WHERE b.x = a.x) FROM $a", "a"),
            ("SELECT (SELECT count(*) FROM $b WHERE b.x < a.x) FROM $a", "a"),
            ("SELECT (SELECT count(*) FROM $b WHERE b.x = a.x AND random() < 0.5) FROM $a", "a"),
        ];
        check_join_trees(&cases, |builder, query, mut tree| {
            join_grouped_subqueries(builder, query, &mut tree)?;
            Ok(tree)
        });
    }
}
