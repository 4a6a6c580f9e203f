//! Vacuums a table's TOAST storage, which has its own counters, sizes and storage parameters. It runs under the lock on
//! the table, since nothing locks a TOAST table.

use super::truncate::truncate_tail;
use super::{VacuumCommandOptions, cost_delay, summarize};
use redoubt_access::{Heap, VacuumOptions, VacuumStats};
use redoubt_catalog::Relation;
use redoubt_error::PgResult;
use redoubt_statement::scope::StatementScope;
use redoubt_statement::settings::Parameter;
use redoubt_statement::transaction::Transaction;
use std::time::Instant;

/// Removes dead TOASTed values if the options request it, and truncates their storage. Returns a summary if the table
/// has a TOAST table.
pub(super) fn vacuum_toast(
    tx: Transaction<'_>,
    table: &Relation,
    heap: &Heap,
    options: VacuumCommandOptions,
    how: VacuumOptions,
) -> PgResult<Option<String>> {
    if !options.process_toast {
        return Ok(None);
    }
    let began = Instant::now();
    let toast = StatementScope::current(tx)?.catalog().relation_by_oid(table.class.reltoastrelid)?;
    // A `toast.` parameter that is not set has the table's value.
    let option = |name: &str| toast.as_ref().and_then(|toast| toast.option(name)).or(table.option(name));
    let overflow = heap.overflow_fork()?;
    let mut stats = VacuumStats::default();
    let mut truncated_pages = 0;
    if let Some(overflow) = &overflow {
        let throttle_page_count_and_pause = cost_delay(option).filter(|_| options.is_autovacuum);
        let how = VacuumOptions { throttle_page_count_and_pause, ..how };
        // TOAST chunks are rows that no index entry points to.
        stats = redoubt_buffer::run_blocking(|| overflow.vacuum(&tx.session_info.backend, &[], how))?;
        let truncate = options.truncate.or_else(|| redoubt_functions::parse_bool(option("vacuum_truncate")?));
        if truncate.unwrap_or_else(|| tx.settings.bool(Parameter::VacuumTruncate)) {
            truncated_pages = truncate_tail(tx, table, &stats, overflow)?;
        }
    }
    let Some(toast) = &toast else { return Ok(None) };
    // Assume that skipped pages have the same row density as when they were last counted.
    let density = f64::from(toast.class.reltuples.max(0.0)) / f64::from(toast.class.relpages.max(1));
    let skipped_rows = density * f64::from(stats.total_pages - stats.pages_scanned);
    let rows = skipped_rows + (stats.rows_remaining - stats.rows_recently_dead) as f64;
    tx.record_vacuum((table.database, toast.oid), Some((rows, began.elapsed())), stats.rows_recently_dead);
    if let Some(overflow) = overflow.filter(|_| !table.is_built_in()) {
        let pages = overflow.nblocks() as i32;
        let visible = overflow.all_visible_blocks()? as i32;
        StatementScope::current(tx)?.store().set_relation_size(toast.oid, pages, rows as f32, visible)?;
    }
    Ok(Some(summarize(tx, &format!("pg_toast.{}", toast.name), &stats, truncated_pages)))
}
