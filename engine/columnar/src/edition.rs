//! Versions of a row group: which rows its cached columns contain, and which blocks of them a scan may use.

use redoubt_buffer::Lsn;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Packing one column of a row group takes about as long as decoding this many blocks.
const BLOCKS_PER_PACKING: usize = 8;

/// The state of a row group as one scan sees it.
pub(crate) struct Sight {
    pub snapshot: Lsn,
    /// The LSN of each block's last change.
    pub changed_at: Vec<Lsn>,
}

/// The state of one block in a row group version.
#[derive(Clone, Copy)]
pub(crate) struct Block {
    pub rows: usize,
    /// The LSN of the block's last change when it was decoded. `None` if it had rows whose visibility may differ for a
    /// later snapshot.
    valid_at: Option<Lsn>,
    /// Snapshots at or after this LSN see exactly these rows, as long as the block is unchanged.
    seen_from: Lsn,
}

/// The rows of a row group at one point in time. Columns of the same version line up row by row.
#[derive(Default)]
pub(crate) struct Edition {
    pub blocks: Vec<Block>,
    pub batch_rows: Vec<usize>,
    /// The number of changed blocks that scans of this version have had to read from heap pages.
    blocks_patched: AtomicUsize,
}

impl Block {
    fn is_for(&self, changed_at: Lsn, snapshot: Lsn) -> bool {
        self.valid_at == Some(changed_at) && self.seen_from <= snapshot
    }
}

impl Sight {
    /// Describes a block that has just been decoded, given the result of [`redoubt_access::HeapScan::enter`] for it.
    pub(crate) fn block(&self, at: usize, (rows, is_settled): (usize, bool)) -> Block {
        Block { rows, valid_at: is_settled.then_some(self.changed_at[at]), seen_from: self.snapshot }
    }
}

impl Edition {
    pub(crate) fn new(blocks: Vec<Block>, batch_rows: Vec<usize>) -> Edition {
        Edition { blocks, batch_rows, blocks_patched: AtomicUsize::new(0) }
    }

    /// Whether this version has exactly the rows that the scan would see in block `at`.
    pub(crate) fn has(&self, at: usize, sight: &Sight) -> bool {
        let both = self.blocks.get(at).zip(sight.changed_at.get(at));
        both.is_some_and(|(block, now)| block.is_for(*now, sight.snapshot))
    }

    /// Whether any block is unchanged, so that some scan can still use this version.
    pub(crate) fn is_of_use(&self, sight: &Sight) -> bool {
        self.blocks.iter().zip(&sight.changed_at).any(|(block, now)| block.valid_at == Some(*now))
    }

    /// Returns the number of blocks that are not valid for the scan.
    pub(crate) fn changed(&self, sight: &Sight) -> usize {
        let both = self.blocks.iter().zip(&sight.changed_at);
        let same = both.filter(|(block, now)| block.is_for(**now, sight.snapshot)).count();
        self.blocks.len().max(sight.changed_at.len()) - same
    }

    /// Whether to keep reading changed blocks from heap pages. That is done until it has cost about as much as splicing
    /// them into the columns.
    pub(crate) fn is_worth_patching(&self, changed: usize, columns: usize) -> bool {
        self.blocks_patched.fetch_add(changed, Ordering::Relaxed) < BLOCKS_PER_PACKING * columns.max(1)
    }
}
