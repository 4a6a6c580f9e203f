//! GROUP BY, aggregates and HAVING.

use crate::aggregate::AggStrategy;
use crate::builder::Builder;
use crate::planner::estimate::cost::{self, AggregateCosts, Cost, clamp_rows, exprs_cost};
use crate::planner::inspect;
use crate::planner::level::LevelPlanner;
use crate::planner::path::{self, AggregateSpec, Path, PathKey, PathKind, SortItem};
use crate::planner::prep::copies;
use crate::planner::prep::grouping_keys::referenced_group_key_index;
use crate::planner::relset::RelSet;
use redoubt_analyze::properties;
use redoubt_analyze::query::*;
use redoubt_analyze::visit;
use redoubt_error::{PgError, PgResult, code};
use std::rc::Rc;

impl LevelPlanner<'_, '_> {
    /// Plans the grouping of the joined rows. Afterwards the query's expressions refer to the grouping's output.
    pub(crate) fn plan_grouping(&mut self, mut paths: Vec<Rc<Path>>) -> PgResult<Vec<Rc<Path>>> {
        let group_by = preprocess_group_clause(&self.query);
        let keys: Vec<Expr> =
            group_by.iter().map(|key| self.query.target_list[key.target].expr.clone()).collect();
        // Keys that are not plain columns are computed below the grouping.
        let computed: Vec<Expr> = keys.iter().filter(|key| !matches!(key, Expr::Var(_))).cloned().collect();
        let mut inputs = keys.clone();
        let mut targets = self.query.target_list.clone();
        let mut parts = self.partitionwise_grouping_inputs(&group_by, &keys)?;
        if !computed.is_empty() {
            let (with_keys, range) = self.project_expressions(paths, computed)?;
            paths = with_keys;
            parts =
                parts.into_iter().map(|part| self.add_projection(part, range)).collect::<PgResult<_>>()?;
            let replaced =
                inputs.iter_mut().zip(&group_by).filter(|(input, _)| !matches!(input, Expr::Var(_)));
            for (at, (input, key)) in replaced.enumerate() {
                let column = self.builder.computed_var(range, at);
                // A sort must not compute such a key a second time.
                if properties::is_volatile(input) {
                    targets[key.target].expr = column.clone();
                }
                *input = column;
            }
        }
        let order = self.path_keys(&group_by, &targets)?;
        let rows = path::cheapest_total(&paths).map_or(1.0, |path| path.rows);
        let groups = self.group_count(&keys, rows)?;
        let spec = Rc::new(self.build_aggregate_spec(&group_by, &keys, inputs, groups)?);
        if let Some(remote) = self.remote_grouping_path(&spec)? {
            // Always prefer the remote grouping, because there are never more groups to fetch than rows.
            return Ok(vec![remote]);
        }
        let mut result = match spec.grouping_set_keys {
            Some(_) => self.grouping_sets_paths(&paths, &spec, &targets)?,
            None => self.group_paths(paths, &spec, order.as_deref())?,
        };
        if let Some(path) = self.min_max_path(&spec)? {
            // Prefer this path at similar cost, because it reads a single row even if the estimates are wrong.
            let others = std::mem::replace(&mut result, vec![Rc::new(path)]);
            others.into_iter().for_each(|other| path::add_path(&mut result, other, false));
        }
        if result.is_empty() {
            return Err(PgError::new(code::FEATURE_NOT_SUPPORTED, "could not implement GROUP BY")
                .detail("Some of the datatypes only support hashing, while others only support sorting."));
        }
        self.add_partitionwise_grouping(parts, &spec, order.as_deref(), &mut result)?;
        Ok(result)
    }

    fn group_count(&self, keys: &[Expr], rows: f64) -> PgResult<f64> {
        match &self.query.grouping_sets {
            None if keys.is_empty() => Ok(1.0),
            None => self.estimate_groups(keys, rows),
            Some(sets) => {
                let mut sum = 0.0;
                for set in sets {
                    let keys: Vec<Expr> = set.iter().map(|&at| keys[at].clone()).collect();
                    sum += if keys.is_empty() { 1.0 } else { self.estimate_groups(&keys, rows)? };
                }
                Ok(sum)
            }
        }
    }

    /// Collects the values that the grouping computes, and replaces them by its output columns in the target list,
    /// HAVING and the window definitions.
    fn build_aggregate_spec(
        &mut self,
        group_by: &[SortGroup],
        keys: &[Expr],
        inputs: Vec<Expr>,
        estimated_groups: f64,
    ) -> PgResult<AggregateSpec> {
        let (mut calls, mut grouping_calls) = (Vec::new(), Vec::new());
        for_each_expr_above_grouping(&self.query, &mut |expr| {
            collect_aggregates_and_groupings(expr, &mut calls, &mut grouping_calls)
        });
        let dependent_columns = self.functionally_dependent_columns(keys, &calls);
        let mut outputs: Vec<Expr> = keys.to_vec();
        outputs.extend(dependent_columns.iter().cloned());
        outputs.extend(calls.iter().map(|call| Expr::Aggregate(Box::new(call.clone()))));
        outputs.extend(grouping_calls.iter().map(|keys| Expr::Grouping { keys: keys.clone(), levels_up: 0 }));
        let output_rt_index = match self.query.grouping_sets {
            // A key is NULL in the sets that lack it, so its equivalences no longer hold.
            Some(_) => self.new_range_without_equivalences(outputs.clone()),
            None => self.new_computed_rte(outputs.clone())?,
        };
        self.replace_exprs_above_grouping(group_by, &outputs, output_rt_index);
        for call in &mut calls {
            call.args[..call.direct_args]
                .iter_mut()
                .for_each(|arg| replace_with_grouping_outputs(self.builder, arg, &outputs, output_rt_index));
        }
        let mut having = Vec::new();
        if let Some(condition) = self.query.having.take() {
            crate::planner::prep::common_conjuncts::split_canonical_conjuncts(condition, &mut having);
        }
        let items = group_by
            .iter()
            .zip(inputs)
            .map(|(key, expr)| SortItem {
                expr,
                descending: key.descending,
                nulls_first: key.nulls_first,
                operator: key.eq_operator,
            })
            .collect();
        Ok(AggregateSpec {
            output_rt_index,
            keys: items,
            dependent_columns,
            calls,
            grouping_set_keys: self.query.grouping_sets.clone(),
            passes: Default::default(),
            grouping_calls,
            having,
            estimated_groups,
        })
    }

    /// Replaces the values that the grouping computes by its output columns, in all expressions above it.
    fn replace_exprs_above_grouping(&mut self, group_by: &[SortGroup], outputs: &[Expr], range: usize) {
        let mut query = std::mem::take(&mut self.query);
        for (at, entry) in query.target_list.iter_mut().enumerate() {
            // Match these keys by position. A constant key is NULL in the sets that lack it, and different volatile
            // keys may look alike.
            let key = group_by.iter().position(|key| key.target == at);
            match key.filter(|_| query.grouping_sets.is_some() || properties::is_volatile(&entry.expr)) {
                Some(key) => entry.expr = self.builder.computed_var(range, key),
                None => replace_with_grouping_outputs(self.builder, &mut entry.expr, outputs, range),
            }
        }
        if let Some(having) = &mut query.having {
            replace_with_grouping_outputs(self.builder, having, outputs, range);
        }
        for window in &mut query.windows {
            for bound in [&mut window.frame.start, &mut window.frame.end] {
                if let FrameBound::Preceding(offset) | FrameBound::Following(offset) = bound {
                    replace_with_grouping_outputs(self.builder, offset, outputs, range);
                }
            }
        }
        self.query = query;
    }

    /// Returns the non-key columns that are used above the grouping. They are functionally dependent on a grouped
    /// primary key.
    fn functionally_dependent_columns(&self, keys: &[Expr], calls: &[Aggregate]) -> Vec<Expr> {
        let mut carried: Vec<Expr> = Vec::new();
        let mut gather = |expr: &Expr| {
            visit::visit(expr, 0, &mut |node, depth| {
                if matches!(node, Expr::Aggregate(aggregate) if aggregate.levels_up == depth) {
                    return false;
                }
                if keys.iter().any(|key| matches_group_key(key, node, depth)) {
                    return false;
                }
                if let Expr::Var(var) = node {
                    let known = carried.iter().any(|known| crate::equal::exprs_equal(known, node));
                    if self.local_rt_indexes.contains(var.rt) && !known {
                        carried.push(node.clone());
                    }
                }
                true
            });
        };
        for_each_expr_above_grouping(&self.query, &mut gather);
        calls.iter().flat_map(|call| &call.args[..call.direct_args]).for_each(gather);
        carried
    }

    pub(crate) fn group_paths(
        &mut self,
        paths: Vec<Rc<Path>>,
        spec: &Rc<AggregateSpec>,
        order: Option<&[PathKey]>,
    ) -> PgResult<Vec<Rc<Path>>> {
        let Some(cheapest) = path::cheapest_total(&paths).cloned() else { return Ok(paths) };
        let costs = aggregate_costs(self.builder, spec)?;
        let mut result = Vec::new();
        let ordered_input = spec.calls.iter().any(|call| call.distinct || !call.order_by.is_empty());
        if spec.keys.is_empty() {
            let path = self.aggregate_path(&cheapest, spec, AggStrategy::Plain, &costs, Vec::new())?;
            self.add_path(&mut result, path);
            return Ok(result);
        }
        let may_hash = !ordered_input && are_keys_hashable(self.builder, &spec.keys)?;
        // Constant keys need no sort, and DataFusion runs a sorted grouping only together with its sort.
        let hashes_constants = may_hash && self.builder.ctx.settings.decorrelates_aggregates;
        if let Some(order) = order.filter(|order| !(order.is_empty() && hashes_constants)) {
            for input in self.ordered_paths(&paths, order, 0.0)? {
                let kept = input.order.clone();
                let path = self.aggregate_path(&input, spec, AggStrategy::Sorted, &costs, kept)?;
                self.add_path(&mut result, path);
            }
        }
        if may_hash {
            let path = self.aggregate_path(&cheapest, spec, AggStrategy::Hashed, &costs, Vec::new())?;
            self.add_path(&mut result, path);
        }
        Ok(result)
    }

    fn aggregate_path(
        &self,
        sub: &Rc<Path>,
        spec: &Rc<AggregateSpec>,
        strategy: AggStrategy,
        costs: &AggregateCosts,
        order: Vec<PathKey>,
    ) -> PgResult<Path> {
        let settings = self.builder.ctx.settings;
        let groups = if strategy == AggStrategy::Plain { 1.0 } else { spec.estimated_groups };
        let input = (&**sub, f64::from(sub.width));
        let mut cost = cost::aggregate_cost(settings, strategy, costs, spec.keys.len(), groups, input);
        if strategy == AggStrategy::Hashed && !settings.enable_hashagg {
            cost.startup += super::order::DISABLE_COST;
            cost.total += super::order::DISABLE_COST;
        }
        let kind =
            if spec.calls.is_empty() && strategy == AggStrategy::Sorted && spec.grouping_calls.is_empty() {
                PathKind::Group { input: sub.clone(), spec: spec.clone() }
            } else {
                PathKind::Aggregate { input: sub.clone(), spec: spec.clone(), strategy }
            };
        Ok(Path { order, ..self.grouped_path(kind, sub, spec, cost)? })
    }

    /// Builds an unordered path for the groups of `sub` that pass HAVING. `cost` is the cost of producing all groups.
    pub(super) fn grouped_path(
        &self,
        kind: PathKind,
        sub: &Path,
        spec: &AggregateSpec,
        cost: Cost,
    ) -> PgResult<Path> {
        let (groups, having) = (spec.estimated_groups, exprs_cost(self.builder, &spec.having)?);
        let selectivity = spec
            .having
            .iter()
            .try_fold(1.0, |product, condition| Ok::<f64, PgError>(product * self.selectivity(condition)?))?;
        let width = self.builder.ranges[spec.output_rt_index]
            .column_types
            .iter()
            .map(|ty| cost::type_width(*ty))
            .sum();
        Ok(Path {
            kind,
            relids: RelSet::single(spec.output_rt_index),
            required_outer: sub.required_outer.clone(),
            rows: clamp_rows(groups * selectivity),
            startup_cost: cost.startup + having.startup,
            total_cost: cost.total + having.startup + having.total * groups,
            width,
            order: Vec::new(),
        })
    }

    /// Builds a hashed DISTINCT path, which is an aggregation without aggregates.
    pub(crate) fn hashed_distinct_path(
        &mut self,
        sub: &Rc<Path>,
        keys: &[SortGroup],
        exprs: &[Expr],
        groups: f64,
    ) -> PgResult<Path> {
        let settings = self.builder.ctx.settings;
        let costs = AggregateCosts { transition: Cost::default(), final_functions: Cost::default() };
        let input = (&**sub, f64::from(sub.width));
        let mut cost = cost::aggregate_cost(settings, AggStrategy::Hashed, &costs, keys.len(), groups, input);
        if !settings.enable_hashagg {
            cost.startup += super::order::DISABLE_COST;
            cost.total += super::order::DISABLE_COST;
        }
        let keys = keys
            .iter()
            .zip(exprs)
            .map(|(key, expr)| SortItem {
                expr: expr.clone(),
                descending: false,
                nulls_first: false,
                operator: key.eq_operator,
            })
            .collect();
        Ok(Path {
            kind: PathKind::Distinct { input: sub.clone(), keys },
            relids: sub.relids.clone(),
            required_outer: sub.required_outer.clone(),
            rows: groups,
            startup_cost: cost.startup,
            total_cost: cost.total,
            width: sub.width,
            order: Vec::new(),
        })
    }

    /// How many groups these expressions form over `rows` rows (`estimate_num_groups`).
    pub(crate) fn estimate_groups(&self, exprs: &[Expr], rows: f64) -> PgResult<f64> {
        let mut columns: Vec<(usize, Expr)> = Vec::new();
        let mut factor: f64 = 1.0;
        for expr in exprs {
            let expr = expand_computed_columns(self.builder, expr);
            if expr.ty().type_oid == redoubt_functions::types::BOOL && !matches!(expr, Expr::Var(_)) {
                factor *= 2.0;
                continue;
            }
            self.add_group_keys(&expr, &mut columns)?;
        }
        if columns.is_empty() {
            return Ok(clamp_rows(factor.min(rows.max(1.0))));
        }
        let mut total = factor;
        let relations: RelSet = columns.iter().map(|(range, _)| *range).collect();
        for relation in relations.iter() {
            let keys = columns.iter().filter(|(range, _)| *range == relation).map(|(_, key)| key);
            let estimates = self.estimate_distinct_counts(relation, keys.collect())?;
            let mut distinct = estimates.iter().product();
            if let Some(base) = self.base_rels.get(&relation) {
                distinct = distinct_after_restrictions(distinct, &estimates, base.tuples, base.rows);
            }
            total *= distinct;
        }
        Ok(clamp_rows(total.min(rows)))
    }
}

/// Returns the GROUP BY keys without duplicates, reordered to match ORDER BY as far as possible
/// (`preprocess_groupclause`).
fn preprocess_group_clause(query: &Query) -> Vec<SortGroup> {
    let group_by = &query.group_by;
    if query.grouping_sets.is_some() {
        return group_by.clone();
    }
    let mut result: Vec<SortGroup> = Vec::new();
    for sort in &query.sort {
        match group_by.iter().find(|key| key.target == sort.target && key.eq_operator == sort.eq_operator) {
            // Use the direction of ORDER BY, so that one sort serves both.
            Some(_) if sort.sort_operator != 0 => result.push(*sort),
            _ => break,
        }
    }
    for key in group_by {
        if !result.iter().any(|known| known.target == key.target) {
            result.push(*key);
        }
    }
    result
}

/// Calls `f` on every expression that is evaluated above the grouping.
pub(crate) fn for_each_expr_above_grouping(query: &Query, f: &mut dyn FnMut(&Expr)) {
    query.target_list.iter().for_each(|entry| f(&entry.expr));
    query.having.iter().for_each(&mut *f);
    for window in &query.windows {
        for bound in [&window.frame.start, &window.frame.end] {
            if let FrameBound::Preceding(offset) | FrameBound::Following(offset) = bound {
                f(offset);
            }
        }
    }
}

fn replace_with_grouping_outputs(builder: &Builder<'_>, expr: &mut Expr, outputs: &[Expr], range: usize) {
    visit::rewrite(expr, 0, &mut |node, depth| {
        let found = match &*node {
            // Inside a subquery, an aggregate of this level has `levels_up` equal to the nesting depth.
            Expr::Aggregate(aggregate) if aggregate.levels_up == depth => {
                let mut own = (**aggregate).clone();
                own.levels_up = 0;
                let own = Expr::Aggregate(Box::new(own));
                outputs.iter().position(|output| *output == own)
            }
            Expr::Grouping { keys, levels_up } if *levels_up == depth => {
                let own = Expr::Grouping { keys: keys.clone(), levels_up: 0 };
                outputs.iter().position(|output| crate::equal::exprs_equal(output, &own))
            }
            Expr::Aggregate(_) | Expr::Grouping { .. } | Expr::Const { .. } => None,
            Expr::Call(call) if depth == 0 && referenced_group_key_index(call).is_some() => {
                referenced_group_key_index(call)
            }
            other => outputs.iter().position(|output| matches_group_key(output, other, depth)),
        };
        match found {
            Some(index) => {
                *node = builder.computed_var(range, index);
                false
            }
            None => true,
        }
    });
}

pub(super) fn aggregate_costs(builder: &Builder<'_>, spec: &AggregateSpec) -> PgResult<AggregateCosts> {
    let operator = builder.ctx.settings.cpu_operator_cost;
    let mut costs = AggregateCosts { transition: Cost::default(), final_functions: Cost::default() };
    for call in &spec.calls {
        costs.transition.total += operator;
        let args = exprs_cost(builder, call.args.iter().chain(&call.filter))?;
        costs.transition.startup += args.startup;
        costs.transition.total += args.total;
        let facts = builder.ctx.catalog.aggregate_info(call.proc_oid)?;
        if facts.is_some_and(|facts| facts.final_symbol.is_some()) {
            costs.final_functions.total += operator;
        }
    }
    Ok(costs)
}

/// Whether all keys can be hashed.
pub(crate) fn are_groups_hashable(
    builder: &Builder<'_>,
    keys: &[SortGroup],
    targets: &[TargetEntry],
) -> PgResult<bool> {
    for key in keys {
        if !can_hash(builder, key.eq_operator, targets[key.target].expr.ty().type_oid)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn are_keys_hashable(builder: &Builder<'_>, keys: &[SortItem]) -> PgResult<bool> {
    for key in keys {
        if !can_hash(builder, key.operator, key.expr.ty().type_oid)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn can_hash(
    builder: &Builder<'_>,
    operator: redoubt_functions::Oid,
    type_oid: redoubt_functions::Oid,
) -> PgResult<bool> {
    let catalog = builder.ctx.catalog;
    Ok(catalog.operator(operator)?.is_some_and(|facts| facts.can_hash) && catalog.is_hashable(type_oid)?)
}

/// Replaces each reference to a value that a lower node computes by that value's expression, until only columns of base
/// relations remain.
fn expand_computed_columns(builder: &Builder<'_>, expr: &Expr) -> Expr {
    let mut result = expr.clone();
    for _ in 0..8 {
        let mut changed = false;
        inspect::replace_vars(&mut result, &mut |var| match &builder.ranges[var.rt].kind {
            crate::range::RangeKind::Computed(exprs) => {
                changed = true;
                exprs.get(var.attno as usize - 1).cloned()
            }
            _ => None,
        });
        if !changed || copies::expr_node_count(&result) > copies::MAX_ADDED_EXPR_NODES {
            break;
        }
    }
    result
}

/// Whether an expression may be replaced by the value of a grouping key. Inside a subquery only columns match, because
/// a `random()` or `$1` there is not the same value as a key that looks the same.
fn matches_group_key(key: &Expr, expr: &Expr, depth: usize) -> bool {
    key == expr
        && (depth == 0
            || !properties::is_volatile(key)
                && visit::any_node(key, &mut |node, _| matches!(node, Expr::Var(_))))
}

/// Estimates how many of `distinct` value combinations remain when only `rows` of a table's `tuples` rows pass the
/// restrictions.
fn distinct_after_restrictions(mut distinct: f64, estimates: &[f64], tuples: f64, rows: f64) -> f64 {
    if tuples <= 0.0 {
        return distinct;
    }
    let ceiling = estimates.iter().copied().fold(tuples * 0.1, f64::max);
    distinct = distinct.min(ceiling).min(tuples);
    if distinct > 0.0 && rows < tuples {
        distinct *= 1.0 - ((tuples - rows) / tuples).powf(tuples / distinct);
    }
    clamp_rows(distinct)
}

/// Gathers the aggregate calls and GROUPING()s of this level, each once.
pub(crate) fn collect_aggregates_and_groupings(
    expr: &Expr,
    calls: &mut Vec<Aggregate>,
    groupings: &mut Vec<Vec<usize>>,
) {
    visit::visit(expr, 0, &mut |node, depth| match node {
        Expr::Aggregate(aggregate) if aggregate.levels_up == depth => {
            let mut own = (**aggregate).clone();
            own.levels_up = 0;
            if !calls.iter().any(|known| crate::equal::aggregates_equal(known, &own)) {
                calls.push(own);
            }
            false
        }
        Expr::Grouping { keys, levels_up } if *levels_up == depth => {
            if !groupings.contains(keys) {
                groupings.push(keys.clone());
            }
            false
        }
        _ => true,
    });
}
