//! The scrub periodically reads every page image, so that corruption is found while other copies are still intact.
//!
//! Each periodic tick allows a proportional part of a full pass. The log needs no scrubbing, because it is read when it
//! is coalesced.

use std::rc::Rc;

use redoubt_io::Storage;
use redoubt_page::PageId;

use super::Shard;
use super::materialise::MakeError;
use crate::error::ShardError;
use crate::pages::error::StoreError;
use crate::signal::step_back;

/// The maximum number of images of a store that are read before the other background work runs.
const PAGES_AT_ONCE: u64 = 1024;

/// The progress of the current scrub pass. All stores of a shard hold the same pages.
#[derive(Clone, Copy, Default)]
pub(super) struct Scrub {
    /// The next page to read, or `None` before the first step.
    next_page: Option<u64>,
    /// The periodic tick at which the last step ran.
    nudges: u64,
}

impl<S: Storage> Shard<S> {
    /// Returns how many pages are due to be scrubbed now.
    pub(super) fn pages_to_scrub(&self) -> u64 {
        let earned = self.stored_pages().saturating_mul(self.handle.nudges() - self.scrub.get().nudges);
        earned
            .checked_div(self.options.scrub_nudges)
            .filter(|pages| *pages > 0)
            .map_or(0, |pages| PAGES_AT_ONCE.min(pages + 1))
    }

    pub(super) async fn scrub_some(&self) -> Result<(), ShardError> {
        let count = self.pages_to_scrub() as usize;
        if count == 0 {
            return Ok(());
        }
        // The scrub's position is not persisted. Each startup begins at a different page, so that short-lived processes
        // still cover everything.
        let lap = self.log.chunks().last().map_or(0, |chunk| chunk.lap.get());
        let first = self.scrub.get().next_page.unwrap_or(lap.wrapping_mul(0x9E37_79B9) % self.stored_pages());
        let (stores, mut next_page) = (self.identity.borrow().stores, None);
        for slot in (0..stores).filter(|slot| !self.nodes[*slot].needs_rebuild.get()) {
            let store = Rc::clone(&self.nodes[slot].store.borrow());
            match store.page_ids_in(first..u64::MAX, count).await {
                Ok(pages) => {
                    next_page =
                        next_page.into_iter().chain(pages.get(count - 1).map(|last| last.get() + 1)).min();
                    self.scrub_pages(slot, &pages).await?;
                }
                Err(StoreError::Lost(_)) => self.lose_store(slot),
                Err(error) => return Err(error.into()),
            }
        }
        self.scrub.set(Scrub { next_page: next_page.or(Some(0)), nudges: self.handle.nudges() });
        Ok(())
    }

    async fn scrub_pages(&self, slot: usize, pages: &[PageId]) -> Result<(), ShardError> {
        let geometry = self.nodes[slot].segments.borrow().values().next().map(|core| core.control().geometry);
        for page in pages {
            match (self.stored_image(crate::PageWork::INLINE, slot, *page).await, geometry) {
                (Err(MakeError::Shard(error)), _) => return Err(error),
                (Err(damage), Some(geometry)) => self.note_damage(slot, geometry.pg_of(*page), *page, damage),
                _ => {}
            }
            step_back().await;
        }
        self.count(|counters| counters.images_scrubbed += pages.len() as u64);
        Ok(())
    }

    fn stored_pages(&self) -> u64 {
        self.nodes.iter().map(|node| node.store.borrow().counts().pages).fold(1, u64::max)
    }
}
