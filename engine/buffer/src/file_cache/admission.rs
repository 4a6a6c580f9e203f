//! Decides which pages may enter a full file cache.
//!
//! Writing a page costs more than one later hit saves, and replacing a page with one that is no more popular saves
//! nothing. So a page becomes a *candidate* only when it is evicted from the pool for the second time within about one
//! cache's worth of refusals. The index then compares it with the block at its clock hand.

use redoubt_page::PageId;

/// At or above this level of [`Admission::pressure`], the file cache is assumed to no longer hold the working set.
const HIGH_PRESSURE: u8 = 16;
const MAX_PRESSURE: u8 = 2 * HIGH_PRESSURE;
/// How much a file cache hit lowers `pressure`, a count that rises whenever a recently refused page tries to enter the
/// cache again. Uniform access produces about as many hits as such retries, or more, so it keeps the count near zero.
const PRESSURE_RELIEF_PER_HIT: u8 = 2;

/// The recent history from which one shard of the file cache decides which evicted pages to store.
#[derive(Default)]
pub(super) struct Admission {
    /// A hash table of the fingerprints of refused pages, in which a collision replaces the older one. It is empty
    /// until the cache is full.
    refused_page_fingerprints: Vec<u16>,
    /// A saturating count that rises with each candidate and falls with each hit.
    pressure: u8,
}

impl Admission {
    /// Records that the buffer pool evicted a page which is not in the file cache. Returns whether the file cache
    /// recently refused the same page.
    pub(super) fn is_candidate(&mut self, id: PageId, cached_pages: usize) -> bool {
        if self.refused_page_fingerprints.is_empty()
            || self.refused_page_fingerprints.len().abs_diff(cached_pages) > cached_pages / 2 + 1
        {
            self.refused_page_fingerprints = vec![0; cached_pages.max(1)];
        }
        let hash = id.get().wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let (at, fingerprint) =
            ((hash >> 32) as usize % self.refused_page_fingerprints.len(), (hash >> 16) as u16 | 1);
        let is_candidate =
            std::mem::replace(&mut self.refused_page_fingerprints[at], fingerprint) == fingerprint;
        self.pressure = (self.pressure + u8::from(is_candidate)).min(MAX_PRESSURE);
        is_candidate
    }

    pub(super) fn record_hit(&mut self) {
        self.pressure = self.pressure.saturating_sub(PRESSURE_RELIEF_PER_HIT);
    }

    /// Whether pages that the file cache refused are evicted from the buffer pool again much more often than cached
    /// pages are read. If so, the cache no longer holds the working set.
    pub(super) fn has_working_set_moved(&self) -> bool {
        self.pressure >= HIGH_PRESSURE
    }
}
