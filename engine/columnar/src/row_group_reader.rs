//! Reads a table's columns one row group at a time, from the cache or else from heap pages, filling the cache.

use crate::cache::{
    self, CACHE, CacheTierWithSpace, ColumnId, MAX_ROW_GROUP_BYTES, ROW_GROUP_BLOCKS, RowGroup,
};
use crate::decode::BlockDecoder;
use crate::flow::RowSelection;
use crate::heap_scan::check_task_interrupts;
use crate::packed::PackedColumn;
use crate::row_group_version::{RowGroupVersion, ScanBlockValidity};
use crate::splice::{refresh_changed_blocks, row_mismatch_error};
use crate::work_stealing::PartitionRowGroupRange;
use redoubt_access::{Heap, Pushdown};
use redoubt_buffer::{BlockNo, Lsn, UsageCounter};
use redoubt_error::PgResult;
use redoubt_functions::{Env, TupleDesc};
use redoubt_txn::{Backend, Snapshot};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// A batch of columns read from a table.
pub(crate) struct ScanBatch {
    /// The number of rows in each column, including those that are not selected.
    pub row_count: usize,
    /// The rows of the batch that the scan returns.
    pub selected_rows: RowSelection,
    pub columns: Vec<PackedColumn>,
}

/// The source of the next rows of a row group.
enum RowSource {
    Cached(ScanBatch),
    Pages(Vec<BlockNo>),
}

/// Reads a range of blocks that starts at a row group boundary.
pub(crate) struct RowGroupReader {
    heap: Arc<Heap>,
    snapshot_lsn: Lsn,
    decoder: BlockDecoder,
    /// The columns to read, in attribute order.
    requested_columns: Arc<[ColumnId]>,
    /// The blocks of the remaining row groups, which the reader has not yet started to read.
    remaining_blocks: Range<BlockNo>,
    column_cache_limit_bytes: usize,
    /// Whether rows must be returned in table order.
    pub preserves_order: bool,
    /// The scan partition's range of row groups, if other partitions may steal work from its end.
    pub range: Option<PartitionRowGroupRange>,
    /// Whether a cached row group is refreshed as soon as one of its blocks has changed, instead of reading the changed
    /// blocks from heap pages for a while.
    refreshes_on_any_change: bool,
    /// The row filter that storage nodes apply when a row group is read without being cached. It comes with the
    /// session's backend, to check for interrupts while the filter rejects every row.
    pub pushdown: Option<(Pushdown, Arc<Backend>)>,
    /// The sources of the current row group's remaining rows, to be read after the blocks that the decoder is working
    /// on.
    pending_sources: VecDeque<RowSource>,
    cache_fill: Option<RowGroupCacheFill>,
}

/// The state of a row group that is being decoded into the cache.
struct RowGroupCacheFill {
    first_block: BlockNo,
    block_validity: ScanBlockValidity,
    /// The row group being built. It starts with the cached columns that are not being decoded.
    row_group: RowGroup,
    /// The cached version of the row group that the new columns are added to, or `None` if a block has changed since
    /// that version.
    existing_version: Option<Arc<RowGroupVersion>>,
    columns: Vec<ColumnId>,
    batch_rows: Vec<usize>,
}

impl RowGroupReader {
    pub(crate) fn new(
        heap: Arc<Heap>,
        snapshot: &Snapshot,
        requested_columns: Arc<[ColumnId]>,
        remaining_blocks: Range<BlockNo>,
        cache_bytes: usize,
    ) -> Self {
        // A serializable transaction must examine every row version, so it bypasses the cache.
        let column_cache_limit_bytes =
            if snapshot.serializable_reader(heap.table_id()).is_some() { 0 } else { cache_bytes };
        snapshot.delay_responses_until_durable();
        let (decoder, snapshot_lsn) = (BlockDecoder::new(&heap, snapshot, &remaining_blocks), snapshot.lsn());
        RowGroupReader {
            heap,
            snapshot_lsn,
            decoder,
            requested_columns,
            remaining_blocks,
            column_cache_limit_bytes,
            preserves_order: false,
            range: None,
            pushdown: None,
            refreshes_on_any_change: false,
            pending_sources: VecDeque::new(),
            cache_fill: None,
        }
    }

    pub(crate) fn next(&mut self) -> PgResult<Option<ScanBatch>> {
        loop {
            let piece = match self.decode_next_batch()? {
                Some(piece) => piece,
                None => match self.pending_sources.pop_front() {
                    Some(RowSource::Cached(piece)) => piece,
                    Some(RowSource::Pages(blocks)) => {
                        self.decoder.start(blocks, None);
                        continue;
                    }
                    None if self.remaining_blocks.is_empty() => return Ok(None),
                    None if self.range.as_ref().is_some_and(|run| !run.reserve_next_row_group()) => {
                        return Ok(None);
                    }
                    None => {
                        self.begin_row_group()?;
                        continue;
                    }
                },
            };
            self.heap
                .read_stats()
                .record(UsageCounter::RowsReturned, piece.selected_rows.len(piece.row_count) as u64);
            return Ok(Some(piece));
        }
    }

    fn begin_row_group(&mut self) -> PgResult<()> {
        let first = self.remaining_blocks.start;
        let blocks = first..self.remaining_blocks.end.min(first.saturating_add(ROW_GROUP_BLOCKS));
        self.remaining_blocks.start = blocks.end;
        if self.column_cache_limit_bytes > 0 {
            let hit = self.queue_reads_from_cache(blocks.clone())?;
            CACHE.lock().record_scan(&self.heap, hit.unwrap_or(0), blocks.len() - hit.unwrap_or(0));
            if hit.is_some() {
                return Ok(());
            }
        }
        let pushdown = self.pushdown.as_ref().filter(|_| self.cache_fill.is_none());
        pushdown.map_or(Ok(()), |(_, backend)| check_task_interrupts(backend))?;
        self.decoder.start(blocks.collect(), pushdown.map(|(pushdown, _)| pushdown));
        Ok(())
    }

    /// Looks up a row group in the column cache, and queues its blocks to be read from the cache or from heap pages.
    /// Returns how many blocks the cache serves, or `None` if all must be read from heap pages.
    fn queue_reads_from_cache(&mut self, blocks: Range<BlockNo>) -> PgResult<Option<usize>> {
        let first_block = blocks.start;
        let view = ScanBlockValidity {
            snapshot_lsn: self.snapshot_lsn,
            block_change_lsns: self.heap.last_change_lsns(blocks.clone())?,
        };
        let (held, room) = CACHE.lock().get(&self.heap, first_block, self.column_cache_limit_bytes);
        let held = held.unwrap_or_default().load_from_file(&self.requested_columns);
        if room == CacheTierWithSpace::Memory
            && self.requested_columns.iter().any(|id| held.file_columns.contains_key(id))
        {
            cache::store_row_group(&self.heap, first_block, (*held).clone(), self.column_cache_limit_bytes);
        }
        let has_columns = !held.latest_version.blocks.is_empty()
            && self.requested_columns.iter().all(|id| held.columns.contains_key(id));
        if has_columns && let Some(version) = held.common_version(&self.requested_columns) {
            let changed = version.count_changed_blocks(&view);
            if changed == 0 {
                self.pending_sources
                    .extend(cached_batches(&held, version, &self.requested_columns, |_| true));
                return Ok(Some(blocks.len()));
            }
            if !self.refreshes_on_any_change
                && version.should_defer_refresh(changed, self.requested_columns.len())
            {
                let hit = (0..blocks.len()).filter(|at| version.is_block_valid(*at, &view)).count();
                if hit > 0 {
                    self.queue_partly_cached_read(&held, version, blocks, |at| {
                        version.is_block_valid(at, &view)
                    });
                }
                return Ok((hit > 0).then_some(hit));
            }
        }
        if has_columns
            && let Some((stretch, hit)) = refresh_changed_blocks(
                &held,
                &self.requested_columns,
                (first_block, &view),
                &mut self.decoder,
            )?
        {
            self.pending_sources.extend(cached_batches(
                &stretch,
                &stretch.latest_version,
                &self.requested_columns,
                |_| true,
            ));
            if stretch.bytes() <= MAX_ROW_GROUP_BYTES {
                cache::store_row_group(&self.heap, first_block, stretch, self.column_cache_limit_bytes);
            }
            return Ok(Some(hit));
        }
        if room != CacheTierWithSpace::None && !has_columns {
            let (existing_version, columns) = held.stale_columns(&self.requested_columns, &view);
            let row_group = held.without_columns(&columns, &view);
            self.cache_fill = Some(RowGroupCacheFill {
                first_block,
                block_validity: view,
                row_group,
                existing_version,
                columns,
                batch_rows: Vec::new(),
            });
        }
        Ok(None)
    }

    /// Queues the reads for a row group that has partly changed: the valid blocks from the cache, and the others from
    /// heap pages. If row order matters, it alternates between the two to keep table order.
    fn queue_partly_cached_read(
        &mut self,
        cached: &RowGroup,
        version: &RowGroupVersion,
        blocks: Range<BlockNo>,
        is_valid: impl Fn(usize) -> bool,
    ) {
        let mut start = 0;
        while start < blocks.len() {
            let next_valid = (start + 1..blocks.len()).find(|at| is_valid(*at) && !is_valid(at - 1));
            let turn = start..next_valid.filter(|_| self.preserves_order).unwrap_or(blocks.len());
            self.pending_sources.extend(cached_batches(cached, version, &self.requested_columns, |at| {
                turn.contains(&at) && is_valid(at)
            }));
            let changed = turn.clone().filter(|at| !is_valid(*at)).map(|at| blocks.start + at as BlockNo);
            self.pending_sources.push_back(RowSource::Pages(changed.collect()));
            start = turn.end;
        }
    }

    fn decode_next_batch(&mut self) -> PgResult<Option<ScanBatch>> {
        let Some(mut filling) = self.cache_fill.take() else {
            let (len, arrays) = self.decoder.next_batch(&self.requested_columns, None)?;
            let columns = self
                .requested_columns
                .iter()
                .zip(arrays)
                .map(|(id, array)| PackedColumn::plain(id.repr, array))
                .collect();
            return Ok((len > 0).then_some(ScanBatch {
                row_count: len,
                selected_rows: RowSelection::All,
                columns,
            }));
        };
        let RowGroupCacheFill {
            row_group, existing_version, columns, batch_rows, block_validity: view, ..
        } = &mut filling;
        let batch = batch_rows.len();
        let known_rows = existing_version
            .as_ref()
            .map(|current| current.row_count_by_batch.get(batch).copied().unwrap_or(0));
        let (len, arrays) = self.decoder.next_batch(columns, known_rows)?;
        if known_rows.is_some_and(|known| known != len) {
            return Err(row_mismatch_error());
        }
        if len == 0 {
            let blocks = self
                .decoder
                .visited_block_visibility()
                .iter()
                .enumerate()
                .map(|(at, met)| view.describe_decoded_block(at, *met));
            let new = || Arc::new(RowGroupVersion::new(blocks.collect(), std::mem::take(batch_rows)));
            columns.iter().for_each(|id| _ = row_group.columns.entry(id.clone()).or_default());
            row_group.set_column_versions(columns, existing_version.take().unwrap_or_else(new));
            cache::store_row_group(
                &self.heap,
                filling.first_block,
                filling.row_group,
                self.column_cache_limit_bytes,
            );
            return Ok(None);
        }
        batch_rows.push(len);
        for (id, array) in columns.iter().zip(arrays) {
            row_group.columns.entry(id.clone()).or_default().push(PackedColumn::new(id.repr, array));
        }
        let piece = ScanBatch {
            row_count: len,
            selected_rows: RowSelection::All,
            columns: row_group.columns_of_batch(&self.requested_columns, batch),
        };
        self.cache_fill = (row_group.bytes() <= MAX_ROW_GROUP_BYTES).then_some(filling);
        Ok(Some(piece))
    }
}

/// Returns the cached batches of one version of a row group, with only the rows of the heap blocks that `is_chosen`
/// accepts selected. Batches without such rows are left out.
fn cached_batches(
    row_group: &RowGroup,
    version: &RowGroupVersion,
    requested: &[ColumnId],
    is_chosen: impl Fn(usize) -> bool,
) -> Vec<RowSource> {
    let chosen = (!(0..version.blocks.len()).all(&is_chosen)).then(|| {
        let mut bits = arrow::array::BooleanBufferBuilder::new(0);
        version
            .blocks
            .iter()
            .enumerate()
            .for_each(|(at, block)| bits.append_n(block.row_count, is_chosen(at)));
        bits.finish()
    });
    let mut end = 0;
    let piece = |(batch, &len): (usize, &usize)| {
        end += len;
        let selected_rows = chosen
            .as_ref()
            .map_or(RowSelection::All, |chosen| RowSelection::All.filter(&chosen.slice(end - len, len)));
        (selected_rows.len(len) > 0).then(|| {
            RowSource::Cached(ScanBatch {
                row_count: len,
                selected_rows,
                columns: row_group.columns_of_batch(requested, batch),
            })
        })
    };
    version.row_count_by_batch.iter().enumerate().filter_map(piece).collect()
}

/// Loads all of a table's columns that have an Arrow layout into the column cache, as far as space allows. Returns the
/// number of blocks read.
///
/// # Errors
/// Fails if reading the table fails or the statement is cancelled.
pub fn prewarm(
    heap: Arc<Heap>,
    (desc, env): (&TupleDesc, &dyn Env),
    snapshot: &Snapshot,
    cache_bytes: usize,
) -> PgResult<BlockNo> {
    let requested = ColumnId::for_supported_columns(desc, env)?.into();
    let blocks = heap.nblocks();
    let mut reader = RowGroupReader::new(heap, snapshot, requested, 0..blocks, cache_bytes);
    reader.refreshes_on_any_change = true;
    while reader.next()?.is_some() {
        redoubt_functions::interrupts::check()?;
    }
    Ok(blocks)
}

/// Refreshes a table's columns that are cached in memory. An uncached row group is loaded with the same columns as the
/// nearest cached row group before it. A row group is skipped if `is_idle` returns false, meaning that the instance is
/// busy.
///
/// # Errors
/// Fails if reading the table fails or the statement is cancelled.
pub fn refresh_cached_columns(
    heap: &Arc<Heap>,
    (desc, env): (&TupleDesc, &dyn Env),
    snapshot: &Snapshot,
    cache_bytes: usize,
    is_idle: impl Fn() -> bool,
) -> PgResult<()> {
    let (all, end, mut last_wanted) = (ColumnId::for_supported_columns(desc, env)?, heap.nblocks(), None);
    for first in (0..end).step_by(ROW_GROUP_BLOCKS as usize).filter(|_| is_idle()) {
        redoubt_functions::interrupts::check()?;
        let (held, CacheTierWithSpace::Memory) = CACHE.lock().peek(heap, first, cache_bytes) else { break };
        if let Some(held) = &held {
            last_wanted =
                Some(all.iter().filter(|id| held.columns.contains_key(*id)).cloned().collect::<Arc<[_]>>());
        }
        let Some(requested) = last_wanted.clone() else { continue };
        let blocks = first..end.min(first.saturating_add(ROW_GROUP_BLOCKS));
        let view = ScanBlockValidity {
            snapshot_lsn: snapshot.lsn(),
            block_change_lsns: heap.last_change_lsns(blocks.clone())?,
        };
        if held.is_some_and(|held| {
            held.common_version(&requested).is_some_and(|version| version.count_changed_blocks(&view) == 0)
        }) {
            continue;
        }
        let mut row_group =
            RowGroupReader::new(heap.clone(), snapshot, requested, blocks.clone(), cache_bytes);
        row_group.refreshes_on_any_change = true;
        row_group.queue_reads_from_cache(blocks.clone())?;
        row_group.decoder.start(blocks.collect(), None);
        while row_group.cache_fill.is_some() {
            row_group.decode_next_batch()?;
        }
    }
    Ok(())
}
