//! Reads a table's columns one row group at a time, from the cache or else from heap pages, filling the cache.

use crate::cache::{self, CACHE, ColumnId, MAX_STRETCH_BYTES, Room, STRETCH_BLOCKS, Stretch};
use crate::decode::Decoder;
use crate::edition::{Edition, Sight};
use crate::flow::Rows;
use crate::heap_scan::check_pending;
use crate::packed::Packed;
use crate::shares::Run;
use crate::splice::{other_rows, splice};
use redoubt_access::{Heap, Pushdown};
use redoubt_buffer::{BlockNo, Count, Lsn};
use redoubt_error::PgResult;
use redoubt_functions::{Env, TupleDesc};
use redoubt_txn::{Backend, Snapshot};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// A batch of columns read from a table.
pub(crate) struct Piece {
    /// The number of rows in each column, including those that are not selected.
    pub len: usize,
    /// The rows of the batch that the scan returns.
    pub rows: Rows,
    pub columns: Vec<Packed>,
}

/// The source of the next rows of a row group.
enum Part {
    Cached(Piece),
    Pages(Vec<BlockNo>),
}

/// Reads a range of blocks that starts at a row group boundary.
pub(crate) struct Stretches {
    heap: Arc<Heap>,
    snapshot: Lsn,
    decoder: Decoder,
    /// The columns to read, in attribute order.
    wanted: Arc<[ColumnId]>,
    /// The blocks of the row groups that have not been started.
    blocks: Range<BlockNo>,
    cache_bytes: usize,
    /// Whether rows must be returned in table order.
    pub in_order: bool,
    /// The partition's range, if other partitions may steal the last blocks.
    pub run: Option<Run>,
    /// Whether a row group with a changed block is refreshed immediately.
    renews: bool,
    /// The pushdown for row groups that bypass the cache, and the backend to check for interrupts while they return no
    /// rows.
    pub pushdown: Option<(Pushdown, Arc<Backend>)>,
    /// The rest of the current row group, to be read after the blocks that the decoder is working on.
    parts: VecDeque<Part>,
    filling: Option<Filling>,
}

/// The state of a row group that is being decoded into the cache.
struct Filling {
    first: BlockNo,
    sight: Sight,
    /// The row group being built. It starts with the cached columns that are not being decoded.
    stretch: Stretch,
    /// The existing version that the new columns are added to. `None` if a block has changed.
    current: Option<Arc<Edition>>,
    columns: Vec<ColumnId>,
    batch_rows: Vec<usize>,
}

impl Stretches {
    pub(crate) fn new(
        heap: Arc<Heap>,
        snapshot: &Snapshot,
        wanted: Arc<[ColumnId]>,
        blocks: Range<BlockNo>,
        cache_bytes: usize,
    ) -> Self {
        // A serializable transaction must examine every row version, so it bypasses the cache.
        let cache_bytes = if snapshot.serial_reader(heap.table()).is_some() { 0 } else { cache_bytes };
        snapshot.reveal_all();
        let (decoder, snapshot) = (Decoder::new(&heap, snapshot, &blocks), snapshot.lsn());
        Stretches {
            heap,
            snapshot,
            decoder,
            wanted,
            blocks,
            cache_bytes,
            in_order: false,
            run: None,
            pushdown: None,
            renews: false,
            parts: VecDeque::new(),
            filling: None,
        }
    }

    pub(crate) fn next(&mut self) -> PgResult<Option<Piece>> {
        loop {
            let piece = match self.decode()? {
                Some(piece) => piece,
                None => match self.parts.pop_front() {
                    Some(Part::Cached(piece)) => piece,
                    Some(Part::Pages(blocks)) => {
                        self.decoder.start(blocks, None);
                        continue;
                    }
                    None if self.blocks.is_empty() => return Ok(None),
                    None if self.run.as_ref().is_some_and(|run| !run.begin_stretch()) => return Ok(None),
                    None => {
                        self.begin()?;
                        continue;
                    }
                },
            };
            self.heap.reads().note(Count::Returned, piece.rows.len(piece.len) as u64);
            return Ok(Some(piece));
        }
    }

    fn begin(&mut self) -> PgResult<()> {
        let first = self.blocks.start;
        let blocks = first..self.blocks.end.min(first.saturating_add(STRETCH_BLOCKS));
        self.blocks.start = blocks.end;
        if self.cache_bytes > 0 {
            let hit = self.consult_cache(blocks.clone())?;
            CACHE.lock().count(&self.heap, hit.unwrap_or(0), blocks.len() - hit.unwrap_or(0));
            if hit.is_some() {
                return Ok(());
            }
        }
        let pushdown = self.pushdown.as_ref().filter(|_| self.filling.is_none());
        pushdown.map_or(Ok(()), |(_, backend)| check_pending(backend))?;
        self.decoder.start(blocks.collect(), pushdown.map(|(pushdown, _)| pushdown));
        Ok(())
    }

    /// Queues the sources of a row group's rows, and returns the number of blocks served from the cache. Returns `None`
    /// if all blocks still have to be read.
    fn consult_cache(&mut self, blocks: Range<BlockNo>) -> PgResult<Option<usize>> {
        let first = blocks.start;
        let sight = Sight { snapshot: self.snapshot, changed_at: self.heap.last_changes(blocks.clone())? };
        let (held, room) = CACHE.lock().get(&self.heap, first, self.cache_bytes);
        let held = held.unwrap_or_default().loaded(&self.wanted);
        if room == Room::Memory && self.wanted.iter().any(|id| held.filed.contains_key(id)) {
            cache::keep(&self.heap, first, (*held).clone(), self.cache_bytes);
        }
        let has_columns =
            !held.latest.blocks.is_empty() && self.wanted.iter().all(|id| held.columns.contains_key(id));
        if has_columns && let Some(edition) = held.edition_of(&self.wanted) {
            let changed = edition.changed(&sight);
            if changed == 0 {
                self.parts.extend(pieces(&held, edition, &self.wanted, |_| true));
                return Ok(Some(blocks.len()));
            }
            if !self.renews && edition.is_worth_patching(changed, self.wanted.len()) {
                let hit = (0..blocks.len()).filter(|at| edition.has(*at, &sight)).count();
                if hit > 0 {
                    self.patch(&held, edition, blocks, |at| edition.has(at, &sight));
                }
                return Ok((hit > 0).then_some(hit));
            }
        }
        if has_columns
            && let Some((stretch, hit)) = splice(&held, &self.wanted, (first, &sight), &mut self.decoder)?
        {
            self.parts.extend(pieces(&stretch, &stretch.latest, &self.wanted, |_| true));
            if stretch.bytes() <= MAX_STRETCH_BYTES {
                cache::keep(&self.heap, first, stretch, self.cache_bytes);
            }
            return Ok(Some(hit));
        }
        if room != Room::None && !has_columns {
            let (current, columns) = held.behind(&self.wanted, &sight);
            let stretch = held.without(&columns, &sight);
            self.filling = Some(Filling { first, sight, stretch, current, columns, batch_rows: Vec::new() });
        }
        Ok(None)
    }

    /// Queues the valid blocks to be read from the cache and the others from heap pages, alternating between the two if
    /// order matters.
    fn patch(
        &mut self,
        held: &Stretch,
        edition: &Edition,
        blocks: Range<BlockNo>,
        is_valid: impl Fn(usize) -> bool,
    ) {
        let mut start = 0;
        while start < blocks.len() {
            let next_valid = (start + 1..blocks.len()).find(|at| is_valid(*at) && !is_valid(at - 1));
            let turn = start..next_valid.filter(|_| self.in_order).unwrap_or(blocks.len());
            self.parts.extend(pieces(held, edition, &self.wanted, |at| turn.contains(&at) && is_valid(at)));
            let changed = turn.clone().filter(|at| !is_valid(*at)).map(|at| blocks.start + at as BlockNo);
            self.parts.push_back(Part::Pages(changed.collect()));
            start = turn.end;
        }
    }

    fn decode(&mut self) -> PgResult<Option<Piece>> {
        let Some(mut filling) = self.filling.take() else {
            let (len, arrays) = self.decoder.batch(&self.wanted, None)?;
            let columns =
                self.wanted.iter().zip(arrays).map(|(id, array)| Packed::plain(id.repr, array)).collect();
            return Ok((len > 0).then_some(Piece { len, rows: Rows::All, columns }));
        };
        let Filling { stretch, current, columns, batch_rows, sight, .. } = &mut filling;
        let batch = batch_rows.len();
        let known_rows = current.as_ref().map(|current| current.batch_rows.get(batch).copied().unwrap_or(0));
        let (len, arrays) = self.decoder.batch(columns, known_rows)?;
        if known_rows.is_some_and(|known| known != len) {
            return Err(other_rows());
        }
        if len == 0 {
            let blocks = self.decoder.met().iter().enumerate().map(|(at, met)| sight.block(at, *met));
            let new = || Arc::new(Edition::new(blocks.collect(), std::mem::take(batch_rows)));
            columns.iter().for_each(|id| _ = stretch.columns.entry(id.clone()).or_default());
            stretch.publish(columns, current.take().unwrap_or_else(new));
            cache::keep(&self.heap, filling.first, filling.stretch, self.cache_bytes);
            return Ok(None);
        }
        batch_rows.push(len);
        for (id, array) in columns.iter().zip(arrays) {
            stretch.columns.entry(id.clone()).or_default().push(Packed::new(id.repr, array));
        }
        let piece = Piece { len, rows: Rows::All, columns: stretch.batch(&self.wanted, batch) };
        self.filling = (stretch.bytes() <= MAX_STRETCH_BYTES).then_some(filling);
        Ok(Some(piece))
    }
}

/// Returns the cached batches of a version that contain rows of the chosen blocks, with only those rows selected.
fn pieces(
    stretch: &Stretch,
    edition: &Edition,
    wanted: &[ColumnId],
    is_chosen: impl Fn(usize) -> bool,
) -> Vec<Part> {
    let chosen = (!(0..edition.blocks.len()).all(&is_chosen)).then(|| {
        let mut bits = arrow::array::BooleanBufferBuilder::new(0);
        edition.blocks.iter().enumerate().for_each(|(at, block)| bits.append_n(block.rows, is_chosen(at)));
        bits.finish()
    });
    let mut end = 0;
    let piece = |(batch, &len): (usize, &usize)| {
        end += len;
        let rows = chosen.as_ref().map_or(Rows::All, |chosen| Rows::All.those(&chosen.slice(end - len, len)));
        (rows.len(len) > 0).then(|| Part::Cached(Piece { len, rows, columns: stretch.batch(wanted, batch) }))
    };
    edition.batch_rows.iter().enumerate().filter_map(piece).collect()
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
    let wanted = ColumnId::all(desc, env)?.into();
    let blocks = heap.nblocks();
    let mut stretches = Stretches::new(heap, snapshot, wanted, 0..blocks, cache_bytes);
    stretches.renews = true;
    while stretches.next()?.is_some() {
        redoubt_functions::interrupts::check()?;
    }
    Ok(blocks)
}

/// Refreshes a table's columns that are cached in memory, and loads the same columns for the row groups that follow.
/// Row groups are skipped unless the instance `is_idle`.
///
/// # Errors
/// Fails if reading the table fails or the statement is cancelled.
pub fn renew(
    heap: &Arc<Heap>,
    (desc, env): (&TupleDesc, &dyn Env),
    snapshot: &Snapshot,
    cache_bytes: usize,
    is_idle: impl Fn() -> bool,
) -> PgResult<()> {
    let (all, end, mut last_wanted) = (ColumnId::all(desc, env)?, heap.nblocks(), None);
    for first in (0..end).step_by(STRETCH_BLOCKS as usize).filter(|_| is_idle()) {
        redoubt_functions::interrupts::check()?;
        let (held, Room::Memory) = CACHE.lock().peek(heap, first, cache_bytes) else { break };
        if let Some(held) = &held {
            last_wanted =
                Some(all.iter().filter(|id| held.columns.contains_key(*id)).cloned().collect::<Arc<[_]>>());
        }
        let Some(wanted) = last_wanted.clone() else { continue };
        let blocks = first..end.min(first.saturating_add(STRETCH_BLOCKS));
        let sight = Sight { snapshot: snapshot.lsn(), changed_at: heap.last_changes(blocks.clone())? };
        if held
            .is_some_and(|held| held.edition_of(&wanted).is_some_and(|edition| edition.changed(&sight) == 0))
        {
            continue;
        }
        let mut stretch = Stretches::new(heap.clone(), snapshot, wanted, blocks.clone(), cache_bytes);
        stretch.renews = true;
        stretch.consult_cache(blocks.clone())?;
        stretch.decoder.start(blocks.collect(), None);
        while stretch.filling.is_some() {
            stretch.decode()?;
        }
    }
    Ok(())
}
