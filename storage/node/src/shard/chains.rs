//! Pages that change all the time get images early.
//!
//! A page's records wait in the log until its oldest chunk is made into images, which may be after gigabytes. For most
//! pages that is a few records. For some it is every transaction's, and whoever reads them first after a start would
//! wait until hundreds of thousands had been gathered and applied. So the records of busy pages are counted as
//! chunks fill up, and a page with many has an image made then. The records stay where they are.
//!
//! So does a page whose records had to be applied for a second read, if they were some dozens or hardly anything is written.

use std::collections::{BTreeMap, HashMap, HashSet};

use redoubt_io::Storage;
use redoubt_page::{Lsn, Page, PageId, PgId};

use super::Shard;
use super::coalesce::Waiting;
use super::imaging::Wanted;
use super::pacing::Priority;
use crate::error::ShardError;
use crate::log::page_hash::PageHash;

/// A page with so many records above its image gets a new one.
const LONG_CHAIN: u32 = 512;
/// With so many, the image must not wait behind coalescing that pauses.
const OVERDUE_CHAIN: u32 = 16 * LONG_CHAIN;
/// Under writes, fewer records are applied more cheaply than an image is stored.
const READ_CHAIN: usize = 32;
/// Pages that were read get their images when there are so many, or at the next nudge.
const IMAGES_TOGETHER: usize = 1024;

/// Busy pages, and how many records of theirs have been counted since their last image. It knows no page that the log has
/// no records of, which bounds it.
#[derive(Debug, Default)]
pub(super) struct Chains {
    records: HashMap<PageId, u32, PageHash>,
    /// Pages whose chain is long.
    long: Vec<PageId>,
    /// One of those chains has reached [`OVERDUE_CHAIN`].
    pub(super) is_overdue: bool,
    /// Pages that a read has applied records to since their last image.
    read_once: HashSet<PageId, PageHash>,
    /// What a second such read made: images that only have to be stored.
    made: BTreeMap<PageId, Page>,
}

impl Chains {
    /// Counts records of a page.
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

    /// What a read made of a page, if it will do as its image.
    pub(super) fn take_made(&mut self, page: PageId, wanted: Wanted) -> Option<Page> {
        self.made.remove(&page).filter(|made| (wanted.needed..=wanted.limit).contains(&made.lsn()))
    }

    /// The page has a new image.
    pub(super) fn forget(&mut self, page: PageId) {
        self.records.remove(&page);
        self.read_once.remove(&page);
    }

    /// Takes the pages whose chain is long; counting begins anew for them.
    fn take_long(&mut self) -> Vec<PageId> {
        let mut long = std::mem::take(&mut self.long);
        self.is_overdue = false;
        // Some have had an image made since.
        long.retain(|page| self.records.remove(page).is_some_and(|records| records >= LONG_CHAIN));
        long
    }
}

impl<S: Storage> Shard<S> {
    /// Somebody's read of a page took so many records. If they are many, the next one should not need them.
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

    /// Whether a read that takes so many records leads to an image, for which the page has to be made here.
    pub(super) fn should_apply_for_read(&self, page: PageId, records: usize) -> bool {
        records >= READ_CHAIN || self.chains.borrow().read_once.contains(&page) && !self.handle.is_written()
    }

    /// The reader of a page was sent so many records to apply.
    pub(super) fn note_records_served(&self, page: PageId, records: usize) {
        self.count(|counters| counters.records_applied += records as u64);
        if records > 0 && !self.handle.is_written() {
            self.chains.borrow_mut().read_once.insert(page);
        }
    }

    /// Makes images of the pages whose chains are long, as far as images may go.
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
        // Whatever keeps images from being made is none of the log's concern here: it keeps the records.
        self.make_images(pages, BTreeMap::new(), usize::MAX, Priority::Normal).await?;
        made.iter().for_each(|(page, _)| drop(self.chains.borrow_mut().made.remove(page)));
        Ok(())
    }

    /// How far a group's images may go now, if some node can make any.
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
