//! Which rows the cached columns of a stretch have, and which of them a scan may use.

use redoubt_buffer::Lsn;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Packing a column of a stretch takes about as long as decoding so many blocks.
const BLOCKS_PER_PACKING: usize = 8;

/// A stretch as a scan finds it.
pub(crate) struct Sight {
    pub snapshot: Lsn,
    /// Each block's last change.
    pub changed_at: Vec<Lsn>,
}

/// What an edition has of one block.
#[derive(Clone, Copy)]
pub(crate) struct Block {
    pub rows: usize,
    /// The block's last change. Nothing if it had rows that a later snapshot may judge otherwise.
    valid_at: Option<Lsn>,
    /// Snapshots from this one on see exactly these rows while it is valid.
    seen_from: Lsn,
}

/// The rows of a stretch at one time. Columns of one edition can be read side by side.
#[derive(Default)]
pub(crate) struct Edition {
    pub blocks: Vec<Block>,
    pub batch_rows: Vec<usize>,
    /// Changed blocks that scans have read beside it.
    blocks_patched: AtomicUsize,
}

impl Block {
    fn is_for(&self, changed_at: Lsn, snapshot: Lsn) -> bool {
        self.valid_at == Some(changed_at) && self.seen_from <= snapshot
    }
}

impl Sight {
    /// A block that has just been decoded, from what [`redoubt_access::HeapScan::enter`] has said of it.
    pub(crate) fn block(&self, at: usize, (rows, is_settled): (usize, bool)) -> Block {
        Block { rows, valid_at: is_settled.then_some(self.changed_at[at]), seen_from: self.snapshot }
    }
}

impl Edition {
    pub(crate) fn new(blocks: Vec<Block>, batch_rows: Vec<usize>) -> Edition {
        Edition { blocks, batch_rows, blocks_patched: AtomicUsize::new(0) }
    }

    /// Whether it has the rows that the scan would find in a block.
    pub(crate) fn has(&self, at: usize, sight: &Sight) -> bool {
        let both = self.blocks.get(at).zip(sight.changed_at.get(at));
        both.is_some_and(|(block, now)| block.is_for(*now, sight.snapshot))
    }

    /// Whether any scan can use a block of it.
    pub(crate) fn is_of_use(&self, sight: &Sight) -> bool {
        self.blocks.iter().zip(&sight.changed_at).any(|(block, now)| block.valid_at == Some(*now))
    }

    /// How many blocks differ for the scan.
    pub(crate) fn changed(&self, sight: &Sight) -> usize {
        let both = self.blocks.iter().zip(&sight.changed_at);
        let same = both.filter(|(block, now)| block.is_for(**now, sight.snapshot)).count();
        self.blocks.len().max(sight.changed_at.len()) - same
    }

    /// Changed blocks are read from their pages until that has cost about as much as splicing them into the columns.
    pub(crate) fn is_worth_patching(&self, changed: usize, columns: usize) -> bool {
        self.blocks_patched.fetch_add(changed, Ordering::Relaxed) < BLOCKS_PER_PACKING * columns.max(1)
    }
}
