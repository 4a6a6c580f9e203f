//! Versions of a row group: which rows its cached columns contain, and which blocks of them a scan may use.

use redoubt_buffer::Lsn;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Packing one column of a row group takes about as long as decoding this many blocks.
const BLOCKS_PER_PACKING: usize = 8;

/// A scan's snapshot LSN and the last change to each block of a row group, which together determine which cached blocks
/// the scan can use.
pub(crate) struct ScanView {
    pub snapshot: Lsn,
    /// The LSN of each block's last change.
    pub changed_at: Vec<Lsn>,
}

/// The state of one block in a row group version.
#[derive(Clone, Copy)]
pub(crate) struct CachedBlock {
    pub rows: usize,
    /// The LSN of the block's last change at the time that it was decoded. `None` if the block had rows whose
    /// visibility may differ for a later snapshot, so that the cached rows cannot be reused.
    valid_at: Option<Lsn>,
    /// The LSN from which on snapshots see exactly the cached rows of the block, as long as the block is unchanged.
    visible_from: Lsn,
}

/// Describes which rows a row group's cached columns contained at one point in time. Columns with the same version have
/// the same rows in the same order.
#[derive(Default)]
pub(crate) struct RowGroupVersion {
    pub blocks: Vec<CachedBlock>,
    pub batch_rows: Vec<usize>,
    /// The number of changed blocks that scans of this version have had to read from heap pages.
    blocks_patched: AtomicUsize,
}

impl CachedBlock {
    fn is_valid_for(&self, changed_at: Lsn, snapshot: Lsn) -> bool {
        self.valid_at == Some(changed_at) && self.visible_from <= snapshot
    }
}

impl ScanView {
    /// Describes a block that has just been decoded, given the result of [`redoubt_access::HeapScan::seek_to_block`]
    /// for it.
    pub(crate) fn decoded_block(&self, at: usize, (rows, is_settled): (usize, bool)) -> CachedBlock {
        CachedBlock { rows, valid_at: is_settled.then_some(self.changed_at[at]), visible_from: self.snapshot }
    }
}

impl RowGroupVersion {
    pub(crate) fn new(blocks: Vec<CachedBlock>, batch_rows: Vec<usize>) -> RowGroupVersion {
        RowGroupVersion { blocks, batch_rows, blocks_patched: AtomicUsize::new(0) }
    }

    /// Whether this version has exactly the rows that the scan would see in block `at`.
    pub(crate) fn is_block_valid(&self, at: usize, view: &ScanView) -> bool {
        let both = self.blocks.get(at).zip(view.changed_at.get(at));
        both.is_some_and(|(block, now)| block.is_valid_for(*now, view.snapshot))
    }

    /// Whether any block is unchanged, so that some scan can still use this version.
    pub(crate) fn has_unchanged_block(&self, view: &ScanView) -> bool {
        self.blocks.iter().zip(&view.changed_at).any(|(block, now)| block.valid_at == Some(*now))
    }

    /// Returns the number of blocks that are not valid for the scan.
    pub(crate) fn count_changed(&self, view: &ScanView) -> usize {
        let both = self.blocks.iter().zip(&view.changed_at);
        let same = both.filter(|(block, now)| block.is_valid_for(**now, view.snapshot)).count();
        self.blocks.len().max(view.changed_at.len()) - same
    }

    /// Whether a scan should read the changed blocks from heap pages instead of refreshing the cached columns. Counts
    /// those reads, and returns true until they have cost about as much as a refresh.
    pub(crate) fn is_worth_patching(&self, changed: usize, columns: usize) -> bool {
        self.blocks_patched.fetch_add(changed, Ordering::Relaxed) < BLOCKS_PER_PACKING * columns.max(1)
    }
}
