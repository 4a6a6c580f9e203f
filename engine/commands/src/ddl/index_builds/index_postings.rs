//! Groups rows by key during an inverted index build. The build then sorts whole posting lists instead of single
//! entries.

use super::build_entry::BuildEntry;
use redoubt_access::{Tid, WorkerCount, encode_gin_keys, split_gin_keys};
use redoubt_error::PgResult;
use redoubt_exec::ExternalSort;
use redoubt_functions::{Datum, GinClass, interrupts};
use rustc_hash::FxHashMap;
use std::sync::Arc;

/// The maximum stored size of the rows that one thread processes in a batch.
const MAX_BYTES_PER_TASK: usize = 2 << 20;
/// The approximate ratio between the memory that a row's values and GIN keys occupy and the row's stored size.
const MEMORY_EXPANSION_FACTOR: usize = 16;

/// Builds a GIN index's posting lists. It buffers rows, in TID order, until their keys are extracted.
pub(crate) struct PostingListBuilder {
    opclasses: Arc<[&'static dyn GinClass]>,
    workers: WorkerCount,
    rows: Vec<(Tid, Vec<Datum>)>,
    buffered_bytes: usize,
    limit_bytes: usize,
}

impl PostingListBuilder {
    pub(crate) fn new(
        opclasses: Arc<[&'static dyn GinClass]>,
        workers: WorkerCount,
        memory_bytes: usize,
    ) -> Self {
        let limit_bytes = (memory_bytes / MEMORY_EXPANSION_FACTOR).min(MAX_BYTES_PER_TASK * (workers.0 + 1));
        Self { opclasses, workers, rows: Vec::new(), buffered_bytes: 0, limit_bytes }
    }

    /// Buffers a row, and flushes the buffer into the sort if it is full. Returns the number of index entries flushed.
    pub(crate) fn add(
        &mut self,
        row: Tid,
        values: Vec<Datum>,
        stored_bytes: usize,
        sort: &mut ExternalSort<BuildEntry>,
    ) -> PgResult<usize> {
        self.rows.push((row, values));
        self.buffered_bytes += stored_bytes;
        if self.buffered_bytes >= self.limit_bytes { self.flush(sort) } else { Ok(0) }
    }

    /// Extracts the buffered rows' keys, adds them to the sort, and returns the number of entries. Each thread
    /// processes consecutive rows, so different threads' posting lists for a key cover disjoint TID ranges.
    pub(crate) fn flush(&mut self, sort: &mut ExternalSort<BuildEntry>) -> PgResult<usize> {
        let tasks = self.rows.chunks(self.rows.len().div_ceil(self.workers.0 + 1).max(1));
        let mut entries = 0;
        for pair in self
            .workers
            .parallel_map(tasks, |rows| build_posting_lists(&self.opclasses, rows))?
            .into_iter()
            .flatten()
        {
            entries += pair.tids_and_payloads(true).count();
            sort.push(pair, &mut BuildEntry::try_compare)?;
        }
        self.rows.clear();
        self.buffered_bytes = 0;
        Ok(entries)
    }
}

fn build_posting_lists(classes: &[&dyn GinClass], rows: &[(Tid, Vec<Datum>)]) -> PgResult<Vec<BuildEntry>> {
    let (mut lists, mut keys) = (FxHashMap::<Vec<u8>, (Tid, Vec<Tid>)>::default(), Vec::new());
    for (row, values) in rows {
        interrupts::check()?;
        keys.clear();
        encode_gin_keys(classes, values.iter(), &mut keys)?;
        for key in split_gin_keys(&keys) {
            match lists.get_mut(key) {
                Some((_, further)) => further.push(*row),
                None => drop(lists.insert(key.to_vec(), (*row, Vec::new()))),
            }
        }
    }
    Ok(lists
        .into_iter()
        .map(|(key, (first, further))| BuildEntry::posting_list(&key, first, &further))
        .collect())
}
