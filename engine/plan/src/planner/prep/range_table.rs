//! Adds entries to the range table of a query level, and keeps the statement-wide numbering in step.
//!
//! A new FROM item changes what a recheck and WHERE CURRENT OF see, so the caller must show a permit.

use crate::builder::Builder;
use crate::metadata::RewritePermit;
use crate::planner::level::JoinTree;
use crate::range::{PlanRange, RangeKind};
use redoubt_analyze::query::*;
use std::sync::Arc;

/// Adds a subquery as a range-table entry of `parent`.
pub(crate) fn add_subquery(
    builder: &mut Builder<'_>,
    _: RewritePermit,
    parent: &mut Query,
    query: Query,
    columns: &[ColumnType],
    alias: &str,
) -> usize {
    let range = builder.ranges.len();
    let names: Vec<Arc<str>> =
        query.target_list.iter().filter(|entry| !entry.junk).map(|entry| entry.name.clone()).collect();
    builder.ranges.push(PlanRange {
        sample: None,
        alias: alias.into(),
        column_names: names.clone(),
        column_types: columns.to_vec(),
        kind: RangeKind::Subquery,
        parent: None,
    });
    builder.local_range_indexes.push(parent.rtable.len());
    parent.rtable.push(synthetic_entry(RteKind::Subquery(Box::new(query)), alias, names, columns));
    range
}

/// Moves the range-table entries of a pulled-up subquery's join tree from the subquery `from` to the query `parent`.
pub(crate) fn move_range_entries_to_parent(
    builder: &mut Builder<'_>,
    _: RewritePermit,
    parent: &mut Query,
    tree: &JoinTree,
    from: &mut Query,
) {
    for range in tree.relids().iter() {
        let local = builder.local_range_indexes[range];
        let kind = std::mem::replace(&mut from.rtable[local].kind, RteKind::Join);
        let entry = RangeTblEntry { kind, ..from.rtable[local].clone() };
        builder.local_range_indexes[range] = parent.rtable.len();
        parent.rtable.push(entry);
    }
}

/// Builds a range-table entry that the planner adds to a query.
pub(crate) fn synthetic_entry(
    kind: RteKind,
    alias: &str,
    column_names: Vec<Arc<str>>,
    columns: &[ColumnType],
) -> RangeTblEntry {
    RangeTblEntry::new(kind, alias.into(), column_names, columns.to_vec())
}
