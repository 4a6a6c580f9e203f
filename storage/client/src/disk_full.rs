//! The writer's view of full disks: from a node's notice until the durable end moves again.
//!
//! Meanwhile nothing more is appended, so that statements can still fail cleanly. A node that is full beside a working quorum
//! holds appends up for one flush at most.
//!
//! When work that frees space is stuck, the nodes are asked to use their disks' reserve, and all other work waits until that is
//! closed again. The reserve must first take what is on its way already, so that is kept small while a disk is nearly full.

use std::cell::Cell;
use std::marker::PhantomData;
use std::time::{Duration, Instant};

use redoubt_page::Lsn;
use redoubt_protocol::{Address, AskStatus, DISK_LOW_NOTICE, Message, USE_RESERVE_FOR, USE_RESERVE_REQUEST};

use crate::core::Core;

/// What may be on its way while a disk is nearly full.
const LOW_UNACKED_BYTES: u64 = 2 << 20;
/// For how long a notice of that counts.
const LOW_FOR: Duration = Duration::from_secs(5);
/// A log that stands still for so long after a notice has no write quorum with room.
const STUCK_AFTER: Duration = Duration::from_millis(500);
/// How long work that frees space waits for the reserve to help.
const RESERVE_PATIENCE: Duration = Duration::from_secs(20);

thread_local! {
    static IS_FREEING: Cell<bool> = const { Cell::new(false) };
}

/// While it lives, what this thread appends serves to free space, and may use the reserve of a full disk.
#[must_use = "it counts until it is dropped"]
#[derive(Debug)]
pub struct FreeingSpace {
    was_freeing: bool,
    on_this_thread: PhantomData<*const ()>,
}

impl FreeingSpace {
    /// See the type.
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
    /// How long writers wait before they are told.
    pub(crate) patience: Duration,
    /// The last notice of a disk that is nearly full.
    low_at: Option<Instant>,
    /// The position that work which frees space waits for, and since when.
    freeing: Option<(Lsn, Instant)>,
    /// When a node was last asked to use its reserve.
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

    /// Whether a node has lately said that its disk is full, or nearly so.
    pub(crate) fn is_short(&self) -> bool {
        self.since.is_some() || self.low_at.is_some_and(|at| at.elapsed() <= LOW_FOR)
    }

    /// This thread needs the log to become durable up to `lsn`.
    #[inline]
    pub(crate) fn note_need(&mut self, lsn: Lsn) {
        if FreeingSpace::is_active() && self.freeing.is_none_or(|(known, _)| known < lsn) {
            self.freeing = Some((lsn, Instant::now()));
        }
    }

    /// Whether this thread is to wait no longer.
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
    /// A node has little room. It says so once a second.
    pub(crate) fn note_disk_low(&self) {
        let mut writing = self.writing.lock();
        self.stock.release(&mut writing);
        writing.disk_full.low_at = Some(Instant::now());
    }

    /// The node of this segment has no room for records. It says so once a second.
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
