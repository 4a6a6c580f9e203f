//! A table's columns, stretch by stretch: from the cache, or from the pages and then into the cache.

use crate::cache::{self, Block, CACHE, ColumnId, Room, STRETCH_BLOCKS, Stretch};
use crate::decode::Decoder;
use crate::flow::Rows;
use crate::heap_scan::check_pending;
use crate::packed::Packed;
use redoubt_access::{Heap, Pushdown};
use redoubt_buffer::{BlockNo, Count, Lsn};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::TupleDesc;
use redoubt_txn::{Backend, Snapshot};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// A stretch whose columns take more than this is not cached.
const MAX_STRETCH_BYTES: usize = 32 << 20;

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
    /// Whether a stretch with a changed block is made anew whatever that costs.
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
    changed_at: Vec<Lsn>,
    /// It may start with other columns of the same rows.
    stretch: Stretch,
    columns: Vec<ColumnId>,
    batch: usize,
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
        let (decoder, snapshot) = (Decoder::new(&heap, snapshot, &blocks), snapshot.lsn());
        Stretches {
            heap,
            snapshot,
            decoder,
            wanted,
            blocks,
            cache_bytes,
            in_order: false,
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
        let mut hit = 0;
        if self.cache_bytes > 0 {
            let changed_at = self.heap.last_changes(blocks.clone())?;
            let (held, room) = CACHE.lock().get(&self.heap, first, self.cache_bytes);
            let held = held.unwrap_or_default().loaded(&self.wanted);
            if room == Room::Memory && self.wanted.iter().any(|id| held.filed.contains_key(id)) {
                cache::keep(&self.heap, first, (*held).clone(), self.cache_bytes);
            }
            let is_valid = |at: usize| {
                held.blocks
                    .get(at)
                    .zip(changed_at.get(at))
                    .is_some_and(|(block, now)| block.valid_at == Some(*now))
            };
            let changed = (0..blocks.len().max(held.blocks.len())).filter(|at| !is_valid(*at)).count();
            let has_columns =
                !held.blocks.is_empty() && self.wanted.iter().all(|id| held.columns.contains_key(id));
            if held.seen_from <= self.snapshot {
                if has_columns && (changed == 0 || !self.renews && held.is_worth_patching(changed)) {
                    hit = (0..blocks.len()).filter(|at| is_valid(*at)).count();
                    if hit > 0 {
                        self.patch(&held, blocks.clone(), is_valid);
                    }
                } else if room != Room::None || has_columns {
                    self.filling = Some(self.fill(first, changed_at, &held, changed == 0));
                }
            }
            CACHE.lock().count(&self.heap, hit, blocks.len() - hit);
        }
        if hit == 0 {
            let pushdown = self.pushdown.as_ref().filter(|_| self.filling.is_none());
            pushdown.map_or(Ok(()), |(_, backend)| check_pending(backend))?;
            self.decoder.start(blocks.collect(), pushdown.map(|(pushdown, _)| pushdown));
        }
        Ok(())
    }

    /// Has the valid blocks come from the cache and the others from their pages: in turns if the order matters.
    fn patch(&mut self, held: &Stretch, blocks: Range<BlockNo>, is_valid: impl Fn(usize) -> bool) {
        let mut start = 0;
        while start < blocks.len() {
            let next_valid = (start + 1..blocks.len()).find(|at| is_valid(*at) && !is_valid(at - 1));
            let turn = start..next_valid.filter(|_| self.in_order).unwrap_or(blocks.len());
            self.parts.extend(pieces(held, &self.wanted, |at| turn.contains(&at) && is_valid(at)));
            let changed = turn.clone().filter(|at| !is_valid(*at)).map(|at| blocks.start + at as BlockNo);
            self.parts.push_back(Part::Pages(changed.collect()));
            start = turn.end;
        }
    }

    /// An unchanged stretch gets more columns; a changed one is made anew, with those that it had too.
    fn fill(&self, first: BlockNo, changed_at: Vec<Lsn>, held: &Stretch, is_unchanged: bool) -> Filling {
        let stretch = if is_unchanged {
            held.clone()
        } else {
            Stretch { seen_from: self.snapshot, ..Stretch::default() }
        };
        let others = held
            .columns
            .keys()
            .chain(held.filed.keys())
            .filter(|id| self.wanted.iter().all(|own| own.attribute != id.attribute));
        let mut columns: Vec<_> = self
            .wanted
            .iter()
            .chain(others)
            .filter(|id| !stretch.columns.contains_key(*id) && !stretch.filed.contains_key(*id))
            .cloned()
            .collect();
        columns.sort_by_key(|id| id.attribute);
        columns.dedup_by_key(|id| id.attribute);
        Filling { first, changed_at, stretch, columns, batch: 0 }
    }

    fn decode(&mut self) -> PgResult<Option<Piece>> {
        let Some(mut filling) = self.filling.take() else {
            let (len, arrays) = self.decoder.batch(&self.wanted, None)?;
            let columns =
                self.wanted.iter().zip(arrays).map(|(id, array)| Packed::plain(id.repr, array)).collect();
            return Ok((len > 0).then_some(Piece { len, rows: Rows::All, columns }));
        };
        let Filling { stretch, columns, batch, changed_at, .. } = &mut filling;
        let is_new = stretch.blocks.is_empty();
        let known_rows = (!is_new).then(|| stretch.batch_rows.get(*batch).copied().unwrap_or(0));
        let (len, arrays) = self.decoder.batch(columns, known_rows)?;
        if known_rows.is_some_and(|known| known != len) {
            return Err(PgError::internal("the column cache has other rows than the table"));
        }
        if len == 0 {
            if is_new {
                let block = |(&(rows, is_settled), lsn): (&(usize, bool), Lsn)| Block {
                    rows,
                    valid_at: is_settled.then_some(lsn),
                };
                stretch.blocks =
                    self.decoder.met().iter().zip(changed_at.iter().copied()).map(block).collect();
            }
            cache::keep(&self.heap, filling.first, filling.stretch, self.cache_bytes);
            return Ok(None);
        }
        stretch.batch_rows.extend(is_new.then_some(len));
        for (id, array) in columns.iter().zip(arrays) {
            stretch.columns.entry(id.clone()).or_default().push(Packed::new(id.repr, array));
        }
        let piece = Piece { len, rows: Rows::All, columns: stretch.batch(&self.wanted, *batch) };
        *batch += 1;
        self.filling = (stretch.bytes() <= MAX_STRETCH_BYTES).then_some(filling);
        Ok(Some(piece))
    }
}

/// The batches of a stretch that have rows of the chosen blocks, with only those rows.
fn pieces(stretch: &Stretch, wanted: &[ColumnId], is_chosen: impl Fn(usize) -> bool) -> Vec<Part> {
    let chosen = (!(0..stretch.blocks.len()).all(&is_chosen)).then(|| {
        let mut bits = arrow::array::BooleanBufferBuilder::new(0);
        stretch.blocks.iter().enumerate().for_each(|(at, block)| bits.append_n(block.rows, is_chosen(at)));
        bits.finish()
    });
    let mut end = 0;
    let piece = |(batch, &len): (usize, &usize)| {
        end += len;
        let rows = chosen.as_ref().map_or(Rows::All, |chosen| Rows::All.those(&chosen.slice(end - len, len)));
        (rows.len(len) > 0).then(|| Part::Cached(Piece { len, rows, columns: stretch.batch(wanted, batch) }))
    };
    stretch.batch_rows.iter().enumerate().filter_map(piece).collect()
}

/// Reads all columns of a table that have a layout into the column cache, as far as it has room. Returns the blocks read.
///
/// # Errors
/// Those of reading the table, and cancelling.
pub fn prewarm(
    heap: Arc<Heap>,
    desc: &TupleDesc,
    snapshot: &Snapshot,
    cache_bytes: usize,
) -> PgResult<BlockNo> {
    let attributes = (0..desc.attrs.len()).filter(|attribute| !desc.attrs[*attribute].dropped);
    let wanted = attributes.filter_map(|attribute| ColumnId::of(desc, attribute)).collect();
    let blocks = heap.nblocks();
    let mut stretches = Stretches::new(heap, snapshot, wanted, 0..blocks, cache_bytes);
    stretches.renews = true;
    while stretches.next()?.is_some() {
        redoubt_functions::interrupts::check()?;
    }
    Ok(blocks)
}
