//! The costs of index scans (`cost_index`, `genericcostestimate` and `btcostestimate`).

use super::cost::{Cost, clamp_rows, exprs_cost};
use super::selectivity::column_statistics;
use crate::builder::Builder;
use crate::metadata::{IndexForm, IndexInfo, PlannerSettings};
use crate::planner::conditions::clause::Clause;
use crate::planner::level::{BaseRel, LevelPlanner};
use crate::planner::path::partial_index::unimplied_predicate_parts;
use crate::planner::path::{IndexClause, IndexClauseTest};
use redoubt_analyze::query::Expr;
use redoubt_error::PgResult;
use redoubt_functions::{GinClass, GinQuery};
use std::rc::Rc;

/// CPU cost of visiting an index page, in operators (PostgreSQL's `DEFAULT_PAGE_CPU_MULTIPLIER`).
const PAGE_CPU_MULTIPLIER: f64 = 50.0;
/// The number of searches up to which each is costed as a descent from the root, however small the index is.
const SHORT_LIST_SEARCHES: f64 = 100.0;

/// The part of an index scan's cost that is spent in the index, with the index's selectivity and correlation.
pub(crate) struct IndexCost {
    pub startup_cost: f64,
    pub total_cost: f64,
    /// The fraction of the table's rows that satisfy the index conditions.
    pub selectivity: f64,
    pub correlation: f64,
}

/// The number of pages fetched for `tuples` random rows under a cache (Mackert and Lohman,
/// "Index Scans Using a Finite LRU Buffer", 1989).
pub(crate) fn pages_fetched(
    settings: &PlannerSettings,
    tuples: f64,
    pages: f64,
    index_pages: f64,
    all_pages: f64,
) -> f64 {
    let table = pages.max(1.0);
    let total = (all_pages + index_pages).max(1.0);
    let cache = (settings.effective_cache_size_pages * table / total).max(1.0).ceil();
    if table <= cache {
        return ((2.0 * table * tuples) / (2.0 * table + tuples)).min(table).ceil();
    }
    let limit = (2.0 * table * cache) / (2.0 * table - cache);
    let fetched = if tuples <= limit {
        (2.0 * table * tuples) / (2.0 * table + tuples)
    } else {
        cache + (tuples - limit) * (table - cache) / table
    };
    fetched.ceil()
}

impl LevelPlanner<'_, '_> {
    /// The cost of finding the index entries, for a scan that is repeated `loops` times.
    pub(crate) fn index_cost(
        &self,
        base: &BaseRel,
        index: &IndexInfo,
        conditions: &[IndexClause],
        loops: f64,
    ) -> PgResult<IndexCost> {
        if let IndexForm::Brin(layout) = &index.form {
            return self.brin_cost(base, index, conditions, layout.pages_per_range);
        }
        let settings = self.builder.ctx.settings;
        let index_pages = f64::from(index.pages.max(1));
        let index_tuples = self.index_tuple_count(base, index)?;
        let (bounds, scans) = if index.is_ordered() {
            self.boundary_conditions(base.rt_index, index, conditions)?
        } else {
            conditions_and_search_count(conditions)
        };
        let all: Vec<Rc<Clause>> = conditions.iter().map(|condition| condition.clause.clone()).collect();
        let indexed = self.predicate_selectivity(base, index, conditions)?;
        let selectivity = self.clauses_selectivity(&all)? * indexed;
        let whole_key =
            index.unique && leading_equality_count(&bounds) == index.key_column_count && scans == 1.0;
        let tuples = if whole_key {
            1.0
        } else if matches!(index.form, IndexForm::Bloom(_)) {
            index_tuples
        } else {
            let bounding: Vec<Rc<Clause>> = bounds.iter().map(|condition| condition.clause.clone()).collect();
            let tuples = self.clauses_selectivity(&bounding)? * indexed * base.tuples;
            (tuples / scans).round_ties_even().clamp(1.0, index_tuples)
        };
        let pages = if index_pages > 1.0 && index_tuples > 1.0 {
            (tuples * index_pages / index_tuples).ceil()
        } else {
            1.0
        };
        let mut total = self.index_page_cost(index_pages, pages, scans, loops);
        let mut startup = operands_cost(self.builder, conditions)?;
        let operators = settings.cpu_operator_cost * conditions.len() as f64;
        total += startup + tuples * scans * (settings.cpu_index_tuple_cost + operators);
        let correlation = match index.form {
            // As in PostgreSQL, a hash code leads directly to its page, without a descent cost.
            IndexForm::Hash(_) => {
                return Ok(IndexCost {
                    startup_cost: startup,
                    total_cost: total,
                    selectivity,
                    correlation: 0.0,
                });
            }
            IndexForm::Btree => index_correlation(self.builder, base, index)?,
            IndexForm::Gist(_) | IndexForm::Brin(_) | IndexForm::Vector { .. } | IndexForm::Bloom(_) => 0.0,
            IndexForm::Gin(ref classes) => {
                // Each key costs as much as one scan. Without any key, the whole table is read.
                let lookups = gin_lookup_count(self.builder, classes, conditions)?;
                let total = startup + (total - startup) * lookups.unwrap_or(0).max(1) as f64;
                let selectivity = if lookups.is_some() { selectivity } else { 1.0 };
                return Ok(IndexCost {
                    startup_cost: startup,
                    total_cost: total,
                    selectivity,
                    correlation: 0.0,
                });
            }
        };
        // The searches of a long list are in key order, so most of them find their leaf without a descent.
        let descents =
            if index.is_ordered() { scans.min(index_pages.max(SHORT_LIST_SEARCHES)) } else { scans };
        if index_tuples > 1.0 {
            let descent = index_tuples.log2().ceil() * settings.cpu_operator_cost;
            startup += descent;
            total += descents * descent;
        }
        let descent = f64::from(index.height + 1) * PAGE_CPU_MULTIPLIER * settings.cpu_operator_cost;
        startup += descent;
        total += descents * descent;
        Ok(IndexCost { startup_cost: startup, total_cost: total, selectivity, correlation })
    }

    /// The cost of a BRIN index, which each search reads in full. The column that rules out the most block ranges
    /// decides how many match. The lower its correlation with the table's order, the more do.
    fn brin_cost(
        &self,
        base: &BaseRel,
        index: &IndexInfo,
        conditions: &[IndexClause],
        pages_per_range: u32,
    ) -> PgResult<IndexCost> {
        let settings = self.builder.ctx.settings;
        let indexed = self.predicate_selectivity(base, index, conditions)?;
        let ranges = (base.pages / f64::from(pages_per_range)).ceil().max(1.0);
        let mut matching = ranges;
        for on_column in conditions.chunk_by(|a, b| a.column == b.column) {
            let clauses = Vec::from_iter(on_column.iter().map(|condition| condition.clause.clone()));
            let filled = (ranges * self.clauses_selectivity(&clauses)? * indexed).ceil();
            // Each value of a list may be in another range.
            let (_, values) = conditions_and_search_count(on_column);
            let correlation = brin_correlation(self.builder, base, index, on_column)?;
            matching = matching.min(filled.max(values) / correlation);
        }
        let (_, searches) = conditions_and_search_count(conditions);
        let total = f64::from(index.pages) * settings.random_page_cost
            + searches * ranges * settings.cpu_index_tuple_cost;
        let correlation = brin_correlation(self.builder, base, index, conditions)?;
        Ok(IndexCost { startup_cost: total, total_cost: total, selectivity: matching / ranges, correlation })
    }

    /// The estimated number of entries in an index. A partial index has no more than its predicate selects.
    fn index_tuple_count(&self, base: &BaseRel, index: &IndexInfo) -> PgResult<f64> {
        let mut index_tuples = if index.tuples >= 0.0 { index.tuples } else { base.tuples }.max(1.0);
        if index.predicate.is_some() {
            let share = self.predicate_selectivity(base, index, &[])?;
            index_tuples = index_tuples.min(clamp_rows(share * base.tuples));
        }
        Ok(index_tuples)
    }

    /// The selectivity of the parts of an index's predicate that do not follow from `conditions`.
    fn predicate_selectivity(
        &self,
        base: &BaseRel,
        index: &IndexInfo,
        conditions: &[IndexClause],
    ) -> PgResult<f64> {
        let parts = unimplied_predicate_parts(self.builder, base.rt_index, index, conditions)?;
        self.selectivity(&Expr::And(parts))
    }

    /// The I/O cost of an index scan that makes `scans` searches, each of which reads `pages` index pages. If the scan
    /// is repeated `loops` times, the result is the average per repetition, because later searches find pages in the
    /// cache.
    fn index_page_cost(&self, index_pages: f64, pages: f64, scans: f64, loops: f64) -> f64 {
        let settings = self.builder.ctx.settings;
        let all_scans = scans * loops;
        if all_scans > 1.0 {
            let fetched = pages_fetched(
                settings,
                pages * all_scans,
                index_pages,
                index_pages,
                self.total_table_pages(),
            );
            fetched * settings.random_page_cost / loops
        } else {
            pages * settings.random_page_cost
        }
    }

    /// The total number of pages of all tables of the query level.
    pub(crate) fn total_table_pages(&self) -> f64 {
        self.base_rels.values().map(|base| base.pages).sum()
    }

    /// The cost of fetching the rows that the index finds.
    pub(crate) fn index_scan_cost(
        &self,
        base: &BaseRel,
        index: &IndexInfo,
        cost: &IndexCost,
        filter: &[Rc<Clause>],
        (index_only, loops): (bool, f64),
    ) -> PgResult<Cost> {
        let settings = self.builder.ctx.settings;
        let index_pages = f64::from(index.pages.max(1));
        let tuples = clamp_rows(cost.selectivity * base.tuples);
        let fetched = |tuples: f64| {
            let pages = pages_fetched(settings, tuples, base.pages, index_pages, self.total_table_pages());
            if index_only { (pages * (1.0 - base.all_visible_fraction)).ceil() } else { pages }
        };
        let random = settings.random_page_cost;
        let (worst, best) = if loops > 1.0 {
            let ordered = (cost.selectivity * base.pages).ceil();
            (fetched(tuples * loops) * random / loops, fetched(ordered * loops) * random / loops)
        } else {
            let mut ordered = (cost.selectivity * base.pages).ceil();
            if index_only {
                ordered = (ordered * (1.0 - base.all_visible_fraction)).ceil();
            }
            let best = if ordered > 0.0 { random + (ordered - 1.0) * settings.seq_page_cost } else { 0.0 };
            (fetched(tuples) * random, best)
        };
        let blend = cost.correlation * cost.correlation;
        let quals = exprs_cost(self.builder, filter.iter().map(|clause| &clause.expr))?;
        let startup = cost.startup_cost + quals.startup;
        let run = (cost.total_cost - cost.startup_cost)
            + worst
            + blend * (best - worst)
            + (settings.cpu_tuple_cost + quals.total) * tuples;
        Ok(Cost { startup, total: startup + run })
    }
}

/// The cost of computing, once, the values that the conditions compare with.
fn operands_cost(builder: &Builder<'_>, conditions: &[IndexClause]) -> PgResult<f64> {
    let mut arguments = Cost::default();
    for condition in conditions {
        if let IndexClauseTest::Compare { value, .. } | IndexClauseTest::AnyOf { array: value, .. } =
            &condition.test
        {
            let cost = builder.expr_cost(value)?;
            arguments.startup += cost.startup;
            arguments.total += cost.total;
        }
    }
    Ok(arguments.startup + arguments.total)
}

/// The highest correlation with the table's order among the columns that a BRIN index is searched by. It is positive.
pub(crate) fn brin_correlation(
    builder: &Builder<'_>,
    base: &BaseRel,
    index: &IndexInfo,
    conditions: &[IndexClause],
) -> PgResult<f64> {
    let mut correlation = f64::EPSILON;
    for attno in
        conditions.iter().map(|condition| index.columns[condition.column].attno).filter(|attno| *attno > 0)
    {
        let known =
            column_statistics(builder, base.rt_index, attno, false)?.and_then(|stats| stats.correlation);
        correlation = correlation.max(known.unwrap_or(0.0).abs());
    }
    Ok(correlation)
}

/// Returns the number of keys looked up in a GIN index, or `None` if the keys of the conditions do not narrow the
/// search.
fn gin_lookup_count(
    builder: &Builder<'_>,
    classes: &[&dyn GinClass],
    conditions: &[IndexClause],
) -> PgResult<Option<usize>> {
    let mut lookups = None;
    for condition in conditions {
        let count = match &condition.test {
            IndexClauseTest::Compare { strategy, value: Expr::Const { value, .. } } if !value.is_null() => {
                match classes[condition.column].extract_query(value, i16::from(*strategy), builder.ctx.env)? {
                    GinQuery::All => continue,
                    query => query.lookup_count(),
                }
            }
            _ => 1,
        };
        *lookups.get_or_insert(0) += count;
    }
    Ok(lookups)
}

/// The correlation between the index's order and the table's, from the first column's statistics.
fn index_correlation(builder: &Builder<'_>, base: &BaseRel, index: &IndexInfo) -> PgResult<f64> {
    let Some(first) = index.columns.first().filter(|column| column.attno > 0) else { return Ok(0.0) };
    let stats = column_statistics(builder, base.rt_index, first.attno, false)?;
    let Some(mut correlation) = stats.and_then(|stats| stats.correlation) else { return Ok(0.0) };
    if first.descending {
        correlation = -correlation;
    }
    Ok(if index.key_column_count > 1 { correlation * 0.75 } else { correlation })
}

/// Returns the search conditions and the number of searches, for an index that uses all its conditions together in each
/// search. [`LevelPlanner::boundary_conditions`] does the same for a B-tree.
fn conditions_and_search_count(conditions: &[IndexClause]) -> (Vec<&IndexClause>, f64) {
    let lists = conditions.iter().filter_map(|condition| match &condition.test {
        IndexClauseTest::AnyOf { array, .. } => Some(element_count(array).max(1.0)),
        _ => None,
    });
    (conditions.iter().collect(), lists.product())
}

fn element_count(array: &Expr) -> f64 {
    super::cost::estimate_array_length(array)
}

/// Returns the number of leading index columns that have an equality condition.
fn leading_equality_count(bounds: &[&IndexClause]) -> usize {
    let mut columns: Vec<usize> = bounds
        .iter()
        .filter(|condition| matches!(condition.test, IndexClauseTest::Compare { strategy: 3, .. }))
        .map(|condition| condition.column)
        .collect();
    columns.dedup();
    columns.len()
}
