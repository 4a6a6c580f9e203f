//! Finds rows that violate a unique index or an exclusion constraint.

use super::{FaultyRows, Finding, VisibleRows, repair};
use crate::ddl::index_builds::build_entry::BuildEntry;
use crate::ddl::index_builds::index_build::DuplicateDetector;
use crate::ddl::index_builds::key_builder::IndexKeyBuilder;
use crate::maintenance::maintenance_memory_bytes;
use redoubt_access::{FetchBuf, Tid};
use redoubt_error::PgResult;
use redoubt_exec::{ConflictSearch, ExecContext, ExternalSort, rows_conflict};
use redoubt_functions::Datum;
use redoubt_plan::metadata::IndexInfo;

/// A limit for checking an exclusion constraint. Rows that are missing from its index must be compared with each other
/// directly, and at most this many are compared.
pub(super) const MAX_UNINDEXED_ROWS: usize = 1000;

/// Checks the uniqueness or exclusion constraint of an index. `unindexed` lists, in order, all rows that an index
/// search may miss, or is `None` if they are not known.
pub(super) fn check_unique_or_exclusion_constraint(
    rows: &VisibleRows<'_>,
    ctx: &ExecContext<'_>,
    (index, maker): (&IndexInfo, &mut IndexKeyBuilder),
    unindexed: Option<&[Tid]>,
    findings: &mut Vec<Finding>,
) -> PgResult<()> {
    let (what, found) = if index.unique {
        ("rows that repeat a unique key", find_duplicates(rows, ctx, index, maker)?)
    } else if index.exclusion_operators.is_empty() {
        return Ok(());
    } else if let Some(unindexed) = unindexed {
        (
            "rows that violate its exclusion constraint",
            find_exclusion_violations(rows, ctx, (index, maker), unindexed)?,
        )
    } else {
        let reason = "the index is too damaged to check its exclusion constraint; REINDEX checks it";
        findings.push(Finding::Unchecked(reason.into()));
        return Ok(());
    };
    if let Some(problem) = rows.describe_fault(what, &found)? {
        findings
            .push(Finding::Damaged { problem, repair: repair::delete_conflicts_sql(rows, index, &found)? });
    }
    Ok(())
}

/// Finds duplicate keys by sorting the keys of the table's rows. Does not read the index.
fn find_duplicates(
    rows: &VisibleRows<'_>,
    ctx: &ExecContext<'_>,
    index: &IndexInfo,
    maker: &mut IndexKeyBuilder,
) -> PgResult<FaultyRows> {
    let (tx, mut key) = (rows.scope.tx, Vec::new());
    let mut keys = ExternalSort::for_maintenance(&ctx.storage.work_limits, maintenance_memory_bytes(tx));
    rows.for_each_row(|root, tuple| match maker.encode_key(ctx, tuple, &mut key)? {
        Some(has_null) => {
            keys.push(BuildEntry::new(&key, &[], root, (true, has_null)), &mut BuildEntry::try_compare)
        }
        None => Ok(()),
    })?;
    keys.finish(&mut BuildEntry::try_compare)?;
    let (mut seen, mut found) = (DuplicateDetector::new(index.nulls_not_distinct), FaultyRows::default());
    while let Some(pair) = keys.next(&mut BuildEntry::try_compare)? {
        tx.session_info.backend.check_for_interrupts()?;
        if seen.is_duplicate(pair) {
            found.add_row(pair.tid);
        }
    }
    Ok(found)
}

/// Finds rows that violate an exclusion constraint. Sorting cannot bring conflicting rows together, so the index is
/// searched for each row. That search misses a conflicting pair only if both rows are in `unindexed`, the rows that the
/// index may lack. Those rows are compared with each other directly.
fn find_exclusion_violations(
    rows: &VisibleRows<'_>,
    ctx: &ExecContext<'_>,
    (index, maker): (&IndexInfo, &mut IndexKeyBuilder),
    unindexed: &[Tid],
) -> PgResult<FaultyRows> {
    let (mut found, mut buf) = (FaultyRows::default(), FetchBuf::default());
    let has_no_null = |values: &Vec<Datum>| !values[..index.key_column_count].iter().any(Datum::is_null);
    rows.for_each_row(|root, tuple| {
        let Some(values) = maker.values(ctx, tuple)?.filter(has_no_null) else { return Ok(()) };
        let mut search = ConflictSearch::new(ctx, index, &values[..index.key_column_count])?;
        let mut further = unindexed[..unindexed.binary_search(&root).unwrap_or(0)].iter().copied();
        while let Some(other) = further.next().map_or_else(|| search.next_tid(), |tid| Ok(Some(tid)))? {
            rows.scope.tx.session_info.backend.check_for_interrupts()?;
            if other != root
                && rows.heap.fetch_from_index(other, &rows.scope.snapshot, &mut buf)?.is_some()
                && let Some(rival) = maker.values(ctx, buf.tuple())?.filter(has_no_null)
                && rows_conflict(ctx, index, &values, &rival)?
            {
                found.add_row(root);
                break;
            }
        }
        Ok(())
    })?;
    Ok(found)
}
