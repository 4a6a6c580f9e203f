//! Retry timing for requests with large responses (README, rule 30). Every retry causes another response, so on a slow
//! link a fixed retry interval would fill the link with duplicates.

/// The maximum retry interval.
const MAX_INTERVAL_TICKS: u32 = 64;

/// The retry timer for a series of requests, of which one is outstanding at a time. The retry interval grows with each
/// retry. Each new request starts with an interval of twice the previous request's response time.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    interval_ticks: u32,
    /// Ticks since the request was first sent.
    ticks_since_first_send: u32,
    /// Ticks since the request was last sent.
    ticks_since_last_send: u32,
}

impl Default for Backoff {
    fn default() -> Self {
        Self { interval_ticks: 1, ticks_since_first_send: 0, ticks_since_last_send: 0 }
    }
}

impl Backoff {
    /// Records a tick without a response. Returns whether to resend the request now.
    pub fn on_tick(&mut self) -> bool {
        self.ticks_since_first_send = self.ticks_since_first_send.saturating_add(1);
        self.ticks_since_last_send += 1;
        let is_due = self.ticks_since_last_send >= self.interval_ticks;
        if is_due {
            self.ticks_since_last_send = 0;
            self.interval_ticks = MAX_INTERVAL_TICKS.min(self.interval_ticks + 1 + self.interval_ticks / 4);
        }
        is_due
    }

    /// Records that the response has arrived. Returns how many ticks it took.
    pub fn on_response(&mut self) -> u32 {
        let interval_ticks =
            (2 * self.ticks_since_first_send.min(self.interval_ticks)).clamp(1, MAX_INTERVAL_TICKS);
        core::mem::replace(self, Self { interval_ticks, ..Self::default() }).ticks_since_first_send
    }

    /// Makes the next retry wait for a whole interval from now on.
    pub fn postpone(&mut self) {
        self.ticks_since_last_send = 0;
    }

    /// Caps the retry interval at `ticks`. This is for requests that may legitimately get no response. For those,
    /// silence does not mean that the link is slow.
    pub fn cap_interval(&mut self, ticks: u32) {
        self.interval_ticks = self.interval_ticks.min(ticks);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_adapts_to_the_response_time() {
        let mut backoff = Backoff::default();
        let repetitions = [40, 40, 40, 40, 0, 1].map(|ticks| {
            let count = (0..ticks).filter(|_| backoff.on_tick()).count();
            assert_eq!(backoff.on_response(), ticks);
            count
        });
        assert_eq!(repetitions, [7, 1, 0, 0, 0, 1]);
    }
}
