//! The conditions of a skip scan, as ranges of key bytes for each column.

use super::KeyRanges;
use super::column_range::ColumnRange;
use crate::exec::Exec;
use redoubt_access::{ColumnFilter, ColumnLengthSource, KeyRange};
use redoubt_error::PgResult;
use redoubt_plan::metadata::IndexInfo;
use redoubt_plan::scan::{IndexCondition, IndexTest};

/// Recomputes `filter`, the conditions that a skip scan tests on each index entry. It is left empty if the key ranges
/// express the conditions exactly. Clears `ranges` if no entry can match.
#[inline]
pub(in crate::nodes) fn compute_skip_filter<'a>(
    x: &mut Exec<'a>,
    index: &IndexInfo,
    conditions: &'a [IndexCondition],
    ranges: &mut KeyRanges,
    filter: &mut Vec<ColumnFilter>,
) -> PgResult<()> {
    filter.clear();
    if !ranges.are_exact() {
        *filter = column_filters(x, index, conditions, ranges)?;
    }
    Ok(())
}

fn column_filters<'a>(
    x: &mut Exec<'a>,
    index: &IndexInfo,
    conditions: &'a [IndexCondition],
    ranges: &mut KeyRanges,
) -> PgResult<Vec<ColumnFilter>> {
    let of = |at| conditions.iter().filter(move |condition| condition.column == at);
    let is_equality = |condition: &IndexCondition| {
        matches!(
            condition.test,
            IndexTest::Compare { strategy: 3, .. } | IndexTest::AnyOf { .. } | IndexTest::IsNull
        )
    };
    let last = conditions.iter().map(|condition| condition.column).max().unwrap_or(0);
    let mut filter = Vec::new();
    let lists = conditions.iter().filter(|condition| matches!(condition.test, IndexTest::AnyOf { .. }));
    if !index.is_ordered() || lists.count() < 2 && (0..last).all(|at| of(at).any(is_equality)) {
        return Ok(filter);
    }
    let mut range = ColumnRange::default();
    for (at, column) in index.columns[..=last].iter().enumerate() {
        let mut between = KeyRange::all();
        range.compute(x, index, at, conditions)?;
        range.fill_key_range(&[], column, &mut between)?;
        if range.is_empty || between.is_empty() {
            ranges.clear();
            break;
        }
        filter.push(if range.equal_values().len() == 0 {
            ColumnFilter {
                ranges: vec![between],
                column_end_rule: ColumnLengthSource::FromType(column.key_layout(), column.descending),
            }
        } else {
            ColumnFilter {
                ranges: range.equal_values().map(KeyRange::prefix).collect(),
                column_end_rule: ColumnLengthSource::SameLengthAsValue,
            }
        });
    }
    Ok(filter)
}
