//! Compares all copies in the background, once in `redoubt.scrub_days`, with one small request at a time.

use super::Copies;
use crate::error::Result;
use redoubt_client::COMPARED_PAGES;
use std::sync::Weak;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

/// A new writer first fills its caches. This is also the wait after an error.
const START_DELAY: Duration = Duration::from_secs(60);
/// A small volume is compared sooner than the period demands.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// A pause is at least so many times as long as the request before it, so busy nodes are asked less often.
const PAUSE_FACTOR: u32 = 20;
/// Takes the place of the period for a round that could not compare every copy.
const RETRY_PERIOD: Duration = Duration::from_secs(3600);

struct Scrub {
    period: Duration,
    /// Nothing before the first step.
    next_page: Option<u64>,
    /// When the round was at the volume's first page. The first round begins elsewhere.
    round_begun: Option<Instant>,
    is_round_complete: bool,
}

/// Returns when the sender of `stop` is dropped.
pub(super) fn run(copies: &Weak<Copies>, period: Duration, stop: &Receiver<()>) {
    let mut scrub = Scrub { period, next_page: None, round_begun: None, is_round_complete: true };
    let mut pause = START_DELAY;
    while stop.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
        let Some(copies) = copies.upgrade() else { return };
        pause = scrub.step(&copies).unwrap_or_else(|error| {
            tracing::warn!(%error, "the scrub could not compare the copies of pages, and will try again");
            START_DELAY
        });
    }
}

impl Scrub {
    /// Returns how long to wait before the next step.
    fn step(&mut self, copies: &Copies) -> Result<Duration> {
        let (begun, volume_pages) = (Instant::now(), copies.volume.page_count().max(1));
        // The position is not stored. Each start begins somewhere else, so that short lives add up.
        let first = match self.next_page {
            Some(page) => page,
            None => getrandom::u64()? % volume_pages,
        };
        if first == 0 {
            (self.round_begun, self.is_round_complete) = (Some(begun), true);
        }
        let (findings, pages) = copies.compare_next(first, &[])?;
        let (took, next_page) = (begun.elapsed(), pages.end);
        self.is_round_complete &= findings.uncompared.is_empty();
        copies.record_findings(findings.uncompared.is_empty().then_some(pages).as_slice(), &findings)?;
        let pause = pause_after(took, self.period, volume_pages);
        if next_page < volume_pages {
            self.next_page = Some(next_page);
            return Ok(pause);
        }
        self.next_page = Some(0);
        let period = if self.is_round_complete { self.period } else { RETRY_PERIOD };
        Ok(self.round_begun.map_or(pause, |round| period.saturating_sub(round.elapsed()).max(pause)))
    }
}

/// Spreads the requests of a full volume over half of the period, unless that would keep the nodes busy.
fn pause_after(took: Duration, period: Duration, volume_pages: u64) -> Duration {
    let requests = volume_pages.div_ceil(COMPARED_PAGES);
    period.div_f64(2.0 * requests as f64).min(MAX_PAUSE).max(took * PAUSE_FACTOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn busy_nodes_take_precedence_over_the_period() {
        let (week, ms) = (Duration::from_secs(7 * 86_400), Duration::from_millis);
        assert_eq!(pause_after(ms(1), week, 1 << 20), MAX_PAUSE);
        assert!((ms(144)..ms(145)).contains(&pause_after(ms(1), week, 1 << 27)));
        assert_eq!(pause_after(ms(100), week, 1 << 27), ms(2000));
    }
}
