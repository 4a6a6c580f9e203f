//! Window functions: one node per window definition, over input sorted for it.

use super::run_condition::rank_limit;
use super::upper::replace_exprs_with_columns;
use crate::builder::Builder;
use crate::planner::estimate::cost;
use crate::planner::estimate::cost::exprs_cost;
use crate::planner::inspect;
use crate::planner::level::LevelPlanner;
use crate::planner::path::{self, Path, PathKind, SortItem, WindowSpec};
use crate::planner::relset::RelSet;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_error::{PgError, PgResult};
use std::rc::Rc;

impl LevelPlanner<'_, '_> {
    /// Computes all window functions; afterwards the target list refers to their results.
    pub(crate) fn plan_windows(&mut self, mut paths: Vec<Rc<Path>>) -> PgResult<Vec<Rc<Path>>> {
        paths = self.compute_window_keys(paths)?;
        let active = active_windows(&self.query);
        for window in &active {
            paths = self.plan_window(paths, *window, &active)?;
        }
        Ok(paths)
    }

    /// Adds a step below all WindowAgg nodes that computes the PARTITION BY and ORDER BY keys that are not plain
    /// columns.
    fn compute_window_keys(&mut self, paths: Vec<Rc<Path>>) -> PgResult<Vec<Rc<Path>>> {
        let mut early: Vec<usize> = Vec::new();
        for window in &self.query.windows {
            for key in window.partition_by.iter().chain(&window.order_by) {
                let plain = matches!(self.query.target_list[key.target].expr, Expr::Var(_));
                if !plain && !early.contains(&key.target) {
                    early.push(key.target);
                }
            }
        }
        early.retain(|&at| !inspect::has_window(&self.query.target_list[at].expr));
        self.compute_selected_targets(paths, &early)
    }

    fn plan_window(
        &mut self,
        paths: Vec<Rc<Path>>,
        window: usize,
        active: &[usize],
    ) -> PgResult<Vec<Rc<Path>>> {
        self.builder.ctx.env.check_interrupts()?;
        let definition = self.query.windows[window].clone();
        let targets = self.query.target_list.clone();
        let keys: Vec<SortGroup> =
            definition.partition_by.iter().chain(&definition.order_by).copied().collect();
        let order = self.path_keys(&keys, &targets)?.ok_or_else(|| {
            PgError::new(
                redoubt_error::code::FEATURE_NOT_SUPPORTED,
                "could not implement window PARTITION BY",
            )
            .detail("Window partitioning columns must be of sortable datatypes.")
        })?;
        let calls = window_calls(&self.query, window);
        let outputs: Vec<Expr> = calls.iter().map(|call| Expr::WindowFunc(Box::new(call.clone()))).collect();
        let item = |key: &SortGroup| SortItem {
            expr: targets[key.target].expr.clone(),
            descending: key.descending,
            nulls_first: key.nulls_first,
            operator: key.sort_operator,
        };
        let (partition, ordering): (Vec<SortItem>, Vec<SortItem>) = (
            definition.partition_by.iter().map(item).collect(),
            definition.order_by.iter().map(item).collect(),
        );
        let by: Vec<Expr> = partition.iter().map(|key| key.expr.clone()).collect();
        let estimated_partitions = self.estimate_groups(&by, paths.first().map_or(1.0, |path| path.rows))?;
        let share = self.window_input_fraction_read(&paths, &ordering)?;
        let output_rt_index = self.new_computed_rte(outputs.clone())?;
        for at in 0..self.query.target_list.len() {
            let mut expr = self.query.target_list[at].expr.clone();
            replace_exprs_with_columns(self.builder, &mut expr, &outputs, output_rt_index);
            self.query.target_list[at].expr = expr;
        }
        let is_top = active.last() == Some(&window);
        let below = active.iter().filter(|other| is_top && **other != window);
        let lower_run_conditions = below.flat_map(|other| run_conditions(&self.query, *other)).collect();
        let run_conditions = run_conditions(&self.query, window);
        let spec = Rc::new(WindowSpec {
            name: self.window_name(window, active),
            output_rt_index,
            is_topmost: is_top,
            lower_window_run_conditions: lower_run_conditions,
            run_conditions,
            partition,
            estimated_partitions,
            order: ordering,
            frame: definition.frame,
            calls,
        });
        let mut result = Vec::new();
        // As in PostgreSQL, a window sorts incrementally wherever it can.
        for path in &paths {
            let is_cheapest = path::cheapest_total(&paths).is_some_and(|cheapest| Rc::ptr_eq(path, cheapest));
            let sorted = match self.incremental_sort_path(path, &order, 0.0)? {
                Some(sorted) => sorted,
                None if is_cheapest || path::order_satisfies(&path.order, &order) => {
                    self.sort_path(path, &order, 0.0)?
                }
                None => continue,
            };
            self.add_path(&mut result, window_path(self.builder, &sorted, &spec, share)?);
        }
        Ok(result)
    }

    /// Returns the fraction of its input that a window with this order reads before a bound such as `row_number() <=
    /// 10` stops it.
    fn window_input_fraction_read(&self, paths: &[Rc<Path>], order: &[SortItem]) -> PgResult<f64> {
        let (Some(limit), Some(input)) = (rank_limit(&self.query), paths.first()) else { return Ok(1.0) };
        let keys = Vec::from_iter(order.iter().map(|key| key.expr.clone()));
        Ok(limit.fraction_of_rows_read(input.rows.max(1.0), self.estimate_groups(&keys, input.rows)?))
    }

    /// Returns a window's name. Unnamed windows are numbered in the order in which they are computed.
    fn window_name(&self, window: usize, active: &[usize]) -> std::sync::Arc<str> {
        let name = |at: &usize| self.query.windows[*at].name.as_deref();
        let before = active.iter().take_while(|at| **at != window).filter(|at| name(at).is_none()).count();
        let mut free = (1..)
            .map(|number| format!("w{number}"))
            .filter(|made| active.iter().all(|at| name(at) != Some(made.as_str())));
        name(&window).map_or_else(|| free.nth(before).unwrap_or_default().into(), Into::into)
    }
}

/// Returns the windows that some function uses, in the order in which to compute them (`select_active_windows`).
/// Windows with more keys come first, so that their sorts also serve windows whose keys are a prefix of theirs.
fn active_windows(query: &Query) -> Vec<usize> {
    let mut active: Vec<usize> = Vec::new();
    for entry in &query.target_list {
        visit::visit(&entry.expr, 0, &mut |node, depth| {
            if let Expr::WindowFunc(function) = node
                && depth == 0
                && !active.contains(&function.window)
            {
                active.push(function.window);
            }
            depth == 0
        });
    }
    active.sort_unstable();
    let Query { sort, group_by, windows, .. } = query;
    let all_keys = sort
        .iter()
        .chain(group_by)
        .chain(windows.iter().flat_map(|window| window.order_by.iter().chain(&window.partition_by)));
    let first_use = |target| all_keys.clone().position(|key| key.target == target);
    let keys = |window: &usize| {
        let window = &query.windows[*window];
        let all = window.partition_by.iter().chain(&window.order_by);
        all.map(|key| (first_use(key.target), key.sort_operator, key.nulls_first)).collect::<Vec<_>>()
    };
    // A key list that is a prefix of another comes after it. Otherwise keys named later come first, so that ORDER
    // BY may need no sort.
    active.sort_by(|a, b| {
        let (a, b) = (keys(a), keys(b));
        for (left, right) in a.iter().zip(&b) {
            let order = right.cmp(left);
            if order.is_ne() {
                return order;
            }
        }
        b.len().cmp(&a.len())
    });
    active
}

/// Returns the run conditions of an already planned window (the conditions that let it stop early), rewritten to refer
/// to its results.
fn run_conditions(query: &Query, window: usize) -> Vec<Expr> {
    let over_result = |(target, mut condition): (usize, Expr)| {
        inspect::replace_vars(&mut condition, &mut |_| Some(query.target_list[target].expr.clone()));
        condition
    };
    query.windows[window].run_conditions.iter().cloned().map(over_result).collect()
}

/// The functions over one window, each once.
pub(super) fn window_calls(query: &Query, window: usize) -> Vec<WindowFunc> {
    let mut calls: Vec<WindowFunc> = Vec::new();
    for entry in &query.target_list {
        visit::visit(&entry.expr, 0, &mut |node, depth| {
            if let Expr::WindowFunc(function) = node {
                let known = calls
                    .iter()
                    .any(|call| crate::equal::exprs_equal(&Expr::WindowFunc(Box::new(call.clone())), node));
                if depth == 0 && function.window == window && !known {
                    calls.push((**function).clone());
                }
            }
            depth == 0
        });
    }
    calls
}

fn window_path(builder: &Builder<'_>, sub: &Rc<Path>, spec: &Rc<WindowSpec>, share: f64) -> PgResult<Path> {
    let settings = builder.ctx.settings;
    let mut per_row = settings.cpu_operator_cost * (spec.partition.len() + spec.order.len()) as f64;
    for call in &spec.calls {
        let args = exprs_cost(builder, call.args.iter().chain(&call.filter))?;
        per_row += settings.cpu_operator_cost + args.total;
    }
    per_row += settings.cpu_tuple_cost;
    let width: i32 = spec.calls.iter().map(|call| cost::type_width(call.ty)).sum();
    Ok(Path {
        relids: sub.relids.union(&RelSet::single(spec.output_rt_index)),
        required_outer: sub.required_outer.clone(),
        rows: cost::clamp_rows(sub.rows * share).min(sub.rows),
        startup_cost: sub.startup_cost,
        total_cost: sub.startup_cost + (sub.total_cost - sub.startup_cost + per_row * sub.rows) * share,
        width: sub.width + width,
        order: sub.order.clone(),
        kind: PathKind::Window { input: sub.clone(), spec: spec.clone() },
    })
}
