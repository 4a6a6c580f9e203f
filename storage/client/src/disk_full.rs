//! The writer's view of full disks: from a node's notice until the durable end moves again.
//!
//! Meanwhile nothing more is appended, so that statements can still fail cleanly. A node that is full beside a working quorum
//! holds appends up for one flush at most.

use std::time::{Duration, Instant};

use crate::core::Core;

pub(crate) struct DiskFull {
    pub(crate) since: Option<Instant>,
    /// How long writers wait before they are told.
    pub(crate) patience: Duration,
}

impl Default for DiskFull {
    fn default() -> Self {
        Self { since: None, patience: Duration::from_secs(10) }
    }
}

impl DiskFull {
    pub(crate) fn is_overdue(&self) -> bool {
        self.since.is_some_and(|since| since.elapsed() >= self.patience)
    }
}

impl Core {
    /// A node has no room for records. It says so once a second.
    pub(crate) fn note_disk_full(&self) {
        let mut writing = self.writing.lock();
        if writing.writer.unacked_bytes() == 0 {
            return;
        }
        writing.disk_full.since.get_or_insert_with(Instant::now);
        let due = writing.disk_full.is_overdue().then(|| self.waiters.stall());
        drop(writing);
        due.into_iter().for_each(|due| due.wake());
    }
}
