//! Tracks when a quorum of segments last confirmed that this writer is not fenced (the read lease). Sessions can read
//! the time since then without a lock.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use redoubt_protocol::{ReadLease, RequestId, Status, WriterCore};

/// The bit that marks a request ID as that of a read lease confirmation. The lower bits hold the time at which the
/// request was sent.
const CONFIRM_REQUEST_BIT: u64 = 1 << 59;

pub(crate) struct LeaseConfirmation {
    opened_at: Instant,
    lease: Mutex<ReadLease>,
    /// The ID of the latest request to confirm the writer's read lease that a quorum has answered, or 0 if there is
    /// none.
    confirmed_request_id: AtomicU64,
}

impl LeaseConfirmation {
    pub(crate) fn new() -> Self {
        Self { opened_at: Instant::now(), lease: Mutex::default(), confirmed_request_id: AtomicU64::new(0) }
    }

    pub(crate) fn next_request_id(&self) -> RequestId {
        RequestId::new(CONFIRM_REQUEST_BIT | self.opened_at.elapsed().as_millis() as u64)
    }

    pub(crate) fn on_status(&self, status: &Status, writer: &WriterCore) {
        let request = status.request.get();
        let Some(membership) =
            writer.membership(status.from.pg).filter(|_| request & CONFIRM_REQUEST_BIT != 0)
        else {
            return;
        };
        let (mut lease, asked_ms) = (self.lease.lock(), request & !CONFIRM_REQUEST_BIT);
        lease.on_response(
            status.from.segment,
            asked_ms,
            status.volume_epoch,
            writer.volume_epoch(),
            membership,
        );
        self.confirmed_request_id.store(
            lease.confirmed_request_sent_ms().map_or(0, |ms| CONFIRM_REQUEST_BIT | ms),
            Ordering::Release,
        );
    }

    pub(crate) fn time_since_confirmation(&self) -> Duration {
        Duration::from_millis(
            self.next_request_id().get().saturating_sub(self.confirmed_request_id.load(Ordering::Acquire)),
        )
    }
}
