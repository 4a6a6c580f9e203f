//! Determines how much of each extent is in use, from the usage table or else by walking the index.
//!
//! A start reads a few nodes of the table, commits read those that they change, and the background loop reads the rest.
//! An extent is not free until its leaf has been read. The table is derived data, so a walk makes up for any damage.

use std::collections::BTreeSet;

use futures_util::future::try_join_all;
use redoubt_io::PageDevice;

use super::blob::BlobRef;
use super::error::StoreError;
use super::extents::ExtentAllocator;
use super::index::TreeWalk;
use super::store::{MAX_CONCURRENT_READS, PageCounts, PageStore};
use super::usage_table::{UsageNode, UsageRoot, UsageTable};
use crate::signal::yield_now;

pub(super) const DAMAGED_USAGE: StoreError = StoreError::Lost("the usage of its extents");

impl<D: PageDevice> PageStore<D> {
    /// Makes the store ready for changes, and looks for damage in a part of its index that depends on `turn`. Must be
    /// called once, before the first change.
    ///
    /// # Errors
    /// As [`PageStore::scan_index_for_free_space`].
    pub async fn prepare_for_changes(&self, turn: u64) -> Result<(), StoreError> {
        self.load_extent_usage().await?;
        self.check_part_of_index(turn).await?;
        // The table still counts the blobs below an unreadable node.
        if self.is_usage_from_table.get() && self.damage.has_met_unreadable_node.get() {
            self.scan_index_for_free_space().await?;
        }
        Ok(())
    }

    /// Reads a few nodes of the usage table, or walks the index if the last commit has no usable table.
    ///
    /// # Errors
    /// As [`PageStore::scan_index_for_free_space`].
    pub async fn load_extent_usage(&self) -> Result<(), StoreError> {
        let root = self.current_superblock.borrow().usage.filter(|root| self.matches_file(root));
        let Some(root) = root else { return self.scan_index_for_free_space().await };
        {
            let mut extents = self.file.extents.borrow_mut();
            if self.has_dropped_nodes() {
                extents.hold_extents();
            }
            for extent in root.extent_count as usize..extents.extent_count() {
                extents.restore_usage(extent, 0);
            }
        }
        self.counts.set(root.counts);
        self.usage_table.replace(UsageTable::unread(&root));
        self.is_usage_from_table.set(true);
        match self.read_usage_nodes(&root.first_nodes()).await {
            Err(error) => self.recount_if_damaged(error).await,
            done => done,
        }
    }

    /// Whether a part of the usage table has not been read yet. Until it has, the store collects no garbage.
    pub fn has_unread_usage(&self) -> bool {
        !self.usage_table.borrow().unread_nodes.is_empty()
    }

    /// Reads up to `max_nodes` more nodes of the usage table. Must not run during a change.
    ///
    /// # Errors
    /// As [`PageStore::scan_index_for_free_space`].
    pub async fn read_more_usage(&self, max_nodes: usize) -> Result<(), StoreError> {
        match self.read_next_usage_nodes(max_nodes).await {
            Err(error) => self.recount_if_damaged(error).await,
            done => done,
        }
    }

    /// Walks the index to find the free space, reading about 20 bytes of index per page. The next commit writes a new
    /// usage table. May be called instead of [`PageStore::load_extent_usage`].
    ///
    /// # Errors
    /// `Lost` when the file is truncated, and `Io` when the device fails.
    pub async fn scan_index_for_free_space(&self) -> Result<(), StoreError> {
        let mut extents =
            ExtentAllocator::new(self.file.extents.borrow().extent_bytes, self.file.device.len_bytes());
        let mut mark = |blob: BlobRef| self.file.file_range(blob).map(|_| extents.mark_live(blob));
        let mut counts = PageCounts::default();
        self.current_superblock.borrow().table_and_journal_blobs().try_for_each(&mut mark)?;
        for entry in self.journal.borrow().values() {
            counts.replace_entry(None, Some(*entry));
            entry.blobs().try_for_each(&mut mark)?;
        }
        let mut walk = TreeWalk::new(self.current_superblock.borrow().tree, 0..u64::MAX);
        while let Some(nodes) = walk.next(self, usize::MAX).await? {
            let journal = self.journal.borrow();
            for (at, node) in nodes {
                mark(at.blob)?;
                let entries = node.iter().flat_map(|node| node.iter());
                for (_, entry) in entries.filter(|(page, _)| at.level == 1 && !journal.contains_key(page)) {
                    counts.replace_entry(None, Some(*entry));
                    entry.blobs().try_for_each(&mut mark)?;
                }
            }
        }
        if self.has_dropped_nodes() || !self.damage.unreadable_nodes.borrow().is_empty() {
            extents.hold_extents();
        }
        // The old table's space is free at once. If it is overwritten before the next commit, the next start finds a
        // wrong checksum and walks the index too.
        extents.finish_count(self.file.extents.take());
        self.file.extents.replace(extents);
        self.usage_table.take();
        self.is_usage_from_table.set(false);
        self.counts.set(counts);
        Ok(())
    }

    /// Removes the cause of a change's error, if that may be unread or damaged usage. Otherwise returns the error.
    ///
    /// A commit must start again afterwards, because a walk may fail to read an index node that the commit has read.
    pub(super) async fn recover_usage(&self, error: StoreError) -> Result<(), StoreError> {
        match error {
            StoreError::Full if self.has_unread_usage() => self.read_more_usage(usize::MAX).await,
            error => self.recount_if_damaged(error).await,
        }
    }

    /// Reads those of `wanted` that are unread. It must include the ancestors of each of its nodes.
    pub(super) async fn read_usage_nodes(&self, wanted: &BTreeSet<UsageNode>) -> Result<(), StoreError> {
        loop {
            let unread =
                Vec::from_iter(wanted.intersection(&self.usage_table.borrow().unread_nodes).copied());
            if unread.is_empty() {
                return Ok(());
            }
            for nodes in unread.chunks(MAX_CONCURRENT_READS) {
                self.read_usage_batch(nodes).await?;
            }
        }
    }

    pub(super) async fn read_next_usage_nodes(&self, mut max_nodes: usize) -> Result<(), StoreError> {
        while max_nodes > 0 && self.has_unread_usage() {
            let count = max_nodes.min(MAX_CONCURRENT_READS);
            let nodes = Vec::from_iter(self.usage_table.borrow().unread_nodes.iter().copied().take(count));
            self.read_usage_batch(&nodes).await?;
            max_nodes -= nodes.len();
        }
        Ok(())
    }

    async fn read_usage_batch(&self, nodes: &[UsageNode]) -> Result<(), StoreError> {
        yield_now().await;
        let places = Vec::from_iter(nodes.iter().map(|node| self.usage_table.borrow().nodes[node]));
        let blobs = try_join_all(places.into_iter().map(|at| self.file.read(at))).await?;
        let (mut table, mut extents) = (self.usage_table.borrow_mut(), self.file.extents.borrow_mut());
        for (node, blob) in nodes.iter().zip(blobs) {
            let usage = blob.and_then(|blob| table.decode_node(*node, &blob.bytes, extents.extent_bytes));
            for (extent, bytes) in usage.ok_or(DAMAGED_USAGE)? {
                extents.restore_usage(extent, bytes);
            }
        }
        Ok(())
    }

    /// Walks the index if the error may come from the usage table. Otherwise returns the error.
    async fn recount_if_damaged(&self, error: StoreError) -> Result<(), StoreError> {
        if !matches!(error, StoreError::Lost(_)) || !self.is_usage_from_table.get() {
            return Err(error);
        }
        self.scan_index_for_free_space().await?;
        self.on_metadata_copy_damaged();
        Ok(())
    }

    /// The size of extents is an option, which may have changed. Only a walk can tell what a truncated file has lost.
    fn matches_file(&self, root: &UsageRoot) -> bool {
        let extents = self.file.extents.borrow();
        root.extent_bytes == extents.extent_bytes
            && root.file_bytes <= self.file.device.len_bytes()
            && (1..=extents.extent_count() as u64).contains(&root.extent_count)
    }
}
