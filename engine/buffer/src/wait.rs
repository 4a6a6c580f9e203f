//! Wait events. Those for locks are not here: the lock manager knows who waits.

use crate::WaitTotals;
use parking_lot::Mutex;
use std::cell::RefCell;
use std::sync::Arc;

/// What a session can wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// A write quorum, for a commit.
    QuorumCommit,
    /// A page from a storage node.
    PageFetch,
    /// A page from the file cache.
    DataFileRead,
    /// A page that somebody else fetches.
    BufferIo,
    /// Room in the log.
    WalWrite,
    /// Reading a temporary file.
    BufFileRead,
    /// Writing one.
    BufFileWrite,
    /// Another instance of the cluster.
    SyncRep,
    /// Its turn to begin a transaction, while many wait for locks.
    Admission,
    /// `pg_sleep`.
    PgSleep,
    /// Bytes from the client.
    ClientRead,
    /// The client, to take its answers.
    ClientWrite,
    /// The throttle, after a session has written much.
    WriteThrottle,
}

thread_local! {
    static CURRENT: RefCell<Option<WaitSign>> = const { RefCell::new(None) };
}

impl Wait {
    /// Every event, with what is waited for.
    pub const ALL: [(Wait, &'static str); 13] = [
        (Wait::QuorumCommit, "a write quorum to have a commit"),
        (Wait::PageFetch, "a page from a storage node"),
        (Wait::DataFileRead, "a page from the file cache"),
        (Wait::BufferIo, "a page that another session fetches"),
        (Wait::WalWrite, "room in the log"),
        (Wait::BufFileRead, "a read from a temporary file"),
        (Wait::BufFileWrite, "a write to a temporary file"),
        (Wait::SyncRep, "another instance of the cluster"),
        (Wait::Admission, "its turn to begin a transaction"),
        (Wait::PgSleep, "the end of pg_sleep"),
        (Wait::ClientRead, "bytes from the client"),
        (Wait::ClientWrite, "the client to take its answers"),
        (Wait::WriteThrottle, "its turn to write more, while the log is behind"),
    ];

    /// `wait_event_type` and `wait_event`.
    pub fn names(self) -> (&'static str, &'static str) {
        match self {
            Wait::QuorumCommit => ("IO", "QuorumCommit"),
            Wait::PageFetch => ("IO", "PageFetch"),
            Wait::DataFileRead => ("IO", "DataFileRead"),
            Wait::BufferIo => ("IPC", "BufferIO"),
            Wait::WalWrite => ("IO", "WALWrite"),
            Wait::BufFileRead => ("IO", "BufFileRead"),
            Wait::BufFileWrite => ("IO", "BufFileWrite"),
            Wait::SyncRep => ("IPC", "SyncRep"),
            Wait::Admission => ("IPC", "Admission"),
            Wait::PgSleep => ("Timeout", "PgSleep"),
            Wait::ClientRead => ("Client", "ClientRead"),
            Wait::ClientWrite => ("Client", "ClientWrite"),
            Wait::WriteThrottle => ("IO", "WriteThrottle"),
        }
    }

    /// The process's totals. Events that short statements pass through are not timed.
    pub fn totals(self) -> Option<&'static WaitTotals> {
        static TOTALS: [WaitTotals; Wait::ALL.len()] = [const { WaitTotals::new() }; Wait::ALL.len()];
        let is_timed =
            !matches!(self, Wait::QuorumCommit | Wait::Admission | Wait::ClientRead | Wait::ClientWrite);
        is_timed.then(|| &TOTALS[self as usize])
    }

    /// Shows this event for the session that the thread works for, if any, while `wait` runs.
    pub fn during<R>(self, wait: impl FnOnce() -> R) -> R {
        let sign = CURRENT.with_borrow(Clone::clone);
        let _shown = sign.as_ref().map(|sign| sign.show(self));
        let timed = self.totals().map(|totals| (totals, std::time::Instant::now()));
        let result = wait();
        if let Some((totals, began)) = timed {
            let time = began.elapsed();
            totals.add(time);
            if matches!(self, Wait::PageFetch | Wait::DataFileRead) {
                crate::Count::BlockReadUs.note(time.as_micros() as u64);
            }
        }
        result
    }

    /// The same around [`blocking`](crate::blocking).
    pub fn blocking<R>(self, wait: impl FnOnce() -> R) -> R {
        self.during(|| crate::blocking(wait))
    }
}

/// Where one session shows what it waits for.
#[derive(Clone, Default)]
pub struct WaitSign(Arc<Mutex<Option<Wait>>>);

struct Shown<'a>(&'a WaitSign, Option<Wait>);

impl WaitSign {
    /// What it shows now.
    pub fn get(&self) -> Option<Wait> {
        *self.0.lock()
    }

    /// Shows an event until the result is dropped.
    #[must_use]
    pub fn show(&self, wait: Wait) -> impl Sized {
        Shown(self, self.0.lock().replace(wait))
    }

    /// The waits of this thread are shown here while `run` runs.
    pub fn attend<T>(&self, run: impl FnOnce() -> T) -> T {
        let outer = CURRENT.replace(Some(self.clone()));
        let result = run();
        CURRENT.set(outer);
        result
    }
}

impl Drop for Shown<'_> {
    fn drop(&mut self) {
        *self.0.0.lock() = self.1;
    }
}
