//! Drives the protocol's [`Throttle`]: counts what each session appends, and makes it wait for admission.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, MutexGuard};
use redoubt_protocol::{
    Address, Admission, NodeId, PORTION_BYTES, Pressure, RecentWrites, SegmentId, Throttle, ThrottleStatus,
    Ticket,
};

use crate::core::{Core, Writing};
use crate::disk_full::FreeingSpace;
use crate::volume::{STANDSTILL, Volume};

/// A thread that has appended so much without asking for admission waits at its next reservation.
const OVERDUE_BYTES: u32 = 16 * PORTION_BYTES;
/// For how long a node's notice of its log's fill counts. The node repeats it every second.
const LOG_FILL_LIFETIME: Duration = Duration::from_millis(2500);

thread_local! {
    /// The account of the session that this thread works for, or else the thread's own.
    static WRITES: Cell<RecentWrites> = const { Cell::new(RecentWrites::NONE) };
    static DEFERRALS: Cell<u32> = const { Cell::new(0) };
}

/// A session's account with the throttle, while no thread works for the session.
#[derive(Debug, Default)]
pub struct SessionWrites(AtomicU64);

impl SessionWrites {
    /// Charges this session for what the thread appends while `run` runs.
    #[inline]
    pub fn charge<T>(&self, run: impl FnOnce() -> T) -> T {
        let outer = WRITES.replace(RecentWrites::from_bits(self.0.load(Ordering::Relaxed)));
        let result = run();
        self.0.store(WRITES.replace(outer).to_bits(), Ordering::Relaxed);
        result
    }
}

/// How a follower slows writers.
#[derive(Clone, Copy, Debug)]
pub enum Backpressure {
    /// By how much of its memory is in use, down to this many bytes per second for all sessions together.
    Archive(NonZeroU64),
    /// By a lag that the follower measures itself.
    Measured(Pressure),
}

/// While it lives, this thread does not wait for the throttle. For holders of a mutex that other sessions need; they pay later.
#[derive(Debug)]
pub struct DeferredThrottle(PhantomData<*const ()>);

impl DeferredThrottle {
    /// Deferrals nest.
    #[must_use]
    pub fn begin() -> Self {
        DEFERRALS.set(DEFERRALS.get() + 1);
        Self(PhantomData)
    }
}

impl Drop for DeferredThrottle {
    fn drop(&mut self) {
        DEFERRALS.set(DEFERRALS.get() - 1);
    }
}

/// Whether this thread has to ask for admission before it writes more rows.
#[inline]
pub fn is_throttle_due() -> bool {
    WRITES.get().is_due() && DEFERRALS.get() == 0
}

/// Whether this thread gets no reservation before it has been admitted.
#[inline]
pub fn is_throttle_overdue() -> bool {
    WRITES.get().unpaid_bytes() >= OVERDUE_BYTES && DEFERRALS.get() == 0
}

/// Notes that this thread's transaction has ended, and calls `wait` if the session has to ask for admission now.
#[inline]
pub fn throttle_between_transactions(wait: impl FnOnce()) {
    if WRITES.get().is_due_between_transactions() && DEFERRALS.get() == 0 {
        wait();
    }
    WRITES.set(WRITES.get().transaction_ended());
}

#[inline]
pub(crate) fn count_appended(bytes: u64) {
    WRITES.set(WRITES.get().appended(bytes as u32));
}

/// The throttle, its clock, and what the nodes have reported to it.
pub(crate) struct Throttling {
    pub(crate) machine: Throttle,
    started: Instant,
    /// The sessions that sleep, by ticket. Only the next one in the queue is woken.
    sleepers: BTreeMap<u64, Arc<Condvar>>,
    /// The fill of each shard's log, by the segment that reported it.
    log_fills: BTreeMap<SegmentId, LogFill>,
}

struct LogFill {
    node: NodeId,
    permille: u16,
    expires: Instant,
}

impl Throttling {
    pub(crate) fn new(max_unacked_bytes: u64) -> Self {
        Self {
            machine: Throttle::new(max_unacked_bytes),
            started: Instant::now(),
            sleepers: BTreeMap::new(),
            log_fills: BTreeMap::new(),
        }
    }

    /// The clock begins at a second, so that a session that has never been admitted does not look fast.
    pub(crate) fn time_us(&self, now: Instant) -> u64 {
        1_000_000 + now.duration_since(self.started).as_micros() as u64
    }

    /// The session to notify, after the lock is released, when VDL, the pressure or the queue has changed.
    pub(crate) fn next_sleeper(&self) -> Option<Arc<Condvar>> {
        self.sleepers.get(&self.machine.next_in_queue()?).cloned()
    }

    /// The fill that slows writers. A quorum does without one slow node, so the fullest is left out if there are others.
    fn log_fill(&mut self, now: Instant, has_spare_node: bool) -> u16 {
        self.log_fills.retain(|_, fill| now < fill.expires);
        let fullest = self.log_fills.values().max_by_key(|fill| fill.permille).map(|fill| fill.node);
        let counted = self.log_fills.values().filter(|fill| !has_spare_node || Some(fill.node) != fullest);
        counted.map(|fill| fill.permille).max().unwrap_or(0)
    }
}

/// Releases the volume's lock, and has the next session in the throttle's queue ask again.
pub(crate) fn unlock_and_notify(writing: MutexGuard<'_, Writing>) {
    let next = writing.throttling.next_sleeper();
    drop(writing);
    if let Some(next) = next {
        next.notify_one();
    }
}

impl Core {
    pub(crate) fn note_log_fill(&self, from: Address, permille: u16) {
        let mut writing = self.writing.lock();
        let Some(&node) = writing.nodes.get(&from.segment) else { return };
        let fill = LogFill { node, permille, expires: Instant::now() + LOG_FILL_LIFETIME };
        writing.throttling.log_fills.insert(from.segment, fill);
        unlock_and_notify(writing);
    }

    fn pressure(&self, writing: &mut Writing, now: Instant) -> Option<Pressure> {
        let first = writing.writer.membership(redoubt_page::PgId::new(0));
        // The nodes of an embedded cluster share their logs.
        let has_spare_node =
            self.transport.is_network() && first.is_some_and(|first| first.copies().count() > 1);
        let of_log = Pressure::of_log(writing.throttling.log_fill(now, has_spare_node));
        Pressure::strongest(writing.tail.pressures(now).chain(of_log))
    }

    /// Queues this thread's session.
    fn request_admission(&self) -> Ticket {
        let mut writing = self.writing.lock();
        let now = Instant::now();
        let (now_us, pressure) = (writing.throttling.time_us(now), self.pressure(&mut writing, now));
        let (backlog, portion) = (writing.writer.backlog(), WRITES.get().portion(now_us));
        let ticket = writing.throttling.machine.request(now_us, backlog, self.awaited(), portion, pressure);
        let must_send = ticket.is_heavy() && writing.take_gathered();
        drop(writing);
        if must_send {
            self.ring();
        }
        ticket
    }

    /// Waits for at most `timeout`. Returns the ticket unless the session was admitted.
    fn wait_for_admission(&self, ticket: Ticket, timeout: Duration) -> Option<Ticket> {
        let mut writing = self.writing.lock();
        let mut now = Instant::now();
        let deadline = now + timeout;
        loop {
            let now_us = writing.throttling.time_us(now);
            // The reservation fails or waits in the first two cases. Work that frees space must not wait while that is short.
            if self.waiters.ended().is_some()
                || writing.disk_full.since.is_some()
                || FreeingSpace::is_active() && !writing.disk_full.admits_all()
            {
                writing.throttling.machine.withdraw(ticket);
            } else {
                let (pressure, bytes) = (self.pressure(&mut writing, now), writing.writer.unacked_bytes());
                if let Admission::Wait { cause, until_us } =
                    writing.throttling.machine.poll(now_us, bytes, &ticket, pressure)
                {
                    if now >= deadline {
                        return Some(ticket);
                    }
                    let until = until_us.map(|until_us| now + Duration::from_micros(until_us - now_us));
                    let sleeper = Arc::clone(writing.throttling.sleepers.entry(ticket.number()).or_default());
                    sleeper.wait_until(&mut writing, until.map_or(deadline, |until| until.min(deadline)));
                    writing.throttling.sleepers.remove(&ticket.number());
                    now = Instant::now();
                    let later_us = writing.throttling.time_us(now);
                    writing.throttling.machine.note_wait(later_us, cause, later_us - now_us);
                    continue;
                }
            }
            WRITES.set(RecentWrites::admitted(now_us));
            unlock_and_notify(writing);
            return None;
        }
    }

    fn withdraw(&self, ticket: Ticket) {
        let mut writing = self.writing.lock();
        writing.throttling.machine.withdraw(ticket);
        unlock_and_notify(writing);
    }
}

/// A session's place in the throttle's queue. Dropping it gives the place up.
#[must_use = "the session has not been admitted yet"]
pub struct ThrottleWait<'a> {
    core: &'a Core,
    ticket: Option<Ticket>,
}

impl ThrottleWait<'_> {
    /// Waits for a moment at most, so that the caller can look for a cancel. Returns whether the session was admitted.
    pub fn wait_briefly(&mut self) -> bool {
        if self.ticket.is_some() {
            // The backlog may end in records that nobody has sent.
            self.core.send_gathered();
        }
        self.ticket = self.ticket.take().and_then(|ticket| self.core.wait_for_admission(ticket, STANDSTILL));
        self.ticket.is_none()
    }
}

impl Drop for ThrottleWait<'_> {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            self.core.withdraw(ticket);
        }
    }
}

impl Volume {
    /// Asks for admission for what this thread's session has appended. Returns nothing if the session may go on at once.
    pub fn request_admission(&self) -> Option<ThrottleWait<'_>> {
        let ticket = self.core.wait_for_admission(self.core.request_admission(), Duration::ZERO)?;
        Some(ThrottleWait { core: &self.core, ticket: Some(ticket) })
    }

    /// The backlog in time, and why and for how long sessions have waited.
    pub fn throttle_status(&self) -> ThrottleStatus {
        let throttling = &self.core.writing.lock().throttling;
        throttling.machine.status(throttling.time_us(Instant::now()))
    }
}
