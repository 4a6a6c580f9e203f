//! The read lease: up to when the nodes vouch that no other writer had opened the volume.
//!
//! An opening seals a write quorum of the first group. So a quorum that answers a question under this writer's epoch shows
//! that none had been sealed when the question was sent.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use redoubt_protocol::{RequestId, SegmentId, Status, WriterCore};

/// Such questions have this bit in their numbers, and below it when they were sent.
const CONFIRM_REQUEST: u64 = 1 << 59;

pub(crate) struct Confirmation {
    opened: Instant,
    /// The last question that each segment has answered.
    answered: Mutex<HashMap<SegmentId, u64>>,
    /// The last that a quorum has; 0 for none.
    confirmed: AtomicU64,
}

impl Confirmation {
    pub(crate) fn new() -> Self {
        Self { opened: Instant::now(), answered: Mutex::default(), confirmed: AtomicU64::new(0) }
    }

    pub(crate) fn request(&self) -> RequestId {
        RequestId::new(CONFIRM_REQUEST | self.opened.elapsed().as_millis() as u64)
    }

    pub(crate) fn note(&self, status: &Status, writer: &WriterCore) {
        let request = status.request.get();
        let counts = request & CONFIRM_REQUEST != 0 && status.volume_epoch == writer.volume_epoch();
        let Some(membership) = writer.membership(status.from.pg).filter(|_| counts) else { return };
        let mut answered = self.answered.lock();
        answered.insert(status.from.segment, request);
        // During a change the next writer may seal either alternative, which only a write quorum is sure to meet.
        let quorum = if membership.alternatives().len() > 1 { membership.write() } else { membership.read() };
        if quorum.is_met(|segment| answered.get(&segment) >= Some(&request)) {
            self.confirmed.fetch_max(request, Ordering::AcqRel);
        }
    }

    pub(crate) fn age(&self) -> Duration {
        Duration::from_millis(self.request().get().saturating_sub(self.confirmed.load(Ordering::Acquire)))
    }
}
