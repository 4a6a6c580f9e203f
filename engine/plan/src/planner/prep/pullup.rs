//! Pulls up simple subqueries in FROM into the enclosing query.
//!
//! ```sql
//! SELECT s.z FROM (SELECT x + 1 AS z FROM a WHERE y > 0) s WHERE s.z < 9
//! -- becomes
//! SELECT x + 1 FROM a WHERE y > 0 AND x + 1 < 9
//! ```
//!
//! This follows `pull_up_subqueries` in PostgreSQL's src/backend/optimizer/prep/prepjointree.c. Range-table numbers are
//! statement-wide, so an expression that moves up is unchanged. Only the references to the subquery's columns are
//! replaced.
//!
//! Those columns must not be volatile. As in PostgreSQL, columns and conditions may be able to fail.

use super::common_conjuncts::split_canonical_conjuncts;
use super::copies::{self, ColumnReferenceCounts};
use super::placeholder;
use super::prepare::build_join_tree;
use super::range_table::move_range_entries_to_parent;
use super::reduce_outer_joins::reduce_outer_joins;
use super::sublink_joins::pull_up_sublinks;
use crate::builder::Builder;
use crate::join::JoinType;
use crate::metadata::{Rewrite, RewritePermit};
use crate::planner::inspect;
use crate::planner::level::JoinTree;
use crate::planner::plan::sublink::outer_rt_indexes;
use crate::planner::relset::RelSet;
use crate::range::{PlanRange, RangeKind};
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_error::PgResult;

/// Pulls up the subqueries that can be joined directly instead of being run separately. Returns the new tree, and the
/// relations that need a hidden presence column, which shows whether an outer join has null-extended them.
pub(crate) fn pull_up(
    builder: &mut Builder<'_>,
    query: &mut Query,
    tree: JoinTree,
) -> PgResult<(JoinTree, RelSet)> {
    let mut tree = pull_up_sublinks(builder, query, tree, &RelSet::new());
    let Some(permit) = builder.permit(Rewrite::SubqueryPullup) else { return Ok((tree, RelSet::new())) };
    builder.convert_constant_relations(query);
    let mut state = SubqueryPullUp {
        permit,
        builder,
        query,
        heavily_referenced_columns: Vec::new(),
        oversized_subqueries: RelSet::new(),
        placeholder_rels: RelSet::new(),
    };
    state.pull_up_subqueries(&mut tree)?;
    // A subquery that is not pulled up locks its own rows.
    let ranges = &state.builder.ranges;
    state.query.row_marks.retain(|mark| matches!(ranges[mark.rt].kind, RangeKind::Relation { .. }));
    Ok((tree, state.placeholder_rels))
}

/// The state of pulling up the subqueries of one query level.
struct SubqueryPullUp<'p, 'a> {
    permit: RewritePermit,
    builder: &'p mut Builder<'a>,
    query: &'p mut Query,
    /// The columns, as (range-table index, attribute number), that are referenced too often to be replaced by
    /// placeholder expressions in a pull-up.
    heavily_referenced_columns: Vec<(usize, i16)>,
    /// Subqueries that are not pulled up, because the copies of their columns would be too large.
    oversized_subqueries: RelSet,
    /// The relations that have a hidden presence column, which is true unless an outer join has null-extended the
    /// relation. Placeholders (computed columns of pulled-up subqueries) read it to decide whether they are NULL.
    placeholder_rels: RelSet,
}

impl SubqueryPullUp<'_, '_> {
    fn pull_up_subqueries(&mut self, tree: &mut JoinTree) -> PgResult<()> {
        // Repeat, because reducing an outer join allows pull-ups on its nullable side, and those may allow further
        // reductions.
        loop {
            reduce_outer_joins(tree);
            placeholder::unwrap_placeholders(self.query, tree, &mut self.placeholder_rels);
            if let Some(range) = self.move_lateral_conditions_to_join(tree, &tree.relids()) {
                self.pull_up_subquery(tree, range)?;
            } else if self.find_simple_subquery(tree, false, false, None).is_none() {
                return Ok(());
            }
            while let Some(range) = self.find_simple_subquery(tree, false, false, None) {
                if self.is_too_large_to_pull_up(range, Some(&mut *tree)) {
                    self.oversized_subqueries.insert(range);
                } else {
                    self.pull_up_subquery(tree, range)?;
                }
            }
            placeholder::unwrap_placeholders(self.query, tree, &mut self.placeholder_rels);
            // Columns may have become constants.
            fold_tree(self.builder, tree)?;
            self.builder.fold_pulled_up_targets(self.query)?;
        }
    }

    /// Whether pulling a subquery up would make the enclosing query, including the conditions in its join tree, too
    /// large.
    fn is_too_large_to_pull_up(&self, range: usize, tree: Option<&mut JoinTree>) -> bool {
        let entry = &self.query.rtable[self.builder.local_range_indexes[range]];
        let RteKind::Subquery(query) = &entry.kind else { return false };
        let mut uses = ColumnReferenceCounts::new(range);
        visit::visit_query(self.query, 0, &mut |node, _| uses.count_reference(node));
        if let Some(tree) = tree {
            for_each_qual(tree, &mut |qual| visit::visit(qual, 0, &mut |node, _| uses.count_reference(node)));
        }
        let (ranges, is_values) =
            (&self.builder.ranges, |range: &PlanRange| matches!(range.kind, RangeKind::Values));
        let is_in_long_chain = is_values(&ranges[range])
            && ranges
                .iter()
                .filter(|other| is_values(other))
                .nth(copies::MAX_VALUES_LISTS_IN_SHORT_CHAIN)
                .is_some();
        let limit = if is_in_long_chain {
            copies::MAX_ADDED_NODES_IN_LONG_CHAIN
        } else {
            copies::MAX_ADDED_EXPR_NODES
        };
        uses.exceeds_limit(copies::column_exprs(&query.target_list), limit)
    }

    /// Moves the conditions of a `LEFT JOIN LATERAL (SELECT ... WHERE condition)` that refer to the left side into the
    /// join's ON clause, if the subquery can then be pulled up. Returns the subquery, which must be pulled up next.
    fn move_lateral_conditions_to_join(&mut self, tree: &mut JoinTree, level: &RelSet) -> Option<usize> {
        match tree {
            JoinTree::Rel(_) => None,
            JoinTree::From { items, .. } => {
                items.iter_mut().find_map(|item| self.move_lateral_conditions_to_join(item, level))
            }
            JoinTree::Join { join, left, right, quals } => {
                if let (JoinType::Left, &JoinTree::Rel(range)) = (*join, &**right)
                    && self.builder.is_enabled(Rewrite::LateralPullup)
                    && let Some(lateral) = self.take_lateral_conditions(range, &left.relids(), level)
                {
                    quals.extend(lateral);
                    return Some(range);
                }
                [left, right].into_iter().find_map(|side| self.move_lateral_conditions_to_join(side, level))
            }
        }
    }

    fn take_lateral_conditions(&mut self, range: usize, left: &RelSet, level: &RelSet) -> Option<Vec<Expr>> {
        let local = self.builder.local_range_indexes[range];
        let mut entry = self.query.rtable.get(local).filter(|entry| entry.lateral)?.clone();
        let RteKind::Subquery(query) = &mut entry.kind else { return None };
        if properties::is_volatile_query(query) || outer_rt_indexes(query).overlaps(&level.difference(left)) {
            return None;
        }
        let mut own = Vec::new();
        if let Some(condition) = query.jointree.quals.take() {
            crate::planner::conditions::clause::split_conjuncts(condition, &mut own);
        }
        let lateral =
            Vec::from_iter(own.extract_if(.., |condition| inspect::references_any_range(condition, left)));
        query.jointree.quals = Some(Expr::And(own));
        // Columns that read the left side become placeholders.
        let targets = std::mem::take(&mut query.target_list);
        if outer_rt_indexes(query).overlaps(level) || lateral.iter().any(has_outer_aggregate) {
            return None;
        }
        query.target_list = targets;
        entry.lateral = false;
        let written = std::mem::replace(&mut self.query.rtable[local], entry);
        if !self.is_simple_subquery(range, true) || self.is_too_large_to_pull_up(range, None) {
            self.query.rtable[local] = written;
            return None;
        }
        Some(lateral)
    }

    /// Whether an expression is a column of these relations, possibly under casts that preserve NULL.
    fn is_column_of_rels(&self, expr: &Expr, from: &RelSet) -> bool {
        match expr {
            Expr::Var(var) => from.contains(var.rt),
            Expr::Relabel { arg, ty, .. } if self.query.grouping_sets.is_none() => {
                matches!(self.builder.ctx.catalog.is_constrained_domain(ty.type_oid), Ok(false))
                    && self.is_column_of_rels(arg, from)
            }
            _ => false,
        }
    }

    /// Finds a subquery in the join tree that may be pulled up. `fixed` says that the tree is one side of an outer,
    /// semi or anti join. Pulling up a subquery without FROM must not leave such a side empty, because the join needs
    /// that subquery's single row. `within` is the lowest such join above the tree.
    fn find_simple_subquery(
        &self,
        tree: &JoinTree,
        nullable: bool,
        fixed: bool,
        within: Option<&JoinTree>,
    ) -> Option<usize> {
        // If the side also contains a table, it does not vanish when a subquery without FROM is pulled up.
        let is_table = |range: usize| matches!(self.builder.ranges[range].kind, RangeKind::Relation { .. });
        let fixed = fixed
            && !(matches!(tree, JoinTree::Join { join: JoinType::Inner, .. })
                && tree.relids().iter().any(is_table));
        match tree {
            JoinTree::Rel(range) => {
                let pulled = self.is_simple_subquery(*range, nullable)
                    && !(fixed && self.has_empty_from_list(*range))
                    && !within.is_some_and(|join| self.refers_outside_join(*range, join));
                pulled.then_some(*range)
            }
            JoinTree::From { items, .. } => {
                items.iter().find_map(|item| self.find_simple_subquery(item, nullable, fixed, within))
            }
            JoinTree::Join { join, left, right, .. } => {
                let (left_nullable, right_nullable) = match join {
                    JoinType::Left | JoinType::Anti => (nullable, true),
                    JoinType::Full => (true, true),
                    _ => (nullable, nullable),
                };
                let within = if *join == JoinType::Inner { within } else { Some(tree) };
                self.find_simple_subquery(left, left_nullable, fixed || *join != JoinType::Inner, within)
                    .or_else(|| self.find_simple_subquery(right, right_nullable, fixed, within))
            }
        }
    }

    /// Whether a LATERAL subquery refers to relations outside a join. After pull-up, the join's conditions would refer
    /// to them too.
    fn refers_outside_join(&self, range: usize, join: &JoinTree) -> bool {
        let entry = &self.query.rtable[self.builder.local_range_indexes[range]];
        matches!(&entry.kind, RteKind::Subquery(query) if entry.lateral && !outer_rt_indexes(query).is_subset_of(&join.relids()))
    }

    fn has_empty_from_list(&self, range: usize) -> bool {
        match self.query.rtable.get(self.builder.local_range_indexes[range]).map(|entry| &entry.kind) {
            Some(RteKind::Subquery(query)) => query.jointree.items.is_empty(),
            _ => false,
        }
    }

    /// Whether a subquery may be pulled up (PostgreSQL's `is_simple_subquery`).
    fn is_simple_subquery(&self, range: usize, nullable: bool) -> bool {
        let Some(entry) = self.query.rtable.get(self.builder.local_range_indexes[range]) else {
            return false;
        };
        let RteKind::Subquery(query) = &entry.kind else { return false };
        let is_locked_here = !nullable && self.query.row_marks.iter().any(|mark| mark.rt == range);
        if entry.security_barrier
            || self.oversized_subqueries.contains(range)
            || !is_plain_select_ignoring_locks(query)
            || !(query.row_marks.is_empty() || is_locked_here)
            || !query.sort.is_empty()
            || query.limit_count.is_some()
            || query.distinct.is_some()
        {
            return false;
        }
        if !query.ctes.is_empty() || reads_correlated_cte(query) || entry.lateral && nullable {
            return false;
        }
        if entry.lateral && has_outer_refs_in_outer_join(query) {
            return false;
        }
        if query.jointree.items.is_empty() && (nullable || query.jointree.quals.is_some()) {
            return false;
        }
        self.are_columns_replaceable(range, query, nullable)
            && !self.builder.ctes.iter().any(|cte| {
                cte.definition.as_ref().is_some_and(|cte| outer_rt_indexes(&cte.query).contains(range))
            })
    }

    /// Whether the columns of a subquery can be replaced by their expressions.
    fn are_columns_replaceable(&self, range: usize, query: &Query, nullable: bool) -> bool {
        let (used, from) = (self.builder.used_columns(range), from_list_rt_indexes(query));
        let has_sets = self.query.grouping_sets.is_some();
        // With grouping sets the value must remain a column, because it becomes NULL in the sets that do not group by
        // it.
        let may_compute = !has_sets
            && !self.heavily_referenced_columns.contains(&(range, 0))
            && (!nullable
                || self.builder.is_enabled(Rewrite::PlaceholderVars)
                    && placeholder::relation_present_in_every_row(query).is_some());
        if !may_compute && (used.contains(&0) || self.placeholder_rels.contains(range)) {
            return false;
        }
        let mut seen = Vec::new();
        for (attno, target) in (1..).zip(query.target_list.iter().filter(|entry| !entry.junk)) {
            if properties::is_volatile(&target.expr) {
                return false;
            }
            if !(nullable || has_sets) || !(used.contains(&attno) || used.contains(&0)) {
                continue;
            }
            // Two aliases of one column are separate keys of grouping sets. PostgreSQL 15 treats them as one.
            if has_sets
                && seen.contains(&&target.expr)
                && redoubt_version::Behavior::OpaqueGroupingKeys.is_enabled()
            {
                return false;
            }
            seen.push(&target.expr);
            let may_compute = may_compute && !self.heavily_referenced_columns.contains(&(range, attno));
            if !(self.is_column_of_rels(&target.expr, &from)
                || may_compute && placeholder::can_become_placeholder(self.builder, &target.expr))
            {
                return false;
            }
        }
        true
    }

    /// Replaces a subquery by its FROM and WHERE, and its columns by their expressions.
    fn pull_up_subquery(&mut self, tree: &mut JoinTree, range: usize) -> PgResult<()> {
        self.builder.ctx.env.check_interrupts()?;
        let local = self.builder.local_range_indexes[range];
        let RteKind::Subquery(query) = &mut self.query.rtable[local].kind else {
            unreachable!("only subqueries are dissolved")
        };
        let mut query = std::mem::take(&mut **query);
        let lateral = self.query.rtable[local].lateral;
        self.query.rtable[local].kind = RteKind::Join;
        self.query.row_marks.append(&mut query.row_marks);
        crate::planner::path::cte::drop_unused_targets(&mut query, &self.builder.used_columns(range));
        self.builder.fold_query(&mut query)?;
        self.builder.convert_constant_relations(&mut query);
        let values: Vec<Expr> =
            query.target_list.iter().filter(|entry| !entry.junk).map(|entry| entry.expr.clone()).collect();
        let (from, witness) = (
            from_list_rt_indexes(&query),
            placeholder::relation_present_in_every_row(&query).filter(|_| is_nullable(tree, range)),
        );
        let is_column = Vec::from_iter(
            witness.iter().flat_map(|_| &values).map(|value| self.is_column_of_rels(value, &from)),
        );
        let inner = build_join_tree(std::mem::take(&mut query.jointree));
        move_range_entries_to_parent(self.builder, self.permit, self.query, &inner, &mut query);
        if lateral {
            // The subquery's lateral references now belong to its FROM items.
            for adopted in inner.relids().iter() {
                self.query.rtable[self.builder.local_range_indexes[adopted]].lateral = true;
            }
        }
        let beside = if lateral { tree.relids() } else { RelSet::new() };
        let inner = pull_up_sublinks(self.builder, self.query, inner, &beside);
        let mut inner = Some(inner);
        replace_rel(tree, range, &mut inner);
        let names = &self.builder.ranges[range].column_names;
        let witnesses = &mut self.placeholder_rels;
        let mut replace = |var: &Var| {
            let value = match var.kind() {
                _ if var.rt != range => return None,
                AttributeKind::System => return None,
                AttributeKind::RowPresence => super::fold::bool_const(true),
                AttributeKind::WholeRow => {
                    let ty = ColumnType { type_oid: var.type_oid, typmod: -1, collation: 0 };
                    Expr::Row { fields: values.clone(), ty, names: names.clone() }
                }
                AttributeKind::Column(at) => values[at].clone(),
            };
            let is_plain = || matches!(var.kind(), AttributeKind::Column(at) if is_column[at]);
            let Some(witness) = witness.filter(|_| !is_plain()) else {
                return Some(value);
            };
            witnesses.insert(witness);
            Some(if var.kind() == AttributeKind::RowPresence {
                placeholder::row_presence_var(witness)
            } else {
                placeholder::new_placeholder(witness, value)
            })
        };
        for_each_qual(tree, &mut |qual| inspect::replace_vars(qual, &mut replace));
        let mut replace_node = |node: &mut Expr, _: usize| {
            if let Expr::Var(var) = node {
                if let Some(value) = replace(var) {
                    *node = value;
                }
                return false;
            }
            true
        };
        visit::rewrite_query(self.query, 0, &mut replace_node);
        if witness.is_some() {
            self.heavily_referenced_columns
                .extend(placeholder::heavily_referenced_columns(self.query, tree, &from));
        }
        Ok(())
    }
}

/// Folds the constants in the conditions of a tree.
fn fold_tree(builder: &Builder<'_>, tree: &mut JoinTree) -> PgResult<()> {
    let quals = match tree {
        JoinTree::Rel(_) => return Ok(()),
        JoinTree::From { items, quals } => {
            items.iter_mut().try_for_each(|item| fold_tree(builder, item))?;
            quals
        }
        JoinTree::Join { join, left, right, quals } => {
            fold_tree(builder, left)?;
            fold_tree(builder, right)?;
            // A full join needs its equalities as they are.
            if *join == JoinType::Full {
                return Ok(());
            }
            quals
        }
    };
    for mut qual in std::mem::take(quals) {
        builder.fold_condition(&mut qual)?;
        // Drop the conditions after a false one, because they may rely on it, as in `n <> 0 AND 1 / n > x`.
        let is_last = inspect::is_false_or_null(&qual);
        split_canonical_conjuncts(qual, quals);
        if is_last {
            break;
        }
    }
    Ok(())
}

/// Whether an outer join in the query, or something below it, refers to the enclosing query. After pull-up, that
/// reference would affect which rows the join keeps (`jointree_contains_lateral_outer_refs`).
fn has_outer_refs_in_outer_join(query: &Query) -> bool {
    let own = from_list_rt_indexes(query);
    let has_lateral = query.rtable.iter().any(|entry| entry.lateral);
    query.jointree.items.iter().any(|item| has_lateral_refs_below_outer_join(item, &own, has_lateral, false))
}

fn has_lateral_refs_below_outer_join(
    item: &FromItem,
    own: &RelSet,
    has_lateral: bool,
    below_outer: bool,
) -> bool {
    let FromItem::Join { kind, left, right, quals, .. } = item else { return below_outer && has_lateral };
    let below_outer = below_outer || *kind != JoinKind::Inner;
    let mut found = false;
    if below_outer && let Some(quals) = quals {
        inspect::for_each_var(quals, &mut |var| found |= !own.contains(var.rt));
    }
    found
        || has_lateral_refs_below_outer_join(left, own, has_lateral, below_outer)
        || has_lateral_refs_below_outer_join(right, own, has_lateral, below_outer)
}

/// Whether a query has only FROM, WHERE and a target list. The caller checks LIMIT, DISTINCT and ORDER BY itself.
pub(crate) fn is_plain_select(query: &Query) -> bool {
    is_plain_select_ignoring_locks(query) && query.row_marks.is_empty()
}

fn is_plain_select_ignoring_locks(query: &Query) -> bool {
    query.command == CommandType::Select
        && query.set_operation.is_none()
        && !query.has_aggs
        && query.group_by.is_empty()
        && query.grouping_sets.is_none()
        && query.having.is_none()
        && query.windows.is_empty()
        && !query.has_target_srfs
        && query.limit_offset.is_none()
}

/// Whether the query reads a recursive query's working table, or a materialized WITH query that depends on an outer
/// row. The rows of such a source are kept only while the scan of `query` itself runs.
pub(crate) fn reads_work_table_or_correlated_cte(query: &Query) -> bool {
    query.rtable.iter().any(|entry| matches!(entry.kind, RteKind::Cte { self_reference: true, .. }))
        || reads_correlated_cte(query)
}

fn reads_correlated_cte(query: &Query) -> bool {
    fn reads_outer_dependent_cte(inner: &Query, query: &Query) -> bool {
        inner.rtable.iter().any(|entry| match &entry.kind {
            RteKind::Cte { outer_references: outer, .. } => outer
                .iter()
                .any(|input| matches!(input, Expr::Var(var) if outer_rt_indexes(query).contains(var.rt))),
            RteKind::Subquery(inner) => reads_outer_dependent_cte(inner, query),
            _ => false,
        })
    }
    reads_outer_dependent_cte(query, query)
        || visit::any_node_in_query(
            query,
            &mut |node, _| matches!(node, Expr::SubLink(link) if reads_outer_dependent_cte(&link.query, query)),
        )
}

/// Whether the expression contains an aggregate or GROUPING of an outer query level.
pub(crate) fn has_outer_aggregate(expr: &Expr) -> bool {
    visit::any_node(expr, &mut |node, depth| match node {
        Expr::Aggregate(aggregate) => aggregate.levels_up > depth,
        Expr::Grouping { levels_up, .. } => *levels_up > depth,
        _ => false,
    })
}

/// Whether an outer join of the tree may null-extend a relation.
fn is_nullable(tree: &JoinTree, range: usize) -> bool {
    match tree {
        JoinTree::Rel(_) => false,
        JoinTree::From { items, .. } => items.iter().any(|item| is_nullable(item, range)),
        JoinTree::Join { join: JoinType::Full, .. } => tree.relids().contains(range),
        JoinTree::Join { join: JoinType::Left | JoinType::Anti, left, right, .. } => {
            right.relids().contains(range) || is_nullable(left, range)
        }
        JoinTree::Join { left, right, .. } => is_nullable(left, range) || is_nullable(right, range),
    }
}

pub(super) fn from_list_rt_indexes(query: &Query) -> RelSet {
    let mut ranges = RelSet::new();
    query.jointree.items.iter().for_each(|item| collect_item_ranges(item, &mut ranges));
    ranges
}

fn collect_item_ranges(item: &FromItem, into: &mut RelSet) {
    match item {
        FromItem::Rte(range) => into.insert(*range),
        FromItem::Join { left, right, .. } => {
            collect_item_ranges(left, into);
            collect_item_ranges(right, into);
        }
    }
}

fn replace_rel(tree: &mut JoinTree, range: usize, with: &mut Option<JoinTree>) {
    match tree {
        JoinTree::Rel(of) if *of == range => {
            if let Some(with) = with.take() {
                *tree = with;
            }
        }
        JoinTree::Rel(_) => {}
        JoinTree::From { items, .. } => items.iter_mut().for_each(|item| replace_rel(item, range, with)),
        JoinTree::Join { left, right, .. } => {
            replace_rel(left, range, with);
            replace_rel(right, range, with);
        }
    }
}

pub(crate) fn for_each_qual(tree: &mut JoinTree, f: &mut dyn FnMut(&mut Expr)) {
    match tree {
        JoinTree::Rel(_) => {}
        JoinTree::From { items, quals } => {
            items.iter_mut().for_each(|item| for_each_qual(item, f));
            quals.iter_mut().for_each(f);
        }
        JoinTree::Join { left, right, quals, .. } => {
            for_each_qual(left, f);
            for_each_qual(right, f);
            quals.iter_mut().for_each(f);
        }
    }
}

/// Returns the call of a FROM item that is a single function that does not return a set.
pub(crate) fn scalar_function_call(entry: &RangeTblEntry) -> Option<&Expr> {
    let RteKind::Function { functions, .. } = &entry.kind else { return None };
    if let [only] = &functions[..]
        && !inspect::returns_set(&only.call)
    {
        Some(&only.call)
    } else {
        None
    }
}

#[cfg(test)]
mod tests;
