//! How the writer handles full disks. The disk-full state lasts from a node's notice until VDL advances again.
//!
//! In that state no more records are appended, so that statements can still fail cleanly. If one node is full while a
//! quorum still works, appends are delayed by at most one flush.
//!
//! When work that frees space is blocked, the writer requests that the nodes use their reserved disk space, and all
//! other work waits until the reserve is closed again. The reserve must first absorb the records already in flight, so
//! their volume is kept small while a disk is nearly full.

use std::cell::Cell;
use std::marker::PhantomData;
use std::time::{Duration, Instant};

use redoubt_page::Lsn;
use redoubt_protocol::{Address, AskStatus, DISK_LOW_NOTICE, Message, USE_RESERVE_FOR, USE_RESERVE_REQUEST};

use crate::core::Core;

/// The limit on unacknowledged bytes while a disk is nearly full.
const LOW_UNACKED_BYTES: u64 = 2 << 20;
/// How long a notice that a disk is nearly full stays in effect.
const LOW_FOR: Duration = Duration::from_secs(5);
/// If VDL does not advance for this long after a disk-full notice, no write quorum has free space.
const STUCK_AFTER: Duration = Duration::from_millis(500);
/// How long work that frees space waits for the disk reserve to unblock it.
const RESERVE_PATIENCE: Duration = Duration::from_secs(20);

thread_local! {
    static IS_FREEING: Cell<bool> = const { Cell::new(false) };
}

/// A guard that marks this thread's appends as freeing space, which lets them use the reserve of a full disk.
#[must_use = "it counts until it is dropped"]
#[derive(Debug)]
pub struct FreeingSpace {
    was_freeing: bool,
    on_this_thread: PhantomData<*const ()>,
}

impl FreeingSpace {
    /// Marks this thread as freeing space until the guard is dropped.
    pub fn begin() -> Self {
        Self { was_freeing: IS_FREEING.replace(true), on_this_thread: PhantomData }
    }

    #[inline]
    pub(crate) fn is_active() -> bool {
        IS_FREEING.get()
    }
}

impl Drop for FreeingSpace {
    fn drop(&mut self) {
        IS_FREEING.set(self.was_freeing);
    }
}

pub(crate) struct DiskFull {
    pub(crate) since: Option<Instant>,
    /// How long writers wait before they get a disk-full error.
    pub(crate) patience: Duration,
    /// When a node last reported that its disk is nearly full.
    low_at: Option<Instant>,
    /// The LSN that space-freeing work is waiting for, and when the wait began.
    freeing: Option<(Lsn, Instant)>,
    /// When the writer last requested that a node use its disk reserve.
    reserve_asked_at: Option<Instant>,
}

impl Default for DiskFull {
    fn default() -> Self {
        Self {
            since: None,
            patience: Duration::from_secs(10),
            low_at: None,
            freeing: None,
            reserve_asked_at: None,
        }
    }
}

impl DiskFull {
    /// Whether this thread may append.
    pub(crate) fn admits(&mut self, unacked_bytes: u64) -> bool {
        self.reserve_asked_at.take_if(|at| at.elapsed() > USE_RESERVE_FOR + STUCK_AFTER);
        self.since.is_none()
            && (self.reserve_asked_at.is_none() || FreeingSpace::is_active())
            && (unacked_bytes < LOW_UNACKED_BYTES || self.low_at.is_none_or(|at| at.elapsed() > LOW_FOR))
    }

    /// Whether any thread may append any amount.
    pub(crate) fn admits_all(&self) -> bool {
        !self.is_short() && self.reserve_asked_at.is_none()
    }

    /// Whether a node has recently reported that its disk is full or nearly full.
    pub(crate) fn is_short(&self) -> bool {
        self.since.is_some() || self.low_at.is_some_and(|at| at.elapsed() <= LOW_FOR)
    }

    /// Records that this thread waits for `lsn` to become durable, if the thread is freeing space.
    #[inline]
    pub(crate) fn note_need(&mut self, lsn: Lsn) {
        if FreeingSpace::is_active() && self.freeing.is_none_or(|(known, _)| known < lsn) {
            self.freeing = Some((lsn, Instant::now()));
        }
    }

    /// Whether this thread should stop waiting and fail with a disk-full error.
    pub(crate) fn is_overdue(&self) -> bool {
        self.has_lasted(self.patience) && !(FreeingSpace::is_active() && self.reserve_may_help())
    }

    fn has_lasted(&self, time: Duration) -> bool {
        self.since.is_some_and(|since| since.elapsed() >= time)
    }

    fn reserve_may_help(&self) -> bool {
        self.freeing.is_some_and(|(_, since)| since.elapsed() < RESERVE_PATIENCE)
    }
}

pub(crate) fn is_low_notice(message: &Message) -> bool {
    matches!(message, Message::Refused(refused) if refused.request == DISK_LOW_NOTICE)
}

impl Core {
    /// Handles a node's notice that its disk is nearly full. The node repeats it once a second.
    pub(crate) fn note_disk_low(&self) {
        let mut writing = self.writing.lock();
        self.stock.release(&mut writing);
        writing.disk_full.low_at = Some(Instant::now());
    }

    /// Handles a notice that this segment's node has no space for records. The node repeats it once a second.
    pub(crate) fn note_disk_full(&self, from: Address) {
        let mut writing = self.writing.lock();
        if writing.writer.unacked_bytes() == 0 {
            return;
        }
        let (vdl, node) = (writing.writer.vdl(), writing.nodes.get(&from.segment).copied());
        self.stock.release(&mut writing);
        let full = &mut writing.disk_full;
        full.since.get_or_insert_with(Instant::now);
        full.freeing.take_if(|(lsn, _)| *lsn <= vdl);
        let asked = node.filter(|_| full.freeing.is_some() && full.has_lasted(STUCK_AFTER));
        if asked.is_some() {
            full.reserve_asked_at = Some(Instant::now());
        }
        let due = (full.has_lasted(full.patience) && !full.reserve_may_help()).then(|| self.waiters.stall());
        drop(writing);
        due.into_iter().for_each(|due| due.wake());
        if let Some(node) = asked {
            self.transport
                .send(node, Message::AskStatus(AskStatus { to: from, request: USE_RESERVE_REQUEST }));
        }
    }
}
