//! Writes images of frequently changed (hot) pages early.
//!
//! A page's records stay only in the log until the oldest chunk with one of them is coalesced, which may be gigabytes
//! later. Most pages have only a few records by then. But some pages are changed by every transaction, and their first
//! read after a restart would have to collect and apply hundreds of thousands. So the records of hot pages are counted
//! whenever a chunk fills up, and a page with many gets an image. The records stay in the log.
//!
//! A page also gets an image when two reads have had to apply its records. This requires a few dozen records, unless
//! there are hardly any writes.

use std::collections::{BTreeMap, HashMap, HashSet};

use redoubt_io::Storage;
use redoubt_page::{Lsn, Page, PageId, PgId};

use super::Shard;
use super::coalesce::OutOfOrderRecords;
use super::pacing::PageImageWritePriority;
use super::page_updates::PageImageLsnTarget;
use crate::error::ShardError;
use crate::log::page_hash::PageIdBuildHasher;

/// A page gets a new image when it has this many log records that are newer than its stored image.
const RECORDS_BEFORE_NEW_IMAGE: u32 = 512;
/// When a page has this many log records that are newer than its stored image, a new image is urgent. Coalescing then
/// does not pause for other threads until the image is written.
const URGENT_CHAIN_RECORDS: u32 = 16 * RECORDS_BEFORE_NEW_IMAGE;
/// While writes are arriving, a page that a read has built is stored as an image only if the read applied at least this
/// many records. With fewer, it is cheaper to apply them again on the next read.
const MIN_READ_RECORDS_FOR_IMAGE: usize = 32;
/// Pages that reads have materialised are stored as new images once this many have accumulated, or at the next periodic
/// tick.
const IMAGE_BATCH_PAGES: usize = 1024;

/// Tracks hot pages (those with many log records), and the number of records that each has had since its last image.
/// Only pages with records in the log are tracked, which bounds the memory use.
#[derive(Debug, Default)]
pub(super) struct HotPages {
    record_counts: HashMap<PageId, u32, PageIdBuildHasher>,
    /// The pages that have at least `RECORDS_BEFORE_NEW_IMAGE` log records newer than their images.
    long_chain_pages: Vec<PageId>,
    /// Whether any page has at least [`URGENT_CHAIN_RECORDS`] log records newer than its image.
    pub(super) has_urgent_page: bool,
    /// The pages that have been built from log records for exactly one read since their last image was written.
    pages_read_once: HashSet<PageId, PageIdBuildHasher>,
    /// The pages that two reads have each had to build from log records. Each is kept as the second read built it,
    /// ready to be stored as an image.
    materialised_pages: BTreeMap<PageId, Page>,
}

impl HotPages {
    /// Adds to a page's record count.
    pub(super) fn add_records(&mut self, page: PageId, records: u32) {
        let counted = self.record_counts.entry(page).or_insert(0);
        let was_long = *counted >= RECORDS_BEFORE_NEW_IMAGE;
        *counted = counted.saturating_add(records);
        self.has_urgent_page |= *counted >= URGENT_CHAIN_RECORDS;
        if *counted >= RECORDS_BEFORE_NEW_IMAGE && !was_long {
            self.long_chain_pages.push(page);
        }
    }

    pub(super) fn has_materialised_pages(&self) -> bool {
        !self.materialised_pages.is_empty()
    }

    /// Removes and returns the version of a page that an earlier read built, so that it can be stored as the page's new
    /// image. Returns `None` unless its LSN is in the range of `target`.
    pub(super) fn take_materialised_page(
        &mut self,
        page: PageId,
        target: PageImageLsnTarget,
    ) -> Option<Page> {
        self.materialised_pages
            .remove(&page)
            .filter(|made| (target.min_lsn..=target.max_lsn).contains(&made.lsn()))
    }

    /// Stops tracking a page, because it has a new image.
    pub(super) fn remove(&mut self, page: PageId) {
        self.record_counts.remove(&page);
        self.pages_read_once.remove(&page);
    }

    /// Returns the pages that have many log records newer than their images, and resets their counts.
    fn take_long_chain_pages(&mut self) -> Vec<PageId> {
        let mut long = std::mem::take(&mut self.long_chain_pages);
        self.has_urgent_page = false;
        // Skip the pages that have since got an image.
        long.retain(|page| {
            self.record_counts.remove(page).is_some_and(|records| records >= RECORDS_BEFORE_NEW_IMAGE)
        });
        long
    }
}

impl<S: Storage> Shard<S> {
    /// Notes that a read applied `records` log records to a page. If there were many, schedules a new image of the
    /// page, so that the next read need not apply them again.
    pub(super) fn on_page_materialized(&self, image: &Page, records: usize) {
        let page = image.page_id();
        self.update_counters(|counters| counters.records_applied += records as u64);
        if records >= RECORDS_BEFORE_NEW_IMAGE as usize {
            self.coalesce_state.hot_pages.borrow_mut().add_records(page, records as u32);
            self.background_loop_wakeup.set();
        } else if records >= MIN_READ_RECORDS_FOR_IMAGE || !self.handle.has_recent_writes() {
            let mut chains = self.coalesce_state.hot_pages.borrow_mut();
            if !chains.pages_read_once.insert(page) && chains.materialised_pages.len() < 2 * IMAGE_BATCH_PAGES
            {
                chains.materialised_pages.insert(page, image.clone());
            }
            if chains.materialised_pages.len() >= IMAGE_BATCH_PAGES {
                self.background_loop_wakeup.set();
            }
        }
    }

    /// Whether the storage node should apply `records` log records to a page itself, rather than send them to the
    /// requester to apply. It should if the resulting page will be stored as a new image.
    pub(super) fn should_materialise_for_read(&self, page: PageId, records: usize) -> bool {
        records >= MIN_READ_RECORDS_FOR_IMAGE
            || self.coalesce_state.hot_pages.borrow().pages_read_once.contains(&page)
                && !self.handle.has_recent_writes()
    }

    /// Notes that a read of `page` was answered with `records` log records that the reader must apply itself.
    pub(super) fn on_records_served(&self, page: PageId, records: usize) {
        self.update_counters(|counters| counters.records_applied += records as u64);
        if records > 0 && !self.handle.has_recent_writes() {
            self.coalesce_state.hot_pages.borrow_mut().pages_read_once.insert(page);
        }
    }

    /// Writes new images of the pages that have many log records. The images include records up to the highest LSN that
    /// may be coalesced.
    pub(super) async fn store_hot_pages(&self) -> Result<(), ShardError> {
        let long = self.coalesce_state.hot_pages.borrow_mut().take_long_chain_pages();
        let made: Vec<(PageId, Lsn)> = self
            .coalesce_state
            .hot_pages
            .borrow()
            .materialised_pages
            .iter()
            .map(|(page, made)| (*page, made.lsn()))
            .collect();
        if long.is_empty() && made.is_empty() {
            return Ok(());
        }
        let mut limits = BTreeMap::new();
        let with_limit = |(page, needed): (PageId, Lsn)| {
            let pg = self.pg_of_page(page)?;
            let max_lsn = (*limits.entry(pg).or_insert_with(|| self.current_max_image_lsn(pg)))?;
            Some((page, PageImageLsnTarget { pg, min_lsn: needed.min(max_lsn), max_lsn }))
        };
        let pages: BTreeMap<PageId, PageImageLsnTarget> = made
            .iter()
            .copied()
            .chain(long.into_iter().map(|page| (page, Lsn::MAX)))
            .filter_map(with_limit)
            .collect();
        // It does not matter here if the images cannot be written, because the log still has the records.
        self.update_pages(pages, BTreeMap::new(), usize::MAX, PageImageWritePriority::Normal).await?;
        made.iter().for_each(|(page, _)| {
            drop(self.coalesce_state.hot_pages.borrow_mut().materialised_pages.remove(page))
        });
        Ok(())
    }

    /// Returns the highest LSN that a protection group's page images may include now, or `None` if no node can write
    /// images for the group.
    pub(super) fn current_max_image_lsn(&self, pg: PgId) -> Option<Lsn> {
        let held = self
            .highest_scl(pg, Lsn::ZERO, OutOfOrderRecords::Retained)
            .ok()?
            .filter(|_| !self.is_log_only(pg))?;
        let known = self.nodes.iter().filter_map(|node| self.max_safe_image_lsn(node, pg)).min()?;
        Some(held.min(known).min(self.min_transfer_lsn(pg).unwrap_or(Lsn::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_with_a_long_record_chain_is_reported_once_until_its_next_image() {
        let (mut chains, page) = (HotPages::default(), PageId::new(7));
        chains.add_records(page, RECORDS_BEFORE_NEW_IMAGE - 1);
        assert!(chains.take_long_chain_pages().is_empty());
        chains.add_records(page, 1);
        chains.add_records(page, RECORDS_BEFORE_NEW_IMAGE);
        assert_eq!(chains.take_long_chain_pages(), [page]);
        assert!(chains.take_long_chain_pages().is_empty());
        chains.add_records(page, RECORDS_BEFORE_NEW_IMAGE);
        chains.remove(page);
        chains.add_records(page, 1);
        assert!(chains.take_long_chain_pages().is_empty(), "what its image contains does not count");
    }
}
