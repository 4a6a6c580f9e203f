//! Which conditions bound what is read of a B-tree, and how often it is searched.

use super::index_paths::over_range;
use crate::builder::column_var;
use crate::facts::{IndexColumn, IndexFacts};
use crate::planner::estimate::cost::array_length;
use crate::planner::level::LevelPlanner;
use crate::planner::path::{IndexClause, IndexClauseTest};
use redoubt_error::PgResult;
use redoubt_functions::key::Layout;
use redoubt_functions::types;
use redoubt_version::Behavior;

/// A narrower range says too little about the number of values in it.
const MIN_SKIPPED_SHARE: f64 = 0.005;

/// A scan that skips goes on to the next leaf where that is near, so it searches for only a share of them.
const SEARCHES_PER_PAGE: f64 = 1.0 / 3.0;

/// Whether a list makes so many combinations with the columns before it that a scan skips among its values, and does not
/// search for each.
pub fn skips_among(prefixes: usize, values: usize) -> bool {
    const COMBINATIONS_PER_VALUE: usize = 16;
    prefixes.saturating_mul(values) / COMBINATIONS_PER_VALUE > prefixes.saturating_add(values)
}

impl IndexColumn {
    /// How its values are delimited in a B-tree's keys. Only a column that has a layout can be skipped.
    pub fn key_layout(&self) -> Option<Layout> {
        Layout::of(self.class_type, self.collator.is_some())
    }
}

impl LevelPlanner<'_, '_> {
    /// The bounding conditions, and the number of searches. A column without an equality counts as the list of its
    /// values, unless that makes more searches than the index has pages.
    pub(crate) fn bounding<'c>(
        &self,
        range: usize,
        index: &IndexFacts,
        conditions: &'c [IndexClause],
    ) -> PgResult<(Vec<&'c IndexClause>, f64)> {
        let (mut bounds, mut searches, mut skipped) = (Vec::new(), 1.0, 1.0);
        for (at, column) in index.columns[..index.key_columns].iter().enumerate() {
            let (first, mut has_equality) = (bounds.len(), false);
            for condition in conditions.iter().filter(|condition| condition.column == at) {
                searches *= std::mem::replace(&mut skipped, 1.0);
                has_equality |= match &condition.test {
                    IndexClauseTest::Compare { strategy, .. } => *strategy == 3,
                    IndexClauseTest::AnyOf { array, .. } => {
                        let values = array_length(array).max(1.0);
                        searches = match skips_among(searches as usize, values as usize) {
                            true => {
                                (searches * values).min(searches + f64::from(index.pages) * SEARCHES_PER_PAGE)
                            }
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
                match self.skipped_values(range, column, &bounds[first..])? {
                    Some(values) if searches * skipped * values <= f64::from(index.pages) => {
                        skipped *= values
                    }
                    _ => break,
                }
            }
        }
        Ok((bounds, searches))
    }

    /// How many searches skipping a column takes under its inequalities, if that is known.
    fn skipped_values(
        &self,
        range: usize,
        column: &IndexColumn,
        conditions: &[&IndexClause],
    ) -> PgResult<Option<f64>> {
        if !Behavior::SkipScans.is_on() || column.key_layout().is_none() {
            return Ok(None);
        }
        let (distinct, statistics) = self.distinct_values(&match &column.expr {
            Some(expr) => over_range(expr, range),
            None => {
                column_var(range, column.attno, self.builder.ranges[range].columns[column.attno as usize - 1])
            }
        })?;
        let share = self.clauses_selectivity(&Vec::from_iter(
            conditions.iter().map(|condition| condition.clause.clone()),
        ))?;
        let is_known =
            (statistics.is_some() || column.class_type == types::BOOL) && share >= MIN_SKIPPED_SHARE;
        // Without a bound, one more search finds the first value.
        Ok(is_known.then(|| (distinct * share).round().max(1.0) + f64::from(conditions.is_empty())))
    }
}
