//! The scrub periodically reads every page image, so that corruption is found while other copies are still intact.
//!
//! A pass over all images is spread evenly over the periodic ticks. The log needs no scrubbing, because it is read when
//! it is coalesced.

use redoubt_io::Storage;
use redoubt_page::PageId;

use super::Shard;
use super::materialise::MaterialiseError;
use crate::error::ShardError;
use crate::signal::yield_now;

/// The maximum number of a page store's images that the scrub reads in one step, before other background work gets to
/// run.
const MAX_PAGES_PER_STEP: u64 = 1024;

/// The progress of the current scrub pass. One position serves all page stores of a shard, because they hold the same
/// pages.
#[derive(Clone, Copy, Default)]
pub(super) struct ScrubProgress {
    /// The next page for the scrub to read, or `None` before the first step of a pass.
    next_page: Option<u64>,
    /// The shard's periodic tick at which the scrub (the background corruption check) last read pages.
    last_step_tick: u64,
}

impl<S: Storage> Shard<S> {
    /// Returns how many pages are due to be scrubbed now.
    pub(super) fn pages_due_for_scrub(&self) -> u64 {
        let earned = self
            .stored_page_count()
            .saturating_mul(self.handle.periodic_ticks() - self.repairs.scrub.get().last_step_tick);
        earned
            .checked_div(self.options.scrub_period_ticks)
            .filter(|pages| *pages > 0)
            .map_or(0, |pages| MAX_PAGES_PER_STEP.min(pages + 1))
    }

    pub(super) async fn scrub_step(&self) -> Result<(), ShardError> {
        let count = self.pages_due_for_scrub() as usize;
        if count == 0 {
            return Ok(());
        }
        let progress = self.repairs.scrub.get().next_page;
        let first = match progress {
            Some(page) => page,
            None => self.choose_first_page_to_scrub().await?,
        };
        let mut next_page = None;
        for (slot, store) in self.usable_stores() {
            let listed = async {
                if progress == Some(0) {
                    store.verify_structures().await?;
                }
                store.list_pages(first..u64::MAX, count).await
            };
            let Some(listing) = self.none_if_store_full_or_unusable(slot, listed.await)? else { continue };
            next_page = next_page.into_iter().chain(Some(listing.end).filter(|end| *end < u64::MAX)).min();
            self.scrub_pages(slot, &listing.stored).await?;
        }
        self.repairs.scrub.set(ScrubProgress {
            next_page: next_page.or(Some(0)),
            last_step_tick: self.handle.periodic_ticks(),
        });
        Ok(())
    }

    /// The scrub's position is not persisted. Each startup begins at a different page, so that short-lived processes
    /// still cover everything.
    async fn choose_first_page_to_scrub(&self) -> Result<u64, ShardError> {
        for (slot, store) in self.usable_stores() {
            let sampled = store.sample_page(self.slots.sequence()).await;
            if let Some(page) = self.none_if_store_full_or_unusable(slot, sampled)?.flatten() {
                return Ok(page);
            }
        }
        Ok(0)
    }

    async fn scrub_pages(&self, slot: usize, pages: &[PageId]) -> Result<(), ShardError> {
        let geometry =
            self.nodes[slot].segments.borrow().values().next().map(|core| core.control_state().geometry);
        for page in pages {
            match (self.stored_image(crate::PageJobPool::RUN_INLINE, slot, *page).await, geometry) {
                (Err(MaterialiseError::Shard(error)), _) => return Err(error),
                (Err(damage), Some(geometry)) => {
                    self.record_damage(slot, geometry.pg_of(*page), *page, damage)
                }
                _ => {}
            }
            yield_now().await;
        }
        self.update_counters(|counters| counters.images_scrubbed += pages.len() as u64);
        Ok(())
    }

    fn stored_page_count(&self) -> u64 {
        self.nodes.iter().map(|node| node.store.borrow().page_counts().pages).fold(1, u64::max)
    }
}
