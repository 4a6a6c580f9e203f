//! Reading ahead in a table and in its long values.

use std::ops::Range;

use redoubt_buffer::{Access, BlockNo, ColdReads, PageId, PinnedPage, ReadAhead};
use redoubt_error::PgResult;

use crate::heap::Heap;

impl Heap {
    /// How many blocks to fetch together, for who knows beforehand which he will read.
    pub fn most_ahead(&self) -> usize {
        ReadAhead::max_window(self.pool())
    }

    /// Starts to fetch those of the blocks that are not cached.
    pub fn read_ahead(&self, blocks: impl IntoIterator<Item = BlockNo>, access: Access) {
        self.space.read_ahead(&self.main, blocks, access);
    }

    /// Brings the first of these rows, by block and slot, from cached pages into the processor's cache.
    pub fn prefetch_rows(&self, rows: impl Iterator<Item = (BlockNo, u16)>) {
        self.space.prefetch_items(&self.main, rows);
    }

    pub(crate) fn pages_of(&self, blocks: Vec<BlockNo>) -> impl Iterator<Item = PageId> {
        self.space.pages_of(&self.main, blocks)
    }

    /// Pins the block of a long value's piece, which so many more pieces follow.
    pub(super) fn pin_piece(&self, block: BlockNo, more_pieces: usize) -> PgResult<PinnedPage> {
        let before = ColdReads::now();
        let pin = self.pin(block)?;
        if before.have_grown() {
            let blocks = self.pieces_ahead.lock().around(self, block, more_pieces);
            self.read_ahead(blocks, Access::Normal);
        }
        Ok(pin)
    }
}

/// A guess at where pieces are, since each names only the next. Unless space was reused, a value's pieces descend, and the
/// values of successive rows ascend. The window grows while the guess holds.
#[derive(Default)]
pub(super) struct PiecesAhead {
    fetched: Range<BlockNo>,
    window: ReadAhead,
}

impl PiecesAhead {
    fn around(&mut self, heap: &Heap, block: BlockNo, more_pieces: usize) -> Range<BlockNo> {
        /// Others may have written so many blocks in between.
        const GAP: BlockNo = 4;
        let (Range { start, end }, more) = (self.fetched.clone(), more_pieces as BlockNo);
        if self.fetched.contains(&block) {
            return 0..0;
        }
        if !(start.saturating_sub(GAP)..end.saturating_add(more + GAP)).contains(&block) {
            self.window = ReadAhead::default();
        }
        let window = self.window.grow(heap.pool()) as BlockNo;
        let later_values = if block >= end { window.saturating_sub(more) } else { 0 };
        self.fetched = block.saturating_sub(more.min(window))..block.saturating_add(1 + later_values);
        self.fetched.clone()
    }
}

/// How far a pass over a table is with fetching.
#[derive(Debug, Default)]
pub(super) struct ScanAhead {
    window: ReadAhead,
    is_stopped: bool,
}

impl ScanAhead {
    /// Nothing is fetched until the pass starts over.
    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
    }

    /// To be called before a block of a pass that ends at `end` is read.
    pub(super) fn approach(&mut self, heap: &Heap, block: BlockNo, end: BlockNo, access: Access) {
        let window = if self.is_stopped { 0 } else { self.window.step(heap.pool()) };
        if window > 0 {
            // Whoever has come this far will want the next window too: storage works while he does.
            let windows = if window < heap.most_ahead() { 1 } else { 2 };
            heap.read_ahead((block..end).take(windows * window), access);
        }
    }
}
