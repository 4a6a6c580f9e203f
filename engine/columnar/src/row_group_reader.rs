//! Reads a table's columns one row group at a time, from the cache or else from heap pages, filling the cache.

use crate::cache::{self, CACHE, ColumnId, FreeTier, MAX_ROW_GROUP_BYTES, ROW_GROUP_BLOCKS, RowGroup};
use crate::decode::BlockDecoder;
use crate::flow::Selection;
use crate::heap_scan::check_task_interrupts;
use crate::packed::PackedColumn;
use crate::row_group_version::{RowGroupVersion, ScanView};
use crate::splice::{row_mismatch_error, splice};
use crate::work_stealing::PartitionRange;
use redoubt_access::{Heap, Pushdown};
use redoubt_buffer::{BlockNo, Count, Lsn};
use redoubt_error::PgResult;
use redoubt_functions::{Env, TupleDesc};
use redoubt_txn::{Backend, Snapshot};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// A batch of columns read from a table.
pub(crate) struct ScanBatch {
    /// The number of rows in each column, including those that are not selected.
    pub len: usize,
    /// The rows of the batch that the scan returns.
    pub rows: Selection,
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
    snapshot: Lsn,
    decoder: BlockDecoder,
    /// The columns to read, in attribute order.
    requested: Arc<[ColumnId]>,
    /// The blocks of the row groups that the reader has not started to read.
    blocks: Range<BlockNo>,
    cache_bytes: usize,
    /// Whether rows must be returned in table order.
    pub in_order: bool,
    /// The scan partition's range of row groups, if other partitions may steal work from its end.
    pub range: Option<PartitionRange>,
    /// Whether a cached row group is refreshed as soon as one of its blocks has changed, instead of reading the changed
    /// blocks from heap pages for a while.
    always_refresh: bool,
    /// The filter that storage nodes apply to row groups that bypass the cache, and the backend to check for interrupts
    /// as long as it rejects all rows.
    pub pushdown: Option<(Pushdown, Arc<Backend>)>,
    /// The rest of the current row group, to be read after the blocks that the decoder is working on.
    pending: VecDeque<RowSource>,
    fill: Option<CacheFill>,
}

/// The state of a row group that is being decoded into the cache.
struct CacheFill {
    first: BlockNo,
    view: ScanView,
    /// The row group being built. It starts with the cached columns that are not being decoded.
    row_group: RowGroup,
    /// The cached version of the row group that the new columns are added to, or `None` if a block has changed since
    /// that version.
    current: Option<Arc<RowGroupVersion>>,
    columns: Vec<ColumnId>,
    batch_rows: Vec<usize>,
}

impl RowGroupReader {
    pub(crate) fn new(
        heap: Arc<Heap>,
        snapshot: &Snapshot,
        requested: Arc<[ColumnId]>,
        blocks: Range<BlockNo>,
        cache_bytes: usize,
    ) -> Self {
        // A serializable transaction must examine every row version, so it bypasses the cache.
        let cache_bytes = if snapshot.serializable_reader(heap.table()).is_some() { 0 } else { cache_bytes };
        snapshot.reveal_all();
        let (decoder, snapshot) = (BlockDecoder::new(&heap, snapshot, &blocks), snapshot.lsn());
        RowGroupReader {
            heap,
            snapshot,
            decoder,
            requested,
            blocks,
            cache_bytes,
            in_order: false,
            range: None,
            pushdown: None,
            always_refresh: false,
            pending: VecDeque::new(),
            fill: None,
        }
    }

    pub(crate) fn next(&mut self) -> PgResult<Option<ScanBatch>> {
        loop {
            let piece = match self.decode()? {
                Some(piece) => piece,
                None => match self.pending.pop_front() {
                    Some(RowSource::Cached(piece)) => piece,
                    Some(RowSource::Pages(blocks)) => {
                        self.decoder.start(blocks, None);
                        continue;
                    }
                    None if self.blocks.is_empty() => return Ok(None),
                    None if self.range.as_ref().is_some_and(|run| !run.reserve_next()) => return Ok(None),
                    None => {
                        self.begin_row_group()?;
                        continue;
                    }
                },
            };
            self.heap.reads().record(Count::Returned, piece.rows.len(piece.len) as u64);
            return Ok(Some(piece));
        }
    }

    fn begin_row_group(&mut self) -> PgResult<()> {
        let first = self.blocks.start;
        let blocks = first..self.blocks.end.min(first.saturating_add(ROW_GROUP_BLOCKS));
        self.blocks.start = blocks.end;
        if self.cache_bytes > 0 {
            let hit = self.consult_cache(blocks.clone())?;
            CACHE.lock().record_scan(&self.heap, hit.unwrap_or(0), blocks.len() - hit.unwrap_or(0));
            if hit.is_some() {
                return Ok(());
            }
        }
        let pushdown = self.pushdown.as_ref().filter(|_| self.fill.is_none());
        pushdown.map_or(Ok(()), |(_, backend)| check_task_interrupts(backend))?;
        self.decoder.start(blocks.collect(), pushdown.map(|(pushdown, _)| pushdown));
        Ok(())
    }

    /// Looks up a row group in the column cache, and queues the sources of its rows. Returns the number of blocks
    /// served from the cache, or `None` if all blocks must be read from heap pages.
    fn consult_cache(&mut self, blocks: Range<BlockNo>) -> PgResult<Option<usize>> {
        let first = blocks.start;
        let view = ScanView { snapshot: self.snapshot, changed_at: self.heap.last_changes(blocks.clone())? };
        let (held, room) = CACHE.lock().get(&self.heap, first, self.cache_bytes);
        let held = held.unwrap_or_default().load_from_file(&self.requested);
        if room == FreeTier::Memory && self.requested.iter().any(|id| held.file_columns.contains_key(id)) {
            cache::store_row_group(&self.heap, first, (*held).clone(), self.cache_bytes);
        }
        let has_columns =
            !held.latest.blocks.is_empty() && self.requested.iter().all(|id| held.columns.contains_key(id));
        if has_columns && let Some(version) = held.common_version(&self.requested) {
            let changed = version.count_changed(&view);
            if changed == 0 {
                self.pending.extend(cached_batches(&held, version, &self.requested, |_| true));
                return Ok(Some(blocks.len()));
            }
            if !self.always_refresh && version.is_worth_patching(changed, self.requested.len()) {
                let hit = (0..blocks.len()).filter(|at| version.is_block_valid(*at, &view)).count();
                if hit > 0 {
                    self.queue_patched_read(&held, version, blocks, |at| version.is_block_valid(at, &view));
                }
                return Ok((hit > 0).then_some(hit));
            }
        }
        if has_columns
            && let Some((stretch, hit)) = splice(&held, &self.requested, (first, &view), &mut self.decoder)?
        {
            self.pending.extend(cached_batches(&stretch, &stretch.latest, &self.requested, |_| true));
            if stretch.bytes() <= MAX_ROW_GROUP_BYTES {
                cache::store_row_group(&self.heap, first, stretch, self.cache_bytes);
            }
            return Ok(Some(hit));
        }
        if room != FreeTier::None && !has_columns {
            let (current, columns) = held.stale_columns(&self.requested, &view);
            let row_group = held.without_columns(&columns, &view);
            self.fill = Some(CacheFill { first, view, row_group, current, columns, batch_rows: Vec::new() });
        }
        Ok(None)
    }

    /// Queues the reads for a row group that has partly changed: the valid blocks from the cache, and the others from
    /// heap pages. If row order matters, it alternates between the two to keep table order.
    fn queue_patched_read(
        &mut self,
        held: &RowGroup,
        version: &RowGroupVersion,
        blocks: Range<BlockNo>,
        is_valid: impl Fn(usize) -> bool,
    ) {
        let mut start = 0;
        while start < blocks.len() {
            let next_valid = (start + 1..blocks.len()).find(|at| is_valid(*at) && !is_valid(at - 1));
            let turn = start..next_valid.filter(|_| self.in_order).unwrap_or(blocks.len());
            self.pending.extend(cached_batches(held, version, &self.requested, |at| {
                turn.contains(&at) && is_valid(at)
            }));
            let changed = turn.clone().filter(|at| !is_valid(*at)).map(|at| blocks.start + at as BlockNo);
            self.pending.push_back(RowSource::Pages(changed.collect()));
            start = turn.end;
        }
    }

    fn decode(&mut self) -> PgResult<Option<ScanBatch>> {
        let Some(mut filling) = self.fill.take() else {
            let (len, arrays) = self.decoder.next_batch(&self.requested, None)?;
            let columns = self
                .requested
                .iter()
                .zip(arrays)
                .map(|(id, array)| PackedColumn::plain(id.repr, array))
                .collect();
            return Ok((len > 0).then_some(ScanBatch { len, rows: Selection::All, columns }));
        };
        let CacheFill { row_group, current, columns, batch_rows, view, .. } = &mut filling;
        let batch = batch_rows.len();
        let known_rows = current.as_ref().map(|current| current.batch_rows.get(batch).copied().unwrap_or(0));
        let (len, arrays) = self.decoder.next_batch(columns, known_rows)?;
        if known_rows.is_some_and(|known| known != len) {
            return Err(row_mismatch_error());
        }
        if len == 0 {
            let blocks =
                self.decoder.block_info().iter().enumerate().map(|(at, met)| view.decoded_block(at, *met));
            let new = || Arc::new(RowGroupVersion::new(blocks.collect(), std::mem::take(batch_rows)));
            columns.iter().for_each(|id| _ = row_group.columns.entry(id.clone()).or_default());
            row_group.publish(columns, current.take().unwrap_or_else(new));
            cache::store_row_group(&self.heap, filling.first, filling.row_group, self.cache_bytes);
            return Ok(None);
        }
        batch_rows.push(len);
        for (id, array) in columns.iter().zip(arrays) {
            row_group.columns.entry(id.clone()).or_default().push(PackedColumn::new(id.repr, array));
        }
        let piece = ScanBatch { len, rows: Selection::All, columns: row_group.batch(&self.requested, batch) };
        self.fill = (row_group.bytes() <= MAX_ROW_GROUP_BYTES).then_some(filling);
        Ok(Some(piece))
    }
}

/// Returns the cached batches of a version that contain rows of the chosen blocks, with only those rows selected.
fn cached_batches(
    row_group: &RowGroup,
    version: &RowGroupVersion,
    requested: &[ColumnId],
    is_chosen: impl Fn(usize) -> bool,
) -> Vec<RowSource> {
    let chosen = (!(0..version.blocks.len()).all(&is_chosen)).then(|| {
        let mut bits = arrow::array::BooleanBufferBuilder::new(0);
        version.blocks.iter().enumerate().for_each(|(at, block)| bits.append_n(block.rows, is_chosen(at)));
        bits.finish()
    });
    let mut end = 0;
    let piece = |(batch, &len): (usize, &usize)| {
        end += len;
        let rows = chosen
            .as_ref()
            .map_or(Selection::All, |chosen| Selection::All.filter(&chosen.slice(end - len, len)));
        (rows.len(len) > 0)
            .then(|| RowSource::Cached(ScanBatch { len, rows, columns: row_group.batch(requested, batch) }))
    };
    version.batch_rows.iter().enumerate().filter_map(piece).collect()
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
    let requested = ColumnId::all_supported(desc, env)?.into();
    let blocks = heap.nblocks();
    let mut reader = RowGroupReader::new(heap, snapshot, requested, 0..blocks, cache_bytes);
    reader.always_refresh = true;
    while reader.next()?.is_some() {
        redoubt_functions::interrupts::check()?;
    }
    Ok(blocks)
}

/// Refreshes a table's columns that are cached in memory, and loads the same columns for the row groups that follow. A
/// row group is skipped if `is_idle` returns false, meaning that the instance is busy.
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
    let (all, end, mut last_wanted) = (ColumnId::all_supported(desc, env)?, heap.nblocks(), None);
    for first in (0..end).step_by(ROW_GROUP_BLOCKS as usize).filter(|_| is_idle()) {
        redoubt_functions::interrupts::check()?;
        let (held, FreeTier::Memory) = CACHE.lock().peek(heap, first, cache_bytes) else { break };
        if let Some(held) = &held {
            last_wanted =
                Some(all.iter().filter(|id| held.columns.contains_key(*id)).cloned().collect::<Arc<[_]>>());
        }
        let Some(requested) = last_wanted.clone() else { continue };
        let blocks = first..end.min(first.saturating_add(ROW_GROUP_BLOCKS));
        let view = ScanView { snapshot: snapshot.lsn(), changed_at: heap.last_changes(blocks.clone())? };
        if held.is_some_and(|held| {
            held.common_version(&requested).is_some_and(|version| version.count_changed(&view) == 0)
        }) {
            continue;
        }
        let mut row_group =
            RowGroupReader::new(heap.clone(), snapshot, requested, blocks.clone(), cache_bytes);
        row_group.always_refresh = true;
        row_group.consult_cache(blocks.clone())?;
        row_group.decoder.start(blocks.collect(), None);
        while row_group.fill.is_some() {
            row_group.decode()?;
        }
    }
    Ok(())
}
