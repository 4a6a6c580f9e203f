//! Plans UNION, INTERSECT and EXCEPT.
//!
//! All inputs of an operation write the same result columns: those of the leftmost leaf, which the target list and
//! ORDER BY refer to. This follows PostgreSQL's src/backend/optimizer/prep/prepunion.c.

use super::demand::RequestedRowsAndOrder;
use super::empty::drop_empty_branches;
use super::order::DISABLE_COST;
use crate::aggregate::AggStrategy;
use crate::builder::Builder;
use crate::metadata::Rewrite;
use crate::node::{NodeId, NodeKind, RecursiveUnion, SetOperationNode};
use crate::planner::estimate::cost::{self, AggregateCosts, Cost, clamp_rows};
use crate::planner::level::LevelPlanner;
use crate::planner::level::{Level, PlannedLevel};
use crate::planner::path::{self, Path, PathKey, PathKind, SortItem};
use crate::planner::relset::RelSet;
use crate::projection::{ProjectionKind, junk_targets};
use redoubt_analyze::query::*;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use std::rc::Rc;

impl LevelPlanner<'_, '_> {
    /// Plans a level that is a tree of set operations.
    pub(crate) fn plan_set_operation(&mut self) -> PgResult<PlannedLevel> {
        self.builder.fold_query(&mut self.query)?;
        let tree = self.query.set_operation.take().expect("checked by the caller");
        let result = leftmost_leaf(&tree);
        self.local_rt_indexes.insert(result);
        self.from_rels.insert(result);
        self.apply_limit_to_tuple_fraction();
        let mut paths = if super::cte::is_union_all(&tree) {
            self.union_all_paths(&tree, result)?
        } else {
            vec![self.set_operation_path(&tree, result)?]
        };
        if !self.query.sort.is_empty() {
            let every = vec![true; self.query.target_list.len()];
            let early: Vec<usize> = (0..every.len())
                .filter(|&at| !matches!(self.query.target_list[at].expr, Expr::Var(_)))
                .collect();
            paths = self.compute_selected_targets(paths, &early)?;
            paths = self.plan_sort(paths)?;
        }
        let paths = self.plan_locks_and_limit(paths)?;
        Ok(self.finish_query_level(paths, RelSet::new()))
    }

    fn set_operation_path(&mut self, tree: &SetOperation, result: usize) -> PgResult<Rc<Path>> {
        match tree {
            SetOperation::Leaf(range) => {
                cheapest_path(&self.leaf_paths(*range, result, &RequestedRowsAndOrder::default())?, 0.0)
            }
            SetOperation::Node { op: SetOp::Union, all, keys, .. } => {
                let mut leaves = Vec::new();
                collect_union_inputs(tree, *all, &mut leaves);
                let children: Vec<Rc<Path>> = leaves
                    .into_iter()
                    .map(|leaf| self.set_operation_path(leaf, result))
                    .collect::<PgResult<_>>()?;
                let appended = setop_append_path(self.builder, children, result);
                if *all { Ok(appended) } else { self.union_distinct_path(appended, keys, result) }
            }
            SetOperation::Node { op, all, left, right, keys, .. } => {
                let left = self.set_operation_path(left, result)?;
                let right = self.set_operation_path(right, result)?;
                self.intersect_or_except_path(*op, *all, (left, right), keys, result)
            }
        }
    }

    /// Returns the paths of a UNION ALL: its branches appended, or merged in the requested order.
    fn union_all_paths(&mut self, tree: &SetOperation, result: usize) -> PgResult<Vec<Rc<Path>>> {
        let order = if self.query.sort.is_empty() {
            self.requested_order()?
        } else {
            self.path_keys(&self.query.sort.clone(), &self.query.target_list.clone())?.unwrap_or_default()
        };
        self.query_order.clone_from(&order);
        let keys = self.sort_keys_computable_by_subquery(&order, result)?;
        let demand = RequestedRowsAndOrder {
            tuple_fraction: self.tuple_fraction,
            rt_index: result,
            sort_order: keys,
            is_union_branch: true,
        };
        let (mut leaves, mut branches, mut paths) = (Vec::new(), Vec::new(), Vec::new());
        collect_union_inputs(tree, true, &mut leaves);
        for leaf in leaves {
            branches.push(self.leaf_paths(leftmost_leaf(leaf), result, &demand)?);
        }
        drop_empty_branches(self.builder, &mut branches);
        if branches.len() == 1 {
            return Ok(branches.remove(0));
        }
        for fraction in std::iter::once(0.0).chain((self.tuple_fraction > 0.0).then_some(self.tuple_fraction))
        {
            let children =
                branches.iter().map(|paths| cheapest_path(paths, fraction)).collect::<PgResult<_>>()?;
            path::add_path(&mut paths, setop_append_path(self.builder, children, result), true);
        }
        let order = &order[..demand.sort_order.len()];
        let has_order = |path: &Rc<Path>| !order.is_empty() && path.order.first() == order.first();
        if self.builder.ctx.settings.enable_indexscan
            && self.builder.is_enabled(Rewrite::OrderedAppend)
            && branches.iter().flatten().any(has_order)
        {
            let sorted = branches
                .iter()
                .map(|paths| cheapest_path(&self.ordered_paths(paths, order, 0.0)?, self.tuple_fraction));
            self.add_path(
                &mut paths,
                self.merge_append_path(result, sorted.collect::<PgResult<_>>()?, order.to_vec())?,
            );
        }
        Ok(paths)
    }

    fn leaf_paths(
        &mut self,
        rt_index: usize,
        result_range: usize,
        demand: &RequestedRowsAndOrder,
    ) -> PgResult<Vec<Rc<Path>>> {
        let local = self.builder.local_range_indexes[rt_index];
        let RteKind::Subquery(query) = &mut self.query.rtable[local].kind else {
            return Err(PgError::internal("a leaf of a set operation is a subquery"));
        };
        let query = std::mem::take(&mut **query);
        let PlannedLevel { level, paths } = self.builder.plan_level_with_request(query, demand)?;
        let mut leaves = Vec::with_capacity(paths.len());
        for input in paths {
            let order = if demand.sort_order.is_empty() {
                Vec::new()
            } else {
                self.convert_subquery_order(result_range, &level, &input.order)?
            };
            leaves.push(Rc::new(Path {
                relids: RelSet::single(result_range),
                required_outer: RelSet::new(),
                rows: input.rows,
                startup_cost: input.startup_cost,
                total_cost: input.total_cost,
                width: input.width,
                order,
                kind: PathKind::SetOpLeaf {
                    level: level.clone(),
                    input,
                    rt_index,
                    result_rt_index: result_range,
                },
            }));
        }
        Ok(leaves)
    }

    /// Pairs each key with the result column that it refers to.
    fn setop_keys(&mut self, keys: &[SortGroup], result: usize) -> Vec<(SortGroup, Expr)> {
        keys.iter()
            .map(|key| {
                // The leftmost leaf's type modifier need not apply to the other leaves' values.
                let ty = self.query.target_list[key.target].expr.ty();
                (*key, crate::builder::column_var(result, key.target as i16 + 1, ty))
            })
            .collect()
    }

    /// Converts the keys to a sort order, if they are all sortable.
    fn setop_sort_order(&mut self, keys: &[(SortGroup, Expr)]) -> PgResult<Option<Vec<PathKey>>> {
        let mut order = Vec::with_capacity(keys.len());
        for (key, expr) in keys {
            match self.path_key(expr, key)? {
                Some(path_key) => self.push_key_unless_redundant(&mut order, path_key),
                None => return Ok(None),
            }
        }
        Ok(Some(order))
    }

    /// Removes the duplicates of a UNION by hashing or by sorting, whichever is cheaper.
    fn union_distinct_path(
        &mut self,
        sub: Rc<Path>,
        keys: &[SortGroup],
        result: usize,
    ) -> PgResult<Rc<Path>> {
        let keys = self.setop_keys(keys, result);
        let order = self.setop_sort_order(&keys)?;
        let hashable = are_setop_keys_hashable(self.builder, &keys)?;
        let groups = sub.rows;
        let settings = self.builder.ctx.settings;
        let mut candidates = Vec::new();
        if hashable {
            let costs = AggregateCosts { transition: Cost::default(), final_functions: Cost::default() };
            let input = (&*sub, f64::from(sub.width));
            let mut cost =
                cost::aggregate_cost(settings, AggStrategy::Hashed, &costs, keys.len(), groups, input);
            if !settings.enable_hashagg {
                cost.startup += DISABLE_COST;
                cost.total += DISABLE_COST;
            }
            candidates.push(Rc::new(Path {
                relids: sub.relids.clone(),
                required_outer: RelSet::new(),
                rows: groups,
                startup_cost: cost.startup,
                total_cost: cost.total,
                width: sub.width,
                order: Vec::new(),
                kind: PathKind::Distinct { input: sub.clone(), keys: to_sort_items(&keys) },
            }));
        }
        if let Some(order) = order {
            let sorted = self.sort_path(&sub, &order, 0.0)?;
            let unique_keys = self.sort_items(&order, &sorted.relids)?;
            let total_cost = sorted.total_cost + settings.cpu_operator_cost * sorted.rows * keys.len() as f64;
            candidates.push(Rc::new(Path {
                relids: sub.relids.clone(),
                required_outer: RelSet::new(),
                rows: groups,
                startup_cost: sorted.startup_cost,
                total_cost,
                width: sub.width,
                order,
                kind: PathKind::Unique { input: sorted, keys: unique_keys },
            }));
        }
        path::cheapest_total(&candidates).cloned().ok_or_else(|| cannot_implement_error("UNION"))
    }

    /// Builds the path of an INTERSECT or EXCEPT. Both inputs are appended, with a flag that identifies the side.
    fn intersect_or_except_path(
        &mut self,
        op: SetOp,
        all: bool,
        (left, right): (Rc<Path>, Rc<Path>),
        keys: &[SortGroup],
        result: usize,
    ) -> PgResult<Rc<Path>> {
        let flag_type = ColumnType { type_oid: redoubt_functions::types::INT4, typmod: -1, collation: 0 };
        let flag_expr = Expr::Const { value: Datum::Int4(0), ty: flag_type };
        let flag_range = self.new_computed_rte(vec![flag_expr])?;
        let (left_rows, right_rows) = (left.rows, right.rows);
        let mark = |sub: Rc<Path>, flag_value: i32| {
            super::upper::wrap_path(&sub, sub.startup_cost, sub.total_cost, sub.rows, Vec::new(), |input| {
                PathKind::SetOpFlag { input, rt_index: flag_range, input_side_flag: flag_value }
            })
        };
        // For INTERSECT the smaller input goes first, so that only its groups are stored.
        let children = if op == SetOp::Intersect && right_rows < left_rows {
            vec![mark(right, 0), mark(left, 1)]
        } else {
            vec![mark(left, 0), mark(right, 1)]
        };
        let appended = setop_append_path(self.builder, children, result);
        let keys = self.setop_keys(keys, result);
        let order = self.setop_sort_order(&keys)?;
        let groups = if op == SetOp::Except { left_rows } else { left_rows.min(right_rows) };
        let settings = self.builder.ctx.settings;
        let per_row = settings.cpu_operator_cost * appended.rows * keys.len() as f64;
        let node =
            |sub: Rc<Path>, hashed: bool, keys: Vec<SortItem>, order: Vec<PathKey>| {
                let startup = if hashed { sub.total_cost + per_row } else { sub.startup_cost };
                let total = sub.total_cost + per_row;
                super::upper::wrap_path(&sub, startup, total, clamp_rows(groups), order, |sub| {
                    PathKind::SetOp { input: sub, op, all, hashed, keys, flag_rt_index: flag_range }
                })
            };
        let mut candidates = Vec::new();
        if are_setop_keys_hashable(self.builder, &keys)? && (settings.enable_hashagg || order.is_none()) {
            candidates.push(node(appended.clone(), true, to_sort_items(&keys), Vec::new()));
        }
        if let Some(order) = order {
            let sorted = self.sort_path(&appended, &order, 0.0)?;
            let keys = self.sort_items(&order, &sorted.relids)?;
            candidates.push(node(sorted, false, keys, order));
        }
        let name = if op == SetOp::Except { "EXCEPT" } else { "INTERSECT" };
        path::cheapest_total(&candidates).cloned().ok_or_else(|| cannot_implement_error(name))
    }

    /// Plans the UNION of a recursive WITH query.
    pub(crate) fn plan_recursive_union(&mut self, cte_index: usize) -> PgResult<PlannedLevel> {
        self.builder.fold_query(&mut self.query)?;
        let Some(SetOperation::Node { op: SetOp::Union, all, left, right, keys, columns }) =
            self.query.set_operation.take()
        else {
            return Err(PgError::internal("a recursive query is a UNION"));
        };
        let tree_result = leftmost_leaf(&left);
        self.local_rt_indexes.insert(tree_result);
        let non_recursive_term = self.set_operation_path(&left, tree_result)?;
        self.builder.ctes[cte_index].rows = non_recursive_term.rows;
        self.builder.ctes[cte_index].width = non_recursive_term.width;
        let recursive_term = self.set_operation_path(&right, tree_result)?;
        let distinct_keys = if all {
            None
        } else {
            let keys = self.setop_keys(&keys, tree_result);
            if !are_setop_keys_hashable(self.builder, &keys)? {
                return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, "could not implement recursive UNION")
                    .detail("All column datatypes must be hashable."));
            }
            Some(to_sort_items(&keys))
        };
        let rows = non_recursive_term.rows + 10.0 * recursive_term.rows;
        let total_cost = non_recursive_term.total_cost
            + 10.0 * recursive_term.total_cost
            + self.builder.ctx.settings.cpu_tuple_cost * rows;
        let path = Rc::new(Path {
            relids: RelSet::single(tree_result),
            required_outer: RelSet::new(),
            rows,
            startup_cost: non_recursive_term.startup_cost,
            total_cost,
            width: non_recursive_term.width,
            order: Vec::new(),
            kind: PathKind::RecursiveUnion {
                non_recursive_term,
                recursive_term,
                cte_index,
                result_range: tree_result,
                column_count: columns.len(),
                distinct_keys,
            },
        });
        Ok(self.finish_query_level(vec![path], RelSet::new()))
    }
}

pub(crate) fn setop_append_path(builder: &Builder<'_>, children: Vec<Rc<Path>>, result: usize) -> Rc<Path> {
    let rows: f64 = children.iter().map(|child| child.rows).sum();
    let run: f64 = children.iter().map(|child| child.total_cost).sum();
    let settings = builder.ctx.settings;
    Rc::new(Path {
        relids: RelSet::single(result),
        required_outer: RelSet::new(),
        rows,
        startup_cost: children.first().map_or(0.0, |child| child.startup_cost),
        // PostgreSQL's APPEND_CPU_COST_MULTIPLIER is 0.5.
        total_cost: run + 0.5 * settings.cpu_tuple_cost * rows,
        width: children.iter().map(|child| child.width).max().unwrap_or(0),
        order: Vec::new(),
        kind: PathKind::Append { children, parent_range: None, enforced_clauses: Vec::new() },
    })
}

fn are_setop_keys_hashable(builder: &Builder<'_>, keys: &[(SortGroup, Expr)]) -> PgResult<bool> {
    for (key, _) in keys {
        let operator = builder.ctx.catalog.operator(key.eq_operator)?;
        if !operator.is_some_and(|facts| facts.can_hash) {
            return Ok(false);
        }
    }
    Ok(true)
}

impl Builder<'_> {
    pub(crate) fn create_set_operation(&mut self, level: &Level, path: &Path) -> PgResult<NodeId> {
        match &path.kind {
            PathKind::SetOpLeaf { level, input, rt_index, result_rt_index: result_range } => {
                let child = self.create_plan(level, input)?;
                self.project_setop_branch_columns(child, level, *result_range)?;
                let kind = ProjectionKind::SetOpBranch { range: *rt_index, result: *result_range };
                self.set_last_projection_metadata(child, kind, junk_targets(&level.targets));
                Ok(child)
            }
            PathKind::SetOpFlag { input: sub, rt_index: range, input_side_flag: flag_value } => {
                let child = self.create_plan(level, sub)?;
                let slot = self.column_slot(*range, 1);
                let ty = self.ranges[*range].column_types[0];
                let flag = Expr::Const { value: Datum::Int4(*flag_value), ty };
                self.add_output_projection(child, vec![(flag, slot)])?;
                self.set_last_projection_metadata(child, ProjectionKind::Computed(*range), Vec::new());
                Ok(child)
            }
            PathKind::SetOp { input: sub, op, all, hashed, keys, flag_rt_index: flag_range } => {
                let child = self.create_plan(level, sub)?;
                let keys = self.group_keys(child, keys)?;
                let side_flag = self.column_slot(*flag_range, 1);
                Ok(self.add_node(NodeKind::SetOp(SetOperationNode {
                    child,
                    op: *op,
                    is_all: *all,
                    hashed: *hashed,
                    input_side_slot: side_flag,
                    keys,
                })))
            }
            PathKind::RecursiveUnion {
                non_recursive_term: start,
                recursive_term: step,
                cte_index,
                result_range: result,
                column_count,
                distinct_keys,
            } => {
                let non_recursive_term = self.create_plan(level, start)?;
                let recursive_term = self.create_plan(level, step)?;
                let columns =
                    (1..=*column_count as i16).map(|attno| self.column_slot(*result, attno)).collect();
                let distinct = distinct_keys
                    .as_ref()
                    .map(|keys| self.group_keys(non_recursive_term, keys))
                    .transpose()?;
                let work_table_slot = self.work_table_slot(*cte_index);
                Ok(self.add_node(NodeKind::RecursiveUnion(RecursiveUnion {
                    non_recursive_term,
                    recursive_term,
                    cte_index: *cte_index,
                    work_table_slot,
                    columns,
                    distinct_keys: distinct,
                })))
            }
            other => Err(PgError::internal(format!("not a set operation: {other:?}"))),
        }
    }

    /// Adds a projection that puts the non-junk output columns of one branch of a set operation into the operation's
    /// result columns.
    fn project_setop_branch_columns(&mut self, child: NodeId, level: &Level, result: usize) -> PgResult<()> {
        let outputs: Vec<_> = level
            .targets
            .iter()
            .filter(|entry| !entry.junk)
            .enumerate()
            .map(|(index, entry)| (entry.expr.clone(), self.column_slot(result, index as i16 + 1)))
            .collect();
        self.add_output_projection(child, outputs)
    }
}

fn cheapest_path(paths: &[Rc<Path>], fraction: f64) -> PgResult<Rc<Path>> {
    let found = path::cheapest_fractional(paths, fraction).cloned();
    found.ok_or_else(|| PgError::internal("failed to find a path for a subquery"))
}

fn leftmost_leaf(tree: &SetOperation) -> usize {
    match tree {
        SetOperation::Leaf(range) => *range,
        SetOperation::Node { left, .. } => leftmost_leaf(left),
    }
}

/// Collects the inputs of a UNION. Nested UNIONs that can be merged into it are replaced by their inputs.
fn collect_union_inputs<'t>(tree: &'t SetOperation, all: bool, leaves: &mut Vec<&'t SetOperation>) {
    match tree {
        SetOperation::Node { op: SetOp::Union, all: inner_all, left, right, .. } if !all || *inner_all => {
            collect_union_inputs(left, all, leaves);
            collect_union_inputs(right, all, leaves);
        }
        other => leaves.push(other),
    }
}

fn to_sort_items(keys: &[(SortGroup, Expr)]) -> Vec<SortItem> {
    keys.iter()
        .map(|(key, expr)| SortItem {
            expr: expr.clone(),
            descending: key.descending,
            nulls_first: key.nulls_first,
            operator: key.eq_operator,
        })
        .collect()
}

fn cannot_implement_error(operation: &str) -> PgError {
    PgError::new(code::FEATURE_NOT_SUPPORTED, format!("could not implement {operation}"))
        .detail("Some of the datatypes only support hashing, while others only support sorting.")
}
