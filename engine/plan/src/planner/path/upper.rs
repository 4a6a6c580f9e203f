//! Plans the steps above the joins: grouping, window functions, set-returning targets, DISTINCT, ORDER BY, LIMIT and
//! row locks.
//!
//! Expressions are evaluated in stages. The results of each stage become the columns of a computed range-table entry,
//! which the target list refers to from then on.

use super::base::function_rows;
use super::grouping::are_groups_hashable;
use super::select::sort_limit;
use crate::builder::Builder;
use crate::metadata::Rewrite;
use crate::planner::estimate::cost::{self, clamp_rows, exprs_cost};
use crate::planner::inspect;
use crate::planner::level::LevelPlanner;
use crate::planner::path::{self, Path, PathKey, PathKind};
use crate::planner::relset::RelSet;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use std::rc::Rc;

const LATERAL_SRF_HINT: &str =
    "You might be able to move the set-returning function into a LATERAL FROM item.";

impl LevelPlanner<'_, '_> {
    /// Plans all steps from grouping to LIMIT on top of the joined rows.
    pub(crate) fn plan_above_joins(&mut self, mut paths: Vec<Rc<Path>>) -> PgResult<Vec<Rc<Path>>> {
        if self.query.has_aggs || !self.query.group_by.is_empty() || self.query.grouping_sets.is_some() {
            let keys: Vec<usize> = self.query.group_by.iter().map(|key| key.target).collect();
            paths = self.plan_srfs_in_targets(paths, &keys)?;
            paths = self.plan_grouping(paths)?;
        }
        if !self.query.windows.is_empty() {
            paths = self.plan_window_srfs(paths)?;
            paths = self.plan_windows(paths)?;
        }
        let sort_columns = sort_key_flags(&self.query);
        let srfs_first = expands_srfs_before_sort(&self.query, &sort_columns);
        if srfs_first {
            paths = self.plan_target_srfs(paths)?;
        }
        paths = self.compute_targets(paths, &sort_columns)?;
        if let Some(distinct) = self.query.distinct.clone() {
            paths = self.plan_distinct(paths, &distinct)?;
        }
        if !self.query.sort.is_empty() {
            paths = self.plan_sort(paths)?;
        }
        if !srfs_first && self.query.has_target_srfs {
            paths = self.plan_target_srfs(paths)?;
        }
        self.plan_locks_and_limit(paths)
    }

    /// Plans row locks and LIMIT.
    pub(crate) fn plan_locks_and_limit(&mut self, mut paths: Vec<Rc<Path>>) -> PgResult<Vec<Rc<Path>>> {
        if !self.query.row_marks.is_empty() {
            self.builder.writes_or_locks_rows = true;
            let tuple = self.builder.ctx.settings.cpu_tuple_cost;
            paths = paths
                .into_iter()
                .map(|sub| {
                    let (startup, total) = (sub.startup_cost, sub.total_cost + tuple * sub.rows);
                    // A row may have newer values after a lock wait, so the sort order is no longer guaranteed.
                    wrap_path(&sub, startup, total, sub.rows, Vec::new(), |input| PathKind::LockRows {
                        input,
                    })
                })
                .collect();
        }
        if self.query.limit_offset.is_some() {
            // Volatile targets must also be evaluated for the rows that OFFSET skips.
            let targets = &self.query.target_list;
            let volatile =
                Vec::from_iter((0..targets.len()).filter(|at| properties::is_volatile(&targets[*at].expr)));
            paths = self.compute_selected_targets(paths, &volatile)?;
        }
        if self.query.limit_count.is_some() || self.query.limit_offset.is_some() {
            paths = paths
                .into_iter()
                .map(|sub| self.limit_path(sub).and_then(|limit| self.push_limit_to_remote(limit)))
                .collect::<PgResult<_>>()?;
        }
        Ok(paths)
    }

    /// Computes targets below DISTINCT and ORDER BY (`make_sort_input_target`). Keys are always computed there. Other
    /// targets are postponed if they are volatile, or if they are expensive and there is a LIMIT.
    fn compute_targets(&mut self, paths: Vec<Rc<Path>>, sort_columns: &[bool]) -> PgResult<Vec<Rc<Path>>> {
        if self.query.sort.is_empty() && self.query.distinct.is_none() {
            return Ok(paths);
        }
        let limited = self.query.limit_count.is_some() || self.tuple_fraction > 0.0;
        let dear = 10.0 * self.builder.ctx.settings.cpu_operator_cost;
        let mut early = Vec::new();
        for (index, entry) in self.query.target_list.iter().enumerate() {
            if matches!(entry.expr, Expr::Var(_) | Expr::Const { .. } | Expr::Param { .. }) {
                continue;
            }
            let postponed = inspect::returns_set(&entry.expr)
                || properties::is_volatile(&entry.expr)
                || limited && self.builder.expr_cost(&entry.expr)?.total > dear;
            if sort_columns[index] || !postponed {
                early.push(index);
            }
        }
        self.compute_selected_targets(paths, &early)
    }

    /// Adds a step on top of each path that computes the target list entries with the indexes `targets`, and makes
    /// those entries refer to the computed values.
    pub(crate) fn compute_selected_targets(
        &mut self,
        paths: Vec<Rc<Path>>,
        targets: &[usize],
    ) -> PgResult<Vec<Rc<Path>>> {
        if targets.is_empty() {
            return Ok(paths);
        }
        let values: Vec<Expr> = targets.iter().map(|&at| self.query.target_list[at].expr.clone()).collect();
        let (paths, range) = self.project_expressions(paths, values)?;
        for (index, &at) in targets.iter().enumerate() {
            self.query.target_list[at].expr = self.builder.computed_var(range, index);
        }
        Ok(paths)
    }

    /// Computes values over each path's rows.
    pub(crate) fn project_expressions(
        &mut self,
        paths: Vec<Rc<Path>>,
        values: Vec<Expr>,
    ) -> PgResult<(Vec<Rc<Path>>, usize)> {
        let range = self.new_computed_rte(values)?;
        Ok((self.add_projection(paths, range)?, range))
    }

    /// Returns the paths with the values of a computed range-table entry added to their rows.
    pub(crate) fn add_projection(&self, paths: Vec<Rc<Path>>, rt_index: usize) -> PgResult<Vec<Rc<Path>>> {
        let crate::range::RangeKind::Computed(values) = &self.builder.ranges[rt_index].kind else {
            return Err(PgError::internal("a projection computes a computed range"));
        };
        let cost = exprs_cost(self.builder, values)?;
        let width: i32 = values.iter().map(|value| cost::type_width(value.ty())).sum();
        let paths = paths
            .into_iter()
            .map(|input| {
                Rc::new(Path {
                    relids: input.relids.union(&RelSet::single(rt_index)),
                    required_outer: input.required_outer.clone(),
                    rows: input.rows,
                    startup_cost: input.startup_cost + cost.startup,
                    total_cost: input.total_cost + cost.startup + cost.total * input.rows,
                    width: input.width + width,
                    order: input.order.clone(),
                    kind: PathKind::Compute { input, rt_index },
                })
            })
            .collect();
        Ok(paths)
    }

    /// Expands the set-returning calls in the target list. Nested calls are expanded level by level.
    fn plan_target_srfs(&mut self, paths: Vec<Rc<Path>>) -> PgResult<Vec<Rc<Path>>> {
        let all: Vec<usize> = (0..self.query.target_list.len()).collect();
        self.plan_srfs_in_targets(paths, &all)
    }

    /// Expands the set-returning calls in window keys, and rejects any others in the arguments of window functions.
    fn plan_window_srfs(&mut self, paths: Vec<Rc<Path>>) -> PgResult<Vec<Rc<Path>>> {
        if !self.query.has_target_srfs {
            return Ok(paths);
        }
        let keys =
            self.query.windows.iter().flat_map(|window| window.partition_by.iter().chain(&window.order_by));
        let mut keys = Vec::from_iter(keys.map(|key| key.target));
        keys.sort_unstable();
        keys.dedup();
        let (paths, mut calls) = (self.plan_srfs_in_targets(paths, &keys)?, Vec::new());
        for entry in &self.query.target_list {
            visit::visit(&entry.expr, 0, &mut |node, depth| {
                if depth == 0 && matches!(node, Expr::WindowFunc(_)) {
                    collect_innermost_srfs(node, &mut calls);
                }
                depth == 0
            });
        }
        let Some(Expr::Call(call)) = calls.first() else { return Ok(paths) };
        let message = "window function calls cannot contain set-returning function calls";
        Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message).hint(LATERAL_SRF_HINT).at(call.position))
    }

    /// Expands the set-returning calls of some targets.
    fn plan_srfs_in_targets(
        &mut self,
        mut paths: Vec<Rc<Path>>,
        targets: &[usize],
    ) -> PgResult<Vec<Rc<Path>>> {
        loop {
            let mut calls: Vec<Expr> = Vec::new();
            for entry in targets.iter().map(|at| &self.query.target_list[*at]) {
                reject_conditional_srfs(&entry.expr)?;
                collect_innermost_srfs(&entry.expr, &mut calls);
            }
            if calls.is_empty() {
                return Ok(paths);
            }
            let own = assign_separate_srf_calls(&self.query, targets, &mut calls);
            let mut rows = 1.0_f64;
            for call in &calls {
                rows = rows.max(function_rows(self.builder, call)?);
            }
            // A call that does not equal itself would never be replaced, and this loop would not end.
            assert!(
                calls.iter().all(|call| crate::equal::exprs_equal(call, call)),
                "an expression equals itself"
            );
            let cost = exprs_cost(self.builder, &calls)?;
            let rt_index = self.new_computed_rte(calls.clone())?;
            for (at, index) in own {
                self.query.target_list[at].expr = self.builder.computed_var(rt_index, index);
            }
            for at in 0..self.query.target_list.len() {
                let mut expr = self.query.target_list[at].expr.clone();
                replace_exprs_with_columns(self.builder, &mut expr, &calls, rt_index);
                self.query.target_list[at].expr = expr;
            }
            let tuple = self.builder.ctx.settings.cpu_tuple_cost;
            paths = paths
                .into_iter()
                .map(|input| {
                    let total_rows = input.rows * rows;
                    let total_cost = input.total_cost
                        + cost.startup
                        + (cost.total + tuple) * input.rows
                        + (total_rows - input.rows) * tuple / 2.0;
                    Rc::new(Path {
                        relids: input.relids.union(&RelSet::single(rt_index)),
                        required_outer: input.required_outer.clone(),
                        rows: total_rows,
                        startup_cost: input.startup_cost + cost.startup,
                        total_cost,
                        width: input.width,
                        order: input.order.clone(),
                        kind: PathKind::ProjectSet { input, rt_index },
                    })
                })
                .collect();
        }
    }

    fn plan_distinct(&mut self, paths: Vec<Rc<Path>>, distinct: &Distinct) -> PgResult<Vec<Rc<Path>>> {
        let (keys, on) = match distinct {
            Distinct::All(keys) => (keys.clone(), false),
            Distinct::On(keys) => (keys.clone(), true),
        };
        let targets = self.query.target_list.clone();
        let exprs: Vec<Expr> = keys.iter().map(|key| targets[key.target].expr.clone()).collect();
        let Some(input) = path::cheapest_total(&paths).cloned() else { return Ok(paths) };
        let groups = self.estimate_groups(&exprs, input.rows)?;
        let mut result = Vec::new();
        if let Some(order) = self.path_keys(&keys, &targets)? {
            // DISTINCT ON must keep the first row in the order of ORDER BY. For plain DISTINCT that order only saves a
            // later sort.
            let sort = self.query.sort.clone();
            let full = match self.path_keys(&sort, &targets)? {
                Some(wanted) if on || wanted.len() > order.len() => append_missing_path_keys(&wanted, &order),
                Some(wanted) => append_missing_path_keys(&wanted, &order),
                None => order.clone(),
            };
            let grouped = paths.iter().filter(|path| !on && path::order_satisfies(&path.order, &order));
            for sorted in grouped.cloned().chain(self.ordered_paths(&paths, &full, 0.0)?) {
                let unique = match order.is_empty()
                    && self.builder.is_enabled(Rewrite::DistinctLimit)
                    && !properties::is_volatile_query(&self.query)
                {
                    // All rows have the same keys.
                    true => limit_one_path(&sorted, sorted.order.clone()),
                    false => Rc::new(self.sorted_unique_path(&sorted, &order, groups)?),
                };
                path::add_path(&mut result, unique, self.tuple_fraction > 0.0);
            }
        }
        if !on && are_groups_hashable(self.builder, &keys, &targets)? {
            let path = self.hashed_distinct_path(&input, &keys, &exprs, groups)?;
            self.add_path(&mut result, path);
        }
        if result.is_empty() {
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, "could not implement DISTINCT")
                .detail("Some of the datatypes only support hashing, while others only support sorting."));
        }
        Ok(result)
    }

    fn sorted_unique_path(&self, sub: &Rc<Path>, order: &[PathKey], groups: f64) -> PgResult<Path> {
        let operator = self.builder.ctx.settings.cpu_operator_cost;
        let keys = self.sort_items(order, &sub.relids)?;
        Ok(Path {
            relids: sub.relids.clone(),
            required_outer: sub.required_outer.clone(),
            rows: if order.is_empty() { 1.0 } else { groups },
            startup_cost: sub.startup_cost,
            total_cost: sub.total_cost + operator * sub.rows * order.len() as f64,
            width: sub.width,
            order: sub.order.clone(),
            kind: PathKind::Unique { input: sub.clone(), keys },
        })
    }

    pub(crate) fn plan_sort(&mut self, paths: Vec<Rc<Path>>) -> PgResult<Vec<Rc<Path>>> {
        let (keys, targets) = (self.query.sort.clone(), self.query.target_list.clone());
        let order = self.path_keys(&keys, &targets)?.unwrap_or_default();
        let limit = sort_limit(&self.query);
        let mut result = Vec::new();
        for path in &paths {
            result.extend(self.remote_sort_path(path, &order)?);
        }
        for sorted in self.ordered_paths(&paths, &order, limit)? {
            path::add_path(&mut result, sorted, self.tuple_fraction > 0.0);
        }
        Ok(result)
    }

    fn limit_path(&mut self, sub: Rc<Path>) -> PgResult<Rc<Path>> {
        let (offset, count) = (self.query.limit_offset.clone(), self.query.limit_count.clone());
        let rows = |expr: &Option<Expr>, rows: f64| match expr {
            None => None,
            Some(Expr::Const { value: Datum::Int8(value), .. }) => Some((*value).max(0) as f64),
            Some(Expr::Const { value: Datum::Null, .. }) => None,
            Some(_) => Some(clamp_rows(rows * 0.10)),
        };
        let (mut startup, mut total, mut left) = (sub.startup_cost, sub.total_cost, sub.rows);
        let run = sub.total_cost - sub.startup_cost;
        if let Some(skipped) = rows(&offset, left) {
            let skipped = skipped.min(sub.rows);
            if sub.rows > 0.0 {
                startup += run * skipped / sub.rows;
            }
            left = (left - skipped).max(1.0);
        }
        if let Some(count) = rows(&count, left) {
            let count = count.min(left);
            if sub.rows > 0.0 {
                total = startup + run * count / sub.rows;
            }
            left = count.max(1.0);
        }
        let tie_keys = if self.query.with_ties {
            let (keys, targets) = (self.query.sort.clone(), self.query.target_list.clone());
            let order = self.path_keys(&keys, &targets)?.unwrap_or_default();
            self.sort_items(&order, &sub.relids)?
        } else {
            Vec::new()
        };
        let with_ties = self.query.with_ties;
        let order = sub.order.clone();
        Ok(wrap_path(&sub, startup, total, left, order, |input| PathKind::Limit {
            input,
            offset,
            count,
            tie_keys,
            with_ties,
        }))
    }
}

/// Returns, for each target, whether it is a key of ORDER BY or DISTINCT.
fn sort_key_flags(query: &Query) -> Vec<bool> {
    let mut wanted = vec![false; query.target_list.len()];
    let distinct = match &query.distinct {
        Some(Distinct::All(keys) | Distinct::On(keys)) => &keys[..],
        None => &[],
    };
    for key in query.sort.iter().chain(distinct) {
        wanted[key.target] = true;
    }
    wanted
}

/// Whether set-returning targets must be expanded before sorting and DISTINCT. This is the case if a sort or DISTINCT
/// key depends on them, or if the query has no ORDER BY.
fn expands_srfs_before_sort(query: &Query, sort_columns: &[bool]) -> bool {
    let targets = &query.target_list;
    query.has_target_srfs
        && (query.sort.is_empty()
            || targets.iter().zip(sort_columns).any(|(entry, key)| *key && inspect::returns_set(&entry.expr)))
}

/// Gives each set-returning target a separate call, so that equal volatile calls are each evaluated. This is done only
/// if some of `calls` are volatile, and every set-returning target is itself one of `calls`. Returns those targets with
/// the indexes of their calls. Equal calls inside larger expressions are still evaluated once, which `(f()).*` relies
/// on.
fn assign_separate_srf_calls(query: &Query, targets: &[usize], calls: &mut Vec<Expr>) -> Vec<(usize, usize)> {
    let exprs = targets.iter().map(|&at| (at, &query.target_list[at].expr));
    let sets = Vec::from_iter(exprs.filter(|(_, expr)| inspect::returns_set(expr)));
    if !sets.iter().all(|(_, expr)| calls.contains(expr)) || !calls.iter().any(properties::is_volatile) {
        return Vec::new();
    }
    *calls = sets.iter().map(|&(_, expr)| expr.clone()).collect();
    sets.iter().map(|(at, _)| *at).zip(0..).collect()
}

/// Replaces each occurrence of one of `values` in `expr` by the corresponding column of `range`. Subqueries are
/// skipped, because their calls belong to them.
pub(crate) fn replace_exprs_with_columns(
    builder: &Builder<'_>,
    expr: &mut Expr,
    values: &[Expr],
    range: usize,
) {
    visit::rewrite(expr, 0, &mut |node, depth| {
        let Some(index) = values.iter().position(|value| depth == 0 && value == node) else {
            return depth == 0;
        };
        *node = builder.computed_var(range, index);
        false
    });
}

/// Builds a path on top of `sub` that covers the same relations.
pub(crate) fn wrap_path(
    sub: &Rc<Path>,
    startup_cost: f64,
    total_cost: f64,
    rows: f64,
    order: Vec<PathKey>,
    kind: impl FnOnce(Rc<Path>) -> PathKind,
) -> Rc<Path> {
    Rc::new(Path {
        kind: kind(sub.clone()),
        relids: sub.relids.clone(),
        required_outer: sub.required_outer.clone(),
        rows,
        startup_cost,
        total_cost,
        width: sub.width,
        order,
    })
}

/// The cost of fetching a path's first row.
pub(crate) fn first_row_cost(path: &Path) -> f64 {
    path.startup_cost + (path.total_cost - path.startup_cost) / path.rows.max(1.0)
}

/// Puts `LIMIT 1` on top of a path.
pub(crate) fn limit_one_path(path: &Rc<Path>, order: Vec<PathKey>) -> Rc<Path> {
    let ty = ColumnType { type_oid: redoubt_functions::types::INT8, typmod: -1, collation: 0 };
    let count = Some(Expr::Const { value: Datum::Int8(1), ty });
    let limit =
        |input| PathKind::Limit { input, offset: None, count, tie_keys: Vec::new(), with_ties: false };
    wrap_path(path, path.startup_cost, first_row_cost(path), 1.0, order, limit)
}

/// Returns the keys of `wanted`, followed by the keys of `order` that are not among them.
fn append_missing_path_keys(wanted: &[PathKey], order: &[PathKey]) -> Vec<PathKey> {
    let mut result = wanted.to_vec();
    for key in order {
        if !result.iter().any(|known| known.equivalence_class == key.equivalence_class) {
            result.push(*key);
        }
    }
    result
}

/// Rejects set-returning calls inside CASE and COALESCE, because they must be evaluated for every row.
fn reject_conditional_srfs(expr: &Expr) -> PgResult<()> {
    let mut found = None;
    visit::visit(expr, 0, &mut |node, depth| {
        let what = match node {
            Expr::Case { .. } => "CASE",
            Expr::Coalesce { .. } => "COALESCE",
            _ => return depth == 0 && found.is_none(),
        };
        visit::visit(node, depth, &mut |inner, depth| {
            if let Expr::Call(call) = inner
                && call.returns_set
                && depth == 0
            {
                found = Some((what, call.position));
            }
            found.is_none()
        });
        false
    });
    match found {
        None => Ok(()),
        Some((what, position)) => Err(PgError::new(
            code::FEATURE_NOT_SUPPORTED,
            format!("set-returning functions are not allowed in {what}"),
        )
        .hint(LATERAL_SRF_HINT)
        .at(position)),
    }
}

/// Collects the set-returning calls that have no set-returning call among their arguments.
fn collect_innermost_srfs(expr: &Expr, calls: &mut Vec<Expr>) {
    visit::visit(expr, 0, &mut |node, depth| {
        if depth > 0 {
            return false;
        }
        if let Expr::Call(call) = node
            && call.returns_set
            && !call.args.iter().any(inspect::returns_set)
        {
            if !calls.contains(node) {
                calls.push(node.clone());
            }
            return false;
        }
        true
    });
}
