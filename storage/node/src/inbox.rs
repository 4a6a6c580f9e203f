//! The interface through which other threads send messages to a shard.
//!
//! There are two queues, so that a read never waits for a flush: one for state-changing messages, in order, and one for
//! reads. A writer does not queue its batches at all. It notifies the shard, which pulls the accumulated records when
//! it is about to write, so a batch keeps growing until it is actually sent.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use redoubt_page::{Lsn, PgId};
use redoubt_protocol::{
    CATCH_UP_TICK_MS, Message, NodeId, PageTransferProgress, SegmentId, SenderId, Status,
};

use crate::page_work::PageJobPool;
use crate::signal::register_waker;
use crate::time_slice::TimeSliceUnit;

/// The interval of the shard's timer for periodic work.
const PERIODIC_TICK_MS: u64 = 1_000;
/// The interval between two periodic ticks counts as idle only if less than this many bytes of records arrive in it.
const IDLE_TICK_MAX_RECORD_BYTES: u64 = 64 << 10;
/// After this many consecutive idle periodic ticks, the shard is expected to stay idle for a while.
const TICKS_UNTIL_IDLE: u32 = 20;
/// The shard does not count as idle if at least this many pages are read between two periodic ticks.
const BUSY_THRESHOLD_PAGES_PER_TICK: u64 = 500;
/// The shard does not count as idle if the rest of the process uses this much CPU time in the second between two timer
/// ticks. Such CPU use means that the engine is busy, although it needs no pages from storage.
const IDLE_CPU_TIME_THRESHOLD: Duration = Duration::from_millis(100);

/// A source of the record batches that a writer has waiting. The shard pulls from it when it is ready to write them.
pub trait BatchSource: Send + Sync {
    /// Appends the writer's pending messages, with up to about `max_bytes` of records. A record counts once for each
    /// copy of it. If `max_bytes` is zero, appends only messages without records. Returns whether more is pending.
    /// Called on the shard's thread.
    fn fetch_batches(&self, max_bytes: usize, messages: &mut Vec<Message>) -> bool;

    /// Returns the lowest read point that the writer or its readers may still use.
    fn read_floor(&self) -> Lsn;

    /// Asks the writer to send its VDL and read floor once both have reached `lsn`, even if no more records follow. The
    /// shard cannot free space until it receives them. Called on the shard's thread.
    fn request_vdl_and_read_floor(&self, lsn: Lsn);
}

/// The transport for a shard's outgoing messages.
pub trait OutboundTransport {
    /// Delivers messages to one connection, in order, and leaves the vector empty. Called on the shard's thread; must
    /// not block.
    fn deliver(&self, to: SenderId, messages: &mut Vec<Message>);

    /// Whether nodes in other shards are reachable over a network. If not, the shard never gossips.
    fn has_remote_peers(&self) -> bool {
        false
    }

    /// Returns the connection on which to request missing records from a node in another shard, or `None` if there is
    /// currently no connection to it.
    fn peer_connection(&self, _node: NodeId, _pg: PgId) -> Option<SenderId> {
        None
    }

    /// Whether the receiver continues a page transfer whose pages are as of a later VDL. Release 0.6.0 starts over.
    fn resumes_transfers(&self, _to: SenderId) -> bool {
        true
    }

    /// Called before each poll of the shard, so that a transport on the same thread can deliver incoming messages.
    fn before_poll(&self, _context: &mut Context<'_>) {}

    /// Called after each poll of the shard. It lets a transport on the same thread send its messages, and arrange to
    /// wake the shard when more arrive.
    fn after_poll(&self, _context: &mut Context<'_>) {}
}

/// A handle through which other threads communicate with a shard. Clones share it.
#[derive(Clone, Default)]
pub struct ShardHandle {
    inbox: Arc<Mutex<Inbox>>,
    clock: Arc<ShardClock>,
    counters: Arc<Mutex<ShardCounters>>,
    statuses: Arc<Mutex<PublishedStatus>>,
    pub(crate) page_job_pool: PageJobPool,
    pub(crate) slice_measure: TimeSliceUnit,
    pub(crate) scheduler: Option<Arc<dyn crate::Scheduler>>,
}

/// The shard's clock. The write loop reads it in every iteration, without a lock.
#[derive(Default)]
struct ShardClock {
    periodic_ticks: AtomicU64,
    /// The time of the last tick.
    now_ms: AtomicU64,
    /// When the shard's write loop must next run the catch-up state machine, which fetches missing records from peers.
    catch_up_deadline_ms: AtomicU64,
    is_idle: AtomicBool,
}

/// The segment status that the shard publishes to other threads.
#[derive(Clone, Debug, Default)]
struct PublishedStatus {
    segment_statuses: Vec<Status>,
    incoming_transfers: Vec<(SegmentId, PageTransferProgress)>,
}

/// Statistics of a shard since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardCounters {
    /// The number of log writes, each with one flush.
    pub log_writes: u64,
    /// The number of pages sent to readers.
    pub pages_served: u64,
    /// The number of pages sent in their stored form (an image and log records), for the reader to assemble.
    pub pages_served_in_stored_form: u64,
    /// The number of read responses sent.
    pub reads_served: u64,
    /// Bytes in read responses, after row filters and before compression.
    pub bytes_served: u64,
    /// The number of log records applied to page images to serve reads, whether this node or the reader applied them.
    pub records_applied: u64,
    /// Index entries read to find the records requested by peers and by recovery.
    pub index_entries_read: u64,
    /// The number of page images written, counted once per page store.
    pub images_written: u64,
    /// Pages whose new image was a compressed one from the log, and so did not have to be built.
    pub images_from_log: u64,
    /// The number of deltas (log records stored with a page instead of a new image) written, counted once per page
    /// store.
    pub deltas_written: u64,
    /// The number of pages removed because their segment left its protection group or became log-only.
    pub pages_removed: u64,
    /// The number of log chunks in use, including the one being written.
    pub chunks_in_use: u64,
    /// The number of log chunks that do not count against the log's size, because they could not be freed in time.
    pub chunks_set_aside: u64,
    /// The number of log chunks freed for reuse.
    pub chunks_recycled: u64,
    /// The number of damaged log blocks and page images that were found.
    pub damage_found_count: u64,
    /// The number of damaged log blocks and page images that were replaced from a peer.
    pub damage_repaired: u64,
    /// The number of page stores that are currently unreadable and being rebuilt from other stores.
    pub unreadable_stores: u64,
    /// The number of pages that the page stores have lost track of, and that have not been fetched again yet.
    pub unknown_pages: u64,
    /// How many times a page could not be built from any node's copies of its image and records.
    pub damage_unrepairable: u64,
    /// The bytes of log records that writers sent.
    pub writer_record_bytes: u64,
    /// The bytes that compression saved in the log records that writers sent.
    pub compression_saved_bytes: u64,
    /// Bytes of records received from peers during catch-up.
    pub peer_record_bytes: u64,
    /// The number of page images received from peers instead of log records.
    pub peer_images_received: u64,
    /// The number of page images sent in page transfers, including those that were repeated or discarded.
    pub peer_images_sent: u64,
    /// The number of page images read by the scrub, the periodic corruption check.
    pub images_scrubbed: u64,
    /// The number of page processing jobs that this shard's thread ran for shards on other threads.
    pub page_jobs_stolen: u64,
}

impl std::iter::Sum for ShardCounters {
    fn sum<I: Iterator<Item = Self>>(shards: I) -> Self {
        shards.fold(Self::default(), |a, b| Self {
            log_writes: a.log_writes + b.log_writes,
            pages_served: a.pages_served + b.pages_served,
            pages_served_in_stored_form: a.pages_served_in_stored_form + b.pages_served_in_stored_form,
            reads_served: a.reads_served + b.reads_served,
            bytes_served: a.bytes_served + b.bytes_served,
            compression_saved_bytes: a.compression_saved_bytes + b.compression_saved_bytes,
            records_applied: a.records_applied + b.records_applied,
            index_entries_read: a.index_entries_read + b.index_entries_read,
            images_written: a.images_written + b.images_written,
            images_from_log: a.images_from_log + b.images_from_log,
            deltas_written: a.deltas_written + b.deltas_written,
            pages_removed: a.pages_removed + b.pages_removed,
            chunks_in_use: a.chunks_in_use + b.chunks_in_use,
            chunks_set_aside: a.chunks_set_aside + b.chunks_set_aside,
            chunks_recycled: a.chunks_recycled + b.chunks_recycled,
            damage_found_count: a.damage_found_count + b.damage_found_count,
            damage_repaired: a.damage_repaired + b.damage_repaired,
            unknown_pages: a.unknown_pages + b.unknown_pages,
            unreadable_stores: a.unreadable_stores + b.unreadable_stores,
            damage_unrepairable: a.damage_unrepairable + b.damage_unrepairable,
            writer_record_bytes: a.writer_record_bytes + b.writer_record_bytes,
            peer_record_bytes: a.peer_record_bytes + b.peer_record_bytes,
            peer_images_received: a.peer_images_received + b.peer_images_received,
            peer_images_sent: a.peer_images_sent + b.peer_images_sent,
            images_scrubbed: a.images_scrubbed + b.images_scrubbed,
            page_jobs_stolen: a.page_jobs_stolen + b.page_jobs_stolen,
        })
    }
}

#[derive(Default)]
struct Inbox {
    write_messages: VecDeque<(SenderId, Message)>,
    reads: VecDeque<(SenderId, Message)>,
    batch_sources: Vec<(SenderId, Arc<dyn BatchSource>)>,
    ready_senders: Vec<SenderId>,
    /// The sources of log records, such as a writer, that the shard did not fetch from because its log had no space.
    senders_awaiting_space: Vec<SenderId>,
    /// Whether the write loop must run, even if there are no messages.
    must_run_write_loop: bool,
    idle_detector: IdleDetector,
    is_closed: bool,
    write_loop_waker: Option<Waker>,
    read_loop_waker: Option<Waker>,
}

/// Detects when the shard is idle enough for deferrable work.
#[derive(Default)]
struct IdleDetector {
    /// Bytes of records received as of the last periodic tick.
    record_bytes_at_last_tick: u64,
    /// Pages served as of the last periodic tick.
    pages_served: u64,
    /// CPU time used by the rest of the process as of the last periodic tick.
    rest_of_process_cpu_time: Duration,
    /// The number of consecutive periodic ticks with almost no writes, reads or CPU use.
    idle_ticks: u32,
    /// Whether more than a few records arrived before the last periodic tick.
    has_recent_writes: bool,
}

impl IdleDetector {
    fn observe(&mut self, counters: &ShardCounters, other_cpu_time: Duration) {
        let record_bytes = counters.writer_record_bytes + counters.peer_record_bytes;
        self.has_recent_writes = record_bytes - self.record_bytes_at_last_tick >= IDLE_TICK_MAX_RECORD_BYTES;
        let is_quiet = !self.has_recent_writes
            && counters.pages_served - self.pages_served < BUSY_THRESHOLD_PAGES_PER_TICK
            && other_cpu_time.saturating_sub(self.rest_of_process_cpu_time) < IDLE_CPU_TIME_THRESHOLD;
        (self.record_bytes_at_last_tick, self.pages_served) = (record_bytes, counters.pages_served);
        self.rest_of_process_cpu_time = other_cpu_time;
        self.idle_ticks = if is_quiet { self.idle_ticks.saturating_add(1) } else { 0 };
    }

    fn is_idle(&self) -> bool {
        self.idle_ticks >= TICKS_UNTIL_IDLE
    }
}

/// The result of waiting for read requests.
pub(crate) enum ReadWaitResult {
    /// Messages to handle, in order.
    Messages(Vec<(SenderId, Message)>),
    /// The shard has been closed.
    Closed,
}

/// The messages for one iteration of the write loop. The vectors are reused.
#[derive(Default)]
pub(crate) struct WriteLoopMessages {
    pub(crate) messages: Vec<Message>,
    /// The sender of each message.
    pub(crate) senders: Vec<SenderId>,
    sources_to_fetch: Vec<(SenderId, Arc<dyn BatchSource>)>,
}

impl ShardHandle {
    /// Creates a handle for a shard that is not running yet.
    pub fn new() -> Self {
        Self::default()
    }

    /// Like `new`, for a shard that shares its page jobs (CPU work such as decompression) with other threads.
    pub fn with_shared_page_work(page_work: PageJobPool) -> Self {
        Self { page_job_pool: page_work, ..Self::default() }
    }

    /// Makes the shard measure the time slices of its tasks with the clock. By default it counts steps of work instead,
    /// as a deterministic simulation requires.
    #[must_use]
    pub fn with_clock_based_time_slices(self) -> Self {
        Self { slice_measure: TimeSliceUnit::Time, ..self }
    }

    /// Makes the shard slow down coalescing while other threads need the CPUs.
    #[must_use]
    pub fn with_scheduler(self, scheduler: Arc<dyn crate::Scheduler>) -> Self {
        Self { scheduler: Some(scheduler), ..self }
    }

    /// Runs CPU work on pages, such as decompression, for all shards of the node. Each thread must run one such future
    /// while its shards are opening or running.
    pub async fn run_page_job_worker(&self) -> ! {
        self.page_job_pool
            .run_jobs_forever(|jobs| self.update_counters(|counters| counters.page_jobs_stolen += jobs))
            .await
    }

    #[inline]
    fn inbox(&self) -> MutexGuard<'_, Inbox> {
        // Poisoning can be ignored: nothing panics while the queues are partly modified.
        self.inbox.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the shard's statistics.
    pub fn counters(&self) -> ShardCounters {
        *self.counters.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn update_counters(&self, change: impl FnOnce(&mut ShardCounters)) {
        change(&mut self.counters.lock().unwrap_or_else(PoisonError::into_inner));
    }

    /// Sends a message to the shard. After `close`, it is not processed.
    pub fn send(&self, from: SenderId, message: Message) {
        if matches!(message, Message::ReadPage(read) if read.read_point != Lsn::MAX)
            || matches!(message, Message::ReadRange(_))
        {
            return self.send_reads(from, std::iter::once(message));
        }
        self.send_changes(from, std::iter::once(message));
    }

    /// Sends messages other than page reads to the shard, which persists their effects together.
    pub fn send_changes(&self, from: SenderId, messages: impl Iterator<Item = Message>) {
        let mut inbox = self.inbox();
        inbox.write_messages.extend(messages.map(|message| (from, message)));
        let waiter = inbox.write_loop_waker.take();
        drop(inbox);
        waiter.into_iter().for_each(Waker::wake);
    }

    /// Sends page reads to the shard, which is woken once for all of them.
    pub fn send_reads(&self, from: SenderId, reads: impl Iterator<Item = Message>) {
        let mut inbox = self.inbox();
        inbox.reads.extend(reads.map(|read| (from, read)));
        let waiter = inbox.read_loop_waker.take();
        drop(inbox);
        waiter.into_iter().for_each(Waker::wake);
    }

    /// Registers the source from which the shard pulls the record batches of the writer on the connection `from`.
    pub fn set_batch_source(&self, from: SenderId, source: Arc<dyn BatchSource>) {
        let mut inbox = self.inbox();
        inbox.batch_sources.retain(|(origin, _)| *origin != from);
        inbox.batch_sources.push((from, source));
    }

    /// Returns the senders that have registered a source from which the shard pulls their batches of records.
    pub(crate) fn connected_senders(&self) -> Vec<SenderId> {
        self.inbox().batch_sources.iter().map(|(origin, _)| *origin).collect()
    }

    /// Removes a connection that will send nothing more to the shard. Its record batches that the shard has not fetched
    /// yet are dropped.
    pub fn remove_sender(&self, from: SenderId) {
        let mut inbox = self.inbox();
        inbox.batch_sources.retain(|(origin, _)| *origin != from);
        inbox.ready_senders.retain(|origin| *origin != from);
        inbox.senders_awaiting_space.retain(|origin| *origin != from);
    }

    /// Advances the shard's clock to `now`, the monotonic time since the shard started, and returns when to call again.
    /// This is the shard's only timer, in every deployment and in the simulator. `other_cpu_time` returns the CPU time
    /// used by the rest of the process, and is called once a second, for `periodic_tick`.
    pub fn tick(&self, now: Duration, other_cpu_time: impl FnOnce() -> Duration) -> Duration {
        // Rounding keeps a late tick from shifting the timers that it starts.
        let now_ms = now.as_millis() as u64 / CATCH_UP_TICK_MS * CATCH_UP_TICK_MS;
        let before_ms = self.clock.now_ms.fetch_max(now_ms, Ordering::AcqRel);
        let deadline_ms = self.clock.catch_up_deadline_ms.load(Ordering::Acquire);
        if now_ms / PERIODIC_TICK_MS > before_ms / PERIODIC_TICK_MS {
            self.periodic_tick(other_cpu_time());
        } else if deadline_ms <= now_ms {
            let mut inbox = self.inbox();
            inbox.must_run_write_loop = true;
            let waiter = inbox.write_loop_waker.take();
            drop(inbox);
            waiter.into_iter().for_each(Waker::wake);
        }
        // An expired deadline is replaced in the write loop iteration that starts now, so the next deadline is not
        // known yet.
        Duration::from_millis(
            deadline_ms.clamp(now_ms + CATCH_UP_TICK_MS, (now_ms / PERIODIC_TICK_MS + 1) * PERIODIC_TICK_MS),
        )
    }

    /// The time of the last tick.
    #[inline]
    pub(crate) fn now_ms(&self) -> u64 {
        self.clock.now_ms.load(Ordering::Acquire)
    }

    /// Requests that the shard's write loop run at `deadline_ms`. Regardless of the deadline, the loop also runs at the
    /// next periodic tick.
    #[inline]
    pub(crate) fn set_deadline(&self, deadline_ms: Option<u64>) {
        self.clock.catch_up_deadline_ms.store(deadline_ms.unwrap_or(u64::MAX), Ordering::Release);
    }

    /// Returns the number of periodic ticks so far.
    #[inline]
    pub(crate) fn periodic_ticks(&self) -> u64 {
        self.clock.periodic_ticks.load(Ordering::Acquire)
    }

    /// Returns the segments' statuses as of the last gossip round, or as of startup.
    pub fn statuses(&self) -> Vec<Status> {
        self.published_status().segment_statuses.clone()
    }

    /// Returns the segments that are receiving page images instead of records, as of the last gossip round.
    pub fn incoming_transfers(&self) -> Vec<(SegmentId, PageTransferProgress)> {
        self.published_status().incoming_transfers.clone()
    }

    fn published_status(&self) -> MutexGuard<'_, PublishedStatus> {
        self.statuses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn publish_status(
        &self,
        statuses: Vec<Status>,
        incoming_transfers: Vec<(SegmentId, PageTransferProgress)>,
    ) {
        *self.published_status() = PublishedStatus { segment_statuses: statuses, incoming_transfers };
    }

    /// Notifies the shard that a sender has batches of records ready for the shard to fetch. Repeated calls before the
    /// fetch have no further effect.
    pub fn notify_batches_ready(&self, from: SenderId) {
        let mut inbox = self.inbox();
        if !inbox.ready_senders.contains(&from) {
            inbox.ready_senders.push(from);
        }
        let waiter = inbox.write_loop_waker.take();
        drop(inbox);
        waiter.into_iter().for_each(Waker::wake);
    }

    /// Returns the highest read floor among the connected writers. Using the highest is safe, because a newer writer
    /// never reads below an older writer's read floor.
    pub(crate) fn read_floor(&self) -> Lsn {
        let cargo: Vec<Arc<dyn BatchSource>> =
            self.inbox().batch_sources.iter().map(|(_, cargo)| Arc::clone(cargo)).collect();
        cargo.iter().map(|cargo| cargo.read_floor()).max().unwrap_or(Lsn::ZERO)
    }

    /// Asks every writer to send its VDL and read floor once both have reached `lsn`.
    pub(crate) fn request_vdl_and_read_floor(&self, lsn: Lsn) {
        let cargo: Vec<Arc<dyn BatchSource>> =
            self.inbox().batch_sources.iter().map(|(_, cargo)| Arc::clone(cargo)).collect();
        cargo.iter().for_each(|cargo| cargo.request_vdl_and_read_floor(lsn));
    }

    /// Does the shard's once-a-second work; called by `tick`. Lets the shard retry work that failed for lack of space,
    /// and updates idle detection. `other_cpu_time` is the CPU time used so far by the rest of the process. It reveals
    /// an engine that is busy but sends no reads or writes, because its pages are all in memory. Background work must
    /// not slow such an engine down.
    pub fn periodic_tick(&self, other_cpu_time: Duration) {
        let counters = self.counters();
        let mut inbox = self.inbox();
        inbox.idle_detector.observe(&counters, other_cpu_time);
        inbox.must_run_write_loop = true;
        self.clock.is_idle.store(inbox.idle_detector.is_idle(), Ordering::Release);
        self.clock.periodic_ticks.fetch_add(1, Ordering::AcqRel);
        let waiter = inbox.write_loop_waker.take();
        drop(inbox);
        waiter.into_iter().for_each(Waker::wake);
    }

    /// Whether there have been almost no writes, reads or CPU use for a while.
    #[inline]
    pub(crate) fn is_idle(&self) -> bool {
        self.clock.is_idle.load(Ordering::Acquire)
    }

    /// Whether more than a few records arrived between the last two periodic ticks.
    pub(crate) fn has_recent_writes(&self) -> bool {
        self.inbox().idle_detector.has_recent_writes
    }

    /// Stops the shard once it has handled the messages already sent.
    pub fn close(&self) {
        let mut inbox = self.inbox();
        inbox.is_closed = true;
        let waiters = [inbox.write_loop_waker.take(), inbox.read_loop_waker.take()];
        drop(inbox);
        waiters.into_iter().flatten().for_each(Waker::wake);
    }

    /// Waits for messages that change the shard's state and adds them to `changes`. Returns false once the shard is
    /// closed. Fetches at most about `max_bytes` of records, and none if that is zero. Small batches help, because the
    /// shard learns that a batch is durable only from the VDL in a later one.
    pub(crate) fn poll_write_messages(
        &self,
        context: &Context<'_>,
        max_bytes: usize,
        changes: &mut WriteLoopMessages,
    ) -> Poll<bool> {
        let mut guard = self.inbox();
        let inbox = &mut *guard;
        if max_bytes > 0 && !inbox.senders_awaiting_space.is_empty() {
            inbox.ready_senders.append(&mut inbox.senders_awaiting_space);
        }
        let is_tick = std::mem::take(&mut inbox.must_run_write_loop);
        if inbox.write_messages.is_empty() && inbox.ready_senders.is_empty() && !is_tick {
            if inbox.is_closed {
                return Poll::Ready(false);
            }
            register_waker(&mut inbox.write_loop_waker, context.waker());
            return Poll::Pending;
        }
        inbox.write_loop_waker = None;
        while let Some((origin, message)) = inbox.write_messages.pop_front() {
            changes.senders.push(origin);
            changes.messages.push(message);
        }
        changes.sources_to_fetch.extend(
            inbox.batch_sources.iter().filter(|(origin, _)| inbox.ready_senders.contains(origin)).cloned(),
        );
        inbox.ready_senders.clear();
        drop(guard);
        // Fetch without holding the lock, because the writer may be notifying the shard at the same time.
        for (origin, cargo) in changes.sources_to_fetch.drain(..) {
            if cargo.fetch_batches(max_bytes, &mut changes.messages) {
                let mut inbox = self.inbox();
                let later =
                    if max_bytes > 0 { &mut inbox.ready_senders } else { &mut inbox.senders_awaiting_space };
                later.push(origin);
            }
            changes.senders.resize(changes.messages.len(), origin);
        }
        Poll::Ready(true)
    }

    /// Waits for read requests.
    pub(crate) async fn wait_for_read_requests(&self) -> ReadWaitResult {
        poll_fn(|context| {
            let mut inbox = self.inbox();
            if !inbox.reads.is_empty() {
                return Poll::Ready(ReadWaitResult::Messages(inbox.reads.drain(..).collect()));
            }
            if inbox.is_closed {
                return Poll::Ready(ReadWaitResult::Closed);
            }
            register_waker(&mut inbox.read_loop_waker, context.waker());
            Poll::Pending
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tick_wakes_the_write_loop_for_deadlines_and_periodic_ticks() {
        let handle = ShardHandle::new();
        // Each case has the deadline and the time, then the expected results: whether a poll is due, the periodic tick
        // count, and the next tick.
        for (deadline_ms, now_ms, expected) in [
            (Some(200), 230, (true, 0, 400)),
            (Some(800), 400, (false, 0, 800)),
            (None, 800, (false, 0, 1_000)),
            (None, 1_010, (true, 1, 2_000)),
            (Some(9_000), 5_500, (true, 2, 6_000)),
        ] {
            handle.set_deadline(deadline_ms);
            let next = handle.tick(Duration::from_millis(now_ms), Duration::default);
            let is_turn_due = std::mem::take(&mut handle.inbox().must_run_write_loop);
            assert_eq!((is_turn_due, handle.periodic_ticks(), next.as_millis()), expected, "at {now_ms} ms");
        }
    }

    #[test]
    fn the_shard_is_idle_without_writes_reads_or_cpu_use() {
        let (mut quiet, mut counters, mut time) =
            (IdleDetector::default(), ShardCounters::default(), Duration::ZERO);
        let mut look = |bytes: u64, pages: u64, company: Duration| {
            counters.writer_record_bytes += bytes;
            counters.pages_served += pages;
            time += company;
            quiet.observe(&counters, time);
            quiet.is_idle()
        };
        let hardly = Duration::from_millis(5);
        for (bytes, pages, company) in [
            (IDLE_TICK_MAX_RECORD_BYTES, 0, hardly),
            (0, BUSY_THRESHOLD_PAGES_PER_TICK, hardly),
            (0, 0, IDLE_CPU_TIME_THRESHOLD),
        ] {
            (1..TICKS_UNTIL_IDLE).for_each(|_| assert!(!look(100, 5, hardly)));
            assert!(look(100, 5, hardly));
            assert!(!look(bytes, pages, company), "somebody is busy");
            assert!(!look(0, 0, hardly), "he may go on");
            assert!(!look(bytes, pages, company));
        }
    }
}
