//! Slows writers down while a follower is about to lose records.
//!
//! A thread pays for what it has appended itself, a portion at a time, by waiting before its next reservation. So a bulk load
//! does the waiting, and few of the small transactions beside it do.

use std::cell::Cell;
use std::marker::PhantomData;
use std::num::NonZeroU64;
use std::time::{Duration, Instant};

const PORTION_BYTES: usize = 64 << 10;

thread_local! {
    static UNPAID_BYTES: Cell<usize> = const { Cell::new(0) };
    /// Until when this thread waits, unless the throttle ends first.
    pub(crate) static RESUME_AT: Cell<Option<Instant>> = const { Cell::new(None) };
    static DEFERRALS: Cell<u32> = const { Cell::new(0) };
}

/// What a follower asks of writers while it is behind.
#[derive(Clone, Copy, Debug)]
pub struct Throttle {
    /// The rate of all writers together.
    pub bytes_per_s: NonZeroU64,
    /// A follower that hangs does not renew it.
    pub expires: Instant,
}

impl Throttle {
    pub(crate) fn time_for(&self, bytes: usize) -> Duration {
        Duration::from_secs_f64(bytes as f64 / self.bytes_per_s.get() as f64)
    }
}

/// While it lives, this thread does not wait for a throttle. For holders of a mutex that other sessions need; they pay later.
#[derive(Debug)]
pub struct DeferredThrottle(PhantomData<*const ()>);

impl DeferredThrottle {
    /// Deferrals nest.
    #[must_use]
    pub fn begin() -> Self {
        DEFERRALS.set(DEFERRALS.get() + 1);
        Self(PhantomData)
    }
}

impl Drop for DeferredThrottle {
    fn drop(&mut self) {
        DEFERRALS.set(DEFERRALS.get() - 1);
    }
}

/// Until when this thread's next reservation may have to wait for a throttle.
pub fn throttled_until() -> Option<Instant> {
    RESUME_AT.get().filter(|at| DEFERRALS.get() == 0 && Instant::now() < *at)
}

/// Counts what this thread has appended. Returns all that is unpaid, once that is a portion.
pub(crate) fn take_portion(bytes: usize) -> Option<usize> {
    UNPAID_BYTES.set(UNPAID_BYTES.get() + bytes);
    (UNPAID_BYTES.get() >= PORTION_BYTES).then(|| UNPAID_BYTES.take())
}
