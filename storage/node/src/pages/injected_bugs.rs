//! Deliberate bugs in the page store, which the simulator must detect.

use super::store::PageStore;

/// A bug to inject. It takes effect only in builds with the `injected-bugs` feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreBug {
    /// Merging new log records into a page's delta loses the records that it already had.
    MergeDropsOlderRecords,
    /// The superblock is written before the blobs that it refers to are flushed.
    SuperblockBeforeFlush,
    /// Garbage collection drops a page that it cannot read.
    CleanerDropsCorruptPage,
    /// A page store commit that runs out of space frees the stored data that it would have replaced.
    FailedCommitFreesLiveBlobs,
    /// Space in the page file is freed although a read in progress may still use it.
    SpaceFreedDuringRead,
    /// During a format migration, the old index is freed before the new one is current.
    MigrationFreesEarly,
    /// An unreadable index node is dropped without recording its pages as unknown.
    DroppedLeafForgotten,
}

impl<D> PageStore<D> {
    /// Injects a bug into this store, or removes it.
    #[cfg(feature = "injected-bugs")]
    pub fn inject_bug(&mut self, bug: Option<StoreBug>) {
        self.injected_bug = bug;
    }

    pub(super) fn has_bug(&self, bug: StoreBug) -> bool {
        cfg!(feature = "injected-bugs") && self.injected_bug == Some(bug)
    }
}
