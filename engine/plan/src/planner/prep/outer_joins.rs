//! Reduces the work on the nullable side of left joins: constants are propagated to it, and it is removed if nothing
//! depends on it.
//!
//! Neither the conditions nor a removed subquery may be volatile.

use crate::join::JoinType;
use crate::metadata::Rewrite;
use crate::planner::conditions::clause::{Clause, as_binary_operator};
use crate::planner::conditions::equivalence::{EquivalenceMember, strip_relabel};
use crate::planner::inspect;
use crate::planner::level::{JoinTree, LevelPlanner};
use crate::planner::relset::RelSet;
use crate::range::RangeKind;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use std::rc::Rc;

/// Strategy number of `=` in B-tree operator families.
const EQUAL_STRATEGY: u8 = 3;

impl LevelPlanner<'_, '_> {
    /// Propagates constants to the nullable side. In `a LEFT JOIN b ON a.x = b.y WHERE a.x = 5`, only rows with `b.y =
    /// 5` can match.
    pub(crate) fn propagate_constants(&mut self) -> PgResult<()> {
        if self.special_joins.is_empty() {
            return Ok(());
        }
        let clauses = self.from_rels.iter().flat_map(|range| &self.base_rels[&range].join_clauses);
        let mut clauses: Vec<Rc<Clause>> = clauses.filter(|clause| !clause.is_pushed_down).cloned().collect();
        clauses.sort_by_key(|clause| clause.serial_number);
        clauses.dedup_by_key(|clause| clause.serial_number);
        clauses.iter().try_for_each(|clause| self.propagate_constant(clause))
    }

    fn propagate_constant(&mut self, clause: &Clause) -> PgResult<()> {
        let (Some(equality), Some((call, _))) = (&clause.equality, clause.operator_call()) else {
            return Ok(());
        };
        let (left, right) = (strip_relabel(&call.args[0]), strip_relabel(&call.args[1]));
        // Only plain columns qualify. Other expressions may be non-NULL after a lower join has set their columns to
        // NULL.
        if !call.strict || !matches!((left, right), (Expr::Var(_), Expr::Var(_))) {
            return Ok(());
        }
        let nullable = clause.relids.difference(&clause.outer_relids);
        let (outer, inner, type_oid) = match clause.left_is_outer(&clause.outer_relids, &nullable) {
            Some(true) => (left, right, equality.right_type),
            Some(false) => (right, left, equality.left_type),
            None => return Ok(()),
        };
        // A LATERAL reference may name a relation that is on neither side.
        if !self
            .special_joins
            .iter()
            .any(|join| join.left == clause.outer_relids && nullable.is_subset_of(&join.right))
        {
            return Ok(());
        }
        let members = |expr| {
            self.find_class(expr, &equality.families, call.input_collation)
                .map(|class| &self.equivalence_classes[class].members)
        };
        let Some(constant) = members(outer).into_iter().flatten().find(|member| member.is_constant).cloned()
        else {
            return Ok(());
        };
        let column =
            EquivalenceMember { expr: inner.clone(), relids: nullable, is_constant: false, type_oid };
        let columns = members(inner).cloned().unwrap_or_else(|| vec![column]);
        if columns.iter().any(|member| member.is_constant) {
            return Ok(());
        }
        for column in columns.into_iter().filter(|member| matches!(member.expr, Expr::Var(_))) {
            self.add_constant_restriction(column, &constant, equality.families[0], call.input_collation)?;
        }
        // All remaining rows satisfy the join clause.
        clause.selectivity.set(1.0);
        Ok(())
    }

    fn add_constant_restriction(
        &mut self,
        column: EquivalenceMember,
        constant: &EquivalenceMember,
        family: Oid,
        collation: Oid,
    ) -> PgResult<()> {
        let operator = self.builder.ctx.catalog.btree_operator(
            family,
            EQUAL_STRATEGY,
            column.type_oid,
            constant.type_oid,
        )?;
        if let Some(expr) = self.operator_expr(operator, column.expr, constant.expr.clone(), collation)? {
            let clause = self.make_clause(expr, true, false, None, RelSet::new())?;
            self.attach_clause(Rc::new(clause));
        }
        Ok(())
    }

    /// Removes the left joins that neither add rows nor supply a column, which are common in views.
    pub(crate) fn remove_useless_joins(&self, tree: &mut JoinTree) -> PgResult<()> {
        if self.builder.may_recheck_rows || !self.query.row_marks.is_empty() || !has_left_join(tree) {
            return Ok(());
        }
        let mut mentions = vec![0; self.builder.ranges.len()];
        visit::visit_query(&self.query, 0, &mut |node, _| {
            if let Expr::Var(var) = node {
                mentions[var.rt] += 1;
            }
            true
        });
        super::pullup::for_each_qual(tree, &mut |qual| {
            inspect::for_each_var(qual, &mut |var| mentions[var.rt] += 1)
        });
        if self.builder.is_enabled(Rewrite::AntiJoins) {
            self.convert_to_anti_joins(tree, &mut mentions);
        }
        if self.builder.is_enabled(Rewrite::JoinRemoval) {
            self.remove_joins_in_subtree(tree, &mut mentions)?;
        }
        Ok(())
    }

    /// Removes the useless left joins of a subtree. `mentions` counts the references to each relation.
    fn remove_joins_in_subtree(&self, tree: &mut JoinTree, mentions: &mut [usize]) -> PgResult<()> {
        match tree {
            JoinTree::Rel(_) => Ok(()),
            JoinTree::From { items, .. } => {
                items.iter_mut().try_for_each(|item| self.remove_joins_in_subtree(item, mentions))
            }
            JoinTree::Join { join, left, right, quals } => {
                let mut own = Vec::new();
                quals.iter().for_each(|qual| inspect::for_each_var(qual, &mut |var| own.push(var.rt)));
                let mut inside = quals.clone();
                super::pullup::for_each_qual(right, &mut |qual| {
                    inspect::for_each_var(qual, &mut |var| own.push(var.rt));
                });
                let tables = right.relids();
                let is_unread = |range| mentions[range] == own.iter().filter(|of| **of == range).count();
                if *join == JoinType::Left
                    && tables.iter().all(is_unread)
                    && collect_inner_join_conditions(right, &mut inside)
                    && self.matches_at_most_once(tables, &inside)?
                {
                    own.into_iter().for_each(|range| mentions[range] -= 1);
                    *tree = std::mem::replace(&mut **left, JoinTree::Rel(0));
                    return self.remove_joins_in_subtree(tree, mentions);
                }
                self.remove_joins_in_subtree(right, mentions)?;
                self.remove_joins_in_subtree(left, mentions)
            }
        }
    }

    /// Whether the conditions select at most one row from the join of the `open` tables. This holds if the tables can
    /// be ordered so that the conditions determine a unique key of each.
    fn matches_at_most_once(&self, mut open: RelSet, conditions: &[Expr]) -> PgResult<bool> {
        if conditions.iter().any(properties::is_volatile) {
            return Ok(false);
        }
        while !open.is_empty() {
            let mut found = RelSet::new();
            for range in open.iter() {
                if self.is_unique_key_fixed(range, &open, conditions)? {
                    found.insert(range);
                }
            }
            if found.is_empty() {
                return Ok(false);
            }
            open = open.difference(&found);
        }
        Ok(true)
    }

    fn is_unique_key_fixed(&self, range: usize, open: &RelSet, conditions: &[Expr]) -> PgResult<bool> {
        if let RteKind::Subquery(query) = &self.query.rtable[self.builder.local_range_indexes[range]].kind {
            return self.is_group_key_fixed(range, query, open, conditions);
        }
        let RangeKind::Relation { relid, relkind: 'r' | 'm', .. } = self.builder.ranges[range].kind else {
            return Ok(false);
        };
        let catalog = self.builder.ctx.catalog;
        if catalog.inheritance_tree(relid)?.is_some() {
            return Ok(false);
        }
        for index in catalog.indexes(relid)? {
            let mut given = index.unique && index.immediate && index.valid && index.predicate.is_none();
            for column in &index.columns[..index.key_column_count] {
                given = given
                    && self.is_column_fixed(
                        (range, column.attno),
                        (column.family, column.collation),
                        open,
                        conditions,
                    )?;
            }
            if given {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the conditions restrict every DISTINCT or GROUP BY key of a subquery to one value. The subquery must
    /// have one row per key and no side effects.
    fn is_group_key_fixed(
        &self,
        range: usize,
        query: &Query,
        open: &RelSet,
        conditions: &[Expr],
    ) -> PgResult<bool> {
        let keys = match &query.distinct {
            Some(Distinct::All(keys) | Distinct::On(keys)) => keys,
            None if query.grouping_sets.is_none() && (query.has_aggs || !query.group_by.is_empty()) => {
                &query.group_by
            }
            None => return Ok(false),
        };
        if query.has_target_srfs
            || crate::planner::plan::sublink::outer_ranges(query).overlaps(open)
            || inspect::may_have_side_effects(&mut query.clone())
        {
            return Ok(false);
        }
        for key in keys {
            let (target, families) =
                (&query.target_list[key.target], self.builder.ctx.catalog.btree_families(key.sort_operator)?);
            let attno = query.target_list[..=key.target].iter().filter(|entry| !entry.junk).count() as i16;
            let Some(&family) = families.first().filter(|_| !target.junk) else { return Ok(false) };
            if !self.is_column_fixed(
                (range, attno),
                (family, target.expr.ty().collation),
                open,
                conditions,
            )? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether a condition equates a key column with something that does not depend on the `open` relations.
    fn is_column_fixed(
        &self,
        (range, attno): (usize, i16),
        (family, collation): (Oid, Oid),
        open: &RelSet,
        conditions: &[Expr],
    ) -> PgResult<bool> {
        let gives = |key: &Expr, value: &Expr| {
            matches!(strip_relabel(key), Expr::Var(var) if var.rt == range && var.attno == attno && var.attno > 0)
                && !visit::any_node(
                    value,
                    &mut |node, _| matches!(node, Expr::Var(var) if open.contains(var.rt)),
                )
        };
        for (call, operator) in conditions.iter().filter_map(as_binary_operator) {
            if (gives(&call.args[0], &call.args[1]) || gives(&call.args[1], &call.args[0]))
                && self.builder.ctx.catalog.operator_strategy(operator, family)?
                    == Some(EQUAL_STRATEGY.into())
                && self.builder.have_same_equality(collation, call.input_collation)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn has_left_join(tree: &JoinTree) -> bool {
    match tree {
        JoinTree::Rel(_) => false,
        JoinTree::From { items, .. } => items.iter().any(has_left_join),
        JoinTree::Join { join, left, right, .. } => {
            *join == JoinType::Left || has_left_join(left) || has_left_join(right)
        }
    }
}

/// Collects the conditions of a tree of inner joins. Returns false if it has other joins.
fn collect_inner_join_conditions(tree: &JoinTree, into: &mut Vec<Expr>) -> bool {
    match tree {
        JoinTree::Rel(_) => true,
        JoinTree::From { items, quals } => {
            into.extend_from_slice(quals);
            items.iter().all(|item| collect_inner_join_conditions(item, into))
        }
        JoinTree::Join { join, left, right, quals } => {
            into.extend_from_slice(quals);
            *join == JoinType::Inner
                && collect_inner_join_conditions(left, into)
                && collect_inner_join_conditions(right, into)
        }
    }
}
