//! Counts the frames that a member sends and receives. A bundle of messages is one frame.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Numbers of frames.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FrameCounts {
    /// The frames that were queued for sending.
    pub sent: u64,
    /// The frames that arrived.
    pub received: u64,
}

impl std::iter::Sum for FrameCounts {
    fn sum<I: Iterator<Item = Self>>(counts: I) -> Self {
        counts.fold(Self::default(), |a, b| Self { sent: a.sent + b.sent, received: a.received + b.received })
    }
}

/// Counts the frames of the connections on one socket. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub struct FrameCounter(Arc<SharedCounts>);

#[derive(Debug, Default)]
struct SharedCounts {
    sent: AtomicU64,
    received: AtomicU64,
}

impl FrameCounter {
    /// The numbers of frames so far.
    pub fn get(&self) -> FrameCounts {
        FrameCounts {
            sent: self.0.sent.load(Ordering::Relaxed),
            received: self.0.received.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn add(&self, counts: FrameCounts) {
        for (total, count) in [(&self.0.sent, counts.sent), (&self.0.received, counts.received)] {
            if count > 0 {
                total.fetch_add(count, Ordering::Relaxed);
            }
        }
    }
}
