//! The conditions of a skip scan, as ranges of each column's bytes.

use super::{ColumnRange, bounded, restrict};
use crate::exec::Exec;
use crate::index_key::encode_column;
use redoubt_access::{ColumnEnd, ColumnFilter, KeyRange};
use redoubt_error::PgResult;
use redoubt_plan::facts::IndexFacts;
use redoubt_plan::scan::{IndexCondition, IndexTest};

/// Empty if the scan's ranges say it all. Clears `ranges` if no entry can pass.
pub(in crate::nodes) fn skip_filter<'a>(
    x: &mut Exec<'a>,
    index: &IndexFacts,
    conditions: &'a [IndexCondition],
    ranges: &mut Vec<KeyRange>,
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
    for (at, column) in index.columns[..=last].iter().enumerate() {
        let mut range = ColumnRange::default();
        of(at).try_for_each(|condition| restrict(x, &index.columns[at..], condition, &mut range))?;
        let between = bounded(&[], column, &range)?;
        if range.empty || between.is_empty() {
            ranges.clear();
            break;
        }
        let Some(points) = &range.points else {
            let end = ColumnEnd::OfType(column.key_layout(), column.descending);
            filter.push(ColumnFilter { ranges: vec![between], end });
            continue;
        };
        let mut keys = vec![Vec::new(); points.len()];
        points.iter().zip(&mut keys).try_for_each(|(point, key)| encode_column(column, point, key))?;
        keys.sort_unstable();
        keys.dedup();
        filter.push(ColumnFilter {
            ranges: keys.iter().map(|key| KeyRange::prefix(key)).collect(),
            end: ColumnEnd::OfValue,
        });
    }
    Ok(filter)
}
