//! Reading ahead: blocks that will be wanted soon are fetched some at a time, because storage answers many questions at
//! once in little more time than one.

use redoubt_buffer::{Access, BlockNo, BufferPool};
use redoubt_error::PgResult;

use crate::heap::Heap;

/// So many blocks are fetched together at most,
const MAX_AHEAD: usize = 32;
/// and no more than this part of the pool: they, and as many that are fetched meanwhile, have to stay until they are read.
const POOL_PART_AHEAD: usize = 64;

/// How many blocks to fetch together.
pub(crate) fn most_ahead(pool: &BufferPool) -> usize {
    (pool.capacity_pages() / POOL_PART_AHEAD).clamp(1, MAX_AHEAD)
}

impl Heap {
    /// How many blocks to fetch together, for who knows beforehand which he will read.
    pub fn most_ahead(&self) -> usize {
        most_ahead(self.pool())
    }

    /// Fetches those of the blocks that are not in memory.
    ///
    /// # Errors
    /// What the volume says of the map that says where they are. Who reads a block that could not be fetched learns why.
    pub fn fetch_ahead(&self, blocks: impl Iterator<Item = BlockNo>, access: Access) -> PgResult<()> {
        self.space.fetch_ahead(&self.main, blocks, access)
    }
}

/// How far a pass over a table is with fetching.
#[derive(Debug)]
pub(super) struct ReadAhead {
    /// Blocks below this one have been fetched, or passed over.
    fetched_to: BlockNo,
    /// How many were fetched together last.
    window: BlockNo,
    /// How many may be.
    most: BlockNo,
}

impl ReadAhead {
    pub(super) fn new(heap: &Heap) -> Self {
        Self { fetched_to: 0, window: 0, most: heap.most_ahead() as BlockNo }
    }

    /// Nothing is fetched until the pass starts over.
    pub(super) fn stop(&mut self) {
        self.fetched_to = BlockNo::MAX;
    }

    /// The pass starts over.
    pub(super) fn restart(&mut self) {
        (self.fetched_to, self.window) = (0, 0);
    }

    /// To be called before a block of a pass that ends at `end` is read. The first is fetched alone, because one may be all
    /// that is wanted; the longer blocks have followed one another, the more are fetched together.
    pub(super) fn approach(
        &mut self,
        heap: &Heap,
        block: BlockNo,
        end: BlockNo,
        access: Access,
    ) -> PgResult<()> {
        if block < self.fetched_to {
            return Ok(());
        }
        let follows = block == self.fetched_to;
        self.window = if follows { (self.window * 2).clamp(1, self.most) } else { 1 };
        self.fetched_to = block.saturating_add(self.window).min(end);
        if self.window == 1 {
            return Ok(());
        }
        heap.fetch_ahead(block..self.fetched_to, access)?;
        if self.window < self.most {
            return Ok(());
        }
        // Whoever has come this far will want the next ones too: storage works while he does.
        let next = self.fetched_to..self.fetched_to.saturating_add(self.window).min(end);
        if next.is_empty() { Ok(()) } else { heap.space.fetch_meanwhile(&heap.main, next, access) }
    }
}
