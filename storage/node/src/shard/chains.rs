//! Writes images of frequently changed (hot) pages early.
//!
//! A page's records stay only in the log until its oldest chunk is coalesced, which may be gigabytes later. For most
//! pages that is a few records. Some pages are changed by every transaction, and their first read after a restart would
//! have to collect and apply hundreds of thousands. So the records of hot pages are counted as chunks fill up, and a
//! page with many gets an image at that time. The records stay in the log.
//!
//! A page also gets an image when a second read has had to apply its records, if there were a few dozen of them or
//! there are hardly any writes.

use std::collections::{BTreeMap, HashMap, HashSet};

use redoubt_io::Storage;
use redoubt_page::{Lsn, Page, PageId, PgId};

use super::Shard;
use super::coalesce::Waiting;
use super::imaging::Wanted;
use super::pacing::Priority;
use crate::error::ShardError;
use crate::log::page_hash::PageHash;

/// A page with this many records above its image gets a new image.
const LONG_CHAIN: u32 = 512;
/// With this many records, a page's image is urgent, and coalescing does not pause before it.
const OVERDUE_CHAIN: u32 = 16 * LONG_CHAIN;
/// While writes are arriving, a read must apply at least this many records to justify storing an image. Fewer are
/// cheaper to apply again.
const READ_CHAIN: usize = 32;
/// Pages materialised by reads are stored once this many have accumulated, or at the next periodic tick.
const IMAGES_TOGETHER: usize = 1024;

/// Tracks hot pages, and the number of records that each has had since its last image. It contains only pages with
/// records in the log, which bounds its size.
#[derive(Debug, Default)]
pub(super) struct Chains {
    records: HashMap<PageId, u32, PageHash>,
    /// The pages whose record chain has reached `LONG_CHAIN`.
    long: Vec<PageId>,
    /// Whether any page's record chain has reached [`OVERDUE_CHAIN`].
    pub(super) is_overdue: bool,
    /// Pages that a read has applied records to since their last image.
    read_once: HashSet<PageId, PageHash>,
    /// The pages materialised by a second such read, which only need to be stored as images.
    made: BTreeMap<PageId, Page>,
}

impl Chains {
    /// Adds to a page's record count.
    pub(super) fn add(&mut self, page: PageId, records: u32) {
        let counted = self.records.entry(page).or_insert(0);
        let was_long = *counted >= LONG_CHAIN;
        *counted = counted.saturating_add(records);
        self.is_overdue |= *counted >= OVERDUE_CHAIN;
        if *counted >= LONG_CHAIN && !was_long {
            self.long.push(page);
        }
    }

    pub(super) fn has_made(&self) -> bool {
        !self.made.is_empty()
    }

    /// Takes the page as materialised by a read, if its LSN makes it usable as the new image.
    pub(super) fn take_made(&mut self, page: PageId, wanted: Wanted) -> Option<Page> {
        self.made.remove(&page).filter(|made| (wanted.needed..=wanted.limit).contains(&made.lsn()))
    }

    /// Stops tracking a page, because it has a new image.
    pub(super) fn forget(&mut self, page: PageId) {
        self.records.remove(&page);
        self.read_once.remove(&page);
    }

    /// Takes the pages with long record chains, and resets their counts.
    fn take_long(&mut self) -> Vec<PageId> {
        let mut long = std::mem::take(&mut self.long);
        self.is_overdue = false;
        // Skip the pages that have since got an image.
        long.retain(|page| self.records.remove(page).is_some_and(|records| records >= LONG_CHAIN));
        long
    }
}

impl<S: Storage> Shard<S> {
    /// Records that a read applied `records` records to a page. If that is many, schedules an image so that the next
    /// read need not.
    pub(super) fn note_read(&self, made: &Page, records: usize) {
        let page = made.page_id();
        self.count(|counters| counters.records_applied += records as u64);
        if records >= LONG_CHAIN as usize {
            self.chains.borrow_mut().add(page, records as u32);
            self.background_wanted.set();
        } else if records >= READ_CHAIN || !self.handle.is_written() {
            let mut chains = self.chains.borrow_mut();
            if !chains.read_once.insert(page) && chains.made.len() < 2 * IMAGES_TOGETHER {
                chains.made.insert(page, made.clone());
            }
            if chains.made.len() >= IMAGES_TOGETHER {
                self.background_wanted.set();
            }
        }
    }

    /// Whether a read that needs this many records will lead to a new image, so that the page must be materialised on
    /// this node.
    pub(super) fn should_apply_for_read(&self, page: PageId, records: usize) -> bool {
        records >= READ_CHAIN || self.chains.borrow().read_once.contains(&page) && !self.handle.is_written()
    }

    /// Records that a page's reader was sent `records` records to apply itself.
    pub(super) fn note_records_served(&self, page: PageId, records: usize) {
        self.count(|counters| counters.records_applied += records as u64);
        if records > 0 && !self.handle.is_written() {
            self.chains.borrow_mut().read_once.insert(page);
        }
    }

    /// Writes images of the pages with long record chains, up to the coalescing limit.
    pub(super) async fn shorten_chains(&self) -> Result<(), ShardError> {
        let long = self.chains.borrow_mut().take_long();
        let made: Vec<(PageId, Lsn)> =
            self.chains.borrow().made.iter().map(|(page, made)| (*page, made.lsn())).collect();
        if long.is_empty() && made.is_empty() {
            return Ok(());
        }
        let mut limits = BTreeMap::new();
        let with_limit = |(page, needed): (PageId, Lsn)| {
            let pg = self.pg_of(page)?;
            let limit = (*limits.entry(pg).or_insert_with(|| self.present_limit(pg)))?;
            Some((page, Wanted { pg, needed: needed.min(limit), limit }))
        };
        let pages: BTreeMap<PageId, Wanted> = made
            .iter()
            .copied()
            .chain(long.into_iter().map(|page| (page, Lsn::MAX)))
            .filter_map(with_limit)
            .collect();
        // It does not matter here if the images cannot be written, because the log still has the records.
        self.make_images(pages, BTreeMap::new(), usize::MAX, Priority::Normal).await?;
        made.iter().for_each(|(page, _)| drop(self.chains.borrow_mut().made.remove(page)));
        Ok(())
    }

    /// Returns the highest LSN that a protection group's images may contain now, or `None` if no node can write images
    /// for it.
    pub(super) fn present_limit(&self, pg: PgId) -> Option<Lsn> {
        let held = self.furthest(pg, Lsn::ZERO, Waiting::Kept).ok()?.filter(|_| !self.is_bare(pg))?;
        let known = self.nodes.iter().filter_map(|node| self.known_to_stay(node, pg)).min()?;
        Some(held.min(known).min(self.pinned(pg).unwrap_or(Lsn::MAX)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_is_long_once_until_the_next_image() {
        let (mut chains, page) = (Chains::default(), PageId::new(7));
        chains.add(page, LONG_CHAIN - 1);
        assert!(chains.take_long().is_empty());
        chains.add(page, 1);
        chains.add(page, LONG_CHAIN);
        assert_eq!(chains.take_long(), [page]);
        assert!(chains.take_long().is_empty());
        chains.add(page, LONG_CHAIN);
        chains.forget(page);
        chains.add(page, 1);
        assert!(chains.take_long().is_empty(), "what its image contains does not count");
    }
}
