//! How the writer handles full disks. The disk-full state lasts from a node's notice until VDL advances again.
//!
//! In that state no more records are appended, so that statements can still fail cleanly. If one node is full while a
//! quorum still works, appends are delayed by at most one flush.
//!
//! Each node keeps some disk space in reserve. When work that frees space is blocked, the writer asks the nodes to use
//! that reserve. All other work then waits until the nodes stop using it. The records already in flight go into the
//! reserve first, so the writer keeps few bytes in flight while a disk is nearly full.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::time::{Duration, Instant};

use redoubt_page::Lsn;
use redoubt_protocol::{
    Address, DISK_RESERVE_USE_DURATION, Message, NodeId, StatusRequest, USE_DISK_RESERVE_REQUEST_ID,
};

use crate::core::VolumeCore;

/// The limit on unacknowledged bytes while a disk is nearly full.
const LOW_DISK_MAX_UNACKED_BYTES: u64 = 2 << 20;
/// How long a notice that a disk is nearly full stays in effect.
const LOW_DISK_NOTICE_LIFETIME: Duration = Duration::from_secs(5);
/// How long VDL must stall after a node reports a full disk before the writer concludes that no write quorum has free
/// space.
const QUORUM_FULL_TIMEOUT: Duration = Duration::from_millis(500);
/// How long an operation that frees disk space waits for the nodes to accept its records into their reserved disk
/// space.
const DISK_RESERVE_TIMEOUT: Duration = Duration::from_secs(20);

thread_local! {
    static IS_FREEING_SPACE: Cell<bool> = const { Cell::new(false) };
}

/// A guard that marks this thread's appends as ones that free disk space. Such appends may use the reserved space of a
/// full disk.
#[must_use = "it counts until it is dropped"]
#[derive(Debug)]
pub struct SpaceReclaimGuard {
    was_freeing_space: bool,
    not_send: PhantomData<*const ()>,
}

impl SpaceReclaimGuard {
    /// Marks this thread as freeing space until the guard is dropped.
    pub fn begin() -> Self {
        Self { was_freeing_space: IS_FREEING_SPACE.replace(true), not_send: PhantomData }
    }

    #[inline]
    pub(crate) fn is_active() -> bool {
        IS_FREEING_SPACE.get()
    }
}

impl Drop for SpaceReclaimGuard {
    fn drop(&mut self) {
        IS_FREEING_SPACE.set(self.was_freeing_space);
    }
}

pub(crate) struct DiskFullState {
    pub(crate) full_since: Option<Instant>,
    /// How long writers wait before they get a disk-full error.
    pub(crate) timeout: Duration,
    /// When a node last reported that its disk is nearly full.
    last_low_space_notice_at: Option<Instant>,
    /// The same for each node.
    low_space_notices: BTreeMap<NodeId, Instant>,
    /// If an operation that frees disk space is waiting for an LSN to become durable: that LSN, and when the wait
    /// began.
    space_freeing_wait: Option<(Lsn, Instant)>,
    /// When the writer last requested that a node use its reserved disk space.
    disk_reserve_requested_at: Option<Instant>,
}

impl Default for DiskFullState {
    fn default() -> Self {
        Self {
            full_since: None,
            timeout: Duration::from_secs(10),
            last_low_space_notice_at: None,
            low_space_notices: BTreeMap::new(),
            space_freeing_wait: None,
            disk_reserve_requested_at: None,
        }
    }
}

impl DiskFullState {
    /// Whether the nodes' disk space allows this thread to append records.
    pub(crate) fn allows_append(&mut self, unacked_bytes: u64) -> bool {
        self.disk_reserve_requested_at
            .take_if(|at| at.elapsed() > DISK_RESERVE_USE_DURATION + QUORUM_FULL_TIMEOUT);
        self.full_since.is_none()
            && (self.disk_reserve_requested_at.is_none() || SpaceReclaimGuard::is_active())
            && (unacked_bytes < LOW_DISK_MAX_UNACKED_BYTES
                || self.last_low_space_notice_at.is_none_or(|at| at.elapsed() > LOW_DISK_NOTICE_LIFETIME))
    }

    /// Whether there is enough disk space for all threads to append without restriction.
    pub(crate) fn allows_all_appends(&self) -> bool {
        !self.is_low_on_space() && self.disk_reserve_requested_at.is_none()
    }

    /// Whether a node has recently reported that its disk is full or nearly full.
    pub(crate) fn is_low_on_space(&self) -> bool {
        self.full_since.is_some()
            || self.last_low_space_notice_at.is_some_and(|at| at.elapsed() <= LOW_DISK_NOTICE_LIFETIME)
    }

    /// Whether at least half of these nodes have recently reported that their disks are nearly full.
    pub(crate) fn are_half_low_on_space(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let notices = nodes.iter().filter_map(|node| self.low_space_notices.get(node));
        2 * notices.filter(|at| at.elapsed() <= LOW_DISK_NOTICE_LIFETIME).count() >= nodes.len()
    }

    /// Records that this thread is waiting for `lsn` to become durable. Does nothing unless the thread's appends free
    /// disk space.
    #[inline]
    pub(crate) fn record_wait_if_freeing_space(&mut self, lsn: Lsn) {
        if SpaceReclaimGuard::is_active() && self.space_freeing_wait.is_none_or(|(known, _)| known < lsn) {
            self.space_freeing_wait = Some((lsn, Instant::now()));
        }
    }

    /// Whether this thread should stop waiting and fail with a disk-full error.
    pub(crate) fn has_timed_out(&self) -> bool {
        self.is_full_longer_than(self.timeout)
            && !(SpaceReclaimGuard::is_active() && self.can_disk_reserve_help())
    }

    /// Whether VDL has stalled after a node's notice for so long that no write quorum can have free space.
    pub(crate) fn is_quorum_full(&self) -> bool {
        self.is_full_longer_than(QUORUM_FULL_TIMEOUT)
    }

    fn is_full_longer_than(&self, time: Duration) -> bool {
        self.full_since.is_some_and(|since| since.elapsed() >= time)
    }

    fn can_disk_reserve_help(&self) -> bool {
        self.space_freeing_wait.is_some_and(|(_, since)| since.elapsed() < DISK_RESERVE_TIMEOUT)
    }
}

impl VolumeCore {
    /// Handles a node's notice that its disk is nearly full. The node repeats it once a second.
    pub(crate) fn on_disk_low(&self, from: Address) {
        let mut writing = self.write_state.lock();
        self.budget_pool.release_unused_budgets(&mut writing);
        writing.disk_full.last_low_space_notice_at = Some(Instant::now());
        if let Some(node) = writing.nodes_by_segment.get(&from.segment).copied() {
            writing.disk_full.low_space_notices.insert(node, Instant::now());
        }
    }

    /// Handles a notice that the node of the segment `from` has no space for records. The node repeats it once a
    /// second.
    pub(crate) fn on_disk_full(&self, from: Address) {
        let mut writing = self.write_state.lock();
        if writing.writer.unacked_bytes() == 0 {
            return;
        }
        let (vdl, node) = (writing.writer.vdl(), writing.nodes_by_segment.get(&from.segment).copied());
        self.budget_pool.release_unused_budgets(&mut writing);
        let full = &mut writing.disk_full;
        full.full_since.get_or_insert_with(Instant::now);
        full.space_freeing_wait.take_if(|(lsn, _)| *lsn <= vdl);
        let asked = node.filter(|_| full.space_freeing_wait.is_some() && full.is_quorum_full());
        if asked.is_some() {
            full.disk_reserve_requested_at = Some(Instant::now());
        }
        let due = (full.is_full_longer_than(full.timeout) && !full.can_disk_reserve_help())
            .then(|| self.waiters.mark_stalled());
        drop(writing);
        due.into_iter().for_each(|due| due.wake());
        if let Some(node) = asked {
            self.transport.send(
                node,
                Message::StatusRequest(StatusRequest { to: from, request: USE_DISK_RESERVE_REQUEST_ID }),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disks_count_as_low_once_they_endanger_the_write_quorum() {
        for (copies, low, expected) in
            [(6, 2, false), (6, 3, true), (3, 1, false), (3, 2, true), (1, 1, true)]
        {
            let low_space_notices =
                (0..low).chain([9]).map(|node| (NodeId::new(node), Instant::now())).collect();
            let state = DiskFullState { low_space_notices, ..DiskFullState::default() };
            let nodes = (0..copies).map(NodeId::new).collect();
            assert_eq!(state.are_half_low_on_space(&nodes), expected, "{low} of {copies}");
        }
    }
}
