//! A table's columns, stretch by stretch: from the cache, or from the pages and then into the cache.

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

/// A batch of a table.
pub(crate) struct Piece {
    /// The length of the columns.
    pub len: usize,
    /// The rows that count.
    pub rows: Rows,
    pub columns: Vec<Packed>,
}

/// Where the next rows of a stretch come from.
enum Part {
    Cached(Piece),
    Pages(Vec<BlockNo>),
}

/// Reads blocks that begin with a stretch.
pub(crate) struct Stretches {
    heap: Arc<Heap>,
    snapshot: Lsn,
    decoder: Decoder,
    /// In the order of the attributes.
    wanted: Arc<[ColumnId]>,
    /// Those that no stretch has been begun for.
    blocks: Range<BlockNo>,
    cache_bytes: usize,
    /// Whether rows have to come in the order of the table.
    pub in_order: bool,
    /// If other partitions may take over the last of the blocks.
    pub run: Option<Run>,
    /// Whether a stretch with a changed block is renewed at once.
    renews: bool,
    /// For stretches that neither come from the cache nor go there; and who may cancel while they give no rows.
    pub pushdown: Option<(Pushdown, Arc<Backend>)>,
    /// What is left of the current stretch behind the blocks that the decoder has.
    parts: VecDeque<Part>,
    filling: Option<Filling>,
}

/// A stretch that is decoded for the cache.
struct Filling {
    first: BlockNo,
    sight: Sight,
    /// It starts with the columns that are not decoded.
    stretch: Stretch,
    /// The edition that the columns join, unless a block has changed.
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
        // A serializable transaction has to meet every row version.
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

    /// Makes the parts of a stretch, and says how many of its blocks the cache has. Nothing if all are still to be read.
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

    /// Has the valid blocks come from the cache and the others from their pages: in turns if the order matters.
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

/// The batches of an edition that have rows of the chosen blocks, with only those rows.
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

/// Reads all columns of a table that have a layout into the column cache, as far as it has room. Returns the blocks read.
///
/// # Errors
/// Those of reading the table, and cancelling.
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

/// Brings the columns that the cache has of a table in memory up to date, and adds them for the stretches that follow.
/// Stretches are passed over unless the instance `is_idle`.
///
/// # Errors
/// Those of reading the table, and cancelling.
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
