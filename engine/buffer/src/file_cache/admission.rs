//! Decides which pages may enter a full file cache.
//!
//! Writing a page costs more than one later hit saves, and replacing a page with one that is no more popular saves
//! nothing. So a page becomes a *candidate* only when it is evicted from the pool for the second time within about one
//! cache's worth of refusals. The index then compares it with the block at its clock hand (decision 80).

use redoubt_page::PageId;

/// The level of [`Admission::pressure`] from which the working set is taken to have moved.
const HIGH_PRESSURE: u8 = 16;
const MAX_PRESSURE: u8 = 2 * HIGH_PRESSURE;
/// How much a hit lowers the pressure. Uniform access produces about as many hits as candidates, or more, so it keeps
/// the pressure near zero.
const PRESSURE_RELIEF_PER_HIT: u8 = 2;

/// The recent history of one shard of the file cache.
#[derive(Default)]
pub(super) struct Admission {
    /// A hash table of the fingerprints of refused pages, in which a collision replaces the older one. It is empty
    /// until the cache is full.
    refused_page_fingerprints: Vec<u16>,
    /// A saturating count that rises with each candidate and falls with each hit.
    pressure: u8,
}

impl Admission {
    /// Records the eviction of a page that is not cached, and returns whether the page was refused recently.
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

    /// Whether refused pages come back much more often than cached pages are read.
    pub(super) fn has_working_set_moved(&self) -> bool {
        self.pressure >= HIGH_PRESSURE
    }
}
