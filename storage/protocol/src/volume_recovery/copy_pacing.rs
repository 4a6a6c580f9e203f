//! Paces the records that a recovery copies to one segment (README, rule 30).

use crate::backoff::Backoff;
use crate::ids::RequestId;

/// The initial number of bytes of records that a recovery copies per request. The amount doubles after a fast copy and
/// halves after a slow one, so that even a slow link shows progress.
const INITIAL_COPY_BYTES: u32 = 128 << 10;
const MIN_COPY_BYTES: u32 = 32 << 10;
const MAX_COPY_BYTES: u32 = 1 << 20;
/// A recovery's copy of records counts as slow if it takes more ticks than this.
const SLOW_COPY_THRESHOLD_TICKS: u32 = 8;
/// The minimum number of ticks to wait for the next message with page images.
const IMAGE_WAIT_TICKS: u32 = 4;

#[derive(Debug)]
pub(super) struct CopyPacer {
    /// Whether the recovery is waiting for a response while it copies missing records to this segment.
    pub(super) is_awaiting_response: bool,
    /// The outstanding request for records. Retries use the same ID, so the first response to any of them is accepted.
    pub(super) outstanding_request: Option<RequestId>,
    pub(super) max_bytes: u32,
    /// How many times recovery has repeated its request for the records to copy. Each retry goes to a different source
    /// segment.
    pub(super) retry_count: usize,
    /// For how many more ticks the recovery expects page images to arrive for the segment that it is bringing up to
    /// date.
    ticks_left_awaiting_images: u32,
    backoff: Backoff,
}

impl CopyPacer {
    pub(super) fn new() -> Self {
        let backoff = Backoff::default();
        Self {
            is_awaiting_response: false,
            outstanding_request: None,
            max_bytes: INITIAL_COPY_BYTES,
            retry_count: 0,
            ticks_left_awaiting_images: 0,
            backoff,
        }
    }

    pub(super) fn on_tick(&mut self) {
        self.ticks_left_awaiting_images = self.ticks_left_awaiting_images.saturating_sub(1);
        if self.is_awaiting_response && self.ticks_left_awaiting_images == 0 && self.backoff.on_tick() {
            self.is_awaiting_response = false;
            self.retry_count += 1;
        }
    }

    /// Notes that the lagging segment has made progress: it has received more records, or a different truncation
    /// history. Doubles the size of the recovery's copy requests if that was quick, and halves it otherwise.
    pub(super) fn on_progress(&mut self) {
        let is_quick = self.backoff.on_response() <= SLOW_COPY_THRESHOLD_TICKS;
        let bytes = if is_quick { self.max_bytes * 2 } else { self.max_bytes / 2 };
        self.max_bytes = bytes.clamp(MIN_COPY_BYTES, MAX_COPY_BYTES);
        (self.is_awaiting_response, self.outstanding_request, self.ticks_left_awaiting_images) =
            (false, None, 0);
    }

    pub(super) fn start_waiting_for_page_images(&mut self) {
        (self.is_awaiting_response, self.ticks_left_awaiting_images) = (true, IMAGE_WAIT_TICKS);
    }

    /// Notes that pages have arrived for the segment. The retry interval does not shrink, because every retry adds an offer
    /// to the link that the transfer needs, and the pages may be such an offer themselves.
    pub(super) fn on_images(&mut self) {
        self.backoff.postpone();
        self.start_waiting_for_page_images();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_stop_while_pages_arrive_at_uneven_intervals() {
        let mut pacer = CopyPacer::new();
        let mut count_retries = |message_count| {
            let before = pacer.retry_count;
            for ticks in [0, 30].into_iter().cycle().take(message_count) {
                pacer.on_images();
                for _ in 0..ticks {
                    pacer.on_tick();
                    pacer.is_awaiting_response = true;
                }
            }
            pacer.retry_count - before
        };
        assert!(count_retries(20) > 0);
        assert_eq!(count_retries(100), 0);
    }
}
