//! Drives the protocol's [`Throttle`]: counts the bytes that each session appends, and makes sessions wait for
//! admission.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, MutexGuard};
use redoubt_protocol::{
    Address, Admission, AdmissionTicket, BYTES_PER_ADMISSION, NodeId, Pressure, RecentWrites, SegmentId,
    Throttle, ThrottleStatus,
};

use crate::core::{VolumeCore, WriteState};
use crate::disk_full::SpaceReclaimGuard;
use crate::volume::{STALL_TIMEOUT, Volume};

/// The number of bytes that a thread may append without requesting admission from the write throttle. Beyond that, the
/// thread is forced to wait when it next reserves log capacity.
const MAX_BYTES_WITHOUT_ADMISSION: u32 = 16 * BYTES_PER_ADMISSION;
/// How long a node's report of its log usage stays in effect. The node repeats it every second.
const LOG_USAGE_LIFETIME: Duration = Duration::from_millis(2500);

thread_local! {
    /// The write throttle's counters for the session that this thread is running. Outside a session, they count the
    /// thread's own writes.
    static RECENT_WRITES: Cell<RecentWrites> = const { Cell::new(RecentWrites::NONE) };
    static THROTTLE_DEFERRAL_DEPTH: Cell<u32> = const { Cell::new(0) };
}

/// A session's counters for the write throttle, saved here while no thread is running the session.
#[derive(Debug, Default)]
pub struct SessionWriteCounters(AtomicU64);

impl SessionWriteCounters {
    /// Runs `run`, and attributes the bytes that this thread appends meanwhile to this session.
    #[inline]
    pub fn track_writes<T>(&self, run: impl FnOnce() -> T) -> T {
        let outer = RECENT_WRITES.replace(RecentWrites::from_bits(self.0.load(Ordering::Relaxed)));
        let result = run();
        self.0.store(RECENT_WRITES.replace(outer).to_bits(), Ordering::Relaxed);
        result
    }
}

/// How a log follower slows down writers when it lags.
#[derive(Clone, Copy, Debug)]
pub enum FollowerBackpressure {
    /// Writing sessions are slowed according to how much of its memory limit the log follower (the archiver) is using.
    /// The value is the minimum write rate, in bytes per second for all sessions together.
    ArchiveLag(NonZeroU64),
    /// Writers are slowed down according to a lag that the log follower measures itself.
    MeasuredLag(Pressure),
}

/// A guard that exempts this thread from waiting for the write throttle. Use it while holding a mutex that other
/// sessions need. The thread waits later instead, after the guard is dropped.
#[derive(Debug)]
pub struct DeferThrottleGuard(PhantomData<*const ()>);

impl DeferThrottleGuard {
    /// Defers throttling until the guard is dropped. Guards can be nested.
    #[must_use]
    pub fn begin() -> Self {
        THROTTLE_DEFERRAL_DEPTH.set(THROTTLE_DEFERRAL_DEPTH.get() + 1);
        Self(PhantomData)
    }
}

impl Drop for DeferThrottleGuard {
    fn drop(&mut self) {
        THROTTLE_DEFERRAL_DEPTH.set(THROTTLE_DEFERRAL_DEPTH.get() - 1);
    }
}

/// Whether this thread must request admission from the write throttle before it writes more rows.
#[inline]
pub fn needs_throttle_admission() -> bool {
    RECENT_WRITES.get().needs_throttle_admission() && THROTTLE_DEFERRAL_DEPTH.get() == 0
}

/// Whether this thread has appended so much that it must wait for the write throttle before it reserves more log
/// capacity.
#[inline]
pub fn must_wait_for_throttle() -> bool {
    RECENT_WRITES.get().unadmitted_bytes() >= MAX_BYTES_WITHOUT_ADMISSION
        && THROTTLE_DEFERRAL_DEPTH.get() == 0
}

/// Records that this thread's transaction has ended, and calls `wait` if the session must now request admission from
/// the write throttle.
#[inline]
pub fn throttle_between_transactions(wait: impl FnOnce()) {
    if RECENT_WRITES.get().needs_admission_between_transactions() && THROTTLE_DEFERRAL_DEPTH.get() == 0 {
        wait();
    }
    RECENT_WRITES.set(RECENT_WRITES.get().after_transaction());
}

#[inline]
pub(crate) fn count_appended_bytes(bytes: u64) {
    RECENT_WRITES.set(RECENT_WRITES.get().with_appended_bytes(bytes as u32));
}

/// The throttle state machine, its clock, and the log usage that the nodes have reported.
pub(crate) struct ThrottleDriver {
    pub(crate) state_machine: Throttle,
    started_at: Instant,
    /// The sessions that are waiting for the write throttle to let them continue, by their number in its queue. Only
    /// the next one in the queue is woken.
    waiting_sessions: BTreeMap<u64, Arc<Condvar>>,
    /// How full each shard's log is, keyed by the segment that reported it.
    log_usage_reports: BTreeMap<SegmentId, LogUsageReport>,
}

struct LogUsageReport {
    node: NodeId,
    used_permille: u16,
    expires_at: Instant,
}

impl ThrottleDriver {
    pub(crate) fn new(max_unacked_bytes: u64) -> Self {
        Self {
            state_machine: Throttle::new(max_unacked_bytes),
            started_at: Instant::now(),
            waiting_sessions: BTreeMap::new(),
            log_usage_reports: BTreeMap::new(),
        }
    }

    /// Converts `now` to the throttle's clock, in microseconds. The clock starts at one second rather than zero.
    /// Otherwise a session that was never admitted would seem to have been admitted just now, and so to be writing
    /// fast.
    pub(crate) fn clock_us(&self, now: Instant) -> u64 {
        1_000_000 + now.duration_since(self.started_at).as_micros() as u64
    }

    /// The condition variable of the next session in the throttle's queue. Notify it, after the lock is released, when
    /// VDL, the rate limit or the queue has changed.
    pub(crate) fn next_waiting_session(&self) -> Option<Arc<Condvar>> {
        self.waiting_sessions.get(&self.state_machine.next_ticket_number()?).cloned()
    }

    /// How full the fullest storage node's log is, in thousandths. If `has_spare_node` is true, the write quorum can do
    /// without one slow node, so the second fullest node is used instead.
    fn log_usage_permille(&mut self, now: Instant, has_spare_node: bool) -> u16 {
        self.log_usage_reports.retain(|_, fill| now < fill.expires_at);
        let fullest =
            self.log_usage_reports.values().max_by_key(|fill| fill.used_permille).map(|fill| fill.node);
        let counted =
            self.log_usage_reports.values().filter(|fill| !has_spare_node || Some(fill.node) != fullest);
        counted.map(|fill| fill.used_permille).max().unwrap_or(0)
    }
}

/// Releases the volume's lock, and wakes the next session in the throttle's queue so that it retries.
pub(crate) fn unlock_and_notify(writing: MutexGuard<'_, WriteState>) {
    let next = writing.throttle.next_waiting_session();
    drop(writing);
    if let Some(next) = next {
        next.notify_one();
    }
}

impl VolumeCore {
    pub(crate) fn record_log_usage(&self, from: Address, used_permille: u16) {
        let mut writing = self.write_state.lock();
        let Some(&node) = writing.nodes_by_segment.get(&from.segment) else { return };
        let fill = LogUsageReport { node, used_permille, expires_at: Instant::now() + LOG_USAGE_LIFETIME };
        writing.throttle.log_usage_reports.insert(from.segment, fill);
        unlock_and_notify(writing);
    }

    fn strongest_pressure(&self, writing: &mut WriteState, now: Instant) -> Option<Pressure> {
        let first = writing.writer.membership(redoubt_page::PgId::new(0));
        // The nodes of an embedded cluster share their logs.
        let has_spare_node =
            self.transport.is_network() && first.is_some_and(|first| first.copies().count() > 1);
        let of_log = Pressure::from_log_usage(writing.throttle.log_usage_permille(now, has_spare_node));
        Pressure::most_restrictive(writing.log_tail.follower_pressures(now).chain(of_log))
    }

    /// Queues this thread's session for the write throttle's permission to continue writing.
    fn request_admission(&self) -> AdmissionTicket {
        let mut writing = self.write_state.lock();
        let now = Instant::now();
        let (now_us, pressure) = (writing.throttle.clock_us(now), self.strongest_pressure(&mut writing, now));
        let (backlog, portion) =
            (writing.writer.backlog(), RECENT_WRITES.get().writes_since_last_admission(now_us));
        let ticket = writing.throttle.state_machine.request_admission(
            now_us,
            backlog,
            self.awaited_lsn(),
            portion,
            pressure,
        );
        let must_send = ticket.is_bulk_writer() && writing.reset_buffered_bytes();
        drop(writing);
        if must_send {
            self.notify_transport();
        }
        ticket
    }

    /// Waits up to `timeout` for the write throttle to let the session proceed. Returns `None` if it may, and otherwise
    /// returns the ticket for another wait.
    fn wait_for_admission(&self, ticket: AdmissionTicket, timeout: Duration) -> Option<AdmissionTicket> {
        let mut writing = self.write_state.lock();
        let mut now = Instant::now();
        let deadline = now + timeout;
        loop {
            let now_us = writing.throttle.clock_us(now);
            // In the first two cases the reservation itself fails or waits. Work that frees space must not be throttled
            // while space is low.
            if self.waiters.terminal_error().is_some()
                || writing.disk_full.full_since.is_some()
                || SpaceReclaimGuard::is_active() && !writing.disk_full.allows_all_appends()
            {
                writing.throttle.state_machine.cancel_ticket(ticket);
            } else {
                let (pressure, bytes) =
                    (self.strongest_pressure(&mut writing, now), writing.writer.unacked_bytes());
                if let Admission::Wait { cause, poll_again_at_us } =
                    writing.throttle.state_machine.poll(now_us, bytes, &ticket, pressure)
                {
                    if now >= deadline {
                        return Some(ticket);
                    }
                    let until =
                        poll_again_at_us.map(|until_us| now + Duration::from_micros(until_us - now_us));
                    let sleeper =
                        Arc::clone(writing.throttle.waiting_sessions.entry(ticket.number()).or_default());
                    sleeper.wait_until(&mut writing, until.map_or(deadline, |until| until.min(deadline)));
                    writing.throttle.waiting_sessions.remove(&ticket.number());
                    now = Instant::now();
                    let later_us = writing.throttle.clock_us(now);
                    writing.throttle.state_machine.record_wait(later_us, cause, later_us - now_us);
                    continue;
                }
            }
            RECENT_WRITES.set(RecentWrites::after_admission(now_us));
            unlock_and_notify(writing);
            return None;
        }
    }

    fn cancel_ticket(&self, ticket: AdmissionTicket) {
        let mut writing = self.write_state.lock();
        writing.throttle.state_machine.cancel_ticket(ticket);
        unlock_and_notify(writing);
    }
}

/// A session's position in the throttle's queue. Dropping it leaves the queue.
#[must_use = "the session has not been admitted yet"]
pub struct ThrottleWait<'a> {
    core: &'a VolumeCore,
    ticket: Option<AdmissionTicket>,
}

impl ThrottleWait<'_> {
    /// Waits only briefly, so that the caller can check for cancellation. Returns whether the session was admitted.
    pub fn wait_briefly_for_admission(&mut self) -> bool {
        if self.ticket.is_some() {
            // The end of the backlog may consist of buffered records that have not been sent.
            self.core.send_buffered_records();
        }
        self.ticket =
            self.ticket.take().and_then(|ticket| self.core.wait_for_admission(ticket, STALL_TIMEOUT));
        self.ticket.is_none()
    }
}

impl Drop for ThrottleWait<'_> {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.core.cancel_ticket(ticket);
        }
    }
}

impl Volume {
    /// Requests permission from the write throttle for this thread's session to continue appending. Returns `None` if
    /// the session may continue at once.
    pub fn request_admission(&self) -> Option<ThrottleWait<'_>> {
        let ticket = self.core.wait_for_admission(self.core.request_admission(), Duration::ZERO)?;
        Some(ThrottleWait { core: &self.core, ticket: Some(ticket) })
    }

    /// The write throttle's statistics: the age of the oldest bulk write that is not durable yet, and why and for how
    /// long sessions have waited.
    pub fn throttle_status(&self) -> ThrottleStatus {
        let throttling = &self.core.write_state.lock().throttle;
        throttling.state_machine.status(throttling.clock_us(Instant::now()))
    }
}
