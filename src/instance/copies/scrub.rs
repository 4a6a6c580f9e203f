//! Compares the copies of all pages in the background, once every `redoubt.scrub_days`, one small request at a time.

use super::PageCopyChecker;
use crate::error::Result;
use redoubt_client::MAX_COMPARED_PAGES;
use std::sync::Weak;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

/// The delay before the background comparison of page copies starts, so that a new writer can fill its caches first.
/// The same delay follows an error.
const START_DELAY: Duration = Duration::from_secs(60);
/// The longest pause between requests of the background comparison. Because of this limit, a small volume is compared
/// faster than `redoubt.scrub_days` requires.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// The pause after a comparison request is at least this multiple of the time that the request took, so that busy nodes
/// are queried less often.
const MIN_PAUSE_TO_REQUEST_RATIO: u32 = 20;
/// The interval before the next pass over the volume, if the last pass could not compare every copy. It is used instead
/// of `redoubt.scrub_days` in that case.
const RETRY_PERIOD: Duration = Duration::from_secs(3600);

struct Scrub {
    period: Duration,
    /// The next page to compare, or `None` before the first step.
    next_page: Option<u64>,
    /// When the current pass over the volume started at the first page. `None` during the first pass, which starts at a
    /// random page.
    round_started_at: Option<Instant>,
    is_round_complete: bool,
}

/// Runs the scrub until the sender of `stop` is dropped.
pub(super) fn run(copies: &Weak<PageCopyChecker>, period: Duration, stop: &Receiver<()>) {
    let mut scrub = Scrub { period, next_page: None, round_started_at: None, is_round_complete: true };
    let mut pause = START_DELAY;
    while stop.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
        let Some(copies) = copies.upgrade() else { return };
        pause = scrub.compare_batch(&copies).unwrap_or_else(|error| {
            tracing::warn!(%error, "the scrub could not compare the copies of pages, and will try again");
            START_DELAY
        });
    }
}

impl Scrub {
    /// Compares one batch of pages. Returns how long to wait before the next step.
    fn compare_batch(&mut self, copies: &PageCopyChecker) -> Result<Duration> {
        let (begun, volume_pages) = (Instant::now(), copies.volume.page_count().max(1));
        // The position is not stored. Each start picks a random one, so that short-lived writers together still cover
        // the volume.
        let first = match self.next_page {
            Some(page) => page,
            None => getrandom::u64()? % volume_pages,
        };
        if first == 0 {
            (self.round_started_at, self.is_round_complete) = (Some(begun), true);
        }
        let (findings, pages) = copies.compare_next_batch(first, &[])?;
        let (took, next_page) = (begun.elapsed(), pages.end);
        self.is_round_complete &= findings.uncompared.is_empty();
        copies.record_findings(findings.uncompared.is_empty().then_some(pages).as_slice(), &findings)?;
        let pause = pause_duration_after_request(took, self.period, volume_pages);
        if next_page < volume_pages {
            self.next_page = Some(next_page);
            return Ok(pause);
        }
        self.next_page = Some(0);
        let period = if self.is_round_complete { self.period } else { RETRY_PERIOD };
        Ok(self.round_started_at.map_or(pause, |round| period.saturating_sub(round.elapsed()).max(pause)))
    }
}

/// Returns how long to pause after a comparison request that lasted `took`. The pauses spread the requests for the
/// whole volume over half of `period`, but are longer if that pace would keep the storage nodes busy.
fn pause_duration_after_request(took: Duration, period: Duration, volume_pages: u64) -> Duration {
    let requests = volume_pages.div_ceil(MAX_COMPARED_PAGES);
    period.div_f64(2.0 * requests as f64).min(MAX_PAUSE).max(took * MIN_PAUSE_TO_REQUEST_RATIO)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scrub_slows_down_for_busy_nodes_even_if_it_overruns_its_period() {
        let (week, ms) = (Duration::from_secs(7 * 86_400), Duration::from_millis);
        assert_eq!(pause_duration_after_request(ms(1), week, 1 << 20), MAX_PAUSE);
        assert!((ms(144)..ms(145)).contains(&pause_duration_after_request(ms(1), week, 1 << 27)));
        assert_eq!(pause_duration_after_request(ms(100), week, 1 << 27), ms(2000));
    }
}
