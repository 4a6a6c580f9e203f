//! Brings the usage table up to date with a commit, by rewriting the leaves of the extents that it changes.
//!
//! A commit that cannot store the exact usage has no table, and a start from that commit walks the index.

use std::collections::{BTreeMap, BTreeSet};

use redoubt_io::PageDevice;

use super::blob::{Blob, BlobRef};
use super::commit::CommitBlobChanges;
use super::error::StoreError;
use super::extents::{BlobKind, RESERVED_FREE_EXTENTS};
use super::staging::StagedUpdates;
use super::store::{PageCounts, PageStore};
use super::usage_load::DAMAGED_USAGE;
use super::usage_table::{UsageNode, UsageRoot, encode_node, leaf_of, node_bytes, root_node, with_ancestors};
use crate::signal::yield_now;

/// With fewer free extents than this, a full disk has no room for the table. The commits that free space need them.
const SPARE_EXTENTS: usize = RESERVED_FREE_EXTENTS / 2;
/// The number of blobs counted before yielding to the shard's other work.
const BLOBS_PER_YIELD: usize = 4096;
/// The number of nodes encoded before yielding to the shard's other work.
const NODES_PER_YIELD: usize = 128;

/// What a commit changes in the usage and its table. It takes effect once the commit is durable.
#[derive(Clone, Default)]
pub(super) struct UsageUpdate {
    /// The new usage of the extents that change.
    bytes_by_extent: BTreeMap<usize, u32>,
    written_nodes: BTreeMap<UsageNode, BlobRef>,
    /// The number of extents in the new table, or zero if there is none.
    extent_count: usize,
}

impl<D: PageDevice> PageStore<D> {
    /// Writes the usage table for a commit that has written everything else, and returns its root. `counts` are those
    /// after the commit.
    pub(super) async fn write_usage(
        &self,
        staged: &StagedUpdates,
        counts: PageCounts,
        change: &mut CommitBlobChanges,
    ) -> Result<Option<UsageRoot>, StoreError> {
        let mut added = change.written_blobs.clone();
        added.extend(staged.pages.values().flat_map(|(_, entry)| entry.blobs()));
        let mut update = UsageUpdate::default();
        self.count_blobs(&mut update, &added, &change.obsolete).await?;
        // The blobs below an unreadable index node are miscounted, and the table does not tell where slots are. Only a
        // walk finds the nodes of an old store that lack twins.
        let awaits_twins =
            self.usage_table.borrow().extent_count == 0 && !self.damage.nodes_to_rewrite.borrow().is_empty();
        if !self.damage.has_met_unreadable_node.get() && !self.has_version_1_pages() && !awaits_twins {
            let mut own = CommitBlobChanges { usage: update.clone(), ..Default::default() };
            match self.write_usage_nodes(&staged.usage_nodes_to_move, &mut own).await {
                Ok(()) => {
                    change.written_blobs.append(&mut own.written_blobs);
                    change.obsolete.append(&mut own.obsolete);
                    change.usage = own.usage;
                    return Ok(self.usage_root(&change.usage, counts));
                }
                Err(error) => {
                    self.release_written_blobs(own);
                    if !matches!(error, StoreError::Full) || self.has_unread_usage() {
                        return Err(error);
                    }
                }
            }
        }
        // The old table goes, so this is the last chance to read it.
        self.read_next_usage_nodes(usize::MAX).await?;
        let old_nodes = Vec::from_iter(self.usage_table.borrow().nodes.values().copied());
        self.count_blobs(&mut update, &[], &old_nodes).await?;
        change.obsolete.extend(old_nodes);
        change.usage = update;
        Ok(None)
    }

    pub(super) fn apply_usage_update(&self, update: UsageUpdate) {
        let (mut table, mut extents) = (self.usage_table.borrow_mut(), self.file.extents.borrow_mut());
        for (extent, bytes) in update.bytes_by_extent {
            extents.set_committed_bytes(extent, bytes);
        }
        if update.extent_count == 0 {
            table.nodes.clear();
        }
        table.nodes.extend(update.written_nodes);
        table.extent_count = update.extent_count;
    }

    /// Returns the nodes of the table that are in the extents which garbage collection is emptying.
    pub(super) fn usage_nodes_in_victim_extents(&self) -> Vec<UsageNode> {
        let table = self.usage_table.borrow();
        table.nodes.iter().filter(|(_, at)| self.is_in_victim_extent(**at)).map(|(node, _)| *node).collect()
    }

    /// Enters blobs that a commit adds and removes, and reads the usage of their extents if necessary.
    async fn count_blobs(
        &self,
        update: &mut UsageUpdate,
        added: &[BlobRef],
        removed: &[BlobRef],
    ) -> Result<(), StoreError> {
        let mut differences = BTreeMap::<usize, i64>::new();
        let blobs = added.iter().map(|blob| (blob, 1)).chain(removed.iter().map(|blob| (blob, -1)));
        for (count, (blob, sign)) in (1_usize..).zip(blobs) {
            if count.is_multiple_of(BLOBS_PER_YIELD) {
                yield_now().await;
            }
            let extents = self.file.extents.borrow();
            if blob.end_offset() > extents.file_bytes() {
                return Err(DAMAGED_USAGE);
            }
            for (extent, bytes) in extents.extents_of_blob(*blob) {
                *differences.entry(extent).or_default() += sign * i64::from(bytes);
            }
        }
        let leaves = differences.keys().copied().map(leaf_of);
        self.read_usage_nodes(&with_ancestors(leaves, self.extent_count())).await?;
        let extents = self.file.extents.borrow();
        for (extent, difference) in differences {
            let bytes = update.bytes_by_extent.entry(extent).or_insert(extents.committed_bytes(extent));
            *bytes = u32::try_from(i64::from(*bytes) + difference).map_err(|_| DAMAGED_USAGE)?;
        }
        Ok(())
    }

    async fn write_usage_nodes(
        &self,
        moved: &[UsageNode],
        change: &mut CommitBlobChanges,
    ) -> Result<(), StoreError> {
        self.allocate_usage_nodes(moved, change).await?;
        let UsageUpdate { bytes_by_extent, written_nodes, .. } = &mut change.usage;
        let mut encoded = Vec::with_capacity(written_nodes.len());
        // Children come before their parents, which need their checksums.
        for (count, (node, place)) in (1_usize..).zip(written_nodes.clone()) {
            if count.is_multiple_of(NODES_PER_YIELD) {
                yield_now().await;
            }
            let (table, extents) = (self.usage_table.borrow(), self.file.extents.borrow());
            let blob = encode_node(
                node,
                |extent| bytes_by_extent.get(&extent).copied().unwrap_or(extents.committed_bytes(extent)),
                |child| written_nodes.get(&child).or(table.nodes.get(&child)).copied(),
            );
            let place = BlobRef { checksum: crc32c::crc32c(&blob.bytes), ..place };
            written_nodes.insert(node, place);
            encoded.push((place, blob));
        }
        encoded.sort_unstable_by_key(|(place, _)| place.offset);
        let (places, blobs): (Vec<_>, Vec<_>) = encoded.iter().map(|(place, blob)| (*place, blob)).unzip();
        self.file.write(&places, &blobs).await
    }

    /// Allocates space for every node that changes. Moving a node changes the usage of two extents and may extend the
    /// file, so this repeats until no further node is affected.
    async fn allocate_usage_nodes(
        &self,
        moved: &[UsageNode],
        change: &mut CommitBlobChanges,
    ) -> Result<(), StoreError> {
        self.file.extents.borrow_mut().align_write_position(BlobKind::Index);
        loop {
            change.usage.extent_count = self.extent_count();
            let nodes = self.usage_nodes_to_allocate(&change.usage, moved);
            if nodes.is_empty() {
                return Ok(());
            }
            self.read_usage_nodes(&nodes).await?;
            // Running out halfway would waste the rest of the index's open extent.
            let bytes: usize = nodes.iter().map(|(level, _)| node_bytes(*level)).sum();
            let wanted = SPARE_EXTENTS + bytes / self.file.extents.borrow().extent_bytes as usize;
            while self.file.extents.borrow().free_extent_count() < wanted {
                self.file.allocate_extents().await?;
            }
            let (first_added, first_removed) = (change.written_blobs.len(), change.obsolete.len());
            for node in nodes {
                let blank = Blob::plain(vec![0; node_bytes(node.0)]);
                let place = self.file.allocate_blob(BlobKind::Index, &blank, 0, false).await?;
                change.written_blobs.push(place);
                change.obsolete.extend(self.usage_table.borrow().nodes.get(&node));
                change.usage.written_nodes.insert(node, place);
            }
            let (added, removed) = (&change.written_blobs[first_added..], &change.obsolete[first_removed..]);
            self.count_blobs(&mut change.usage, added, removed).await?;
        }
    }

    fn usage_nodes_to_allocate(&self, update: &UsageUpdate, moved: &[UsageNode]) -> BTreeSet<UsageNode> {
        let changed = update.bytes_by_extent.keys().copied().map(leaf_of).chain(moved.iter().copied());
        let missing = self.usage_table.borrow().missing_nodes(update.extent_count);
        let mut nodes = with_ancestors(changed.chain(missing), update.extent_count);
        nodes.retain(|node| !update.written_nodes.contains_key(node));
        nodes
    }

    fn usage_root(&self, update: &UsageUpdate, counts: PageCounts) -> Option<UsageRoot> {
        let (table, extents) = (self.usage_table.borrow(), self.file.extents.borrow());
        let root = root_node(update.extent_count);
        Some(UsageRoot {
            blob: *update.written_nodes.get(&root).or(table.nodes.get(&root))?,
            extent_bytes: extents.extent_bytes,
            extent_count: update.extent_count as u64,
            first_free_extent: extents.first_free_extent().unwrap_or(0) as u64,
            file_bytes: self.file.device.len_bytes(),
            counts,
        })
    }

    fn extent_count(&self) -> usize {
        self.file.extents.borrow().extent_count()
    }
}
