//! Wrong variants of the page store, which the simulator must catch.

use super::store::PageStore;

/// A mistake. Only a build with the feature `planted-bugs` can make it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreBug {
    /// A merged delta has only the new records.
    MergeForgetsOlderRecords,
    /// The superblock is written before what it refers to is flushed.
    SuperblockBeforeFlush,
    /// The cleaner drops a page that it cannot read.
    CleanerDropsRot,
    /// A switch that finds no room frees what it would have replaced.
    FullSwitchFrees,
    /// Space is freed although a reader may still look at it.
    ReadersIgnored,
    /// The old index is freed before the new one is current.
    MigrationFreesEarly,
}

impl<D> PageStore<D> {
    /// Makes the store wrong.
    #[cfg(feature = "planted-bugs")]
    pub fn plant(&mut self, bug: Option<StoreBug>) {
        self.bug = bug;
    }

    pub(super) fn has_bug(&self, bug: StoreBug) -> bool {
        cfg!(feature = "planted-bugs") && self.bug == Some(bug)
    }
}
