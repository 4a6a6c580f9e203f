//! Migration of page stores in version 1 (on-disk formats 2 and 3), whose files consist of fixed 8 KiB slots.
//!
//! Such a store can be read as it is. Before its first change, one commit replaces the index with a new one that refers
//! to the same slots. Garbage collection then compresses the slots incrementally, so the disk never has to hold the
//! store twice.

use std::collections::BTreeSet;

use redoubt_io::PageDevice;
use redoubt_page::Lsn;

use super::blob::BlobRef;
use super::commit::CommitBlobChanges;
use super::entry::{EntryList, PageEntry};
use super::error::StoreError;
use super::file::BlobFile;
use super::index::{FANOUT, Tree, TreeWalk};
use super::injected_bugs::StoreBug;
use super::staging::StagedUpdates;
use super::store::PageStore;
use super::superblock::{Superblock, is_valid_slot};
use crate::log::bytes::{u32_at, u64_at};

/// The number of references in a version 1 index node.
pub(super) const VERSION_1_FANOUT: u64 = 1016;

impl<D: PageDevice> BlobFile<D> {
    /// Decodes a format version 1 reference to an 8 KiB slot of the page file, from the start of `bytes`.
    pub(super) fn decode_version_1_blob_ref(&self, bytes: &[u8]) -> Option<BlobRef> {
        (u32_at(bytes, 0) != 0).then(|| self.fixed_slot_ref(u32_at(bytes, 0), u32_at(bytes, 4)))
    }

    /// Decodes a version 1 index node, or a page of the table of applied LSNs.
    pub(super) fn decode_version_1_entry_list(&self, bytes: &[u8]) -> Option<EntryList> {
        if is_valid_slot(bytes, b"RdAp") {
            let rows = bytes[16..].chunks(16).take(u32_at(bytes, 8) as usize);
            return Some(
                rows.map(|row| (u64_at(row, 0), PageEntry::from_lsn(Lsn::new(u64_at(row, 8))))).collect(),
            );
        }
        let first =
            is_valid_slot(bytes, b"RdIx").then(|| u64_at(bytes, 16))?.checked_mul(VERSION_1_FANOUT)?;
        let refs = (first..=u64::MAX).zip(bytes[64..].chunks(8));
        Some(
            refs.filter_map(|(key, bytes)| {
                Some((key, PageEntry::from_blob_ref(self.decode_version_1_blob_ref(bytes)?)))
            })
            .collect(),
        )
    }
}

impl<D: PageDevice> PageStore<D> {
    /// Whether any pages are still stored in the 8 KiB slots of format version 1.
    pub fn has_version_1_pages(&self) -> bool {
        self.file.extents.borrow().version_1_slot_bytes > 0
    }

    /// Rewrites the index in the current format, if it still has format version 1.
    pub(super) async fn migrate_index(&self) -> Result<(), StoreError> {
        let old = self.current_superblock.borrow().clone();
        if old.tree.fanout() == FANOUT {
            return Ok(());
        }
        let mut change = CommitBlobChanges::default();
        let copied = async {
            let mut next = Superblock { tree: self.copy_index(old.tree, &mut change).await?, ..old };
            let nothing = StagedUpdates::default();
            let unknown = self.write_unknown_page_table(&mut next, &nothing, &mut change).await?;
            next.usage = self.write_usage(&nothing, self.page_counts(), &mut change).await?;
            Ok((next, unknown))
        };
        match copied.await {
            Ok((next, unknown)) => self.install_superblock(next, unknown, change).await,
            Err(error) => {
                self.release_written_blobs(change);
                Err(error)
            }
        }
    }

    async fn copy_index(&self, old: Tree, change: &mut CommitBlobChanges) -> Result<Tree, StoreError> {
        let (empty, none) = (Tree::default(), BTreeSet::new());
        let (mut walk, mut pages, mut leaves) = (TreeWalk::new(old, 0..u64::MAX), Vec::new(), Vec::new());
        while let Some(nodes) = walk.next(self, usize::MAX).await? {
            for (at, node) in nodes {
                change.obsolete.push(at.blob);
                let Some(node) = node else {
                    change.dropped_nodes.push(at);
                    continue;
                };
                pages
                    .extend(node.iter().filter(|_| at.level == 1).map(|(page, entry)| (*page, Some(*entry))));
            }
            if self.has_bug(StoreBug::MigrationFreesEarly) {
                self.file.extents.borrow_mut().release(change.obsolete.drain(..));
            }
            // Hold back the last leaf, which may get more pages.
            let last = pages.last().map_or(0, |(page, _)| page / FANOUT);
            let whole = pages.partition_point(|(page, _)| page / FANOUT < last);
            leaves.extend(self.rewrite_level(empty, 1, &pages[..whole], &none, change).await?);
            pages.drain(..whole);
        }
        leaves.extend(self.rewrite_level(empty, 1, &pages, &none, change).await?);
        self.rewrite_parents(empty, leaves, &none, change).await
    }
}
