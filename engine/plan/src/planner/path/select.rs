//! Plans one SELECT level, from its FROM list to its final paths.

use super::run_condition::{RankLimit, rank_limit};
use crate::builder::Builder;
use crate::planner::estimate::cost::exprs_cost;
use crate::planner::inspect;
use crate::planner::level::{JoinTree, Level, LevelPlanner, PlannedLevel};
use crate::planner::path::{Path, PathKind};
use crate::planner::prep::grouped_subquery::join_grouped_subqueries;
use crate::planner::prep::join_removal::remove_useless_joins;
use crate::planner::prep::prepare;
use crate::planner::prep::pullup::pull_up;
use crate::planner::prep::pushdown::is_plain_union_all;
use crate::planner::relset::RelSet;
use crate::range::RangeKind;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use rustc_hash::FxHashMap;
use std::rc::Rc;

impl<'p, 'a> LevelPlanner<'p, 'a> {
    pub(crate) fn new(builder: &'p mut Builder<'a>, query: Query, tuple_fraction: f64) -> Self {
        LevelPlanner {
            builder,
            query,
            tuple_fraction,
            base_rels: FxHashMap::default(),
            local_rt_indexes: RelSet::new(),
            from_rels: RelSet::new(),
            nullable_rels: RelSet::new(),
            special_joins: Vec::new(),
            equivalence_classes: Vec::new(),
            constant_quals: Vec::new(),
            lateral_qual_relids: Vec::new(),
            query_order: Vec::new(),
            clause_count: 0,
            join_search_rels: RelSet::new(),
            join_hints: None,
            min_max_aggs: Vec::new(),
            min_max_scans: Vec::new(),
            requested_output: Default::default(),
            join_rels: FxHashMap::default(),
            remote_rels: FxHashMap::default(),
            partitioned_rels: FxHashMap::default(),
        }
    }

    /// Plans a query level that is not a set operation.
    pub(crate) fn plan_select(&mut self) -> PgResult<PlannedLevel> {
        crate::planner::prep::grouping_keys::replace_keys_with_references(&mut self.query);
        self.builder.fold_query(&mut self.query)?;
        crate::planner::prep::grouping_keys::replace_folded_keys_with_references(&mut self.query);
        crate::planner::prep::prepare::simplify_degenerate_grouping(&mut self.query);
        crate::planner::prep::pushdown::move_having_to_where(self.builder, &mut self.query)?;
        self.copy_having_to_where();
        self.apply_limit_to_tuple_fraction();
        let (tree, placeholder_rels) = self.prepare_join_tree()?;
        let paths = self.plan_from_clause(tree, &placeholder_rels)?;
        let paths = self.plan_above_joins(paths)?;
        Ok(self.finish_query_level(paths, placeholder_rels))
    }

    /// Plans the scans and joins of FROM and WHERE.
    pub(crate) fn plan_from_clause(
        &mut self,
        tree: JoinTree,
        placeholder_rels: &RelSet,
    ) -> PgResult<Vec<Rc<Path>>> {
        self.from_rels = tree.relids();
        for range in self.from_rels.iter().collect::<Vec<_>>() {
            self.add_base_rel(range)?;
            self.add_security_quals(range)?;
        }
        for range in placeholder_rels.iter() {
            // The relation may have been pulled up or removed since its placeholders were made.
            if let Some(base) = self.base_rels.get_mut(&range) {
                base.has_null_extension_marker = true;
            }
        }
        let items = self.deconstruct_join_tree(tree)?;
        self.recheck_pushed_conditions_for_errors()?;
        self.query_order = self.compute_query_order()?;
        self.add_outer_join_merge_classes()?;
        self.min_max_aggs = self.find_min_max_aggs()?;
        for range in self.from_rels.clone().iter() {
            self.classify_and_size_base_rel(range)?;
        }
        let paths = if items.is_empty() { vec![self.path_without_from()?] } else { self.plan_joins(items)? };
        if self.is_join_empty() {
            self.constant_quals.push(crate::planner::prep::fold::bool_const(false));
        }
        self.min_max_scans = self.plan_min_max_scans()?;
        self.note_if_limit_is_parameter(&paths);
        if self.constant_quals.is_empty() || self.from_rels.is_empty() {
            return Ok(paths);
        }
        // Partitionwise parts and remote queries do not test these conditions.
        self.remote_rels.clear();
        self.partitioned_rels.clear();
        let conditions = std::mem::take(&mut self.constant_quals);
        let cost = exprs_cost(self.builder, &conditions)?;
        // If a condition is always false, no rows need to be read.
        if conditions.iter().any(inspect::is_false_or_null) {
            self.constant_quals = vec![crate::planner::prep::fold::bool_const(false)];
            let mut empty = self.path_without_from()?;
            let path = Rc::get_mut(&mut empty).expect("the path was just made");
            (path.relids, path.rows, path.total_cost) = (paths[0].relids.clone(), 0.0, 0.0);
            path.startup_cost = 0.0;
            path.width = paths[0].width;
            return Ok(vec![empty]);
        }
        Ok(paths
            .into_iter()
            .map(|sub| gating_path(sub, conditions.clone(), cost.startup + cost.total))
            .collect())
    }

    /// Returns the path of a query without FROM: one row, if the conditions are true.
    fn path_without_from(&mut self) -> PgResult<Rc<Path>> {
        let conditions = std::mem::take(&mut self.constant_quals);
        let cost = exprs_cost(self.builder, &conditions)?;
        let startup_cost = cost.startup + cost.total;
        Ok(Rc::new(Path {
            kind: PathKind::Result { conditions },
            relids: RelSet::new(),
            required_outer: RelSet::new(),
            rows: 1.0,
            startup_cost,
            total_cost: startup_cost + self.builder.ctx.settings.cpu_tuple_cost,
            width: 0,
            order: Vec::new(),
        }))
    }

    /// Reduces the fraction of rows that is expected to be fetched, based on LIMIT (`preprocess_limit`) or on a bound
    /// such as `row_number() <= 10`.
    pub(crate) fn apply_limit_to_tuple_fraction(&mut self) {
        let number = |expr: &Option<Expr>| match expr {
            None => Some(None),
            Some(Expr::Const { value: Datum::Int8(value), .. }) => Some(Some(*value)),
            Some(Expr::Const { value: Datum::Null, .. }) => Some(None),
            Some(_) => None,
        };
        if let Some(limit) = rank_limit(&self.query) {
            self.tuple_fraction = stricter_tuple_fraction(
                self.tuple_fraction,
                limit.max_rank.unwrap_or(RankLimit::DEFAULT_ROW_FRACTION),
            );
        }
        let query = &self.query;
        if query.limit_count.is_none() && query.limit_offset.is_none() {
            return;
        }
        let count = number(&query.limit_count);
        let offset = number(&query.limit_offset).map(|offset| offset.map_or(0.0, |n| n.max(0) as f64));
        let wanted = match (count, offset) {
            // The limit is not a constant, so assume a tenth of the rows.
            (None, _) => Some(0.10),
            (Some(Some(count)), Some(offset)) => Some((count.max(1) as f64) + offset),
            (Some(Some(_)), None) => Some(0.10),
            (Some(None), _) => None,
        };
        if let Some(wanted) = wanted {
            self.tuple_fraction = stricter_tuple_fraction(self.tuple_fraction, wanted);
        }
    }

    /// Computes the sort order that the steps above the joins could use: that of the grouping, or else of the windows,
    /// or else of DISTINCT, or else of ORDER BY.
    fn compute_query_order(&mut self) -> PgResult<Vec<crate::planner::path::PathKey>> {
        let targets = self.query.target_list.clone();
        let query = &self.query;
        let keys = if query.has_aggs || !query.group_by.is_empty() {
            super::grouping_sets::grouping_input_order(query)?
        } else if let Some(window) = query.windows.first() {
            window.partition_by.iter().chain(&window.order_by).copied().collect()
        } else {
            match &query.distinct {
                Some(Distinct::All(keys) | Distinct::On(keys)) if query.sort.len() < keys.len() => {
                    keys.clone()
                }
                None if query.sort.is_empty() => return self.requested_order(),
                _ => query.sort.clone(),
            }
        };
        let usable = keys.iter().all(|key| {
            let expr = &targets[key.target].expr;
            !inspect::has_aggregate(expr) && !inspect::has_window(expr) && !inspect::returns_set(expr)
        });
        if !usable {
            return Ok(Vec::new());
        }
        Ok(self.path_keys(&keys, &targets)?.unwrap_or_default())
    }

    /// Collects what later planning steps need to know about this query level, together with its paths.
    pub(crate) fn finish_query_level(
        &mut self,
        paths: Vec<Rc<Path>>,
        placeholder_rels: RelSet,
    ) -> PlannedLevel {
        let query = std::mem::take(&mut self.query);
        let trees = self
            .base_rels
            .values()
            .filter(|base| matches!(base.kind, crate::planner::level::BaseRelKind::InheritanceTree { .. }));
        let level = Level {
            inheritance_restrictions: trees.map(|base| (base.rt_index, base.restrictions.clone())).collect(),
            rtable: query.rtable,
            targets: query.target_list,
            returning: query.returning,
            merge_clauses: query.merge,
            equivalence_classes: std::mem::take(&mut self.equivalence_classes),
            row_marks: query.row_marks,
            from_rels: self.from_rels.clone(),
            local_rt_indexes: self.local_rt_indexes.clone(),
            placeholder_rels,
        };
        PlannedLevel { level: Rc::new(level), paths }
    }

    /// Simplifies FROM and WHERE by pulling up subqueries, and by reducing or removing outer joins. Also returns the
    /// relations that need a hidden presence column, which shows whether an outer join has null-extended them.
    pub(crate) fn prepare_join_tree(&mut self) -> PgResult<(JoinTree, RelSet)> {
        let mut jointree = std::mem::take(&mut self.query.jointree);
        if let Some(condition) = &mut jointree.quals {
            self.builder.convert_large_arrays_to_subqueries(condition)?;
        }
        let tree = prepare::build_join_tree(jointree);
        let (mut tree, placeholder_rels) = pull_up(self.builder, &mut self.query, tree)?;
        if self.builder.ctx.settings.decorrelates_aggregates {
            join_grouped_subqueries(self.builder, &mut self.query, &mut tree)?;
        }
        remove_useless_joins(self.builder, &self.query, &mut tree)?;
        self.local_rt_indexes = tree.relids();
        self.prune_referenced_columns(&mut tree);
        Ok((tree, placeholder_rels))
    }

    /// Recomputes the referenced columns of tables and UNION ALL subqueries after unused subquery outputs were dropped.
    /// A column that only those outputs read is removed. An index may then cover the remaining columns.
    fn prune_referenced_columns(&mut self, tree: &mut JoinTree) {
        let Builder { ranges, referenced_columns, local_range_indexes, unions_with_pruned_columns, .. } =
            &mut *self.builder;
        if self.query.command != CommandType::Select
            || !ranges.iter().any(|range| matches!(range.kind, RangeKind::Subquery))
        {
            return;
        }
        let mut narrowed = RelSet::new();
        for range in self.local_rt_indexes.iter() {
            let is_union = matches!(&self.query.rtable[local_range_indexes[range]].kind, RteKind::Subquery(query) if is_plain_union_all(query));
            if !is_union && !matches!(ranges[range].kind, RangeKind::Relation { .. }) {
                continue;
            }
            narrowed.insert(range);
            // An earlier plan of this level may still be chosen, and it then needs the union's earlier list of columns.
            if !unions_with_pruned_columns.contains(range) {
                referenced_columns.entry(range).or_default().retain(|attno| *attno <= 0);
            }
            if is_union {
                unions_with_pruned_columns.insert(range);
            }
        }
        let mut note = |node: &Expr, _| {
            if let Expr::Var(var) = node
                && var.attno > 0
                && narrowed.contains(var.rt)
            {
                referenced_columns.entry(var.rt).or_default().insert(var.attno);
            }
            true
        };
        visit::visit_query(&self.query, 0, &mut note);
        crate::planner::prep::pullup::for_each_qual(tree, &mut |qual| visit::visit(qual, 0, &mut note));
    }
}

/// The number of rows that a sort below the LIMIT must return, or 0 for all.
pub(crate) fn sort_limit(query: &Query) -> f64 {
    let number = |expr: &Expr| match expr {
        Expr::Const { value: Datum::Int8(value), .. } => Some(*value as f64),
        _ => None,
    };
    let Some(count) = query.limit_count.as_ref().and_then(number) else { return 0.0 };
    match &query.limit_offset {
        None => count,
        Some(offset) => number(offset).map_or(0.0, |offset| count + offset),
    }
}

/// Adds a one-time filter on top of a path, for conditions that are tested only once instead of for each row
/// (PostgreSQL's gating Result node).
pub(super) fn gating_path(input: Rc<Path>, conditions: Vec<Expr>, cost: f64) -> Rc<Path> {
    Rc::new(Path {
        relids: input.relids.clone(),
        required_outer: input.required_outer.clone(),
        rows: input.rows,
        startup_cost: input.startup_cost + cost,
        total_cost: input.total_cost + cost,
        width: input.width,
        order: input.order.clone(),
        kind: PathKind::OneTimeFilter { input, conditions },
    })
}

/// Returns the stricter of two row limits. Each is a fraction or a count, and the two kinds cannot be compared exactly.
fn stricter_tuple_fraction(outer: f64, limit: f64) -> f64 {
    if outer >= 1.0 {
        if limit >= 1.0 { outer.min(limit) } else { outer }
    } else if outer > 0.0 {
        if limit >= 1.0 { limit } else { outer.min(limit) }
    } else {
        limit
    }
}
