//! Deliberate bugs in the page store, which the simulator must detect.

use super::store::PageStore;

/// A bug to inject. It takes effect only in builds with the `planted-bugs` feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreBug {
    /// A merged delta has only the new records.
    MergeForgetsOlderRecords,
    /// The superblock is written before the blobs that it refers to are flushed.
    SuperblockBeforeFlush,
    /// The cleaner drops a page that it cannot read.
    CleanerDropsRot,
    /// A commit that runs out of space frees the blobs that it would have replaced.
    FullSwitchFrees,
    /// Space is freed although a reader may still look at it.
    ReadersIgnored,
    /// The old index is freed before the new one is current.
    MigrationFreesEarly,
}

impl<D> PageStore<D> {
    /// Injects a bug into this store, or removes it.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&mut self, bug: Option<StoreBug>) {
        self.bug = bug;
    }

    pub(super) fn has_bug(&self, bug: StoreBug) -> bool {
        cfg!(feature = "planted-bugs") && self.bug == Some(bug)
    }
}
