//! Fetches in progress, and the guards that clean up after them.

use super::{BufferPool, fetch_ahead};
use crate::WaitEvent;
use parking_lot::{Condvar, Mutex};
use redoubt_page::PageId;
use std::sync::Arc;

/// A fetch in progress. Other threads that need the page wait on this instead of fetching it again.
pub(super) struct InFlightFetch {
    /// The batch of pages, if this is a prefetch. The thread that completes the prefetch takes it.
    pub(super) batch: Mutex<Option<fetch_ahead::FetchBatch>>,
    /// The wait event that waiting sessions report.
    pub(super) wait_event: WaitEvent,
    is_done: Mutex<bool>,
    finished: Condvar,
}

impl InFlightFetch {
    pub(super) fn new(wait_event: WaitEvent) -> Arc<Self> {
        Arc::new(Self {
            batch: Mutex::default(),
            wait_event,
            is_done: Mutex::default(),
            finished: Condvar::new(),
        })
    }

    pub(super) fn completion_guard(&self) -> FetchCompletionGuard<'_> {
        FetchCompletionGuard(self)
    }

    pub(super) fn wait(&self) {
        let mut done = self.is_done.lock();
        while !*done {
            self.finished.wait(&mut done);
        }
    }
}

/// A guard that wakes the threads waiting for a fetch, whether it succeeds or fails.
pub(super) struct FetchCompletionGuard<'a>(&'a InFlightFetch);

impl Drop for FetchCompletionGuard<'_> {
    fn drop(&mut self) {
        *self.0.is_done.lock() = true;
        self.0.finished.notify_all();
    }
}

/// A guard that removes a page from the fetches in flight, whether its fetch succeeds or fails.
pub(super) struct FetchRegistrationGuard<'a> {
    pub(super) pool: &'a BufferPool,
    pub(super) id: PageId,
    /// Whether log replay is buffering the records for this page until the fetch completes.
    pub(super) is_buffering_records: bool,
    pub(super) is_prefetch: bool,
}

impl Drop for FetchRegistrationGuard<'_> {
    fn drop(&mut self) {
        if self.is_buffering_records {
            self.pool.inner.replay.fetches.lock().abandon_fetch(self.id);
        }
        self.pool.shard(self.id).table.write().fetches_in_flight.remove(&self.id);
    }
}
