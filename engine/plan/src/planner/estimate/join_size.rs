//! How many rows a join yields (`calc_joinrel_size_estimate`, `compute_semi_anti_join_factors`).

use super::cost::clamp_rows;
use crate::join::JoinType;
use crate::planner::conditions::clause::{Clause, ClauseList};
use crate::planner::conditions::equivalence::strip_relabel;
use crate::planner::level::LevelPlanner;
use crate::planner::relset::RelSet;
use redoubt_analyze::query::{Expr, Var};
use redoubt_error::PgResult;
use std::collections::BTreeSet;
use std::rc::Rc;

/// Estimates of how many outer rows have a match, and how many matches each has. Used for joins that stop at the first
/// match, such as semi and anti joins.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SemiJoinMatchFactors {
    /// The fraction of outer rows that have a match.
    pub matched_outer_fraction: f64,
    /// The average number of matches of an outer row that has at least one.
    pub average_matches: f64,
}

/// What decides the number of a join's rows, apart from the number of its outer rows.
#[derive(Clone, Copy)]
pub(crate) struct JoinSize {
    join: JoinType,
    inner_rows: f64,
    /// The selectivity of the join's own conditions: over the outer rows for a semi or anti join, and otherwise over
    /// all pairs of rows.
    selectivity: f64,
    /// The factor by which `selectivity` is too low for a join to all columns of a unique key.
    underestimate: f64,
    /// The selectivity of the conditions that filter an outer join's result.
    filter_selectivity: f64,
}

impl JoinSize {
    /// Returns the join's rows for this number of outer rows.
    pub(crate) fn rows(&self, outer_rows: f64) -> f64 {
        let matches = outer_rows * self.inner_rows * self.selectivity / self.underestimate;
        let unfiltered = match self.join {
            JoinType::Inner => matches,
            JoinType::Left => matches.max(outer_rows),
            JoinType::Right => matches.max(self.inner_rows),
            JoinType::Full => matches.max(outer_rows).max(self.inner_rows),
            JoinType::Semi => outer_rows * self.selectivity,
            JoinType::Anti => outer_rows * (1.0 - self.selectivity),
        };
        clamp_rows(unfiltered * self.filter_selectivity)
    }
}

impl LevelPlanner<'_, '_> {
    /// Estimates the size of a join, given the rows of its inner input and all clauses that it tests.
    pub(crate) fn join_size(
        &self,
        join: JoinType,
        inner_rows: f64,
        (outer, inner): (&RelSet, &RelSet),
        clauses: &[Rc<Clause>],
    ) -> PgResult<JoinSize> {
        let (own, filter) = own_and_filter_clauses(join, clauses);
        let (selectivity, underestimate) = if matches!(join, JoinType::Semi | JoinType::Anti) {
            (self.semi_selectivity(&own, outer, inner, inner_rows)?, 1.0)
        } else {
            let by_keys = [
                self.matches_per_row_assuming_independence(&own, outer, inner)?,
                self.matches_per_row_assuming_independence(&own, inner, outer)?,
            ];
            let too_few =
                by_keys.into_iter().flatten().reduce(f64::max).filter(|most| 0.0 < *most && *most < 1.0);
            (self.clauses_selectivity(&own)?, too_few.unwrap_or(1.0))
        };
        let filter_selectivity = self.clauses_selectivity(&filter)?;
        Ok(JoinSize { join, inner_rows, selectivity, underestimate, filter_selectivity })
    }

    /// Finds the multi-column unique keys of the tables in `keyed` whose columns are all joined to one table in
    /// `other`. For each key, returns the estimated matches per row if the key's columns were independent. They seldom
    /// are, so one match per row is the better estimate.
    fn matches_per_row_assuming_independence(
        &self,
        clauses: &[Rc<Clause>],
        keyed: &RelSet,
        other: &RelSet,
    ) -> PgResult<Vec<f64>> {
        let mut matches = Vec::new();
        if clauses.len() < 2 {
            return Ok(matches);
        }
        for base in keyed.iter().filter_map(|range| self.base_rels.get(&range)) {
            let keys = base.indexes.iter().filter(|index| index.unique && index.predicate.is_none());
            for key in keys.map(|index| &index.columns[..index.key_column_count]).filter(|key| key.len() > 1)
            {
                let is_on_column = |clause: &Clause, attno: i16| {
                    self.is_equality_on_column(clause, |var| var.rt == base.rt_index && var.attno == attno)
                };
                if !key.iter().all(|column| clauses.iter().any(|clause| is_on_column(clause, column.attno))) {
                    continue;
                }
                let joins_to = |partner: usize| {
                    let clause_of = |attno: i16| {
                        clauses.iter().position(|clause| {
                            is_on_column(clause, attno)
                                && self.is_equality_on_column(clause, |var| var.rt == partner)
                        })
                    };
                    key.iter().map(|column| clause_of(column.attno)).collect::<Option<BTreeSet<_>>>()
                };
                let Some(used) = other.iter().find_map(joins_to) else { continue };
                let shares = used.into_iter().map(|at| self.clause_selectivity(&clauses[at]));
                matches.push(base.tuples * shares.product::<PgResult<f64>>()?);
            }
        }
        Ok(matches)
    }

    /// Whether a clause is an equality in which one side is a column for which `is_such` returns true.
    fn is_equality_on_column(&self, clause: &Clause, is_such: impl Fn(&Var) -> bool) -> bool {
        let is_column = |expr: &Expr| matches!(strip_relabel(expr), Expr::Var(var) if is_such(var));
        match (clause.equivalence_class, clause.equality.as_ref().and(clause.operands())) {
            (Some(class), _) => self.equivalence_classes[self.canonical_class(class)]
                .members
                .iter()
                .any(|member| is_column(&member.expr)),
            (None, sides) => sides.is_some_and(|(left, right)| is_column(left) || is_column(right)),
        }
    }

    /// The fraction of outer rows that have a match (`eqjoinsel_semi`, without common values).
    fn semi_selectivity(
        &self,
        clauses: &[Rc<Clause>],
        outer: &RelSet,
        inner: &RelSet,
        inner_rows: f64,
    ) -> PgResult<f64> {
        let mut product = 1.0;
        for clause in clauses {
            let side = clause.left_is_outer(outer, inner);
            product *= match (&clause.equality, clause.operands(), side) {
                (Some(_), Some((left, right)), Some(left_is_outer)) => {
                    let (outer, inner) = if left_is_outer { (left, right) } else { (right, left) };
                    // The result cannot have more rows than the inner join of the same inputs.
                    let inner_join = inner_rows * self.clause_selectivity(clause)?;
                    self.semi_equality_selectivity(outer, inner, inner_rows)?.min(inner_join)
                }
                _ => match self.extension_selectivity(&clause.expr)? {
                    Some(share) => 1.0 - (-share * inner_rows).exp(),
                    None => self.clause_selectivity(clause)?,
                },
            };
        }
        Ok(product.clamp(0.0, 1.0))
    }

    fn semi_equality_selectivity(&self, outer: &Expr, inner: &Expr, inner_rows: f64) -> PgResult<f64> {
        let known = |expr: &Expr| -> PgResult<bool> {
            Ok(self.column_stat_data(strip_relabel(expr))?.is_some_and(|facts| {
                facts.is_unique || facts.stats.is_some_and(|stats| stats.n_distinct != 0.0)
            }))
        };
        let (outer_distinct, stats) = self.distinct_values(outer)?;
        let inner_distinct = self.distinct_values(inner)?.0.min(inner_rows);
        let nulls = stats.map_or(0.0, |stats| stats.null_fraction);
        if !known(outer)? || !known(inner)? {
            return Ok(0.5 * (1.0 - nulls));
        }
        let share = if outer_distinct <= inner_distinct || inner_distinct <= 0.0 {
            1.0
        } else {
            inner_distinct / outer_distinct
        };
        Ok(share * (1.0 - nulls))
    }

    /// Estimates how the outer rows match under a join's own conditions.
    pub(crate) fn match_factors(
        &self,
        (outer, inner): (&RelSet, &RelSet),
        inner_rows: f64,
        own: &[Rc<Clause>],
    ) -> PgResult<SemiJoinMatchFactors> {
        let matched_fraction = self.semi_selectivity(own, outer, inner, inner_rows)?;
        let all = self.clauses_selectivity(own)?;
        let average_matches =
            if matched_fraction > 0.0 { (all * inner_rows / matched_fraction).max(1.0) } else { 1.0 };
        Ok(SemiJoinMatchFactors { matched_outer_fraction: matched_fraction, average_matches })
    }
}

/// Divides the clauses of a join. An outer join's own conditions decide which rows match, and the others filter its
/// result.
pub(crate) fn own_and_filter_clauses(join: JoinType, clauses: &[Rc<Clause>]) -> (ClauseList, ClauseList) {
    let is_outer_join = !matches!(join, JoinType::Inner | JoinType::Semi);
    clauses.iter().cloned().partition(|clause| !is_outer_join || !clause.is_pushed_down)
}
