//! Commits updates to the page store atomically: one superblock write makes all the updates written beforehand current.
//!
//! New index entries are appended to the journal. When the journal gets long, a checkpoint writes all its entries into
//! the index tree, so that a leaf is written once for many commits.

use futures_util::future::try_join_all;
use redoubt_io::PageDevice;
use redoubt_page::{Lsn, PageId};
use redoubt_protocol::SegmentId;

use super::blob::{Blob, BlobRef};
use super::dropped_nodes::UnknownPages;
use super::entry::{EntryList, PageEntry, encode_list};
use super::error::StoreError;
use super::extents::BlobKind;
use super::index::{FANOUT, IndexEdit, NodeRef, NodesToMove};
use super::injected_bugs::StoreBug;
use super::saved_transfer::update_rows;
use super::staging::{StagedUpdates, UpdateAction};
use super::store::{MAX_CONCURRENT_READS, PageCounts, PageStore};
use super::superblock::{MAX_BLOB_REFS, Superblock};
use super::usage_commit::UsageUpdate;
use crate::signal::yield_now;

/// The maximum number of entries in one journal blob.
const MAX_JOURNAL_BLOB_ENTRIES: usize = 512;
/// When the page store's journal of index changes takes more than this many blobs (byte strings in the page file), it
/// is merged into the index tree. This bounds the store's memory use, and how much is read to open it.
const MAX_JOURNAL_BLOBS: usize = 256;
/// The maximum number of rows in one blob of a table. Both copies of the blob must fit in the smallest extent.
pub(super) const ROWS_PER_TABLE_BLOB: usize = 1024;
/// The number of index entries copied before yielding to the shard's other work.
const ENTRIES_PER_YIELD: usize = 4096;

/// The blobs (byte strings in the page file) that a page store commit in progress has written for its index, and those
/// that it makes obsolete.
#[derive(Default)]
pub(super) struct CommitBlobChanges {
    pub written_blobs: Vec<BlobRef>,
    pub obsolete: Vec<BlobRef>,
    /// The unreadable index nodes that the commit drops.
    pub dropped_nodes: Vec<NodeRef>,
    pub usage: UsageUpdate,
}

/// A commit that has written everything but its superblock.
struct PreparedCommit {
    next: Superblock,
    edits: Vec<IndexEdit>,
    counts: PageCounts,
    /// The unknown pages, if their table was written.
    unknown: Option<UnknownPages>,
}

impl<D: PageDevice> PageStore<D> {
    /// Commits the staged updates, together with the segments' new applied LSNs. They are durable on return.
    ///
    /// # Errors
    /// `Full` when there is no space for the index, and `Corrupt` when the index has lost the image under a staged
    /// delta. No page is changed in either case. `FlushFailed`, after which the store must not be used.
    pub async fn commit_staged(
        &self,
        staged: StagedUpdates,
        applied: &[(SegmentId, Lsn)],
    ) -> Result<(), StoreError> {
        self.release_retired_blobs();
        self.file.ensure_spare_extents().await?;
        let (PreparedCommit { next, edits, counts, unknown }, change) = loop {
            let mut change = CommitBlobChanges::default();
            let error = match self.prepare_commit(&staged, applied, &mut change).await {
                Ok(prepared) => break (prepared, change),
                Err(error) => error,
            };
            self.release_written_blobs(change);
            if let Err(error) = self.recover_usage(error).await {
                self.discard_staged_updates(staged);
                return Err(error);
            }
        };
        self.install_superblock(next, unknown, change).await?;
        // There is no await from here on, so readers see the tree, journal and table change atomically.
        if self.current_superblock.borrow().journal.is_empty() {
            self.journal.borrow_mut().clear();
        } else {
            self.journal.borrow_mut().extend(inserted_entries(&edits));
        }
        update_rows(&mut self.applied_lsns.borrow_mut(), applied);
        self.counts.set(counts);
        Ok(())
    }

    async fn prepare_commit(
        &self,
        staged: &StagedUpdates,
        applied: &[(SegmentId, Lsn)],
        change: &mut CommitBlobChanges,
    ) -> Result<PreparedCommit, StoreError> {
        self.migrate_index().await?;
        let (edits, counts) = self.resolve_staged_entries(staged, change).await?;
        let mut next = self.current_superblock.borrow().clone();
        if !applied.is_empty()
            || staged.rewrites_metadata
            || next.applied_lsn_table.iter().any(|blob| self.is_in_victim_extent(*blob))
        {
            self.write_applied_lsn_table(&mut next, applied, change).await?;
        }
        self.write_index(&mut next, &edits, staged, change).await?;
        let unknown = self.write_unknown_page_table(&mut next, staged, change).await?;
        if next.table_and_journal_blobs().count() > MAX_BLOB_REFS {
            return Err(StoreError::Full);
        }
        next.usage = self.write_usage(staged, counts, change).await?;
        Ok(PreparedCommit { next, edits, counts, unknown })
    }

    /// Writes the next superblock, which completes a commit of the page store. If the write fails, no replaced data is
    /// freed, because the superblock may have reached the disk anyway.
    pub(super) async fn install_superblock(
        &self,
        mut next: Superblock,
        unknown_pages: Option<UnknownPages>,
        change: CommitBlobChanges,
    ) -> Result<(), StoreError> {
        next.sequence += 1;
        next.is_written_once = false;
        self.file.ensure_spare_extents().await?;
        if !self.has_bug(StoreBug::SuperblockBeforeFlush) {
            self.file.flush().await?;
        }
        let encoded = next.encode(self.store_id());
        for _ in 0..2 {
            // If this write fails, the next commit must begin with the same slot.
            self.file.write_superblock(self.first_superblock_slot.get(), &encoded).await?;
            self.file.flush().await?;
            self.first_superblock_slot.update(|slot| 1 - slot);
        }
        if let Some(unknown_pages) = unknown_pages {
            self.damage.unknown.replace(unknown_pages);
        }
        if !self.has_dropped_nodes() && self.damage.nodes_to_rewrite.borrow().is_empty() {
            self.release_held_space();
        }
        self.apply_usage_update(change.usage);
        self.file.extents.borrow_mut().mark_blobs_obsolete(next.sequence, change.obsolete);
        *self.current_superblock.borrow_mut() = next;
        self.release_retired_blobs();
        Ok(())
    }

    pub(super) fn release_written_blobs(&self, change: CommitBlobChanges) {
        let is_wrong = self.has_bug(StoreBug::FailedCommitFreesLiveBlobs);
        self.file.extents.borrow_mut().release(if is_wrong { change.obsolete } else { change.written_blobs });
    }

    pub(super) async fn append_entry_lists_twice(
        &self,
        lists: Vec<Blob>,
        change: &mut CommitBlobChanges,
    ) -> Result<Vec<BlobRef>, StoreError> {
        self.append_entry_lists(lists, true, change).await
    }

    pub(super) async fn append_entry_lists(
        &self,
        lists: Vec<Blob>,
        has_twin: bool,
        change: &mut CommitBlobChanges,
    ) -> Result<Vec<BlobRef>, StoreError> {
        let lists: Vec<&Blob> = lists.iter().collect();
        let written = self.file.append_copies(BlobKind::Index, &lists, 0, has_twin).await?;
        for blob in &written {
            self.node_cache.borrow_mut().remove(blob.offset);
            self.damage.unreadable_nodes.borrow_mut().remove(&blob.offset);
        }
        change.written_blobs.extend(&written);
        Ok(written)
    }

    /// Returns the new index entries of the pages that are written but not committed yet. Also returns the page counts
    /// that the page store will have after the commit.
    async fn resolve_staged_entries(
        &self,
        staged: &StagedUpdates,
        change: &mut CommitBlobChanges,
    ) -> Result<(Vec<IndexEdit>, PageCounts), StoreError> {
        let (mut edits, mut counts) = (Vec::with_capacity(staged.pages.len()), self.counts.get());
        let mut rest = staged.pages.iter();
        while rest.len() > 0 {
            let entries = rest.clone().take(MAX_CONCURRENT_READS).map(|(page, _)| self.look_up(*page));
            for (old, (page, (action, own))) in try_join_all(entries).await?.into_iter().zip(&mut rest) {
                let old = old.entry();
                let new = match action {
                    UpdateAction::MarkUnknown => continue,
                    UpdateAction::ReplaceEntry => Some(*own),
                    UpdateAction::Remove => None,
                    UpdateAction::UpdateExisting(lsn) => {
                        let old = old.ok_or(StoreError::Corrupt(PageId::new(*page)))?;
                        assert_eq!(old.lsn, *lsn, "an amended entry has not changed");
                        Some(PageEntry {
                            image: own.image.or(old.image),
                            delta: own.delta.or(old.delta),
                            ..*own
                        })
                    }
                };
                let goes = |blob: &BlobRef| new.iter().flat_map(PageEntry::blobs).all(|kept| kept != *blob);
                change.obsolete.extend(old.iter().flat_map(PageEntry::blobs).filter(goes));
                counts.replace_entry(old, new);
                edits.push((*page, new));
            }
            yield_now().await;
        }
        Ok((edits, counts))
    }

    async fn write_applied_lsn_table(
        &self,
        next: &mut Superblock,
        applied: &[(SegmentId, Lsn)],
        change: &mut CommitBlobChanges,
    ) -> Result<(), StoreError> {
        let mut all = self.applied_lsns.borrow().clone();
        update_rows(&mut all, applied);
        let rows: EntryList =
            all.into_iter().map(|(segment, lsn)| (segment.get(), PageEntry::from_lsn(lsn))).collect();
        change.obsolete.append(&mut next.applied_lsn_table);
        next.applied_lsn_table = self
            .append_entry_lists_twice(rows.chunks(ROWS_PER_TABLE_BLOB).map(encode_list).collect(), change)
            .await?;
        Ok(())
    }

    async fn write_index(
        &self,
        next: &mut Superblock,
        edits: &[IndexEdit],
        staged: &StagedUpdates,
        change: &mut CommitBlobChanges,
    ) -> Result<(), StoreError> {
        let moved = &staged.nodes_to_move;
        let blobs = next.journal.len() + edits.len().div_ceil(MAX_JOURNAL_BLOB_ENTRIES);
        let can_journal = next.applied_lsn_table.len() + next.unknown_page_table.len() + blobs
            < MAX_BLOB_REFS
            && !staged.rewrites_metadata
            && edits.iter().all(|(_, entry)| entry.is_some())
            && self.relocate_journal_blobs(next, change).await?;
        // A copy of a journal blob takes a device block, as much as four leaves. Keep the journal from outgrowing a
        // small tree.
        let most_blobs = ((self.counts.get().pages / (4 * FANOUT)) as usize).clamp(4, MAX_JOURNAL_BLOBS);
        if !can_journal || blobs > most_blobs {
            let (written, superfluous) = (change.written_blobs.len(), change.obsolete.len());
            match self.checkpoint(next, edits, moved, change).await {
                // On a full disk, let the journal keep growing, because these edits may be the ones that free space.
                Err(StoreError::Full) if can_journal => self.release_written_blobs(CommitBlobChanges {
                    written_blobs: change.written_blobs.split_off(written),
                    obsolete: change.obsolete.split_off(superfluous),
                    dropped_nodes: std::mem::take(&mut change.dropped_nodes),
                    ..Default::default()
                }),
                done => return done,
            }
        }
        for some in edits.chunks(ENTRIES_PER_YIELD) {
            let entries: EntryList = inserted_entries(some).collect();
            let lists = entries.chunks(MAX_JOURNAL_BLOB_ENTRIES).map(encode_list).collect();
            next.journal.extend(self.append_entry_lists_twice(lists, change).await?);
        }
        let leaves = self.rewrite_level(next.tree, 1, &[], moved, change).await?;
        next.tree = self.rewrite_parents(next.tree, leaves, moved, change).await?;
        Ok(())
    }

    /// Moves the page store's journal of index changes out of the extents that garbage collection is emptying. Returns
    /// false if any of the journal blobs to move is damaged.
    async fn relocate_journal_blobs(
        &self,
        next: &mut Superblock,
        change: &mut CommitBlobChanges,
    ) -> Result<bool, StoreError> {
        let moving: Vec<&mut BlobRef> =
            next.journal.iter_mut().filter(|at| self.is_in_victim_extent(**at)).collect();
        let read = try_join_all(moving.iter().map(|at| self.file.read(**at))).await?;
        let Some(blobs) = read.into_iter().collect() else { return Ok(false) };
        for (at, copy) in moving.into_iter().zip(self.append_entry_lists_twice(blobs, change).await?) {
            change.obsolete.push(std::mem::replace(at, copy));
        }
        Ok(true)
    }

    /// Writes the entries of the page store's journal, and `edits`, into its index tree.
    async fn checkpoint(
        &self,
        next: &mut Superblock,
        edits: &[IndexEdit],
        moved: &NodesToMove,
        change: &mut CommitBlobChanges,
    ) -> Result<(), StoreError> {
        let mut all: Vec<IndexEdit> = Vec::with_capacity(self.journal.borrow().len() + edits.len());
        let (mut edits, mut from) = (edits.iter().copied().peekable(), Some(0));
        while let Some(first) = from.take() {
            for (page, entry) in self.journal.borrow().range(first..).take(ENTRIES_PER_YIELD) {
                all.extend(std::iter::from_fn(|| edits.next_if(|(edited, _)| edited < page)));
                all.push(edits.next_if(|(edited, _)| edited == page).unwrap_or((*page, Some(*entry))));
                from = Some(page + 1);
            }
            yield_now().await;
        }
        all.extend(edits);
        let leaves = self.rewrite_level(next.tree, 1, &all, moved, change).await?;
        next.tree = self.rewrite_parents(next.tree, leaves, moved, change).await?;
        change.obsolete.append(&mut next.journal);
        Ok(())
    }
}

fn inserted_entries(edits: &[IndexEdit]) -> impl Iterator<Item = (u64, PageEntry)> {
    edits.iter().filter_map(|(page, entry)| Some((*page, (*entry)?)))
}
