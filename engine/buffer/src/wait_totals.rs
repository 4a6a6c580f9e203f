//! How often and how long this process has waited for an event.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The waits for one event that have ended. Each has a cache line to itself.
#[derive(Default)]
#[repr(align(64))]
pub struct WaitTotals {
    count: AtomicU64,
    time_ns: AtomicU64,
}

impl WaitTotals {
    /// None so far.
    pub const fn new() -> Self {
        WaitTotals { count: AtomicU64::new(0), time_ns: AtomicU64::new(0) }
    }

    /// Counts one.
    pub fn add(&self, time: Duration) {
        self.count.fetch_add(1, Relaxed);
        self.time_ns.fetch_add(time.as_nanos() as u64, Relaxed);
    }

    /// Their number.
    pub fn count(&self) -> u64 {
        self.count.load(Relaxed)
    }

    /// Their time.
    pub fn time_us(&self) -> u64 {
        self.time_ns.load(Relaxed) / 1000
    }
}
