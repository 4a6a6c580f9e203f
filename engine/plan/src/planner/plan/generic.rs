//! Decides whether a generic plan is parameter-sensitive, meaning that the planner might find a much better plan if it
//! knew the parameter values.

use crate::builder::Builder;
use crate::metadata::IndexInfo;
use crate::planner::conditions::clause::Clause;
use crate::planner::conditions::pruning::has_parameter;
use crate::planner::estimate::selectivity::column_statistics;
use crate::planner::level::{BaseRelKind, LevelPlanner};
use crate::planner::path::run_condition::rank_limit;
use crate::planner::path::{self, BitmapKind, IndexClause, IndexClauseTest, Path, PathKind, order_satisfies};
use redoubt_error::PgResult;
use std::rc::Rc;

/// The number of rows that take about as long to read as a statement takes to plan.
const PLANNING_COST_IN_ROWS: f64 = 500.0;
/// The cost of a scan that takes about as long as planning a statement.
const PLANNING_EQUIVALENT_COST: f64 = 50.0;
/// The share of a table's rows that `<>` may remove without calling for another plan.
const MAX_HARMLESS_EXCLUDED_SHARE: f64 = 0.25;

impl LevelPlanner<'_, '_> {
    /// If a table's conditions have parameters, records which of its scans perform well for any parameter values.
    pub(crate) fn record_scans_safe_for_generic_plan(
        &mut self,
        range: usize,
        paths: &[Rc<Path>],
    ) -> PgResult<()> {
        let (base, settings) = (&self.base_rels[&range], self.builder.ctx.settings);
        let whole_cost = base.pages * settings.seq_page_cost + base.tuples * settings.cpu_tuple_cost;
        let has_choice =
            self.from_rels.len() > 1 || whole_cost > PLANNING_EQUIVALENT_COST && !base.indexes.is_empty();
        if !matches!(base.kind, BaseRelKind::Table { .. })
            || !has_choice
            || !self.may_vary_with_parameters(range, base.restrictions.iter().chain(&base.join_clauses))?
        {
            return Ok(());
        }
        let mut suitable = Vec::new();
        for path in paths {
            suitable.extend(self.is_safe_for_generic_plan(range, path)?.then(|| path.clone()));
        }
        self.builder.parameter_insensitive_scans.entry(range).or_default().extend(suitable);
        Ok(())
    }

    /// Whether the values of parameters could change the estimate of a table's conditions much, or let them use a
    /// partial index.
    fn may_vary_with_parameters<'c>(
        &self,
        range: usize,
        clauses: impl IntoIterator<Item = &'c Rc<Clause>>,
    ) -> PgResult<bool> {
        let has_partial_index = self.base_rels[&range].indexes.iter().any(|index| index.predicate.is_some());
        for clause in clauses.into_iter().filter(|clause| has_parameter(&clause.expr)) {
            if has_partial_index || !self.excludes_few_rows(clause)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a condition is like `id <> $1`, and is estimated to keep most rows whatever the value is.
    fn excludes_few_rows(&self, clause: &Clause) -> PgResult<bool> {
        let Some((call, operator)) = clause.operator_call() else { return Ok(false) };
        let column = match (clause.left_relids.is_empty(), clause.right_relids.is_empty()) {
            (false, true) => &call.args[0],
            (true, false) => &call.args[1],
            _ => return Ok(false),
        };
        let operator = self.builder.ctx.catalog.operator(operator)?;
        if has_parameter(column)
            || operator.is_none_or(|operator| operator.restrict_estimator.as_deref() != Some("neqsel"))
        {
            return Ok(false);
        }
        Ok(self.column_stat_data(column)?.and_then(|facts| facts.stats).is_none_or(|stats| {
            let most_common = stats.most_common_values.first().map_or(0.0, |(_, share)| *share);
            most_common <= MAX_HARMLESS_EXCLUDED_SHARE * (1.0 - stats.null_fraction)
        }))
    }

    /// Whether a scan performs well for any parameter values. That is so if it reads few rows even in the worst case,
    /// or reads only the rows that the query needs, already in the required order.
    fn is_safe_for_generic_plan(&self, range: usize, path: &Path) -> PgResult<bool> {
        let (index, conditions, filter) = match &path.kind {
            PathKind::IndexScan { index, conditions, filter, .. } => (index, conditions, filter),
            PathKind::BitmapHeap { bitmap, filter, .. } => match &bitmap.kind {
                BitmapKind::Index { index, conditions } => (index, conditions, filter),
                _ => return Ok(false),
            },
            PathKind::TidScan { .. } => return Ok(true),
            _ => {
                return Ok(self.total_table_pages() * self.builder.ctx.settings.seq_page_cost
                    <= PLANNING_EQUIVALENT_COST);
            }
        };
        if !path.required_outer.is_empty() {
            // A filter with a parameter may be so selective that the join should have started from this table.
            return Ok(!self.may_vary_with_parameters(range, filter)?
                && self.worst_case_rows(range, index, conditions)? <= 1.0);
        }
        let streams = matches!(path.kind, PathKind::IndexScan { .. })
            && order_satisfies(&path.order, &self.query_order);
        let is_exact =
            self.from_rels.len() == 1 && filter.is_empty() && (self.tuple_fraction == 0.0 || streams);
        Ok(is_exact || self.worst_case_rows(range, index, conditions)? <= PLANNING_COST_IN_ROWS)
    }

    /// Estimates how many rows the equality conditions on an index's leading columns select in the worst case, which is
    /// when each column is compared with its most common value.
    fn worst_case_rows(&self, range: usize, index: &IndexInfo, conditions: &[IndexClause]) -> PgResult<f64> {
        let mut rows = self.base_rels[&range].tuples;
        for (at, column) in index.columns[..index.key_column_count].iter().enumerate() {
            let is_equality = |condition: &&IndexClause| {
                condition.column == at
                    && condition.clause.equality.is_some()
                    && matches!(condition.test, IndexClauseTest::Compare { .. })
            };
            let Some(equality) = conditions.iter().find(is_equality) else { return Ok(rows) };
            let stats = if column.attno > 0 {
                column_statistics(self.builder, range, column.attno, false)?
            } else {
                None
            };
            let most_common =
                stats.and_then(|stats| stats.most_common_values.first().map(|(_, share)| *share));
            rows *= self.clause_selectivity(&equality.clause)?.max(most_common.unwrap_or(0.0));
        }
        Ok(if index.unique { 1.0 } else { rows })
    }

    /// Marks the plan as sensitive to parameter values if it applies a LIMIT to many rows and the limit is a parameter.
    /// The planner can only guess such a limit, as a tenth of the rows.
    pub(crate) fn note_if_limit_is_parameter(&mut self, paths: &[Rc<Path>]) {
        let is_open = self.query.limit_count.iter().chain(&self.query.limit_offset).any(has_parameter)
            || rank_limit(&self.query).is_some_and(|limit| limit.max_rank.is_none());
        self.builder.is_parameter_sensitive |=
            is_open && path::cheapest_total(paths).is_some_and(|path| path.rows > PLANNING_COST_IN_ROWS);
    }
}

impl Builder<'_> {
    /// Marks the plan as parameter-sensitive if a chosen scan does not perform well for all parameter values.
    pub(crate) fn note_if_parameter_sensitive(&mut self, scan: &Path) {
        let suitable =
            scan.relids.only_member().and_then(|range| self.parameter_insensitive_scans.get(&range));
        self.is_parameter_sensitive |=
            suitable.is_some_and(|paths| !paths.iter().any(|path| std::ptr::eq(&**path, scan)));
    }
}
