//! The pace of a recovery's copies to one segment (rule 30).

use crate::backoff::Backoff;
use crate::ids::RequestId;

/// Bytes of records asked for at once. They double after a quick copy and halve after a slow one, so that a slow link
/// shows progress too.
const FIRST_BYTES: u32 = 128 << 10;
const LEAST_BYTES: u32 = 32 << 10;
const MOST_BYTES: u32 = 1 << 20;
/// A copy that takes longer is slow.
const QUICK_TICKS: u32 = 8;
/// How many ticks the next message of images is waited for at least.
const IMAGE_TICKS: u32 = 4;

#[derive(Debug)]
pub(super) struct Transfer {
    /// Whether an answer is being waited for.
    pub(super) is_busy: bool,
    /// The open request for records. Its repetitions have the same number, so the first answer to any of them counts.
    pub(super) request: Option<RequestId>,
    pub(super) max_bytes: u32,
    /// Each repetition goes to another source.
    pub(super) repetitions: usize,
    /// For how many more ticks images are expected.
    image_ticks: u32,
    backoff: Backoff,
}

impl Transfer {
    pub(super) fn new() -> Self {
        let backoff = Backoff::default();
        Self {
            is_busy: false,
            request: None,
            max_bytes: FIRST_BYTES,
            repetitions: 0,
            image_ticks: 0,
            backoff,
        }
    }

    pub(super) fn on_tick(&mut self) {
        self.image_ticks = self.image_ticks.saturating_sub(1);
        if self.is_busy && self.image_ticks == 0 && self.backoff.on_tick() {
            self.is_busy = false;
            self.repetitions += 1;
        }
    }

    /// The segment has more records, or another history.
    pub(super) fn on_progress(&mut self) {
        let is_quick = self.backoff.on_answer() <= QUICK_TICKS;
        let bytes = if is_quick { self.max_bytes * 2 } else { self.max_bytes / 2 };
        self.max_bytes = bytes.clamp(LEAST_BYTES, MOST_BYTES);
        (self.is_busy, self.request, self.image_ticks) = (false, None, 0);
    }

    pub(super) fn expect_images(&mut self) {
        (self.is_busy, self.image_ticks) = (true, IMAGE_TICKS);
    }

    pub(super) fn on_images(&mut self) {
        self.backoff.on_answer();
        self.expect_images();
    }
}
