//! Versions of a row group: which rows its cached columns contain, and which blocks of them a scan may use.

use redoubt_buffer::Lsn;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The cost of packing (compressing) one column of a row group, as the number of blocks that could be decoded in the
/// same time.
const COLUMN_PACK_COST_IN_BLOCKS: usize = 8;

/// A scan's snapshot LSN and the last change to each block of a row group, which together determine which cached blocks
/// the scan can use.
pub(crate) struct ScanBlockValidity {
    pub snapshot_lsn: Lsn,
    /// The LSN of each block's last change.
    pub block_change_lsns: Vec<Lsn>,
}

/// The row count and validity of one heap block, as of when its rows were read into the column cache.
#[derive(Clone, Copy)]
pub(crate) struct CachedBlock {
    pub row_count: usize,
    /// The LSN of the block's last change, as of when the block was decoded. `None` if a later snapshot might see
    /// different rows in the block, in which case the cached rows cannot be reused.
    last_change_lsn_at_decode: Option<Lsn>,
    /// The lowest snapshot LSN that sees exactly the cached rows of the block. Later snapshots see the same rows as
    /// long as the block is unchanged.
    min_snapshot_lsn: Lsn,
}

/// Describes which rows a row group's cached columns contained at one point in time. Columns with the same version have
/// the same rows in the same order.
#[derive(Default)]
pub(crate) struct RowGroupVersion {
    pub blocks: Vec<CachedBlock>,
    pub row_count_by_batch: Vec<usize>,
    /// The number of changed blocks that scans of this version have had to read from heap pages.
    changed_blocks_read: AtomicUsize,
}

impl CachedBlock {
    fn is_valid_for_scan(&self, changed_at: Lsn, snapshot: Lsn) -> bool {
        self.last_change_lsn_at_decode == Some(changed_at) && self.min_snapshot_lsn <= snapshot
    }
}

impl ScanBlockValidity {
    /// Returns the column cache's record of a heap block that has just been decoded. The tuple is what
    /// [`redoubt_access::HeapScan::seek_to_block`] returned for that block.
    pub(crate) fn describe_decoded_block(&self, at: usize, (rows, is_settled): (usize, bool)) -> CachedBlock {
        CachedBlock {
            row_count: rows,
            last_change_lsn_at_decode: is_settled.then_some(self.block_change_lsns[at]),
            min_snapshot_lsn: self.snapshot_lsn,
        }
    }
}

impl RowGroupVersion {
    pub(crate) fn new(blocks: Vec<CachedBlock>, batch_rows: Vec<usize>) -> RowGroupVersion {
        RowGroupVersion { blocks, row_count_by_batch: batch_rows, changed_blocks_read: AtomicUsize::new(0) }
    }

    /// Whether this cached version of the row group has exactly the rows that the scan would see in the group's heap
    /// block at index `at`.
    pub(crate) fn is_block_valid(&self, at: usize, view: &ScanBlockValidity) -> bool {
        let both = self.blocks.get(at).zip(view.block_change_lsns.get(at));
        both.is_some_and(|(block, now)| block.is_valid_for_scan(*now, view.snapshot_lsn))
    }

    /// Whether any heap block is unchanged since this version of the row group was cached, so that some scan can still
    /// use the version.
    pub(crate) fn has_unchanged_block(&self, view: &ScanBlockValidity) -> bool {
        self.blocks
            .iter()
            .zip(&view.block_change_lsns)
            .any(|(block, now)| block.last_change_lsn_at_decode == Some(*now))
    }

    /// Returns the number of cached blocks that the scan cannot use, because they have changed.
    pub(crate) fn count_changed_blocks(&self, view: &ScanBlockValidity) -> usize {
        let both = self.blocks.iter().zip(&view.block_change_lsns);
        let same = both.filter(|(block, now)| block.is_valid_for_scan(**now, view.snapshot_lsn)).count();
        self.blocks.len().max(view.block_change_lsns.len()) - same
    }

    /// Whether a scan should read the changed blocks from heap pages instead of refreshing the cached columns. Each
    /// call adds to a count of blocks read that way, and the result is true until they have cost about as much as a
    /// refresh.
    pub(crate) fn should_defer_refresh(&self, changed: usize, columns: usize) -> bool {
        self.changed_blocks_read.fetch_add(changed, Ordering::Relaxed)
            < COLUMN_PACK_COST_IN_BLOCKS * columns.max(1)
    }
}
