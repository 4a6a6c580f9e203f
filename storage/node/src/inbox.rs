//! The way into a shard from other threads.
//!
//! Two queues, because a read must not wait for a flush: what changes something, in order, and what only
//! asks. A writer does not queue its batches at all. It rings, and the shard fetches what has gathered when it
//! is about to write: a batch fills until it really leaves.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use redoubt_page::{Lsn, PgId};
use redoubt_protocol::{CATCH_UP_TICK_MS, ImageProgress, Message, NodeId, Origin, SegmentId, Status};

use crate::page_work::PageWork;
use crate::signal::register_waker;
use crate::slice::Slicing;

/// The interval of nudges.
const NUDGE_MS: u64 = 1_000;
/// Fewer bytes of records between two nudges are quiet.
const QUIET_BYTES: u64 = 64 << 10;
/// So many quiet nudges in a row say that it will stay quiet for a while.
const QUIET_NUDGES: u32 = 20;
/// Whoever reads more pages than that between two nudges is not to be disturbed.
const BUSY_PAGES: u64 = 500;
/// Whoever takes more processor time than that between two nudges, a second apart, has all he needs in memory and
/// works.
const BUSY_TIME: Duration = Duration::from_millis(100);

/// Where batches are fetched from at the moment they can be written.
pub trait Cargo: Send + Sync {
    /// Appends what has gathered, up to about `max_bytes` of records, every copy counted; with zero, only what
    /// carries no records. Returns whether something is left. Called on the shard's thread.
    fn load(&self, max_bytes: usize, messages: &mut Vec<Message>) -> bool;

    /// The lowest read point that the writer, and whoever reads through it, may still ask for.
    fn read_floor(&self) -> Lsn;

    /// The shard cannot free space before it knows that VDL and read floor have reached `lsn`: it is to be told
    /// once that is so, although no record may follow. Called on the shard's thread.
    fn positions_wanted(&self, lsn: Lsn);
}

/// Where a shard's answers go.
pub trait Outbound {
    /// Takes the answers to one origin, in order, and leaves the vector empty. Called on the shard's thread;
    /// must not block.
    fn deliver(&self, to: Origin, messages: &mut Vec<Message>);

    /// Whether there is a network to nodes in other shards. Without one the shard never gossips.
    fn has_remote_peers(&self) -> bool {
        false
    }

    /// The origin under which a node of another shard can be asked for what is missing here; nothing when there
    /// is no connection to it at the moment.
    fn peer(&self, _node: NodeId, _pg: PgId) -> Option<Origin> {
        None
    }

    /// Whether an origin understands [`redoubt_protocol::PageParts`]. Releases up to 0.4.0 do not.
    fn reads_page_parts(&self, _to: Origin) -> bool {
        true
    }

    /// The shard is about to work: a network that runs on its thread hands in what has come.
    fn before_turn(&self, _context: &mut Context<'_>) {}

    /// The shard is about to wait: such a network sends, and sees to it that the shard is woken when more comes.
    fn after_turn(&self, _context: &mut Context<'_>) {}
}

/// The way in. Clones share it.
#[derive(Clone, Default)]
pub struct ShardHandle {
    inbox: Arc<Mutex<Inbox>>,
    ticks: Arc<Ticks>,
    counters: Arc<Mutex<Counters>>,
    statuses: Arc<Mutex<Published>>,
    pub(crate) work: PageWork,
    pub(crate) slicing: Slicing,
    pub(crate) scheduler: Option<Arc<dyn crate::Scheduler>>,
}

/// The shard's clock. The write loop reads it in every turn, without a lock.
#[derive(Default)]
struct Ticks {
    nudges: AtomicU64,
    /// The time of the last tick.
    now_ms: AtomicU64,
    /// When `CatchUp` needs the write loop next.
    deadline_ms: AtomicU64,
    is_quiet: AtomicBool,
}

/// What other threads see of the segments.
#[derive(Clone, Debug, Default)]
struct Published {
    statuses: Vec<Status>,
    taking: Vec<(SegmentId, ImageProgress)>,
}

/// What a shard has done since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Writes of the log, each with one flush.
    pub log_writes: u64,
    /// Pages served.
    pub pages_served: u64,
    /// Those of them that went as they are stored.
    pub pages_served_in_parts: u64,
    /// The answers that they went in.
    pub reads_served: u64,
    /// Their bytes, after row filters and without compression.
    pub bytes_served: u64,
    /// Records applied to images to make pages that were asked for, here or by their readers.
    pub records_applied: u64,
    /// Index entries read to find the records that peers and recoveries asked for.
    pub records_listed: u64,
    /// Page images written, each store's counted.
    pub images_written: u64,
    /// Deltas written in the place of images, each store's counted.
    pub deltas_written: u64,
    /// Pages of retired segments that were removed.
    pub pages_removed: u64,
    /// Chunks of the log in use, the one being written included.
    pub chunks_in_use: u64,
    /// Chunks given back.
    pub chunks_recycled: u64,
    /// Damaged blocks and images that were found.
    pub damage_found: u64,
    /// Damaged blocks and images that were replaced from a peer.
    pub damage_repaired: u64,
    /// Page stores that are lost at the moment, and are being made anew from others.
    pub stores_lost: u64,
    /// How often a page could not be made from any node's copies.
    pub damage_unrepairable: u64,
    /// Bytes of records that writers sent.
    pub writer_record_bytes: u64,
    /// What compression by the writer saved of them.
    pub writer_saved_bytes: u64,
    /// Bytes of records that peers filled in.
    pub peer_record_bytes: u64,
    /// Page images that peers gave in the place of records.
    pub peer_images: u64,
    /// Page images that were read only to be checked.
    pub images_scrubbed: u64,
    /// Jobs on pages that its thread did for the shards of other threads.
    pub page_jobs_stolen: u64,
}

impl std::iter::Sum for Counters {
    fn sum<I: Iterator<Item = Self>>(shards: I) -> Self {
        shards.fold(Self::default(), |a, b| Self {
            log_writes: a.log_writes + b.log_writes,
            pages_served: a.pages_served + b.pages_served,
            pages_served_in_parts: a.pages_served_in_parts + b.pages_served_in_parts,
            reads_served: a.reads_served + b.reads_served,
            bytes_served: a.bytes_served + b.bytes_served,
            writer_saved_bytes: a.writer_saved_bytes + b.writer_saved_bytes,
            records_applied: a.records_applied + b.records_applied,
            records_listed: a.records_listed + b.records_listed,
            images_written: a.images_written + b.images_written,
            deltas_written: a.deltas_written + b.deltas_written,
            pages_removed: a.pages_removed + b.pages_removed,
            chunks_in_use: a.chunks_in_use + b.chunks_in_use,
            chunks_recycled: a.chunks_recycled + b.chunks_recycled,
            damage_found: a.damage_found + b.damage_found,
            damage_repaired: a.damage_repaired + b.damage_repaired,
            stores_lost: a.stores_lost + b.stores_lost,
            damage_unrepairable: a.damage_unrepairable + b.damage_unrepairable,
            writer_record_bytes: a.writer_record_bytes + b.writer_record_bytes,
            peer_record_bytes: a.peer_record_bytes + b.peer_record_bytes,
            peer_images: a.peer_images + b.peer_images,
            images_scrubbed: a.images_scrubbed + b.images_scrubbed,
            page_jobs_stolen: a.page_jobs_stolen + b.page_jobs_stolen,
        })
    }
}

#[derive(Default)]
struct Inbox {
    changes: VecDeque<(Origin, Message)>,
    questions: VecDeque<(Origin, Message)>,
    cargo: Vec<(Origin, Arc<dyn Cargo>)>,
    rung: Vec<Origin>,
    /// Origins whose records were left where they are because there was no space for them.
    held_back: Vec<Origin>,
    /// The write loop has to take a turn, even without messages.
    is_turn_due: bool,
    quiet: Quiet,
    closed: bool,
    change_waiter: Option<Waker>,
    question_waiter: Option<Waker>,
}

/// Whether there is time for what can wait.
#[derive(Default)]
struct Quiet {
    /// Bytes of records that had come by the last nudge.
    record_bytes: u64,
    /// Pages that had been read by then.
    pages_served: u64,
    /// Processor time that the shard's company had taken by then.
    company_time: Duration,
    /// How many nudges in a row found hardly more of any.
    nudges: u32,
    /// The last nudge found more than a few new records.
    is_written: bool,
}

impl Quiet {
    fn look(&mut self, counters: &Counters, company_time: Duration) {
        let record_bytes = counters.writer_record_bytes + counters.peer_record_bytes;
        self.is_written = record_bytes - self.record_bytes >= QUIET_BYTES;
        let is_quiet = !self.is_written
            && counters.pages_served - self.pages_served < BUSY_PAGES
            && company_time.saturating_sub(self.company_time) < BUSY_TIME;
        (self.record_bytes, self.pages_served) = (record_bytes, counters.pages_served);
        self.company_time = company_time;
        self.nudges = if is_quiet { self.nudges.saturating_add(1) } else { 0 };
    }

    fn is_quiet(&self) -> bool {
        self.nudges >= QUIET_NUDGES
    }
}

/// What a shard is to do next.
pub(crate) enum Work {
    /// These messages, in order.
    Messages(Vec<(Origin, Message)>),
    /// Nothing, ever again.
    Closed,
}

/// The messages of one turn of the write loop. The vectors are used again.
#[derive(Default)]
pub(crate) struct Changes {
    pub(crate) messages: Vec<Message>,
    /// One for each message.
    pub(crate) origins: Vec<Origin>,
    to_fetch: Vec<(Origin, Arc<dyn Cargo>)>,
}

impl ShardHandle {
    /// A way into a shard that is not running yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// The same for a shard that shares its work on pages with other threads.
    pub fn sharing(work: PageWork) -> Self {
        Self { work, ..Self::default() }
    }

    /// Has the shard divide its thread by the clock. Otherwise it counts steps, as a simulation needs.
    #[must_use]
    pub fn with_clock(self) -> Self {
        Self { slicing: Slicing::Time, ..self }
    }

    /// Has the shard slow its coalescing down while other threads need the processors.
    #[must_use]
    pub fn with_scheduler(self, scheduler: Arc<dyn crate::Scheduler>) -> Self {
        Self { scheduler: Some(scheduler), ..self }
    }

    /// Does work on pages for all shards of the node. One for each thread must run while its shards open or run.
    pub async fn serve_page_work(&self) -> Infallible {
        self.work.serve(|jobs| self.count(|counters| counters.page_jobs_stolen += jobs)).await
    }

    #[inline]
    fn inbox(&self) -> MutexGuard<'_, Inbox> {
        // Nothing panics while holding it with the queues half changed.
        self.inbox.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What the shard has done so far.
    pub fn counters(&self) -> Counters {
        *self.counters.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn count(&self, change: impl FnOnce(&mut Counters)) {
        change(&mut self.counters.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Sends a message to the shard. After `close` it goes nowhere.
    pub fn send(&self, from: Origin, message: Message) {
        if matches!(message, Message::ReadPage(read) if read.read_point != Lsn::MAX)
            || matches!(message, Message::ReadRange(_))
        {
            return self.ask(from, std::iter::once(message));
        }
        let mut inbox = self.inbox();
        inbox.changes.push_back((from, message));
        let waiter = inbox.change_waiter.take();
        drop(inbox);
        waiter.into_iter().for_each(Waker::wake);
    }

    /// Sends page reads to the shard, which is woken once for all of them.
    pub fn ask(&self, from: Origin, reads: impl Iterator<Item = Message>) {
        let mut inbox = self.inbox();
        inbox.questions.extend(reads.map(|read| (from, read)));
        let waiter = inbox.question_waiter.take();
        drop(inbox);
        waiter.into_iter().for_each(Waker::wake);
    }

    /// Names the place where an origin's batches are fetched from.
    pub fn set_cargo(&self, from: Origin, cargo: Arc<dyn Cargo>) {
        let mut inbox = self.inbox();
        inbox.cargo.retain(|(origin, _)| *origin != from);
        inbox.cargo.push((from, cargo));
    }

    /// Who is connected.
    pub(crate) fn origins(&self) -> Vec<Origin> {
        self.inbox().cargo.iter().map(|(origin, _)| *origin).collect()
    }

    /// Forgets an origin that will send nothing more. What it sent before and was not fetched is dropped.
    pub fn forget(&self, from: Origin) {
        let mut inbox = self.inbox();
        inbox.cargo.retain(|(origin, _)| *origin != from);
        inbox.rung.retain(|origin| *origin != from);
        inbox.held_back.retain(|origin| *origin != from);
    }

    /// Tells the shard the time since its start, by a monotonic clock, and returns when to call again. This is the shard's
    /// only timer, in every layout and in the simulator. `company_time` is asked once a second, for `nudge`.
    pub fn tick(&self, now: Duration, company_time: impl FnOnce() -> Duration) -> Duration {
        // Rounding keeps a late tick from shifting the timers that it starts.
        let now_ms = now.as_millis() as u64 / CATCH_UP_TICK_MS * CATCH_UP_TICK_MS;
        let before_ms = self.ticks.now_ms.fetch_max(now_ms, Ordering::AcqRel);
        let deadline_ms = self.ticks.deadline_ms.load(Ordering::Acquire);
        if now_ms / NUDGE_MS > before_ms / NUDGE_MS {
            self.nudge(company_time());
        } else if deadline_ms <= now_ms {
            let mut inbox = self.inbox();
            inbox.is_turn_due = true;
            let waiter = inbox.change_waiter.take();
            drop(inbox);
            waiter.into_iter().for_each(Waker::wake);
        }
        // A deadline that has passed is replaced in the turn that begins now, so the next one is not known yet.
        Duration::from_millis(
            deadline_ms.clamp(now_ms + CATCH_UP_TICK_MS, (now_ms / NUDGE_MS + 1) * NUDGE_MS),
        )
    }

    /// The time of the last tick.
    #[inline]
    pub(crate) fn now_ms(&self) -> u64 {
        self.ticks.now_ms.load(Ordering::Acquire)
    }

    /// Asks for a turn of the write loop at this time. It comes with the next nudge at the latest.
    #[inline]
    pub(crate) fn set_deadline(&self, deadline_ms: Option<u64>) {
        self.ticks.deadline_ms.store(deadline_ms.unwrap_or(u64::MAX), Ordering::Release);
    }

    /// How often it was nudged.
    #[inline]
    pub(crate) fn nudges(&self) -> u64 {
        self.ticks.nudges.load(Ordering::Acquire)
    }

    /// Where the segments stood in the last round of gossip, or when they were opened.
    pub fn statuses(&self) -> Vec<Status> {
        self.published().statuses.clone()
    }

    /// The segments that are being given images in the place of records, as of the same round.
    pub fn taking(&self) -> Vec<(SegmentId, ImageProgress)> {
        self.published().taking.clone()
    }

    fn published(&self) -> MutexGuard<'_, Published> {
        self.statuses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn publish(&self, statuses: Vec<Status>, taking: Vec<(SegmentId, ImageProgress)>) {
        *self.published() = Published { statuses, taking };
    }

    /// Says that there is something to fetch. Ringing again before it is fetched changes nothing.
    pub fn ring(&self, from: Origin) {
        let mut inbox = self.inbox();
        if !inbox.rung.contains(&from) {
            inbox.rung.push(from);
        }
        let waiter = inbox.change_waiter.take();
        drop(inbox);
        waiter.into_iter().for_each(Waker::wake);
    }

    /// The highest of the writers' read floors: newer writers read no lower than older ones.
    pub(crate) fn read_floor(&self) -> Lsn {
        let cargo: Vec<Arc<dyn Cargo>> =
            self.inbox().cargo.iter().map(|(_, cargo)| Arc::clone(cargo)).collect();
        cargo.iter().map(|cargo| cargo.read_floor()).max().unwrap_or(Lsn::ZERO)
    }

    /// Asks every writer to say so when VDL and read floor have reached `lsn`.
    pub(crate) fn want_positions(&self, lsn: Lsn) {
        let cargo: Vec<Arc<dyn Cargo>> =
            self.inbox().cargo.iter().map(|(_, cargo)| Arc::clone(cargo)).collect();
        cargo.iter().for_each(|cargo| cargo.positions_wanted(lsn));
    }

    /// Lets the shard try again what it had no space for: the device may have some now. It learns from it as well whether
    /// there is time for what can wait. `tick` calls it every second, with the processor time that has been taken so far by
    /// whoever shares the process with the shard: an engine whose pages are all in memory neither writes nor reads
    /// here, and is not to be disturbed either.
    pub fn nudge(&self, company_time: Duration) {
        let counters = self.counters();
        let mut inbox = self.inbox();
        inbox.quiet.look(&counters, company_time);
        inbox.is_turn_due = true;
        self.ticks.is_quiet.store(inbox.quiet.is_quiet(), Ordering::Release);
        self.ticks.nudges.fetch_add(1, Ordering::AcqRel);
        let waiter = inbox.change_waiter.take();
        drop(inbox);
        waiter.into_iter().for_each(Waker::wake);
    }

    /// Whether hardly anything has been written, read or computed for a while.
    #[inline]
    pub(crate) fn is_quiet(&self) -> bool {
        self.ticks.is_quiet.load(Ordering::Acquire)
    }

    /// Whether more than a few records came between the last two nudges.
    pub(crate) fn is_written(&self) -> bool {
        self.inbox().quiet.is_written
    }

    /// Ends the shard once it has done what was asked before.
    pub fn close(&self) {
        let mut inbox = self.inbox();
        inbox.closed = true;
        let waiters = [inbox.change_waiter.take(), inbox.question_waiter.take()];
        drop(inbox);
        waiters.into_iter().flatten().for_each(Waker::wake);
    }

    /// Waits for what changes something and adds it to `changes`; false once the shard is closed. Of records, not more than
    /// about `max_bytes`: what is fetched carries the positions of now, and the less of it there is, the
    /// sooner come positions that say that it is durable. With zero, no records at all.
    pub(crate) fn poll_changes(
        &self,
        context: &Context<'_>,
        max_bytes: usize,
        changes: &mut Changes,
    ) -> Poll<bool> {
        let mut guard = self.inbox();
        let inbox = &mut *guard;
        if max_bytes > 0 && !inbox.held_back.is_empty() {
            inbox.rung.append(&mut inbox.held_back);
        }
        let is_tick = std::mem::take(&mut inbox.is_turn_due);
        if inbox.changes.is_empty() && inbox.rung.is_empty() && !is_tick {
            if inbox.closed {
                return Poll::Ready(false);
            }
            register_waker(&mut inbox.change_waiter, context.waker());
            return Poll::Pending;
        }
        inbox.change_waiter = None;
        while let Some((origin, message)) = inbox.changes.pop_front() {
            changes.origins.push(origin);
            changes.messages.push(message);
        }
        changes
            .to_fetch
            .extend(inbox.cargo.iter().filter(|(origin, _)| inbox.rung.contains(origin)).cloned());
        inbox.rung.clear();
        drop(guard);
        // Fetched without the lock: whoever fills it may be ringing at this moment.
        for (origin, cargo) in changes.to_fetch.drain(..) {
            if cargo.load(max_bytes, &mut changes.messages) {
                let mut inbox = self.inbox();
                let later = if max_bytes > 0 { &mut inbox.rung } else { &mut inbox.held_back };
                later.push(origin);
            }
            changes.origins.resize(changes.messages.len(), origin);
        }
        Poll::Ready(true)
    }

    /// Waits for questions.
    pub(crate) async fn questions(&self) -> Work {
        poll_fn(|context| {
            let mut inbox = self.inbox();
            if !inbox.questions.is_empty() {
                return Poll::Ready(Work::Messages(inbox.questions.drain(..).collect()));
            }
            if inbox.closed {
                return Poll::Ready(Work::Closed);
            }
            register_waker(&mut inbox.question_waiter, context.waker());
            Poll::Pending
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tick_wakes_the_write_loop_for_deadlines_and_nudges() {
        let handle = ShardHandle::new();
        // The deadline and the time; then whether a turn is due, the nudges so far and the next tick.
        for (deadline_ms, now_ms, expected) in [
            (Some(200), 230, (true, 0, 400)),
            (Some(800), 400, (false, 0, 800)),
            (None, 800, (false, 0, 1_000)),
            (None, 1_010, (true, 1, 2_000)),
            (Some(9_000), 5_500, (true, 2, 6_000)),
        ] {
            handle.set_deadline(deadline_ms);
            let next = handle.tick(Duration::from_millis(now_ms), Duration::default);
            let is_turn_due = std::mem::take(&mut handle.inbox().is_turn_due);
            assert_eq!((is_turn_due, handle.nudges(), next.as_millis()), expected, "at {now_ms} ms");
        }
    }

    #[test]
    fn there_is_time_when_nobody_writes_reads_or_computes() {
        let (mut quiet, mut counters, mut time) = (Quiet::default(), Counters::default(), Duration::ZERO);
        let mut look = |bytes: u64, pages: u64, company: Duration| {
            counters.writer_record_bytes += bytes;
            counters.pages_served += pages;
            time += company;
            quiet.look(&counters, time);
            quiet.is_quiet()
        };
        let hardly = Duration::from_millis(5);
        for (bytes, pages, company) in [(QUIET_BYTES, 0, hardly), (0, BUSY_PAGES, hardly), (0, 0, BUSY_TIME)]
        {
            (1..QUIET_NUDGES).for_each(|_| assert!(!look(100, 5, hardly)));
            assert!(look(100, 5, hardly));
            assert!(!look(bytes, pages, company), "somebody is busy");
            assert!(!look(0, 0, hardly), "he may go on");
            assert!(!look(bytes, pages, company));
        }
    }
}
