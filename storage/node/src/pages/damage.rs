//! What a page store does about damage to its own structures.
//!
//! The pages below a damaged index node are *unknown*: reading one fails, and no listing leaves it out. The commit that
//! drops the node records those pages, and they stay unknown until a later commit replaces them or declares them
//! absent. `dropped_nodes.rs` does that if the node becomes readable again.
//!
//! Superblocks, inner nodes, the journal and the tables are stored twice, and are written again if a copy is damaged.

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;

use redoubt_io::PageDevice;
use redoubt_page::{PAGE_BYTES, PageId};

use super::blob::BlobRef;
use super::commit::{CommitBlobChanges, ROWS_PER_TABLE_BLOB};
use super::dropped_nodes::{UnknownPages, pages_below};
use super::entry::{EntryList, encode_list};
use super::error::StoreError;
use super::index::{NodeRef, NodesToMove};
use super::injected_bugs::StoreBug;
use super::ranges::PageRanges;
use super::staging::{PageUpdate, StagedUpdates, UpdateAction};
use super::store::PageStore;
use super::superblock::Superblock;

/// The damage that a store knows of.
#[derive(Default)]
pub(super) struct StoreDamage {
    /// The unknown pages as of the last commit. The index may still have outdated entries for them.
    pub unknown: RefCell<UnknownPages>,
    /// The offsets of the index nodes that could not be read. No lookup reads them again, because the blobs that they
    /// list may not count as live.
    pub unreadable_nodes: RefCell<BTreeSet<u64>>,
    /// Whether any index node has been unreadable since the store was opened.
    pub has_met_unreadable_node: Cell<bool>,
    /// The index nodes that are unreadable, or lack a second copy.
    pub nodes_to_rewrite: RefCell<NodesToMove>,
    /// Whether the superblock, the journal or a table lacks a second copy.
    pub must_rewrite_metadata: Cell<bool>,
    /// The number of damaged copies found since `take_damage_count` was called.
    pub found_count: Cell<u64>,
}

/// The pages of a store within a range of page numbers.
#[derive(Debug)]
pub struct PageListing {
    /// The pages that are stored and not unknown, in ascending order.
    pub stored: Vec<PageId>,
    /// The pages of which the store cannot tell whether they exist, or what they contain.
    pub unknown: PageRanges,
    /// The end of the range that the listing covers. Every other page below it is absent.
    pub end: u64,
}

/// A kind of structure in a page file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Structure {
    /// One of the two superblocks.
    Superblock,
    /// A list of the journal or of a table.
    List,
    /// An index node that lists other nodes.
    InnerNode,
    /// An index node that lists pages.
    Leaf,
    /// A page's image or delta.
    Page,
}

impl StagedUpdates {
    /// Makes the commit record these pages as unknown, except for those that it stores.
    pub fn mark_unknown(&mut self, pages: Range<u64>) {
        self.unknown_pages.insert(pages);
    }
}

impl<D: PageDevice> PageStore<D> {
    /// Returns the pages that the last commit recorded as unknown.
    pub fn unknown_pages(&self) -> Ref<'_, PageRanges> {
        Ref::map(self.damage.unknown.borrow(), |unknown| &unknown.pages)
    }

    /// Whether the last commit recorded a page as unknown.
    pub fn is_unknown(&self, page: PageId) -> bool {
        self.unknown_pages().contains(page.get())
    }

    /// Lists a range of pages, as far as its first `limit` index entries reach.
    ///
    /// # Errors
    /// When the device fails.
    pub async fn list_pages(&self, range: Range<u64>, limit: usize) -> Result<PageListing, StoreError> {
        let mut unknown: PageRanges = self.unknown_pages().within(range.clone()).collect();
        let scan = self.scan(range.clone(), limit).await?;
        let last = scan.entries.last().filter(|_| scan.entries.len() == limit);
        let end = last.map_or(range.end, |(page, _)| page.get() + 1);
        let mut unlisted = scan.unreadable_pages;
        let mut stored = Vec::with_capacity(scan.entries.len());
        for (page, _) in scan.entries {
            // A page below an unreadable node has an entry only if the journal has one.
            unlisted.remove_page(page.get());
            stored.extend(Some(page).filter(|page| !unknown.contains(page.get())));
        }
        unknown.extend(unlisted.within(range));
        unknown.remove(end..u64::MAX);
        Ok(PageListing { stored, unknown, end })
    }

    /// Makes the commit declare the unknown pages of a range absent, except for those that are staged afterwards.
    ///
    /// # Errors
    /// When the device fails.
    pub async fn stage_absent(
        &self,
        staged: &mut StagedUpdates,
        range: Range<u64>,
    ) -> Result<(), StoreError> {
        let unknown: Vec<Range<u64>> = self.unknown_pages().within(range).collect();
        for range in unknown {
            let outdated = self.scan(range.clone(), usize::MAX >> 1).await?.entries;
            let removals: Vec<_> = outdated.into_iter().map(|(page, _)| PageUpdate::remove(page)).collect();
            self.stage_updates(staged, &removals).await?;
            staged.absent_pages.insert(range);
        }
        Ok(())
    }

    /// Whether [`PageStore::rewrite_damaged_structures`] has work to do.
    pub fn has_damaged_structures(&self) -> bool {
        self.damage.must_rewrite_metadata.get() || !self.damage.nodes_to_rewrite.borrow().is_empty()
    }

    /// Returns the number of damaged copies of structures that were found since the last call.
    pub fn take_damage_count(&self) -> u64 {
        self.damage.found_count.take()
    }

    /// Drops the unreadable index nodes and records their pages as unknown. Also writes a second copy of whatever lacks
    /// one, which is everything in a store of an earlier version.
    ///
    /// # Errors
    /// As [`PageStore::commit_staged`].
    pub async fn rewrite_damaged_structures(&self) -> Result<(), StoreError> {
        let nodes = self.damage.nodes_to_rewrite.take();
        let rewrites_metadata = self.damage.must_rewrite_metadata.take();
        let staged = StagedUpdates { nodes_to_move: nodes.clone(), rewrites_metadata, ..Default::default() };
        self.commit_staged(staged, &[]).await.inspect_err(|_| {
            self.damage.nodes_to_rewrite.borrow_mut().extend(nodes);
            self.damage.must_rewrite_metadata.update(|must| must | rewrites_metadata);
        })
    }

    /// Reads both copies of the superblock, the journal and the tables, and makes the next lookups read the index from
    /// the device. Must not run during a commit.
    ///
    /// # Errors
    /// When the device fails.
    pub async fn verify_structures(&self) -> Result<(), StoreError> {
        self.node_cache.borrow_mut().retain(|_, _| false);
        let current = self.current_superblock.borrow().clone();
        for (slot, found) in (0..).zip(self.read_superblocks().await?) {
            if found.is_none_or(|found| found.sequence != current.sequence) {
                self.first_superblock_slot.set(slot);
                self.on_metadata_copy_damaged();
            }
        }
        for blob in current.table_and_journal_blobs() {
            self.read_metadata_list(blob).await?;
        }
        Ok(())
    }

    /// Returns the bytes of the file that each copy of each structure occupies, to tell what a bad sector affects.
    ///
    /// # Errors
    /// When the device fails.
    pub async fn structures(&self) -> Result<Vec<(Structure, Range<u64>)>, StoreError> {
        let scan = self.scan(0..u64::MAX, usize::MAX >> 1).await?;
        let superblock = |slot| BlobRef { len: PAGE_BYTES as u16, ..self.file.fixed_slot_ref(slot, 0) };
        let mut blobs = vec![(Structure::Superblock, superblock(0)), (Structure::Superblock, superblock(1))];
        blobs.extend(
            self.current_superblock.borrow().table_and_journal_blobs().map(|blob| (Structure::List, blob)),
        );
        let kind_of = |level| if level == 1 { Structure::Leaf } else { Structure::InnerNode };
        blobs.extend(scan.nodes.iter().map(|node| (kind_of(node.level), node.blob)));
        blobs.extend(
            scan.entries.iter().flat_map(|(_, entry)| entry.blobs()).map(|blob| (Structure::Page, blob)),
        );
        let copies = |(kind, blob): (Structure, BlobRef)| {
            blob.copies().map(move |copy| (kind, copy.offset..copy.end_offset()))
        };
        Ok(blobs.into_iter().flat_map(copies).collect())
    }

    /// Reads a list of the journal or of a table. Returns `None` if no copy is intact.
    pub(super) async fn read_metadata_list(&self, at: BlobRef) -> Result<Option<EntryList>, StoreError> {
        let (list, has_damaged_copy) = self.read_entry_list(at).await?;
        if has_damaged_copy {
            self.on_metadata_copy_damaged();
        }
        self.damage.must_rewrite_metadata.update(|must| must || !at.has_twin);
        Ok(list)
    }

    pub(super) fn on_metadata_copy_damaged(&self) {
        let is_new = !self.damage.must_rewrite_metadata.replace(true);
        self.damage.found_count.update(|count| count + u64::from(is_new));
    }

    /// Writes the table of unknown pages as a commit leaves them. Returns those pages if it wrote the table.
    pub(super) async fn write_unknown_page_table(
        &self,
        next: &mut Superblock,
        staged: &StagedUpdates,
        change: &mut CommitBlobChanges,
    ) -> Result<Option<UnknownPages>, StoreError> {
        let unknown = self.unknown_pages_after(staged, std::mem::take(&mut change.dropped_nodes));
        let must_move = next.unknown_page_table.iter().any(|blob| self.is_in_victim_extent(*blob));
        if unknown == *self.damage.unknown.borrow() && !must_move && !staged.rewrites_metadata {
            return Ok(None);
        }
        let lists = unknown.to_rows().chunks(ROWS_PER_TABLE_BLOB).map(encode_list).collect();
        change.obsolete.append(&mut next.unknown_page_table);
        next.unknown_page_table = self.append_entry_lists_twice(lists, change).await?;
        Ok(Some(unknown))
    }

    /// Returns the unknown pages after a commit that drops these index nodes.
    fn unknown_pages_after(&self, staged: &StagedUpdates, mut dropped: Vec<NodeRef>) -> UnknownPages {
        if self.has_bug(StoreBug::DroppedLeafForgotten) {
            dropped.clear();
        }
        let mut unknown = self.damage.unknown.borrow().clone();
        staged.absent_pages.iter().for_each(|range| unknown.pages.remove(range));
        for node in dropped {
            let range = pages_below(node);
            let mut unlisted = PageRanges::from_iter(Some(range.clone()));
            self.journal.borrow().range(range.clone()).for_each(|(page, _)| unlisted.remove_page(*page));
            staged.pages.range(range.clone()).for_each(|(page, _)| unlisted.remove_page(*page));
            unknown.pages.extend(unlisted.iter());
            // The node's entries for the pages that were unknown already are outdated.
            self.unknown_pages().within(range).for_each(|range| unlisted.remove(range));
            unknown.dropped_nodes.push((node, unlisted));
        }
        unknown.pages.extend(staged.unknown_pages.iter());
        for (page, (action, _)) in &staged.pages {
            match action {
                UpdateAction::ReplaceEntry | UpdateAction::Remove => unknown.pages.remove_page(*page),
                UpdateAction::MarkUnknown => unknown.pages.insert(*page..page + 1),
                UpdateAction::UpdateExisting(_) => {}
            }
        }
        unknown.forget_changed_pages(staged);
        unknown
    }
}
