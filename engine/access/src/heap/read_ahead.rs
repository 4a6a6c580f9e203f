//! Read-ahead for a table and for its overflow fork.

use std::ops::Range;

use redoubt_buffer::{AccessHint, BlockNo, ColdReadCount, PageId, PinnedPage, ReadAhead};
use redoubt_error::PgResult;

use crate::heap::Heap;

impl Heap {
    /// Returns the number of blocks to prefetch at once, for callers that know in advance which blocks they will read.
    pub fn max_read_ahead_blocks(&self) -> usize {
        ReadAhead::max_window(self.pool())
    }

    /// Starts fetching those of `blocks` that are not cached.
    pub fn read_ahead(&self, blocks: impl IntoIterator<Item = BlockNo>, access: AccessHint) {
        self.space.read_ahead(&self.main_fork, blocks, access);
    }

    /// Prefetches the first few of `rows` (block and slot) into the CPU cache, if their pages are in the buffer pool.
    pub fn prefetch_rows(&self, rows: impl Iterator<Item = (BlockNo, u16)>) {
        self.space.prefetch_items(&self.main_fork, rows);
    }

    pub(crate) fn page_ids(&self, blocks: Vec<BlockNo>) -> impl Iterator<Item = PageId> {
        self.space.block_page_ids(&self.main_fork, blocks)
    }

    /// Pins the block of a TOAST chunk, and reads ahead for the value's `remaining_chunks`.
    pub(super) fn pin_toast_chunk(&self, block: BlockNo, remaining_chunks: usize) -> PgResult<PinnedPage> {
        let before = ColdReadCount::current();
        let pin = self.pin(block)?;
        if before.has_increased() {
            let blocks = self.chunk_read_ahead.lock().blocks_to_prefetch(self, block, remaining_chunks);
            self.read_ahead(blocks, AccessHint::Normal);
        }
        Ok(pin)
    }
}

/// Read-ahead state for TOAST chunks. Each chunk points only to the next, so their locations are guessed: unless space
/// was reused, a value's chunks are in descending blocks, and the values of successive rows are in ascending blocks.
/// The window grows while the guess is right.
#[derive(Default)]
pub(super) struct ChunkReadAhead {
    prefetched_blocks: Range<BlockNo>,
    window: ReadAhead,
}

impl ChunkReadAhead {
    fn blocks_to_prefetch(&mut self, heap: &Heap, block: BlockNo, remaining_chunks: usize) -> Range<BlockNo> {
        /// The largest gap, in blocks, between TOAST chunks that still counts as sequential access. Other sessions may
        /// have written the blocks in the gap.
        const MAX_GAP_BLOCKS: BlockNo = 4;
        let (Range { start, end }, more) = (self.prefetched_blocks.clone(), remaining_chunks as BlockNo);
        if self.prefetched_blocks.contains(&block) {
            return 0..0;
        }
        if !(start.saturating_sub(MAX_GAP_BLOCKS)..end.saturating_add(more + MAX_GAP_BLOCKS)).contains(&block)
        {
            self.window = ReadAhead::default();
        }
        let window = self.window.grow_window(heap.pool()) as BlockNo;
        let later_values = if block >= end { window.saturating_sub(more) } else { 0 };
        self.prefetched_blocks =
            block.saturating_sub(more.min(window))..block.saturating_add(1 + later_values);
        self.prefetched_blocks.clone()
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
    pub(super) fn prefetch_before_read(
        &mut self,
        heap: &Heap,
        block: BlockNo,
        end: BlockNo,
        access: AccessHint,
    ) {
        let window = if self.is_stopped { 0 } else { self.window.next_prefetch_count(heap.pool()) };
        if window > 0 {
            // A scan that has come this far will probably need the next window too, so let storage fetch it in the
            // background.
            let windows = if window < heap.max_read_ahead_blocks() { 1 } else { 2 };
            heap.read_ahead((block..end).take(windows * window), access);
        }
    }
}
