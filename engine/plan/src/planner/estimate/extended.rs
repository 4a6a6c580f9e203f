//! Estimates for expressions and for correlated columns, from extended statistics objects.

use super::selectivity::ColumnStatData;
use crate::builder::Builder;
use crate::equal::exprs_equal;
use crate::extended_stats::ExtendedStats;
use crate::planner::conditions::clause::Clause;
use crate::planner::conditions::equivalence::strip_relabel;
use crate::planner::inspect;
use crate::planner::level::{BaseRelKind, LevelPlanner};
use crate::planner::prep::expand::expand_sql_calls_over_row;
use crate::range::RangeKind;
use redoubt_analyze::query::{CallForm, Expr, Var};
use redoubt_analyze::visit;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, types};
use std::cmp::Reverse;
use std::rc::Rc;

/// A set of the keys of a statistics object, with one bit per key.
type StatsKeyMask = u8;

impl LevelPlanner<'_, '_> {
    /// Returns the selectivity of conjuncts, if they all refer to one table that has extended statistics.
    pub(crate) fn extended_selectivity(&self, clauses: &[Rc<Clause>]) -> PgResult<Option<f64>> {
        let Some(first) =
            clauses.first().filter(|first| clauses.len() > 1 || matches!(first.expr, Expr::Or(_)))
        else {
            return Ok(None);
        };
        let is_one_table = first.relids.len() == 1
            && clauses.iter().all(|clause| clause.relids == first.relids && !clause.is_pseudoconstant);
        let Some(range) = first.relids.iter().next().filter(|_| is_one_table) else { return Ok(None) };
        let objects = self.extended_stats(range)?;
        if objects.is_empty() {
            return Ok(None);
        }
        for clause in clauses {
            if !self.builder.is_leakproof(&clause.expr) && self.are_stats_hidden(&clause.expr)? {
                return Ok(None);
            }
        }
        self.combined_selectivity(&objects, clauses.iter().map(|clause| &clause.expr).collect(), true)
            .map(Some)
    }

    /// Returns the statistics of an expression that is a key of a statistics object or of a non-partial index.
    pub(crate) fn expression_stat_data(&self, expr: &Expr) -> PgResult<Option<ColumnStatData>> {
        let Some(base) = self.local_relids(expr).iter().next().and_then(|range| self.base_rels.get(&range))
        else {
            return Ok(None);
        };
        let mut stats = self
            .extended_stats(base.rt_index)?
            .iter()
            .find_map(|object| object.expression_stats[key_index(object, expr)?].clone());
        for index in base.indexes.iter().filter(|index| index.predicate.is_none() && !index.is_hypothetical) {
            for (attno, column) in (1..).zip(&index.columns) {
                let Some(mut key) = column.expr.clone().filter(|_| stats.is_none()) else { continue };
                inspect::replace_vars(&mut key, &mut |var| {
                    Some(Expr::Var(Var { rt: base.rt_index, ..*var }))
                });
                if exprs_equal(strip_relabel(&key), strip_relabel(expr)) {
                    stats = self.builder.ctx.catalog.column_stats(index.oid, attno)?;
                }
            }
        }
        let type_oid = expr.ty().type_oid;
        Ok(stats.is_some().then_some(ColumnStatData {
            stats,
            tuples: base.tuples,
            is_unique: false,
            type_oid,
            is_bool: type_oid == types::BOOL,
        }))
    }

    /// Adds to `keys` the expressions whose statistics estimate the number of groups for `expr`. These are `expr`
    /// itself if it has statistics, and otherwise its columns.
    pub(crate) fn add_group_keys(&self, expr: &Expr, keys: &mut Vec<(usize, Expr)>) -> PgResult<()> {
        let is_known = !matches!(expr, Expr::Var(_)) && self.expression_stat_data(expr)?.is_some();
        inspect::for_each_var(expr, &mut |var| {
            let key = if is_known { expr.clone() } else { Expr::Var(*var) };
            if !keys.iter().any(|(_, known)| exprs_equal(known, &key)) {
                keys.push((var.rt, key));
            }
        });
        Ok(())
    }

    /// Returns the numbers of distinct values of some grouping keys of one table. Keys that one statistics object
    /// covers together yield a single number. The largest covered key sets are used first. Among sets of equal size,
    /// those with more expressions come first.
    pub(crate) fn estimate_distinct_counts(&self, range: usize, mut keys: Vec<&Expr>) -> PgResult<Vec<f64>> {
        let mut counts = Vec::new();
        while keys.len() > 1 {
            let objects = self.extended_stats(range)?;
            let sets = objects.iter().flat_map(|object| {
                object.distinct_counts.iter().map(move |(set, count)| (object, set, count))
            });
            let widest = sets
                .filter(|(object, set, _)| {
                    set.iter().all(|at| keys.iter().any(|key| key_index(object, key) == Some(*at)))
                })
                .min_by_key(|(object, set, _)| {
                    let columns = set.iter().filter(|at| matches!(object.keys[**at], Expr::Var(_)));
                    (Reverse(set.len()), columns.count())
                });
            let Some((object, set, count)) = widest else { break };
            keys.retain(|key| key_index(object, key).is_none_or(|at| !set.contains(&at)));
            counts.push(*count);
        }
        for key in keys {
            counts.push(self.distinct_values(key)?.0);
        }
        Ok(counts)
    }

    /// Returns the fraction of rows that satisfy all the conditions or, if `all` is false, any of them.
    fn combined_selectivity(
        &self,
        objects: &[ExtendedStats],
        mut open: Vec<&Expr>,
        all: bool,
    ) -> PgResult<f64> {
        if let [Expr::Or(parts)] = open[..] {
            return self.combined_selectivity(objects, parts.iter().collect(), false);
        }
        let mut shares = Vec::new();
        while let Some(object) = best_mcv_object(objects, &open) {
            let covered: Vec<&Expr> =
                open.extract_if(.., |expr| stats_keys_in_condition(object, expr).is_some()).collect();
            shares.push(if all {
                self.mcv_and_selectivity(object, &covered)?
            } else {
                self.mcv_or_selectivity(object, &covered)?
            });
        }
        if all {
            shares.push(self.functional_dependency_selectivity(objects, &mut open)?);
        }
        let rest = open.into_iter().map(|expr| match expr {
            Expr::And(parts) | Expr::Or(parts) => (
                expr,
                self.combined_selectivity(objects, parts.iter().collect(), matches!(expr, Expr::And(_))),
            ),
            _ => (expr, self.selectivity(expr)),
        });
        if all {
            return Ok(self.independent_selectivity(rest)? * shares.iter().product::<f64>());
        }
        or_selectivity(rest.map(|(_, share)| share).chain(shares.into_iter().map(Ok)))
    }

    fn mcv_and_selectivity(&self, object: &ExtendedStats, conditions: &[&Expr]) -> PgResult<f64> {
        let independent =
            self.independent_selectivity(conditions.iter().map(|expr| (*expr, self.selectivity(expr))))?;
        Ok(adjust_with_mcv(object, independent, &mcv_matches(self.builder, object, conditions)?))
    }

    /// Estimates the selectivity of an OR from the multi-column MCV list. Each arm adds its matching rows, minus those
    /// that an earlier arm matched.
    fn mcv_or_selectivity(&self, object: &ExtendedStats, conditions: &[&Expr]) -> PgResult<f64> {
        let (mut share, mut independent) = (0.0_f64, 0.0_f64);
        let mut counted = vec![false; object.most_common_items.len()];
        for &condition in conditions {
            let (alone, matches) =
                (self.selectivity(condition)?, mcv_matches(self.builder, object, &[condition])?);
            // An estimate for a single key does not assume independence, so it needs no correction.
            let is_of_one_key =
                stats_keys_in_condition(object, condition).is_some_and(StatsKeyMask::is_power_of_two);
            let own = if is_of_one_key { alone } else { adjust_with_mcv(object, alone, &matches) };
            let twice = Vec::from_iter(matches.iter().zip(&counted).map(|(now, before)| *now && *before));
            share = (share + own - adjust_with_mcv(object, independent * alone, &twice)).clamp(0.0, 1.0);
            independent += (1.0 - independent) * alone;
            counted.iter_mut().zip(matches).for_each(|(before, now)| *before |= now);
        }
        Ok(share)
    }

    /// Estimates the selectivity of equality conditions from functional dependencies. `open` lists the conditions not
    /// yet estimated, and the equalities are removed from it.
    fn functional_dependency_selectivity(
        &self,
        objects: &[ExtendedStats],
        open: &mut Vec<&Expr>,
    ) -> PgResult<f64> {
        let mut fixed: Vec<(&Expr, f64)> = Vec::new();
        for expr in std::mem::take(open) {
            let Some(key) = equated_expr(expr) else {
                open.push(expr);
                continue;
            };
            match fixed.iter_mut().find(|(known, _)| exprs_equal(known, key)) {
                Some((_, share)) => *share *= self.selectivity(expr)?,
                None => fixed.push((key, self.selectivity(expr)?)),
            }
        }
        let mut usable: Vec<(Vec<usize>, f64)> = Vec::new();
        for object in objects {
            let places: Vec<_> = object
                .keys
                .iter()
                .map(|key| fixed.iter().position(|(known, _)| exprs_equal(known, strip_relabel(key))))
                .collect();
            usable.extend(object.dependencies.iter().filter_map(|(set, degree)| {
                Some((set.iter().map(|at| places[*at]).collect::<Option<_>>()?, *degree))
            }));
        }
        // Apply the widest and strongest dependencies first. To avoid cycles, a key that is already implied cannot
        // imply another.
        usable.sort_by(|a, b| b.0.len().cmp(&a.0.len()).then(b.1.total_cmp(&a.1)));
        let mut explained = Vec::new();
        usable.retain(|(set, _)| {
            let applies = set.iter().all(|at| !explained.contains(at));
            explained.extend(set.last().copied().filter(|_| applies));
            applies
        });
        for (set, degree) in usable.iter().rev() {
            let Some((implied, others)) = set.split_last() else { continue };
            let given: f64 = others.iter().map(|at| fixed[*at].1).product();
            let share = &mut fixed[*implied].1;
            *share = degree * (*share / given).min(1.0) + (1.0 - degree) * *share;
        }
        Ok(fixed.iter().map(|(_, share)| share).product())
    }

    fn extended_stats(&self, range: usize) -> PgResult<Rc<[ExtendedStats]>> {
        if let Some(known) = self.builder.extended_stats.borrow().get(&range) {
            return Ok(known.clone());
        }
        let mut objects =
            match self.base_rels.get(&range).map(|base| (&base.kind, &self.builder.ranges[range].kind)) {
                Some((
                    kind @ (BaseRelKind::Table { .. } | BaseRelKind::InheritanceTree { .. }),
                    RangeKind::Relation { relid, .. },
                )) if !redoubt_catalog::is_system_relation(*relid) => self
                    .builder
                    .ctx
                    .catalog
                    .extended_stats(*relid, matches!(kind, BaseRelKind::InheritanceTree { .. }))?,
                _ => return Ok(Rc::default()),
            };
        for key in objects.iter_mut().flat_map(|object| &mut object.keys) {
            inspect::replace_vars(key, &mut |var| Some(Expr::Var(Var { rt: range, ..*var })));
            expand_sql_calls_over_row(key, self.builder.ctx)?;
            self.builder.fold(key)?;
        }
        Ok(self.builder.extended_stats.borrow_mut().entry(range).or_insert(objects.into()).clone())
    }
}

/// Returns, for each combination of values in a multi-column MCV list, whether it satisfies all conditions.
fn mcv_matches(builder: &Builder<'_>, object: &ExtendedStats, conditions: &[&Expr]) -> PgResult<Vec<bool>> {
    let mut matches = Vec::with_capacity(object.most_common_items.len());
    for item in &object.most_common_items {
        builder.ctx.env.check_interrupts()?;
        let holds = |expr: &&Expr| condition_holds_for_mcv_item(builder, object, &item.values, expr);
        matches.push(redoubt_functions::interrupts::all_interruptibly(conditions, holds)?);
    }
    Ok(matches)
}

/// Whether a condition is true for one combination of values from an MCV list. Only built-in code runs, and its
/// errors are suppressed, because the user may not be allowed to see the values.
fn condition_holds_for_mcv_item(
    builder: &Builder<'_>,
    object: &ExtendedStats,
    values: &[Datum],
    condition: &Expr,
) -> PgResult<bool> {
    let mut condition = condition.clone();
    visit::rewrite(&mut condition, 0, &mut |node, _| {
        let Some(at) = key_index(object, node) else { return true };
        *node = Expr::Const { value: values[at].clone(), ty: node.ty() };
        false
    });
    let folded = redoubt_error::propagate_transient_error(builder.fold(&mut condition))?;
    Ok(folded.is_ok() && inspect::constant_bool(&condition) == Some(Some(true)))
}

/// Corrects an estimate that assumes independent keys, using the actual frequencies of the matching most common
/// combinations.
fn adjust_with_mcv(object: &ExtendedStats, independent: f64, matches: &[bool]) -> f64 {
    let (mut listed, mut others) = (0.0_f64, independent);
    for (item, _) in object.most_common_items.iter().zip(matches).filter(|(_, matches)| **matches) {
        listed += item.frequency;
        others -= item.base_frequency;
    }
    let unlisted = 1.0 - object.most_common_items.iter().map(|item| item.frequency).sum::<f64>();
    (others.min(unlisted).max(0.0) + listed).min(1.0)
}

fn or_selectivity(mut shares: impl Iterator<Item = PgResult<f64>>) -> PgResult<f64> {
    shares.try_fold(0.0, |sum, one| one.map(|one| sum + one - sum * one))
}

fn key_index(object: &ExtendedStats, expr: &Expr) -> Option<usize> {
    object.keys.iter().position(|key| exprs_equal(strip_relabel(key), strip_relabel(expr)))
}

/// Chooses the statistics object whose MCV list covers the most keys that the conditions test. It must cover at least
/// two. In a tie, the object with the fewest keys wins.
fn best_mcv_object<'o>(objects: &'o [ExtendedStats], conditions: &[&Expr]) -> Option<&'o ExtendedStats> {
    let tested = |object: &ExtendedStats| {
        conditions
            .iter()
            .filter_map(|expr| stats_keys_in_condition(object, expr))
            .fold(0, |all: StatsKeyMask, keys| all | keys)
            .count_ones()
    };
    objects
        .iter()
        .filter(|object| !object.most_common_items.is_empty() && tested(object) > 1)
        .min_by_key(|object| (Reverse(tested(object)), object.keys.len()))
}

/// Returns the keys of a statistics object that a condition tests. Returns `None` if the condition contains anything
/// but those keys, constants and built-in comparisons.
fn stats_keys_in_condition(object: &ExtendedStats, expr: &Expr) -> Option<StatsKeyMask> {
    if let Some(at) = key_index(object, expr) {
        return Some(1 << at);
    }
    let parts = match expr {
        Expr::Const { .. } => &[],
        Expr::And(parts) | Expr::Or(parts) => &parts[..],
        Expr::Not(arg) | Expr::IsNull { arg, row: false, .. } => std::slice::from_ref(&**arg),
        Expr::Call(call) | Expr::ScalarArrayOp { call, .. }
            if call.function.is_some() && call.properties.is_immutable() =>
        {
            match &call.form {
                CallForm::Operator { symbol, .. }
                    if ["=", "<>", "<", "<=", ">", ">="].contains(&&**symbol) =>
                {
                    &call.args[..]
                }
                _ => return None,
            }
        }
        _ => return None,
    };
    parts.iter().try_fold(0, |keys, part| Some(keys | stats_keys_in_condition(object, part)?))
}

/// Returns the expression that a condition restricts to specific values.
fn equated_expr(condition: &Expr) -> Option<&Expr> {
    let has_column = |expr| visit::any_node(expr, &mut |node, _| matches!(node, Expr::Var(_)));
    match condition {
        Expr::Var(_) => Some(condition),
        Expr::Not(arg) if matches!(**arg, Expr::Var(_)) => Some(arg),
        Expr::Or(parts) => equated_expr(parts.first()?).filter(|key| {
            parts[1..].iter().all(|part| equated_expr(part).is_some_and(|other| exprs_equal(key, other)))
        }),
        Expr::Call(call) | Expr::ScalarArrayOp { call, any: true } => match (&call.args[..], &call.form) {
            ([key, value] | [value, key], CallForm::Operator { symbol, .. })
                if &**symbol == "=" && !has_column(value) =>
            {
                Some(strip_relabel(key))
            }
            _ => None,
        },
        _ => None,
    }
}
