//! Tracks free disk space. Notifies writers, and logs a message, when records are blocked because the disk is full.

use std::cell::Cell;
use std::time::Duration;

use redoubt_io::Storage;
use redoubt_page::VolumeEpoch;
use redoubt_protocol::{
    Address, DISK_FULL_NOTICE_ID, DISK_LOW_NOTICE_ID, DISK_RESERVE_USE_DURATION, Message, RejectReason,
    Rejected, RequestId, USE_DISK_RESERVE_REQUEST_ID,
};

use super::Shard;

/// How long a recovery may use the disk's reserved space before it must be unlocked again. The time is short, because
/// the new writer's ordinary records must not follow the recovery's copies into it.
const RECOVERY_RESERVE_USE_DURATION: Duration = Duration::from_millis(1200);

/// What the shard knows about free disk space, and what it has told writers about it.
#[derive(Default)]
pub(super) struct DiskSpaceState {
    is_low: Cell<bool>,
    is_store_full: Cell<bool>,
    /// The periodic tick at which free disk space was last checked.
    last_check_tick: Cell<Option<u64>>,
    /// The periodic tick at which writers were last notified that the disk is full.
    last_disk_full_notice_tick: Cell<Option<u64>>,
    /// The periodic tick at which a writer last asked to use reserved space. A writer asks in order to write records
    /// that will free space.
    last_disk_reserve_request_tick: Cell<Option<u64>>,
    /// The periodic tick at which the recovery in progress was last given reserved space, if it has needed any.
    recovery_reserve_tick: Cell<Option<u64>>,
}

impl DiskSpaceState {
    /// Whether the disk was nearly full at the last periodic tick. If so, space is freed as early as possible, even at
    /// the cost of extra writes.
    pub(super) fn is_low(&self) -> bool {
        self.is_low.get()
    }

    /// Whether a page store ran out of space during the last attempt to coalesce a log chunk into page images.
    pub(super) fn is_store_full(&self) -> bool {
        self.is_store_full.get()
    }

    pub(super) fn set_store_full(&self, is_full: bool) {
        self.is_store_full.set(is_full);
    }
}

impl<S: Storage> Shard<S> {
    /// Reports a full disk to the writers immediately, and again after every periodic tick for as long as it stays
    /// full.
    pub(super) fn report_disk_full(&self) {
        let ticks = self.handle.periodic_ticks();
        if self.disk_space.last_check_tick.replace(Some(ticks)) != Some(ticks) {
            self.disk_space
                .is_low
                .set(self.storage.disk_reserve().is_some_and(|reserve| reserve.is_space_low()));
            if self.disk_space.is_low() {
                self.notify_out_of_space(DISK_LOW_NOTICE_ID);
            }
        }
        let is_full = self.log.is_device_full()
            || self.disk_space.is_store_full()
            || self.writes.is_waiting_for_space() && self.is_reserved_disk_space_in_use();
        if !is_full && self.disk_space.last_disk_full_notice_tick.take().is_some() {
            tracing::info!("the disk has free space again");
        }
        let is_blocked = is_full && self.writes.is_waiting_for_space() && !self.will_space_be_freed();
        self.allow_reserved_space_for_recovery(is_blocked);
        if !is_blocked {
            return;
        }
        match self.disk_space.last_disk_full_notice_tick.replace(Some(ticks)) {
            Some(told_at) if told_at == ticks => return,
            Some(_) => {}
            None => tracing::error!("the disk is full; writes wait until space is freed"),
        }
        self.notify_out_of_space(DISK_FULL_NOTICE_ID);
    }

    /// Lets the shard use its reserved disk space, if `message` is the writer's request for that. While that is
    /// allowed, the writer sends only records that free space.
    ///
    /// The log's reserved chunks are used first, because the disk's reserved space may be shared with other nodes and
    /// could run out before a quorum has stored the records.
    pub(super) fn allow_reserved_space_if_requested(&self, message: &Message) {
        if !matches!(message, Message::StatusRequest(ask) if ask.request == USE_DISK_RESERVE_REQUEST_ID) {
            return;
        }
        let (was_open, now) = (self.is_log_reserve_unlocked(), Some(self.handle.periodic_ticks()));
        if self.disk_space.last_disk_reserve_request_tick.replace(now) != now
            && was_open
            && self.writes.is_waiting_for_space()
            && let Some(reserve) = self.storage.disk_reserve()
        {
            reserve.unlock_temporarily(DISK_RESERVE_USE_DURATION);
            self.background_loop_wakeup.set();
        }
    }

    /// Lets a recovery that `is_blocked` by a full disk use reserved space, until the recovery ends.
    ///
    /// A recovery must copy the last writer's unacknowledged records to a write quorum, and until it has, no writer can
    /// free space. Those records are few, and no others arrive meanwhile. The shard does not wait to be asked, because
    /// writers of release 0.6.0 do not ask.
    fn allow_reserved_space_for_recovery(&self, is_blocked: bool) {
        let allowed_at = &self.disk_space.recovery_reserve_tick;
        if !is_blocked && allowed_at.get().is_none() {
            return;
        }
        if !self.is_recovery_in_progress() {
            return allowed_at.set(None);
        }
        let now = self.handle.periodic_ticks();
        if !is_blocked || allowed_at.get() == Some(now) {
            return;
        }
        // As for a writer's request, the log's reserved chunks are used first.
        if allowed_at.replace(Some(now)).is_some()
            && let Some(reserve) = self.storage.disk_reserve()
        {
            reserve.unlock_temporarily(RECOVERY_RESERVE_USE_DURATION);
            self.background_loop_wakeup.set();
        }
        self.writes.wake();
    }

    /// Whether a segment has been sealed in an epoch whose history no segment has yet. A recovery writes its history
    /// after its last copy.
    fn is_recovery_in_progress(&self) -> bool {
        let mut sealed = VolumeEpoch::ZERO;
        let mut opened = VolumeEpoch::ZERO;
        for node in &self.nodes {
            for core in node.segments.borrow().values() {
                sealed = sealed.max(core.control_state().volume_epoch);
                opened = opened.max(core.control_state().history.epoch());
            }
        }
        sealed > opened
    }

    /// Whether a writer has recently asked to use reserved space, or a recovery needs it. Their records may then use
    /// the log files that are otherwise kept free.
    pub(super) fn is_log_reserve_unlocked(&self) -> bool {
        let is_recent = |tick: u64| self.handle.periodic_ticks() < tick + DISK_RESERVE_USE_DURATION.as_secs();
        self.disk_space.last_disk_reserve_request_tick.get().is_some_and(is_recent)
            || self.disk_space.recovery_reserve_tick.get().is_some()
    }

    /// Whether the page files have grown into the disk space that is normally kept free. Free log chunks must then be
    /// deleted to restore that space, so they may not be used for writers' new records. The same holds for the space
    /// that is kept free to coalesce the chunks that are set aside.
    pub(super) fn is_reserved_disk_space_in_use(&self) -> bool {
        self.storage.disk_reserve().is_some_and(|reserve| reserve.is_reserve_used_without_permission())
            || self.lacks_room_to_set_more_aside()
    }

    fn will_space_be_freed(&self) -> bool {
        self.coalesce_state.is_active() && !self.disk_space.is_store_full() || self.has_surplus_log_files()
    }

    fn notify_out_of_space(&self, request: RequestId) {
        self.broadcast_notice(|from| {
            Message::Rejected(Rejected { from, request, reason: RejectReason::OutOfSpace })
        });
    }

    /// Sends a notice about the whole shard to all connected writers. One of the shard's segments serves as the
    /// notice's source address.
    pub(super) fn broadcast_notice(&self, notice: impl Fn(Address) -> Message) {
        // Prefer an active segment, because a writer does not recognise retired ones.
        let any_segment = |node: &super::Node<S>| {
            let segments = node.segments.borrow();
            let member = segments.values().find(|core| !core.is_removed_from_group());
            member.or_else(|| segments.values().next()).map(|core| core.control_state().address)
        };
        let Some(from) = self.nodes.iter().find_map(any_segment) else { return };
        for origin in self.handle.connected_senders() {
            self.outgoing.borrow_mut().push(origin, notice(from));
        }
    }
}
