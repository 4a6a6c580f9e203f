//! Wait events, except those for locks, whose waiters the lock manager tracks itself.

use crate::WaitTotals;
use parking_lot::Mutex;
use std::cell::RefCell;
use std::sync::Arc;

/// An event that a session can wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitEvent {
    /// Waiting for a commit to reach a write quorum.
    QuorumCommit,
    /// Waiting for a page from a storage node.
    PageFetch,
    /// Waiting for a page from the file cache.
    DataFileRead,
    /// Waiting for a page that another session is fetching.
    BufferIo,
    /// Waiting for free log space.
    WalWrite,
    /// Reading a temporary file.
    BufFileRead,
    /// Writing a temporary file.
    BufFileWrite,
    /// Waiting for another instance of the cluster.
    SyncRep,
    /// Waiting in the queue that delays new transactions while many sessions are waiting for locks.
    TransactionAdmission,
    /// Sleeping in `pg_sleep`.
    PgSleep,
    /// Waiting for data from the client.
    ClientRead,
    /// Waiting for the client to read its responses.
    ClientWrite,
    /// Waiting because the session is being throttled after writing heavily.
    WriteThrottle,
}

thread_local! {
    static CURRENT_WAIT_EVENT_SLOT: RefCell<Option<WaitEventSlot>> = const { RefCell::new(None) };
}

impl WaitEvent {
    /// All events, each with a description of what it waits for.
    pub const ALL: [(WaitEvent, &'static str); 13] = [
        (WaitEvent::QuorumCommit, "a commit to reach a write quorum"),
        (WaitEvent::PageFetch, "a page from a storage node"),
        (WaitEvent::DataFileRead, "a page from the file cache, or of a temporary table"),
        (WaitEvent::BufferIo, "a page that another session is fetching"),
        (WaitEvent::WalWrite, "free space in the log"),
        (WaitEvent::BufFileRead, "a read from a temporary file"),
        (WaitEvent::BufFileWrite, "a write to a temporary file"),
        (WaitEvent::SyncRep, "another instance of the cluster"),
        (WaitEvent::TransactionAdmission, "admission to begin a transaction"),
        (WaitEvent::PgSleep, "the end of pg_sleep"),
        (WaitEvent::ClientRead, "bytes from the client"),
        (WaitEvent::ClientWrite, "the client to accept more output"),
        (WaitEvent::WriteThrottle, "the write throttle, while the log is behind"),
    ];

    /// Returns the event's `wait_event_type` and `wait_event`.
    pub fn type_and_name(self) -> (&'static str, &'static str) {
        match self {
            WaitEvent::QuorumCommit => ("IO", "QuorumCommit"),
            WaitEvent::PageFetch => ("IO", "PageFetch"),
            WaitEvent::DataFileRead => ("IO", "DataFileRead"),
            WaitEvent::BufferIo => ("IPC", "BufferIO"),
            WaitEvent::WalWrite => ("IO", "WALWrite"),
            WaitEvent::BufFileRead => ("IO", "BufFileRead"),
            WaitEvent::BufFileWrite => ("IO", "BufFileWrite"),
            WaitEvent::SyncRep => ("IPC", "SyncRep"),
            WaitEvent::TransactionAdmission => ("IPC", "Admission"),
            WaitEvent::PgSleep => ("Timeout", "PgSleep"),
            WaitEvent::ClientRead => ("Client", "ClientRead"),
            WaitEvent::ClientWrite => ("Client", "ClientWrite"),
            WaitEvent::WriteThrottle => ("IO", "WriteThrottle"),
        }
    }

    /// Returns the process-wide totals for this wait event. Returns `None` for the events that occur even in short
    /// statements, because those waits are not timed.
    pub fn totals(self) -> Option<&'static WaitTotals> {
        static WAIT_TOTALS: [WaitTotals; WaitEvent::ALL.len()] =
            [const { WaitTotals::new() }; WaitEvent::ALL.len()];
        let is_timed = !matches!(
            self,
            WaitEvent::QuorumCommit
                | WaitEvent::TransactionAdmission
                | WaitEvent::ClientRead
                | WaitEvent::ClientWrite
        );
        is_timed.then(|| &WAIT_TOTALS[self as usize])
    }

    /// Reports this event for the thread's current session, if any, while `wait` runs.
    pub fn report_during<R>(self, wait: impl FnOnce() -> R) -> R {
        let sign = CURRENT_WAIT_EVENT_SLOT.with_borrow(Clone::clone);
        let _shown = sign.as_ref().map(|sign| sign.publish(self));
        let timed = self.totals().map(|totals| (totals, std::time::Instant::now()));
        let result = wait();
        if let Some((totals, began)) = timed {
            let time = began.elapsed();
            totals.add(time);
            if matches!(self, WaitEvent::PageFetch | WaitEvent::DataFileRead) {
                crate::UsageCounter::BlockReadUs.record(time.as_micros() as u64);
            }
        }
        result
    }

    /// Like [`WaitEvent::report_during`], but also notifies the runtime through [`crate::run_blocking`].
    pub fn report_while_blocking<R>(self, wait: impl FnOnce() -> R) -> R {
        self.report_during(|| crate::run_blocking(wait))
    }
}

/// The shared slot in which one session publishes its current wait event.
#[derive(Clone, Default)]
pub struct WaitEventSlot(Arc<Mutex<Option<WaitEvent>>>);

struct WaitEventGuard<'a>(&'a WaitEventSlot, Option<WaitEvent>);

impl WaitEventSlot {
    /// Returns the current wait event.
    pub fn get(&self) -> Option<WaitEvent> {
        *self.0.lock()
    }

    /// Shows `wait` as the current wait event until the returned guard is dropped.
    #[must_use]
    pub fn publish(&self, wait: WaitEvent) -> impl Sized {
        WaitEventGuard(self, self.0.lock().replace(wait))
    }

    /// Publishes this thread's wait events in this slot while `run` runs.
    pub fn publish_waits_during<T>(&self, run: impl FnOnce() -> T) -> T {
        let outer = CURRENT_WAIT_EVENT_SLOT.replace(Some(self.clone()));
        let result = run();
        CURRENT_WAIT_EVENT_SLOT.set(outer);
        result
    }
}

impl Drop for WaitEventGuard<'_> {
    fn drop(&mut self) {
        *self.0.0.lock() = self.1;
    }
}
