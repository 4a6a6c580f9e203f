//! Tracks the blocks of an index that are not part of its tree. The list is kept only in memory, and vacuum rebuilds
//! it.

use std::collections::BTreeSet;

use parking_lot::{Mutex, MutexGuard};
use redoubt_buffer::BlockNo;

/// The free list of an index. A block is marked as allocated from the time it is removed from the list until it is part
/// of the tree. Vacuum examines a block's state only while it holds the list's lock ([`FreeBlocks::lock`]).
#[derive(Default)]
pub(crate) struct FreeBlocks(Mutex<FreeListState>);

/// The contents of the free list.
#[derive(Default)]
pub(crate) struct FreeListState {
    /// Blocks that can be reused, because no search can still reach them.
    available_blocks: BTreeSet<BlockNo>,
    /// Blocks allocated for a node that is not in the tree yet.
    allocated_blocks: Vec<BlockNo>,
}

impl FreeBlocks {
    /// Allocates a free block, if there is one.
    pub(crate) fn allocate(&self) -> Option<BlockNo> {
        let mut listed = self.lock();
        let block = listed.available_blocks.pop_first();
        listed.allocated_blocks.extend(block);
        block
    }

    /// Marks a block that was just appended to the index as allocated.
    pub(crate) fn mark_allocated(&self, block: BlockNo) {
        self.lock().allocated_blocks.push(block);
    }

    /// Records that an allocated block is now a node of the tree.
    pub(crate) fn mark_linked_into_tree(&self, block: BlockNo) {
        self.lock().allocated_blocks.retain(|&taken| taken != block);
    }

    /// Returns a block to the free list, after it was allocated but turned out not to be needed.
    pub(crate) fn release(&self, block: BlockNo) {
        let mut listed = self.lock();
        listed.allocated_blocks.retain(|&taken| taken != block);
        listed.available_blocks.insert(block);
    }

    /// Locks the list, which prevents other threads from allocating blocks.
    pub(crate) fn lock(&self) -> MutexGuard<'_, FreeListState> {
        self.0.lock()
    }

    /// Returns the number of available blocks.
    pub(crate) fn len(&self) -> u32 {
        u32::try_from(self.lock().available_blocks.len()).unwrap_or(u32::MAX)
    }
}

impl FreeListState {
    /// Adds a block to the free list. The block must be outside the tree and unreachable by any search. Does nothing if
    /// it is already listed or allocated.
    pub(crate) fn add_reusable(&mut self, block: BlockNo) {
        if !self.allocated_blocks.contains(&block) {
            self.available_blocks.insert(block);
        }
    }
}
