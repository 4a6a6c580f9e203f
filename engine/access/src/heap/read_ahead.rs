//! Read-ahead for a table and for its overflow fork.

use std::ops::Range;

use redoubt_buffer::{Access, BlockNo, ColdReads, PageId, PinnedPage, ReadAhead};
use redoubt_error::PgResult;

use crate::heap::Heap;

impl Heap {
    /// Returns the number of blocks to prefetch at once, for callers that know in advance which blocks they will read.
    pub fn max_read_ahead(&self) -> usize {
        ReadAhead::max_window(self.pool())
    }

    /// Starts fetching those of `blocks` that are not cached.
    pub fn read_ahead(&self, blocks: impl IntoIterator<Item = BlockNo>, access: Access) {
        self.space.read_ahead(&self.main, blocks, access);
    }

    /// Prefetches the first few of `rows` (block and slot) into the CPU cache, if their pages are in the buffer pool.
    pub fn prefetch_rows(&self, rows: impl Iterator<Item = (BlockNo, u16)>) {
        self.space.prefetch_items(&self.main, rows);
    }

    pub(crate) fn pages_of(&self, blocks: Vec<BlockNo>) -> impl Iterator<Item = PageId> {
        self.space.pages_of(&self.main, blocks)
    }

    /// Pins the block of a TOAST chunk, and reads ahead for the value's `remaining_chunks`.
    pub(super) fn pin_chunk(&self, block: BlockNo, more_pieces: usize) -> PgResult<PinnedPage> {
        let before = ColdReads::now();
        let pin = self.pin(block)?;
        if before.has_increased() {
            let blocks = self.chunk_read_ahead.lock().blocks_to_prefetch(self, block, more_pieces);
            self.read_ahead(blocks, Access::Normal);
        }
        Ok(pin)
    }
}

/// Read-ahead state for TOAST chunks. Each chunk points only to the next, so their locations are guessed: unless space
/// was reused, a value's chunks are in descending blocks, and the values of successive rows are in ascending blocks.
/// The window grows while the guess is right.
#[derive(Default)]
pub(super) struct ChunkReadAhead {
    fetched: Range<BlockNo>,
    window: ReadAhead,
}

impl ChunkReadAhead {
    fn blocks_to_prefetch(&mut self, heap: &Heap, block: BlockNo, more_pieces: usize) -> Range<BlockNo> {
        /// The largest gap, in blocks, between TOAST chunks that still counts as sequential access. Other sessions may
        /// have written the blocks in the gap.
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

/// The read-ahead state of a sequential pass over a table.
#[derive(Debug, Default)]
pub(super) struct ScanReadAhead {
    window: ReadAhead,
    is_stopped: bool,
}

impl ScanReadAhead {
    /// Disables read-ahead until the pass restarts.
    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
    }

    /// Reads ahead as needed. Call this before reading each block of a pass that ends at `end`.
    pub(super) fn before_read(&mut self, heap: &Heap, block: BlockNo, end: BlockNo, access: Access) {
        let window = if self.is_stopped { 0 } else { self.window.step(heap.pool()) };
        if window > 0 {
            // A scan that has come this far will probably need the next window too, so let storage fetch it in the
            // background.
            let windows = if window < heap.max_read_ahead() { 1 } else { 2 };
            heap.read_ahead((block..end).take(windows * window), access);
        }
    }
}
