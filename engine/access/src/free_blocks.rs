//! Tracks the blocks of an index that are not part of its tree. The list is kept only in memory, and vacuum rebuilds
//! it.

use std::collections::BTreeSet;

use parking_lot::{Mutex, MutexGuard};
use redoubt_buffer::BlockNo;

/// The free list of an index. A block is marked as allocated from the time it is removed from the list until it is part
/// of the tree. Vacuum examines a block's state only while it holds the list's lock ([`FreeBlocks::lock`]).
#[derive(Default)]
pub(crate) struct FreeBlocks(Mutex<Listed>);

/// The contents of the free list.
#[derive(Default)]
pub(crate) struct Listed {
    /// Blocks that can be reused, because no search can still reach them.
    available: BTreeSet<BlockNo>,
    /// Blocks allocated for a node that is not in the tree yet.
    taken: Vec<BlockNo>,
}

impl FreeBlocks {
    /// Allocates a free block, if there is one.
    pub(crate) fn take(&self) -> Option<BlockNo> {
        let mut listed = self.hold();
        let block = listed.available.pop_first();
        listed.taken.extend(block);
        block
    }

    /// Marks a block that was just appended to the index as allocated.
    pub(crate) fn took_new(&self, block: BlockNo) {
        self.hold().taken.push(block);
    }

    /// Records that an allocated block is now a node of the tree.
    pub(crate) fn was_used(&self, block: BlockNo) {
        self.hold().taken.retain(|&taken| taken != block);
    }

    /// Returns an allocated block that was not needed to the list.
    pub(crate) fn give_back(&self, block: BlockNo) {
        let mut listed = self.hold();
        listed.taken.retain(|&taken| taken != block);
        listed.available.insert(block);
    }

    /// Locks the list, which prevents other threads from allocating blocks.
    pub(crate) fn hold(&self) -> MutexGuard<'_, Listed> {
        self.0.lock()
    }

    /// Returns the number of available blocks.
    pub(crate) fn len(&self) -> u32 {
        u32::try_from(self.hold().available.len()).unwrap_or(u32::MAX)
    }
}

impl Listed {
    /// Lists a block that is outside the tree and that no search can still reach. Does nothing if it is already listed
    /// or allocated.
    pub(crate) fn found(&mut self, block: BlockNo) {
        if !self.taken.contains(&block) {
            self.available.insert(block);
        }
    }
}
