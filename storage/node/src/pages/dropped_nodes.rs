//! Gets pages back from the index nodes that were dropped as unreadable, because a read fault may pass.
//!
//! The table of unknown pages remembers each dropped node for those of its pages that have not changed since. While there
//! are such pages, the store reuses no space that their blobs may occupy. The blobs' checksums keep a later read safe even
//! if it has had to.

use std::ops::Range;

use redoubt_io::PageDevice;
use redoubt_page::{Lsn, PageId};

use super::entry::{EntryList, PageEntry};
use super::error::StoreError;
use super::index::{MAX_HEIGHT, NodeRef, Tree};
use super::ranges::PageRanges;
use super::staging::StagedUpdates;
use super::store::PageStore;
use crate::PageJobPool;

/// A row of the table has the level of its node from this bit on, above the end of its range.
const LEVEL_SHIFT: u32 = 56;
/// One call to `restore_dropped_pages` ends once it has restored this many pages.
const PAGES_PER_COMMIT: u64 = 4096;

/// The pages that a store has lost track of.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct UnknownPages {
    pub pages: PageRanges,
    /// The dropped index nodes, each with the unknown pages for which it is still current. No page is in two of them.
    pub dropped_nodes: Vec<(NodeRef, PageRanges)>,
}

impl UnknownPages {
    pub fn from_rows(rows: &EntryList) -> Self {
        let mut unknown = Self::default();
        for (start, row) in rows {
            let level = (row.lsn.get() >> LEVEL_SHIFT) as u32;
            let end = (row.lsn.get() & ((1 << LEVEL_SHIFT) - 1)).min(PageId::MAX.get() + 1);
            unknown.pages.insert(*start..end);
            let Some(blob) = row.image.filter(|_| (1..=MAX_HEIGHT).contains(&level)) else { continue };
            let fanout = Tree { root: Some(blob), height: level }.fanout();
            let node = NodeRef { level, number: start / fanout.saturating_pow(level), blob };
            match unknown.dropped_nodes.iter_mut().rfind(|(other, _)| *other == node) {
                Some((_, pages)) => pages.insert(*start..end),
                None => unknown.dropped_nodes.push((node, PageRanges::from_iter(Some(*start..end)))),
            }
        }
        unknown
    }

    pub fn to_rows(&self) -> EntryList {
        let row = |range: Range<u64>, node: Option<NodeRef>| {
            let lsn = Lsn::new(range.end | node.map_or(0, |node| u64::from(node.level)) << LEVEL_SHIFT);
            (range.start, PageEntry { lsn, image: node.map(|node| node.blob), delta: None })
        };
        let mut rows = EntryList::new();
        let mut others = self.pages.clone();
        for (node, pages) in &self.dropped_nodes {
            pages.iter().for_each(|range| others.remove(range));
            rows.extend(pages.iter().map(|range| row(range, Some(*node))));
        }
        rows.extend(others.iter().map(|range| row(range, None)));
        rows.sort_unstable_by_key(|(start, _)| *start);
        rows
    }

    /// Forgets the dropped nodes' versions of the pages that a commit changes, or whose records it gives up.
    pub fn forget_changed_pages(&mut self, staged: &StagedUpdates) {
        self.dropped_nodes.retain_mut(|(node, pages)| {
            let bounds = pages_below(*node);
            staged.pages.range(bounds.clone()).for_each(|(page, _)| pages.remove_page(*page));
            for changed in [&staged.absent_pages, &staged.unknown_pages] {
                changed.within(bounds.clone()).for_each(|range| pages.remove(range));
            }
            !pages.is_empty()
        });
    }
}

pub(super) fn pages_below(node: NodeRef) -> Range<u64> {
    node.pages(Tree { root: Some(node.blob), height: node.level })
}

impl<D: PageDevice> PageStore<D> {
    /// Whether some unknown pages would be known again if a dropped index node became readable.
    pub fn has_dropped_nodes(&self) -> bool {
        !self.damage.unknown.borrow().dropped_nodes.is_empty()
    }

    /// Allows the reuse of the space that the pages of dropped index nodes may occupy.
    pub fn release_held_space(&self) {
        self.file.extents.borrow_mut().release_held_extents();
    }

    /// Reads the dropped index nodes again, and stores some of the pages that they list. Returns how many pages have
    /// become known.
    ///
    /// # Errors
    /// As [`PageStore::commit_staged`].
    pub async fn restore_dropped_pages(&self) -> Result<u64, StoreError> {
        let before = self.unknown_pages().page_count();
        let mut staged = StagedUpdates::default();
        let read = self.stage_dropped_pages(&mut staged).await;
        if read.is_err() || staged.is_empty() {
            self.discard_staged_updates(staged);
            return read.map(|()| 0);
        }
        self.commit_staged(staged, &[]).await?;
        Ok(before.saturating_sub(self.unknown_pages().page_count()))
    }

    async fn stage_dropped_pages(&self, staged: &mut StagedUpdates) -> Result<(), StoreError> {
        let mut pending = self.damage.unknown.borrow().dropped_nodes.clone();
        let mut restored_count = 0;
        while restored_count < PAGES_PER_COMMIT
            && let Some((node, mut absent)) = pending.pop()
        {
            let (Some(entries), _) = self.read_entry_list(node.blob).await? else { continue };
            let mut images = Vec::new();
            for (key, entry) in entries {
                if let Some(blob) = entry.image.filter(|_| node.level > 1) {
                    let child = NodeRef { level: node.level - 1, number: key, blob };
                    let pages: PageRanges = absent.within(pages_below(child)).collect();
                    absent.remove(pages_below(child));
                    pending.extend((!pages.is_empty()).then_some((child, pages)));
                } else if node.level == 1 && absent.contains(key) {
                    absent.remove_page(key);
                    match self.read_entry(PageJobPool::RUN_INLINE, PageId::new(key), entry).await {
                        Ok(mut image) => {
                            image.set_checksum(PageId::new(key));
                            images.push(image);
                        }
                        Err(StoreError::Corrupt(_)) => {}
                        Err(error) => return Err(error),
                    }
                }
            }
            for range in absent.iter() {
                self.stage_absent(staged, range).await?;
            }
            self.stage_images(staged, &images).await?;
            restored_count += images.len() as u64;
        }
        Ok(())
    }
}
