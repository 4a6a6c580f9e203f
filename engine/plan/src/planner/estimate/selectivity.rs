//! Selectivities: the fraction of rows that satisfy a condition.
//!
//! This follows PostgreSQL's clausesel.c and selfuncs.c, and uses their default constants where there are no
//! statistics.

use crate::builder::Builder;
use crate::metadata::ColumnStats;
use crate::planner::conditions::clause::{Clause, as_binary_operator};
use crate::planner::conditions::equivalence::strip_relabel;
use crate::planner::level::{BaseRelKind, LevelPlanner};
use crate::planner::path::{self, Path, PathKind};
use crate::range::RangeKind;
use redoubt_analyze::query::*;
use redoubt_catalog::RelKind;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Oid, compare, types};
use std::cmp::Ordering;
use std::rc::Rc;
use std::sync::Arc;

const DEFAULT_EQ_SEL: f64 = 0.005;
const DEFAULT_INEQ_SEL: f64 = 1.0 / 3.0;
const DEFAULT_RANGE_INEQ_SEL: f64 = 0.005;
const DEFAULT_MATCH_SEL: f64 = 0.005;
const DEFAULT_UNK_SEL: f64 = 0.005;
const DEFAULT_NUM_DISTINCT: f64 = 200.0;
/// The maximum number of elements of an IN list or array that are looked up in the statistics.
const MAX_SAMPLED_LIST_ELEMENTS: usize = 100;

/// The default selectivity of a range operator, by the name of its function.
fn default_range_op_selectivity(function: &str) -> f64 {
    if function.contains("_contain") {
        0.005
    } else if function.contains("_overlaps") || function.contains("_adjacent") {
        0.01
    } else {
        DEFAULT_INEQ_SEL
    }
}

/// A column of a base table with its statistics.
pub(crate) struct ColumnStatData {
    pub stats: Option<Arc<ColumnStats>>,
    /// The number of rows of the column's relation.
    pub tuples: f64,
    /// Whether this column alone is a unique key.
    pub is_unique: bool,
    pub type_oid: Oid,
    pub is_bool: bool,
}

impl LevelPlanner<'_, '_> {
    /// The selectivity of a list of conjuncts. Lower and upper bounds on the same column are estimated together as a
    /// range.
    pub(crate) fn clauses_selectivity(&self, clauses: &[Rc<Clause>]) -> PgResult<f64> {
        // Join conditions bound no range, and statistics objects do not cover them.
        if clauses.iter().all(|clause| clause.equality.is_some() && clause.relids.len() > 1) {
            return clauses.iter().map(|clause| self.clause_selectivity(clause)).product();
        }
        match self.extended_selectivity(clauses)? {
            Some(share) => Ok(share),
            None => self.independent_selectivity(
                clauses.iter().map(|clause| (&clause.expr, self.clause_selectivity(clause))),
            ),
        }
    }

    /// The selectivity of a list of conjuncts, computed from their individual selectivities.
    pub(crate) fn independent_selectivity<'e>(
        &self,
        conjuncts: impl Iterator<Item = (&'e Expr, PgResult<f64>)>,
    ) -> PgResult<f64> {
        let mut product = 1.0;
        let mut ranges: Vec<(Expr, Option<f64>, Option<f64>)> = Vec::new();
        for (expr, selectivity) in conjuncts {
            let selectivity = selectivity?;
            match self.as_range_bound(expr)? {
                Some((column, lower)) => {
                    let slot = match ranges
                        .iter_mut()
                        .find(|(known, _, _)| crate::equal::exprs_equal(known, &column))
                    {
                        Some(slot) => slot,
                        None => {
                            ranges.push((column, None, None));
                            ranges.last_mut().expect("just pushed")
                        }
                    };
                    let end = if lower { &mut slot.1 } else { &mut slot.2 };
                    *end = Some(end.map_or(selectivity, |known: f64| known.min(selectivity)));
                }
                None => product *= selectivity,
            }
        }
        for (column, lower, upper) in ranges {
            product *= match (lower, upper) {
                (Some(lower), Some(upper)) => self.range_selectivity(&column, lower, upper)?,
                (Some(one), None) | (None, Some(one)) => one,
                (None, None) => 1.0,
            };
        }
        Ok(product.clamp(0.0, 1.0))
    }

    fn range_selectivity(&self, column: &Expr, lower: f64, upper: f64) -> PgResult<f64> {
        if lower == DEFAULT_INEQ_SEL || upper == DEFAULT_INEQ_SEL {
            return Ok(DEFAULT_RANGE_INEQ_SEL);
        }
        let nulls =
            self.column_stat_data(column)?.and_then(|facts| facts.stats).map_or(0.0, |s| s.null_fraction);
        let between = lower + upper - 1.0 + nulls;
        Ok(if between <= 0.0 {
            if between < -0.01 { DEFAULT_RANGE_INEQ_SEL } else { 1.0e-10 }
        } else {
            between
        })
    }

    /// If the expression bounds a column by a constant, returns the column and whether it is a lower bound.
    fn as_range_bound(&self, expr: &Expr) -> PgResult<Option<(Expr, bool)>> {
        let Some((call, operator)) = as_binary_operator(expr) else { return Ok(None) };
        let Some(facts) = self.builder.ctx.catalog.operator(operator)? else { return Ok(None) };
        let greater = match facts.restrict_estimator.as_deref() {
            Some("scalarltsel" | "scalarlesel") => false,
            Some("scalargtsel" | "scalargesel") => true,
            _ => return Ok(None),
        };
        let (left, right) = (&call.args[0], &call.args[1]);
        let left_local = !self.local_relids(left).is_empty();
        let right_local = !self.local_relids(right).is_empty();
        Ok(match (left_local, right_local) {
            (true, false) => Some((strip_relabel(left).clone(), greater)),
            (false, true) => Some((strip_relabel(right).clone(), !greater)),
            _ => None,
        })
    }

    /// The selectivity of one clause, which is cached in the clause.
    pub(crate) fn clause_selectivity(&self, clause: &Clause) -> PgResult<f64> {
        let known = clause.selectivity.get();
        if known >= 0.0 {
            return Ok(known);
        }
        let selectivity = if clause.is_pseudoconstant {
            pseudoconstant_selectivity(&clause.expr)
        } else {
            self.selectivity(&clause.expr)?
        };
        clause.selectivity.set(selectivity);
        Ok(selectivity)
    }

    /// The selectivity of a condition.
    pub(crate) fn selectivity(&self, expr: &Expr) -> PgResult<f64> {
        redoubt_functions::interrupts::check_periodically()?;
        if let Some(share) = self.extension_selectivity(expr)? {
            return Ok(share);
        }
        let result = match expr {
            Expr::Const { value: Datum::Bool(true), .. } => 1.0,
            Expr::Const { .. } => 0.0,
            Expr::And(args) => {
                self.independent_selectivity(args.iter().map(|arg| (arg, self.selectivity(arg))))?
            }
            Expr::Or(args) => {
                let mut sum: f64 = 0.0;
                for arg in args {
                    let one = self.selectivity(arg)?;
                    sum = sum + one - sum * one;
                }
                sum
            }
            Expr::Not(arg) => 1.0 - self.selectivity(arg)?,
            Expr::Var(_) => match self.column_stat_data(expr)? {
                Some(facts) => equal_selectivity(&facts, Some(&Datum::Bool(true))),
                None => 0.5,
            },
            Expr::IsNull { arg, negated, .. } => {
                let nulls = match self.column_stat_data(arg)?.and_then(|facts| facts.stats) {
                    Some(stats) => stats.null_fraction,
                    None => DEFAULT_UNK_SEL,
                };
                if *negated { 1.0 - nulls } else { nulls }
            }
            Expr::BooleanTest { arg, value, negated } => {
                self.boolean_test_selectivity(arg, *value, *negated)?
            }
            Expr::ScalarArrayOp { call, any } => self.array_selectivity(call, *any)?,
            Expr::Distinct { equality, negated } => {
                let equal = self.operator_selectivity(equality, "eqsel")?;
                if *negated { equal } else { 1.0 - equal }
            }
            Expr::Call(call) => match &call.form {
                CallForm::Operator { oid, .. } if call.args.len() == 2 => {
                    self.call_selectivity(call, *oid)?
                }
                _ => 1.0 / 3.0,
            },
            Expr::Relabel { arg, .. } => self.selectivity(arg)?,
            Expr::RowCompare { calls, .. } => self.selectivity(&Expr::Call(calls[0].clone().into()))?,
            _ => 0.5,
        };
        Ok(result.clamp(0.0, 1.0))
    }

    fn boolean_test_selectivity(&self, arg: &Expr, value: Option<bool>, negated: bool) -> PgResult<f64> {
        let Some(value) = value else {
            return Ok(if negated { 1.0 - DEFAULT_UNK_SEL } else { DEFAULT_UNK_SEL });
        };
        let truth = self.selectivity(arg)?;
        Ok(if value != negated { truth } else { 1.0 - truth })
    }

    fn call_selectivity(&self, call: &Call, operator: Oid) -> PgResult<f64> {
        let Some(facts) = self.builder.ctx.catalog.operator(operator)? else { return Ok(0.5) };
        let relids = self.local_relids(&Expr::Call(Box::new(call.clone())));
        let estimator = if relids.len() > 1 {
            facts.join_estimator.as_deref()
        } else {
            facts.restrict_estimator.as_deref()
        };
        match estimator {
            Some(name) => self.operator_selectivity(call, name),
            None => Ok(0.5),
        }
    }

    fn operator_selectivity(&self, call: &Call, estimator: &str) -> PgResult<f64> {
        let (left, right) = (&call.args[0], &call.args[1]);
        Ok(match estimator {
            "eqsel" => self.equality_selectivity(call)?,
            "neqsel" => 1.0 - self.equality_selectivity(call)? - self.column_null_fraction(left, right)?,
            "eqjoinsel" => self.join_equality_selectivity(left, right)?,
            "neqjoinsel" => 1.0 - self.join_equality_selectivity(left, right)?,
            "scalarltsel" => self.inequality_selectivity(call, false, false)?,
            "scalarlesel" => self.inequality_selectivity(call, false, true)?,
            "scalargtsel" => self.inequality_selectivity(call, true, false)?,
            "scalargesel" => self.inequality_selectivity(call, true, true)?,
            "scalarltjoinsel" | "scalarlejoinsel" | "scalargtjoinsel" | "scalargejoinsel" => DEFAULT_INEQ_SEL,
            "likesel" | "iclikesel" | "prefixsel" | "regexeqsel" | "icregexeqsel" => {
                self.pattern_selectivity(call, false, DEFAULT_MATCH_SEL)?
            }
            "nlikesel" | "icnlikesel" | "regexnesel" | "icregexnesel" => {
                self.pattern_selectivity(call, true, DEFAULT_MATCH_SEL)?
            }
            "matchingsel" => self.pattern_selectivity(call, false, 0.010)?,
            "tsmatchsel" => self.element_selectivity(call)?.unwrap_or(DEFAULT_MATCH_SEL),
            "arraycontsel" => self.element_selectivity(call)?.unwrap_or(0.001),
            "tsmatchjoinsel" | "likejoinsel" | "regexeqjoinsel" => DEFAULT_MATCH_SEL,
            "contsel" | "contjoinsel" | "arraycontjoinsel" => 0.001,
            "rangesel" | "multirangesel" => {
                self.builder.ctx.catalog.proc(call.proc_oid)?.map_or(DEFAULT_INEQ_SEL, |proc| {
                    default_range_op_selectivity(proc.native_function_name())
                })
            }
            "areasel" | "areajoinsel" => 0.005,
            "positionsel" | "positionjoinsel" => 0.1,
            "networksel" | "matchingjoinsel" => 0.010,
            _ => 0.5,
        })
    }

    fn column_null_fraction(&self, left: &Expr, right: &Expr) -> PgResult<f64> {
        let column = if self.local_relids(left).is_empty() { right } else { left };
        Ok(self
            .column_stat_data(column)?
            .and_then(|facts| facts.stats)
            .map_or(0.0, |stats| stats.null_fraction))
    }

    fn equality_selectivity(&self, call: &Call) -> PgResult<f64> {
        let (side, value) = self.column_arg_index_and_other_value(call)?;
        let facts = self.column_stat_data(&call.args[side])?;
        Ok(facts.map_or(DEFAULT_EQ_SEL, |facts| equal_selectivity(&facts, value.as_ref())))
    }

    fn inequality_selectivity(&self, call: &Call, greater: bool, or_equal: bool) -> PgResult<f64> {
        let (side, Some(ref value)) = self.column_arg_index_and_other_value(call)? else {
            return Ok(DEFAULT_INEQ_SEL);
        };
        let (column, greater) = (&call.args[side], greater == (side == 0));
        let Some(facts) = self.column_stat_data(column)? else { return Ok(DEFAULT_INEQ_SEL) };
        if let (Expr::Var(var @ Var { attno: -1, .. }), Datum::Tid(place)) = (column, value) {
            let below = ((f64::from(place.block) + 0.5) / self.base_rels[&var.rt].pages.max(1.0)).min(1.0);
            return Ok(if greater { 1.0 - below } else { below });
        }
        let Some(stats) = &facts.stats else { return Ok(DEFAULT_INEQ_SEL) };
        Ok(histogram_selectivity(stats, &facts, value, greater, or_equal))
    }

    fn array_selectivity(&self, call: &Call, any: bool) -> PgResult<f64> {
        let operator = match call.form {
            CallForm::Operator { oid, .. } => self.builder.ctx.catalog.operator(oid)?,
            _ => None,
        };
        let estimator = operator.and_then(|facts| facts.restrict_estimator.clone());
        let estimator = estimator.as_deref().unwrap_or_default();
        if matches!((any, estimator), (true, "eqsel") | (false, "neqsel"))
            && let Some(share) = self.membership_selectivity(call, any)?
        {
            return Ok(share);
        }
        let mut call = call.clone();
        if let Some(value) = self.builder.evaluate_for_estimate(&call.args[1])? {
            call.args[1] = Expr::Const { value, ty: call.args[1].ty() };
        }
        let (call, elements) = (&call, super::cost::estimate_array_length(&call.args[1]));
        let mut shares = Vec::new();
        match crate::planner::inspect::expand_array_comparison(call) {
            Some(calls) => {
                let step = calls.len().div_ceil(MAX_SAMPLED_LIST_ELEMENTS).max(1);
                for call in calls.step_by(step) {
                    let is_null = matches!(call.args[1], Expr::Const { value: Datum::Null, .. });
                    shares.push(if is_null { 0.0 } else { self.operator_selectivity(&call, estimator)? });
                }
            }
            None => shares.push(self.operator_selectivity(call, estimator)?),
        }
        let one = shares.iter().sum::<f64>() / shares.len().max(1) as f64;
        let weight = elements / shares.len().max(1) as f64;
        Ok(match (any, estimator) {
            // Equalities with different values exclude each other.
            (true, "eqsel") if one * elements <= 1.001 => one * elements,
            (false, "neqsel") if (1.0 - one) * elements <= 1.001 => 1.0 - (1.0 - one) * elements,
            (true, _) => 1.0 - shares.iter().map(|share| (1.0 - share).powf(weight)).product::<f64>(),
            (false, _) => shares.iter().map(|share| share.powf(weight)).product(),
        })
    }

    fn join_equality_selectivity(&self, left: &Expr, right: &Expr) -> PgResult<f64> {
        let (left, right) = (self.distinct_values(left)?, self.distinct_values(right)?);
        let nulls =
            |facts: &Option<Arc<ColumnStats>>| facts.as_ref().map_or(0.0, |stats| stats.null_fraction);
        let selectivity = (1.0 - nulls(&left.1)) * (1.0 - nulls(&right.1));
        Ok(selectivity / left.0.max(right.0))
    }

    /// The number of distinct values of an expression (`get_variable_numdistinct`).
    pub(crate) fn distinct_values(&self, expr: &Expr) -> PgResult<(f64, Option<Arc<ColumnStats>>)> {
        let Some(facts) = self.column_stat_data(expr)? else { return Ok((DEFAULT_NUM_DISTINCT, None)) };
        Ok((distinct_count(&facts), facts.stats))
    }

    /// Returns the statistics of an expression that is a plain column of this query level.
    pub(crate) fn column_stat_data(&self, expr: &Expr) -> PgResult<Option<ColumnStatData>> {
        let expr = if let Expr::Placeholder { value, .. } = expr { value } else { expr };
        let Expr::Var(var) = strip_casts(expr) else { return self.expression_stat_data(expr) };
        let Some(base) = self.base_rels.get(&var.rt) else { return Ok(None) };
        let is_bool = var.type_oid == types::BOOL;
        let mut facts = ColumnStatData {
            stats: None,
            tuples: base.tuples,
            is_unique: false,
            type_oid: var.type_oid,
            is_bool,
        };
        match &base.kind {
            BaseRelKind::InheritanceTree { .. } => {
                facts.stats = column_statistics(self.builder, var.rt, var.attno, true)?
            }
            BaseRelKind::Subquery(planned) => {
                facts.is_unique = base.unique_column == Some(var.attno);
                let target = usize::try_from(var.attno - 1).ok().and_then(|at| planned.level.targets.get(at));
                if let Some(Expr::Var(inner)) = target.map(|target| strip_relabel(&target.expr)) {
                    facts.stats = column_statistics(self.builder, inner.rt, inner.attno, false)?;
                }
                if let (None, Some(path)) = (&facts.stats, path::cheapest_total(&planned.paths)) {
                    facts.stats = union_statistics(self.builder, path, var.attno)?;
                }
            }
            _ => {}
        }
        if let BaseRelKind::Table { .. } = base.kind {
            if var.attno > 0 {
                facts.stats = column_statistics(self.builder, var.rt, var.attno, false)?;
                facts.is_unique = base.indexes.iter().any(|index| {
                    index.unique
                        && index.key_column_count == 1
                        && index.columns[0].attno == var.attno
                        && index.predicate.is_none()
                });
            } else if var.attno == -1 {
                facts.is_unique = true;
            }
        }
        Ok(Some(facts))
    }
}

/// Returns the statistics of a table's column. If `of_tree` is true, they cover the table's whole inheritance tree.
pub(crate) fn column_statistics(
    builder: &Builder<'_>,
    range: usize,
    attno: i16,
    of_tree: bool,
) -> PgResult<Option<Arc<ColumnStats>>> {
    let RangeKind::Relation { relid, .. } = builder.ranges[range].kind else { return Ok(None) };
    if let Some(known) = builder.statistics.borrow().get(&(range, attno)) {
        return Ok(known.clone());
    }
    let catalog = builder.ctx.catalog;
    let found =
        if of_tree { catalog.inherited_stats(relid, attno)? } else { catalog.column_stats(relid, attno)? };
    builder.statistics.borrow_mut().insert((range, attno), found.clone());
    Ok(found)
}

/// Returns statistics for a column of UNION ALL. The number of duplicates is estimated from the largest branch. The
/// actual values are treated as unknown.
fn union_statistics(builder: &Builder<'_>, union: &Path, attno: i16) -> PgResult<Option<Arc<ColumnStats>>> {
    let PathKind::Append { children, .. } = &union.kind else { return Ok(None) };
    let largest = children.iter().max_by(|a, b| a.rows.total_cmp(&b.rows));
    let Some(PathKind::SetOpLeaf { level, input, .. }) = largest.map(|branch| &branch.kind) else {
        return Ok(None);
    };
    let target = usize::try_from(attno - 1).ok().and_then(|at| level.targets.get(at));
    let Some(Expr::Var(column)) = target.map(|target| strip_casts(&target.expr)) else { return Ok(None) };
    let stats = match (&builder.ranges[column.rt].kind, &input.kind) {
        (RangeKind::Relation { relid, relkind: RelKind::PartitionedTable, .. }, _) => {
            builder.ctx.catalog.inherited_stats(*relid, column.attno)?
        }
        (RangeKind::Relation { .. }, _) if column.attno > 0 => {
            column_statistics(builder, column.rt, column.attno, false)?
        }
        (_, PathKind::Subquery { rt_index, input: sub, .. }) if *rt_index == column.rt => {
            union_statistics(builder, sub, column.attno)?
        }
        _ => None,
    };
    Ok(stats.map(|stats| {
        Arc::new(ColumnStats {
            null_fraction: stats.null_fraction,
            n_distinct: stats.n_distinct,
            ..ColumnStats::default()
        })
    }))
}

fn pseudoconstant_selectivity(expr: &Expr) -> f64 {
    match crate::planner::inspect::constant_bool(expr) {
        Some(Some(true)) => 1.0,
        Some(_) => 0.0,
        // Either all rows pass or none do. Estimate as if all did.
        None => 1.0,
    }
}

fn distinct_count(facts: &ColumnStatData) -> f64 {
    if facts.is_unique {
        return facts.tuples.max(1.0);
    }
    match &facts.stats {
        Some(stats) if stats.n_distinct > 0.0 => stats.n_distinct,
        Some(stats) if stats.n_distinct < 0.0 => {
            (-stats.n_distinct * facts.tuples).round_ties_even().max(1.0)
        }
        _ if facts.is_bool => 2.0,
        _ => facts.tuples.clamp(1.0, DEFAULT_NUM_DISTINCT),
    }
}

/// The selectivity of `column = value`, where the value may be unknown.
fn equal_selectivity(facts: &ColumnStatData, value: Option<&Datum>) -> f64 {
    if matches!(value, Some(Datum::Null)) {
        return 0.0;
    }
    if facts.is_unique && facts.tuples >= 1.0 {
        return 1.0 / facts.tuples;
    }
    let Some(stats) = &facts.stats else { return 1.0 / distinct_count(facts) };
    let common_share: f64 = stats.most_common_values.iter().map(|(_, share)| share).sum();
    let distinct = distinct_count(facts);
    let Some(value) = value else {
        let even = (1.0 - stats.null_fraction) / distinct.max(1.0);
        let most = stats.most_common_values.first().map_or(1.0, |(_, share)| *share);
        return even.min(most);
    };

    if let Some((_, share)) = stats
        .most_common_values
        .iter()
        .find(|(common, _)| compare_with_constant(facts, common, value).is_some_and(Ordering::is_eq))
    {
        return *share;
    }
    let others = distinct - stats.most_common_values.len() as f64;
    let rest = (1.0 - common_share - stats.null_fraction).clamp(0.0, 1.0);
    let even = if others > 1.0 { rest / others } else { rest };
    stats.most_common_values.last().map_or(even, |(_, share)| even.min(*share))
}

/// The selectivity of `column < value` (or `>`), from the most common values and the histogram.
fn histogram_selectivity(
    stats: &ColumnStats,
    facts: &ColumnStatData,
    value: &Datum,
    greater: bool,
    or_equal: bool,
) -> f64 {
    let same_kind = |other: &Datum| compare_with_constant(facts, other, value).is_some();
    if value.is_null()
        || !stats
            .histogram
            .iter()
            .chain(stats.most_common_values.iter().map(|(v, _)| v))
            .take(1)
            .all(same_kind)
    {
        return DEFAULT_INEQ_SEL;
    }
    let below = |other: &Datum| {
        compare_with_constant(facts, other, value)
            .is_some_and(|order| order.is_lt() || order.is_eq() && greater != or_equal)
    };
    let common_share: f64 = stats.most_common_values.iter().map(|(_, share)| share).sum();
    let common_passing: f64 = stats
        .most_common_values
        .iter()
        .filter(|(other, _)| if greater { !below(other) } else { below(other) })
        .map(|(_, share)| share)
        .sum();
    let bounds = &stats.histogram;
    let histogram = if bounds.len() >= 2 {
        let position = bounds.partition_point(below);
        let share = if position == 0 {
            0.0
        } else if position >= bounds.len() {
            1.0
        } else {
            let within = interpolate(&bounds[position - 1], value, &bounds[position]);
            (position as f64 - 1.0 + within) / (bounds.len() as f64 - 1.0)
        };
        let share = if greater { 1.0 - share } else { share };
        share.clamp(0.0001, 0.9999)
    } else if stats.most_common_values.is_empty() {
        return DEFAULT_INEQ_SEL;
    } else {
        0.5
    };
    let rest = (1.0 - stats.null_fraction - common_share).max(0.0);
    (rest * histogram + common_passing).clamp(0.0, 1.0)
}

/// Returns the relative position of a value between two bounds, from 0 to 1.
fn interpolate(low: &Datum, value: &Datum, high: &Datum) -> f64 {
    match (datum_as_f64(low), datum_as_f64(value), datum_as_f64(high)) {
        (Some(low), Some(value), Some(high)) if high > low => ((value - low) / (high - low)).clamp(0.0, 1.0),
        _ => 0.5,
    }
}

fn datum_as_f64(value: &Datum) -> Option<f64> {
    const MICROSECONDS_PER_DAY: f64 = 86_400e6;
    Some(match value {
        Datum::Int2(v) => f64::from(*v),
        Datum::Int4(v) => f64::from(*v),
        Datum::Int8(v) => *v as f64,
        Datum::Float4(v) => f64::from(*v),
        Datum::Float8(v) => *v,
        Datum::Oid(v) => f64::from(*v),
        Datum::Date(v) => f64::from(*v) * MICROSECONDS_PER_DAY,
        Datum::Numeric(v) => v.to_string().parse().ok()?,
        Datum::Time(v) | Datum::Timestamp(v) | Datum::TimestampTz(v) => *v as f64,
        _ => return None,
    })
}

/// Compares a value from the statistics with a constant, which may be of a related type.
fn compare_with_constant(facts: &ColumnStatData, known: &Datum, value: &Datum) -> Option<Ordering> {
    match (known, value) {
        (Datum::Array(a), Datum::Array(b)) if a.elem_type != b.elem_type => None,
        (Datum::Record(a), Datum::Record(b)) if a.type_oid != b.type_oid => None,
        _ if std::mem::discriminant(known) == std::mem::discriminant(value) => {
            Some(compare::cmp(facts.type_oid, known, value))
        }
        _ => datum_as_f64(known)?.partial_cmp(&datum_as_f64(value)?),
    }
}

/// Strips the implicit casts of built-in types from a column. They keep distinct values distinct, so the column's
/// statistics still apply.
fn strip_casts(expr: &Expr) -> &Expr {
    match expr {
        Expr::Relabel { arg, .. } | Expr::Collate { arg, .. } => strip_casts(arg),
        Expr::Call(call) if call.form == CallForm::ImplicitCast && call.function.is_some() => {
            strip_casts(&call.args[0])
        }
        _ => expr,
    }
}
