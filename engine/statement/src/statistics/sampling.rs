//! Random samples of a table's rows.

use super::column_statistics::{ColumnSample, ColumnStatistics, compute_statistics};
use crate::scope::StatementScope;
use crate::transaction::Transaction;
use redoubt_access::{Direction, FetchBuf, Heap, HeapScan, Tid, TupleRef, deform, value};
use redoubt_catalog::Relation;
use redoubt_error::{PgError, PgResult};
use redoubt_exec::SessionInterface;
use redoubt_functions::random::Prng;
use redoubt_functions::{Datum, TupleDesc, interrupts};
use redoubt_txn::progress::ProgressParam;
use std::collections::BTreeSet;

/// The number of rows sampled per unit of the statistics target. For a table of a million rows, this keeps the error in
/// histogram bin size below half a bin with 99% probability (Chaudhuri, Motwani and Narasayya, SIGMOD 1998).
pub const SAMPLE_ROWS_PER_TARGET_UNIT: usize = 300;

/// A random sample of a table's rows, in physical order.
pub struct RowSample {
    /// The sampled rows.
    pub rows: Vec<Vec<Datum>>,
    /// The number of rows in the table, estimated from the sample.
    pub table_rows: f64,
    /// How many pages the table has.
    pub table_pages: u32,
}

/// A column for which to compute statistics.
pub struct AnalyzedColumn {
    /// The column's attribute number.
    pub attno: i16,
    /// The column's statistics target: the maximum number of most common values and of histogram bins.
    pub statistics_target: usize,
}

/// A row in the reservoir. It is decoded only at the end, since a later row may take its place.
struct ChosenRow {
    tid: Tid,
    /// The row as it is stored. Empty if it has TOASTed values.
    bytes: Vec<u8>,
}

impl ChosenRow {
    /// Decodes the row. The snapshot that saw it must still be held.
    fn decode(self, heap: &Heap, desc: &TupleDesc) -> PgResult<Vec<Datum>> {
        interrupts::check_periodically()?;
        let (mut fetched, mut row) = (FetchBuf::default(), Vec::with_capacity(desc.len()));
        let tuple = match TupleRef::new(&self.bytes) {
            Some(tuple) => tuple,
            None if heap.fetch_ignoring_visibility(self.tid, &mut fetched)? => fetched.tuple(),
            None => return Err(PgError::internal("a sampled row has gone")),
        };
        deform(tuple, desc, desc.len(), &mut row).map(|()| row)
    }
}

impl Transaction<'_> {
    /// Samples rows in two stages: it picks blocks at random, then picks among their rows with equal probability by
    /// reservoir sampling (Vitter, "Random Sampling with a Reservoir", 1985, algorithm R).
    pub fn sample_rows(
        self,
        scope: &StatementScope<'_>,
        relation: &Relation,
        wanted: usize,
    ) -> PgResult<RowSample> {
        self.sample_rows_with_block_limit(scope, relation, wanted, wanted, Prng::from_entropy())
    }

    /// Samples a table's rows like [`Transaction::sample_rows`], but reads at most `max_blocks` blocks.
    pub(super) fn sample_rows_with_block_limit(
        self,
        scope: &StatementScope<'_>,
        relation: &Relation,
        wanted: usize,
        max_blocks: usize,
        mut random: Prng,
    ) -> PgResult<RowSample> {
        let table = scope.open(relation.oid)?;
        let table_pages = table.heap.nblocks();
        let mut below = |limit: u64| (random.next_f64() * limit as f64) as u64;
        let blocks = choose_blocks(table_pages, max_blocks, &mut below);
        let mut chosen: Vec<ChosenRow> = Vec::new();
        let mut seen = 0u64;
        let together = table.heap.max_read_ahead_blocks();
        let progress = &self.session_info.backend.progress;
        progress.set(ProgressParam::ANALYZE_SAMPLE_BLKS_TOTAL, blocks.len());
        for (at, &block) in blocks.iter().enumerate() {
            progress.set(ProgressParam::ANALYZE_SAMPLE_BLKS_SCANNED, at + 1);
            if at.is_multiple_of(together) {
                let next = blocks[at..].iter().take(together).copied();
                table.heap.read_ahead(next, redoubt_buffer::AccessHint::Once);
            }
            self.session_info.backend.check_for_interrupts()?;
            let mut scan = HeapScan::for_blocks(
                table.heap.clone(),
                scope.snapshot.without_conflict_tracking(),
                block,
                block + 1,
            )
            .with_bulk_read();
            while let Some((tid, tuple)) = scan.next_without_detoasting(Direction::Forward)? {
                seen += 1;
                let slot = if chosen.len() < wanted {
                    chosen.push(ChosenRow { tid, bytes: Vec::new() });
                    chosen.len() - 1
                } else {
                    match below(seen) as usize {
                        slot if slot < wanted => slot,
                        _ => continue,
                    }
                };
                chosen[slot].tid = tid;
                tuple.as_plain().map_or(&[][..], TupleRef::bytes).clone_into(&mut chosen[slot].bytes);
            }
        }
        chosen.sort_unstable_by_key(|row| row.tid);
        let rows = chosen.into_iter().map(|row| row.decode(&table.heap, &relation.desc));
        let table_rows = match blocks.len() {
            0 => 0.0,
            looked_at => seen as f64 / looked_at as f64 * f64::from(table_pages),
        };
        Ok(RowSample { rows: rows.collect::<PgResult<_>>()?, table_rows, table_pages })
    }

    /// Computes one column's statistics from a sample.
    pub fn column_statistics(
        self,
        scope: &StatementScope<'_>,
        desc: &TupleDesc,
        column: &AnalyzedColumn,
        rows: &RowSample,
    ) -> PgResult<ColumnStatistics> {
        let type_oid = desc.attrs[column.attno as usize - 1].type_oid;
        let mut bytes = Vec::new();
        let mut values = Vec::with_capacity(rows.rows.len());
        for row in &rows.rows {
            let value = &row[column.attno as usize - 1];
            bytes.clear();
            if !value.is_null() {
                value::encode(value, &mut bytes)?;
            }
            values.push((value, bytes.len()));
        }
        // Ranges have a sort order, but it is of no use for estimating range operators (`range_typanalyze`).
        let base = scope.catalog().base_type(type_oid, -1)?.0;
        let is_range = scope.catalog().range_type(base)?.is_some();
        // The arrays of an `anyarray` column have different element types, and no common order.
        let is_sortable = !is_range
            && type_oid != redoubt_functions::types::ANYARRAY
            && scope.catalog().sort_operators(type_oid)?.less != 0;
        let sample = ColumnSample {
            type_oid,
            is_sortable,
            values: &values,
            table_rows: rows.table_rows,
            statistics_target: column.statistics_target,
        };
        let mut statistics = compute_statistics(&sample);
        if is_range {
            statistics.n_distinct = statistics.null_fraction - 1.0;
        }
        Ok(statistics)
    }
}

/// Picks up to `wanted` random blocks of a table, in ascending order. Returns all blocks if the table has no more than
/// that.
fn choose_blocks(pages: u32, wanted: usize, below: &mut impl FnMut(u64) -> u64) -> Vec<u32> {
    if pages as usize <= wanted {
        return (0..pages).collect();
    }
    // Floyd's sampling algorithm: each step adds one block that has not been picked yet.
    let mut drawn = BTreeSet::new();
    for limit in (u64::from(pages) - wanted as u64)..u64::from(pages) {
        let block = below(limit + 1) as u32;
        if !drawn.insert(block) {
            drawn.insert(limit as u32);
        }
    }
    drawn.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::choose_blocks;

    #[test]
    fn blocks_are_distinct_and_within_the_table() {
        let mut state = 1u64;
        let mut below = |limit: u64| {
            state = state.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            (state >> 33) % limit
        };
        let check = |pages: u32, wanted: usize, blocks: Vec<u32>| {
            assert_eq!(blocks.len(), wanted.min(pages as usize));
            assert!(blocks.windows(2).all(|pair| pair[0] < pair[1]), "{blocks:?}");
            assert!(blocks.iter().all(|block| *block < pages), "{blocks:?}");
        };
        for (pages, wanted) in [(0, 10), (3, 10), (10, 10), (11, 10), (1000, 30), (31, 30)] {
            let blocks = choose_blocks(pages, wanted, &mut below);
            check(pages, wanted, blocks);
        }
    }
}
