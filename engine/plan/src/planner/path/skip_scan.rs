//! Estimates which conditions bound a B-tree scan, and how many searches it makes, including for skip scans.

use super::index_paths::rebind_index_expr;
use crate::builder::column_var;
use crate::metadata::{IndexColumn, IndexInfo};
use crate::planner::estimate::cost::estimate_array_length;
use crate::planner::level::LevelPlanner;
use crate::planner::path::{IndexClause, IndexClauseTest};
use redoubt_error::PgResult;
use redoubt_functions::key::KeyLayout;
use redoubt_functions::types;
use redoubt_version::Behavior;

/// The minimum selectivity that a skip scan's range condition on a skipped column must have. The number of values in a
/// narrower range cannot be estimated.
const MIN_SKIPPED_COLUMN_SELECTIVITY: f64 = 0.005;

/// The estimated number of index searches per leaf page in a skip scan. It is below 1 because the scan steps to the
/// next leaf instead of searching when the next value is close.
const SEARCHES_PER_LEAF_PAGE: f64 = 1.0 / 3.0;

/// Whether a B-tree scan skips through the values of an array condition instead of searching for each. It skips if
/// there are too many combinations of these values with those of the preceding index columns. `prefixes` is the number
/// of combinations for the preceding columns.
pub fn prefers_skip_scan_for_array(prefixes: usize, values: usize) -> bool {
    const COMBINATIONS_PER_VALUE: usize = 16;
    prefixes.saturating_mul(values) / COMBINATIONS_PER_VALUE > prefixes.saturating_add(values)
}

impl IndexColumn {
    /// Returns how the column's values are delimited in a B-tree's keys. A skip scan can skip over the column only if
    /// this is not `None`.
    pub fn key_layout(&self) -> Option<KeyLayout> {
        KeyLayout::for_type(self.opclass_input_type, self.collator.is_some())
    }
}

impl LevelPlanner<'_, '_> {
    /// Returns the conditions that bound a B-tree scan, and the scan's number of searches. A column without an equality
    /// is skipped, which takes one search for each of its values. It is not skipped if that needs more searches than
    /// the index has pages.
    pub(crate) fn boundary_conditions<'c>(
        &self,
        range: usize,
        index: &IndexInfo,
        conditions: &'c [IndexClause],
    ) -> PgResult<(Vec<&'c IndexClause>, f64)> {
        let (mut bounds, mut searches, mut skipped) = (Vec::new(), 1.0, 1.0);
        for (at, column) in index.columns[..index.key_column_count].iter().enumerate() {
            let (first, mut has_equality) = (bounds.len(), false);
            for condition in conditions.iter().filter(|condition| condition.column == at) {
                searches *= std::mem::replace(&mut skipped, 1.0);
                has_equality |= match &condition.test {
                    IndexClauseTest::Compare { strategy, .. } => *strategy == 3,
                    IndexClauseTest::AnyOf { array, .. } => {
                        let values = estimate_array_length(array).max(1.0);
                        searches = match prefers_skip_scan_for_array(searches as usize, values as usize) {
                            true => (searches * values)
                                .min(searches + f64::from(index.pages) * SEARCHES_PER_LEAF_PAGE),
                            false => searches * values,
                        };
                        true
                    }
                    IndexClauseTest::IsNull => true,
                    IndexClauseTest::NotNull => false,
                };
                bounds.push(condition);
            }
            if bounds.len() == conditions.len() {
                break;
            }
            if !has_equality {
                match self.skip_search_count(range, column, &bounds[first..])? {
                    Some(values) if searches * skipped * values <= f64::from(index.pages) => {
                        skipped *= values
                    }
                    _ => break,
                }
            }
        }
        Ok((bounds, searches))
    }

    /// Returns the number of searches needed to skip over a column under its inequalities, if that can be estimated.
    fn skip_search_count(
        &self,
        range: usize,
        column: &IndexColumn,
        conditions: &[&IndexClause],
    ) -> PgResult<Option<f64>> {
        if !Behavior::SkipScans.is_enabled() || column.key_layout().is_none() {
            return Ok(None);
        }
        let (distinct, statistics) = self.distinct_values(&match &column.expr {
            Some(expr) => rebind_index_expr(expr, range),
            None => column_var(
                range,
                column.attno,
                self.builder.ranges[range].column_types[column.attno as usize - 1],
            ),
        })?;
        let share = self.clauses_selectivity(&Vec::from_iter(
            conditions.iter().map(|condition| condition.clause.clone()),
        ))?;
        let is_known = (statistics.is_some() || column.opclass_input_type == types::BOOL)
            && share >= MIN_SKIPPED_COLUMN_SELECTIVITY;
        // Without a bound, one more search finds the first value.
        Ok(is_known.then(|| (distinct * share).round().max(1.0) + f64::from(conditions.is_empty())))
    }
}
