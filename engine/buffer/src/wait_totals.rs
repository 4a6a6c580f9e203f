//! How often and how long this process has waited for an event.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// The count and total time of the completed waits for one event. Each value of this type has its own cache line.
#[derive(Default)]
#[repr(align(64))]
pub struct WaitTotals {
    count: AtomicU64,
    time_ns: AtomicU64,
}

impl WaitTotals {
    /// Creates totals of zero.
    pub const fn new() -> Self {
        WaitTotals { count: AtomicU64::new(0), time_ns: AtomicU64::new(0) }
    }

    /// Adds one wait of the given duration.
    pub fn add(&self, time: Duration) {
        self.count.fetch_add(1, Relaxed);
        self.time_ns.fetch_add(time.as_nanos() as u64, Relaxed);
    }

    /// Returns the number of waits.
    pub fn count(&self) -> u64 {
        self.count.load(Relaxed)
    }

    /// Returns the total wait time in microseconds.
    pub fn time_us(&self) -> u64 {
        self.time_ns.load(Relaxed) / 1000
    }
}
