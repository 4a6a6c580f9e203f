//! The writer's side of the replication streams to readers. One thread encodes newly durable records, once for all
//! readers, and holds back the read floor and vacuum so that the readers keep the data they need. None of this is on
//! the commit path.

use super::cache_warming;
use super::link::Request;
use super::state::InstanceState;
use super::stream::{self, ReaderToWriterMessage, WriterToReaderMessage};
use crate::error::Result;
use crate::instance::caches::{self, WriterCacheInfoSource};
use redoubt_client::{FollowerBackpressure, LogFollower, Volume};
use redoubt_page::Lsn;
use redoubt_protocol::{EvictionCause, ReaderRegistry, RetentionHorizons};
use redoubt_session::cluster::{Cluster as _, WaitCondition, WalSenderState, now_us};
use redoubt_session::settings::{Parameter, Settings};
use redoubt_txn::{ALL_DATABASES, HeldSnapshot, OpenSnapshots, TxnManager, Xid};
use std::collections::BTreeMap;
use std::io::{BufReader, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};

/// The minimum interval between frames (batches of log records sent to readers), unless a reader has requested one. It
/// exists because each frame wakes every reader.
const MIN_FRAME_INTERVAL: Duration = Duration::from_millis(4);
/// The maximum interval between frames (batches of log records sent to readers). Readers reply to each frame, which
/// shows that they are alive.
const MAX_FRAME_INTERVAL: Duration = Duration::from_millis(100);
/// How many bytes of recent log records the writer keeps in memory for sending to readers. Older records are read from
/// the storage nodes.
const BUFFERED_LOG_BYTES: usize = 64 << 20;
/// The most bytes of records that may wait in memory for a reader. With a small log, the limit is an eighth of
/// `redoubt.log_size`, because such a machine has little memory too.
const MAX_LAG_BYTES: u64 = 256 << 20;

/// An event for the thread that streams the log to readers. Each reader is identified by its run ID, a random ID of its
/// process.
pub(super) enum LogStreamerEvent {
    LogBecameDurable,
    ReaderConnected(u64, UnixStream),
    ReaderMessage(u64, ReaderToWriterMessage),
    StreamClosed(u64),
    ExpectedReaderGone(u64),
    BarrierLogged,
}

pub(super) type EventChannel = (mpsc::Sender<LogStreamerEvent>, mpsc::Receiver<LogStreamerEvent>);

struct DurableLsnWaker(mpsc::Sender<LogStreamerEvent>);

impl Wake for DurableLsnWaker {
    fn wake(self: Arc<Self>) {
        let _ended = self.0.send(LogStreamerEvent::LogBecameDurable);
    }
}

/// The log records that the writer streams to its readers. From its creation until streaming starts, it keeps the
/// storage nodes from discarding any log.
pub(super) struct LogSource {
    pub(super) volume: Volume,
    follower: LogFollower,
    /// The LSN at which the previous writers' log ends.
    pub(super) lsn_at_open: Lsn,
}

impl LogSource {
    pub(super) fn new(volume: &Volume) -> Self {
        let follower = volume.follow_log(BUFFERED_LOG_BYTES, || ());
        Self { volume: volume.clone(), lsn_at_open: follower.pin_read_floor(Lsn::ZERO), follower }
    }

    pub(super) fn read_encoded_records(&self, mut after: Lsn, upto: Lsn) -> Result<Vec<u8>> {
        let mut records = Vec::new();
        while after < upto {
            let stretch = self.follower.read_records(after, upto)?;
            let stretch =
                stretch.ok_or_else(|| format!("the records after LSN {after} are no longer kept"))?;
            if records.is_empty() {
                records = stretch.records;
            } else {
                records.extend(stretch.records);
            }
            after = stretch.last_lsn;
        }
        Ok(records)
    }
}

/// The replication stream to one reader. Frames (batches of log records) are queued until the reader has reported its
/// position.
struct ReaderStream {
    queue: mpsc::Sender<Arc<Vec<u8>>>,
    unsent_frames: Option<mpsc::Receiver<Arc<Vec<u8>>>>,
    socket: Option<Arc<UnixStream>>,
    /// The reader's pending requests to be sent all acknowledged commits. The key is the LSN that must be durable
    /// before the writer responds. The value is the sequence number of the latest request that waits for that LSN.
    pending_sync_requests: BTreeMap<Lsn, u64>,
    /// Whether the reader also followed the previous writer. If so, this writer has retained all the log and row
    /// versions that the reader may need.
    followed_previous_writer: bool,
}

impl ReaderStream {
    fn new(followed_previous_writer: bool) -> Self {
        let (queue, unsent) = mpsc::channel();
        Self {
            queue,
            unsent_frames: Some(unsent),
            socket: None,
            pending_sync_requests: BTreeMap::new(),
            followed_previous_writer,
        }
    }
}

impl Drop for ReaderStream {
    fn drop(&mut self) {
        let _closed_already = self.socket.as_ref().map(|socket| socket.shutdown(Shutdown::Both));
    }
}

struct LogStreamer {
    state: Arc<InstanceState>,
    log: Arc<LogSource>,
    txns: TxnManager,
    events: mpsc::Sender<LogStreamerEvent>,
    reader_registry: ReaderRegistry,
    /// Each reader's snapshots that are older than what `reader_registry` retains for it in all databases. Those of an
    /// evicted reader stay until its barrier record is logged.
    older_snapshots: BTreeMap<u64, Vec<HeldSnapshot>>,
    unlogged_barrier_count: usize,
    streams: BTreeMap<u64, ReaderStream>,
    /// The channel on which to request that [`write_barrier_records`] log a barrier record.
    barrier_requests: mpsc::Sender<()>,
    /// The read point, snapshot LSN and xmin as of the last batch of log records (frame) sent to the readers.
    last_frame_horizons: RetentionHorizons,
    last_sent_at: Instant,
}

/// Starts streaming the log to readers. Must be called before any transaction commits. `readers` are the run IDs of the
/// readers that followed the previous writer.
pub(super) fn start(
    state: &Arc<InstanceState>,
    log: LogSource,
    txns: &TxnManager,
    readers: &[u64],
    events: EventChannel,
    settings: &Settings,
) {
    txns.start_replica_journal();
    state.cache_warmer.ensure_lineage_id();
    let last_frame_horizons = RetentionHorizons {
        oldest_read_point: log.lsn_at_open,
        snapshot_lsn: log.lsn_at_open,
        xmin: txns.advance_settled_xid_watermark().get(),
    };
    let max_lag_bytes = (settings.int(Parameter::LogSize) as u64 * 1024 / 8).min(MAX_LAG_BYTES);
    let mut reader_registry = ReaderRegistry::new(
        last_frame_horizons,
        settings.int(Parameter::ReaderTimeout) as u64 * 1000,
        max_lag_bytes,
    );
    readers.iter().for_each(|reader| reader_registry.add_reader_of_previous_writer(*reader, state.now_ms()));
    let sender = WalSenderState { started_us: now_us(), ..WalSenderState::default() };
    state.update_status(|status| {
        status.wal_senders = readers.iter().map(|reader| (*reader, sender)).collect()
    });
    let (barrier_requests, requests) = mpsc::channel();
    let (logging, volume, manager, done) =
        (state.clone(), log.volume.clone(), txns.clone(), events.0.clone());
    state.spawn_essential_thread("redoubt-barriers", move || {
        write_barrier_records(&logging, &volume, &manager, requests, &done);
        Ok(())
    });
    let mut feed = LogStreamer {
        barrier_requests,
        state: state.clone(),
        log: Arc::new(log),
        txns: txns.clone(),
        events: events.0,
        reader_registry,
        older_snapshots: BTreeMap::new(),
        unlogged_barrier_count: 0,
        streams: readers.iter().map(|reader| (*reader, ReaderStream::new(true))).collect(),
        last_frame_horizons,
        last_sent_at: Instant::now(),
    };
    feed.update_vacuum_horizons();
    // If this thread fails, the log must stay retained, because the readers may continue with the next writer.
    std::mem::forget(feed.log.clone());
    state.spawn_essential_thread("redoubt-feed", move || feed.run(&events.1));
}

/// Writes a barrier record to the log for each message on `requests`. Barrier records let a disconnected reader detect
/// that vacuum may have removed row versions that its snapshots need.
///
/// This runs on its own thread, because logging blocks while the log is full. The streaming thread must not block,
/// since it raises the read floor, which lets the storage nodes free log space.
fn write_barrier_records(
    state: &InstanceState,
    volume: &Volume,
    txns: &TxnManager,
    requests: mpsc::Receiver<()>,
    done: &mpsc::Sender<LogStreamerEvent>,
) {
    while !state.wait(WaitCondition::Promoted, MAX_FRAME_INTERVAL) {}
    // Barriers are small, and must not be throttled behind bulk jobs.
    let _unthrottled = redoubt_client::DeferThrottleGuard::begin();
    for () in requests {
        let mut mtr = loop {
            match txns.space().pool().begin_mtr(1, 32) {
                _ if state.is_stopping.load(Ordering::SeqCst) => return,
                Ok(mtr) => break mtr,
                Err(_) => std::thread::park_timeout(MAX_FRAME_INTERVAL),
            }
        };
        txns.space().increment_commits_with_locks(&mut mtr);
        mtr.commit();
        volume.send_buffered_records();
        let _ended = done.send(LogStreamerEvent::BarrierLogged);
    }
}

impl LogStreamer {
    fn run(&mut self, events: &mpsc::Receiver<LogStreamerEvent>) -> Result<()> {
        let (bell, volume) =
            (Waker::from(Arc::new(DurableLsnWaker(self.events.clone()))), self.log.volume.clone());
        loop {
            let mut durable = Box::pin(
                volume.wait_durable_without_sending(self.last_frame_horizons.oldest_read_point.next()),
            );
            let has_news = durable.as_mut().poll(&mut Context::from_waker(&bell)).is_ready();
            let due = self.last_sent_at + if has_news { MIN_FRAME_INTERVAL } else { MAX_FRAME_INTERVAL };
            let first = events.recv_timeout(due.saturating_duration_since(Instant::now()));
            first.into_iter().chain(events.try_iter()).try_for_each(|event| self.handle_event(event))?;
            if let Some(error) = volume.terminal_error() {
                return Err(error.into());
            }
            let can_answer =
                |outlet: &ReaderStream| outlet.pending_sync_requests.range(..=volume.vdl()).next().is_some();
            if Instant::now() >= due || self.streams.values().any(can_answer) {
                self.send_frame()?;
            }
            self.update_vacuum_horizons();
        }
    }

    fn handle_event(&mut self, event: LogStreamerEvent) -> Result<()> {
        match event {
            LogStreamerEvent::LogBecameDurable => {}
            LogStreamerEvent::ReaderConnected(reader, socket) => self.on_connected(reader, Arc::new(socket)),
            LogStreamerEvent::ReaderMessage(
                reader,
                ReaderToWriterMessage::Hello { applied, catalog_version },
            ) if catalog_version < redoubt_catalog::CATALOG_VERSION => {
                tracing::warn!("a reader of an older release cannot follow this writer; upgrade it");
                // A reader that is serving clients restarts at once, from the installed binary. One that has just
                // restarted waits for its timeout.
                if applied.is_some() {
                    self.evict_reader(reader);
                }
            }
            LogStreamerEvent::ReaderMessage(reader, ReaderToWriterMessage::Hello { applied, .. }) => {
                self.on_hello(reader, applied.map(Lsn::new))?
            }
            LogStreamerEvent::ReaderMessage(
                reader,
                ReaderToWriterMessage::Report {
                    applied,
                    received,
                    receive_lag_us,
                    read_point,
                    snapshot,
                    xmin,
                    open_snapshots,
                    wants_pages,
                    wants_changes,
                },
            ) => {
                self.send_cache_lists(reader, wants_pages, wants_changes);
                let oldest = || OpenSnapshots::since(Lsn::new(snapshot), Xid::new(xmin));
                self.retain_for_reader(reader, Lsn::new(read_point), open_snapshots.unwrap_or_else(oldest));
                let report = |sender: &mut WalSenderState| {
                    *sender = WalSenderState {
                        started_us: sender.started_us,
                        applied_lsn: applied,
                        received_lsn: received.max(applied),
                        receive_lag_us,
                        xmin,
                        last_reply_us: now_us(),
                    }
                };
                self.state
                    .update_status(|status| status.wal_senders.get_mut(&reader).into_iter().for_each(report));
            }
            LogStreamerEvent::ReaderMessage(reader, ReaderToWriterMessage::Question(question)) => {
                let needed = self
                    .state
                    .server
                    .get()
                    .map_or(Lsn::ZERO, |(instance, _)| instance.last_asynchronous_commit_lsn());
                self.log.volume.send_up_to(needed);
                if let Some(outlet) = self.streams.get_mut(&reader) {
                    let last = outlet.pending_sync_requests.entry(needed).or_default();
                    *last = question.max(*last);
                }
            }
            LogStreamerEvent::StreamClosed(reader) => self.evict_reader(reader),
            LogStreamerEvent::ExpectedReaderGone(reader) => {
                if self.streams.get(&reader).is_some_and(|outlet| outlet.socket.is_none()) {
                    self.evict_reader(reader);
                }
            }
            LogStreamerEvent::BarrierLogged => {
                self.reader_registry.on_barrier_logged();
                self.unlogged_barrier_count -= 1;
            }
        }
        Ok(())
    }

    fn retain_for_reader(&mut self, reader: u64, oldest_read_point: Lsn, snapshots: OpenSnapshots) {
        let OpenSnapshots { floor, older } = snapshots;
        let horizons = RetentionHorizons {
            oldest_read_point,
            snapshot_lsn: Lsn::new(floor.lsn),
            xmin: floor.xmin.get(),
        };
        self.reader_registry.on_report(reader, horizons, self.state.now_ms());
        if self.reader_registry.contains(reader) {
            self.older_snapshots.insert(reader, older);
        }
    }

    /// Sends a reader the lists with which it warms its caches, if it has requested them.
    fn send_cache_lists(&self, reader: u64, wants_pages: bool, wants_changes: Option<u64>) {
        if wants_pages {
            let pool = self.txns.space().pool().clone();
            self.respond_in_background(reader, move || {
                stream::encode(&WriterToReaderMessage::Pages, caches::cached_page_list(&pool).as_bytes())
            });
        }
        if let Some(after) = wants_changes {
            let volume = self.log.volume.clone();
            self.respond_in_background(reader, move || {
                cache_warming::changed_pages_message(&volume, Lsn::new(after))
            });
        }
    }

    /// Builds and sends a message to a reader on a separate thread, so that log records keep streaming in the meantime.
    fn respond_in_background(&self, reader: u64, message: impl FnOnce() -> Vec<u8> + Send + 'static) {
        let Some(queue) = self.streams.get(&reader).map(|outlet| outlet.queue.clone()) else { return };
        let send = move || drop(queue.send(Arc::new(message())));
        let _the_reader_stays_cold = std::thread::Builder::new().name("redoubt-warming".into()).spawn(send);
    }

    /// Stops streaming to a reader and removes it from the cluster. The log retained for the reader is released at
    /// once, because reading an LSN that is no longer retained fails safely. Vacuum keeps the row versions that the
    /// reader needs until a barrier record has been logged to warn the reader.
    fn evict_reader(&mut self, reader: u64) {
        if self.streams.remove(&reader).is_some() {
            self.state.send_to_router(&Request::Evict { reader });
            self.reader_registry.remove(reader);
            self.state.update_status(|status| status.wal_senders.retain(|run, _| *run != reader));
        }
    }

    fn update_vacuum_horizons(&mut self) {
        while self.reader_registry.take_eviction_barrier_request() {
            let _stopping = self.barrier_requests.send(());
            self.unlogged_barrier_count += 1;
        }
        if self.unlogged_barrier_count == 0 {
            self.older_snapshots.retain(|reader, _| self.reader_registry.contains(*reader));
        }
        let horizons = self.reader_registry.vacuum_horizons();
        let mut snapshots = OpenSnapshots::since(horizons.snapshot_lsn, Xid::new(horizons.xmin));
        snapshots.older.extend(self.older_snapshots.values().flatten());
        self.txns.set_replica_snapshots(snapshots);
    }

    fn on_connected(&mut self, reader: u64, socket: Arc<UnixStream>) {
        if !self.reader_registry.contains(reader) {
            self.reader_registry.add_new_reader(reader, self.state.now_ms());
            self.streams.insert(reader, ReaderStream::new(false));
        }
        // A second connection means that the first was lost, possibly along with some frames.
        let Some(outlet) = self.streams.get_mut(&reader).filter(|outlet| outlet.socket.is_none()) else {
            return self.evict_reader(reader);
        };
        outlet.socket = Some(socket.clone());
        let events = self.events.clone();
        self.state.spawn_essential_thread("redoubt-reports", move || {
            let mut input = BufReader::new(&*socket);
            let said = std::iter::from_fn(|| {
                Some(LogStreamerEvent::ReaderMessage(reader, stream::read(&mut input).ok()?.0))
            });
            let _ended = said
                .chain([LogStreamerEvent::StreamClosed(reader)])
                .try_for_each(|event| events.send(event).ok());
            Ok(())
        });
    }

    /// Handles a reader's `Hello` message and starts streaming to it. A new reader starts at the current end of the
    /// stream, and any other reader at its applied LSN.
    fn on_hello(&mut self, reader: u64, applied: Option<Lsn>) -> Result<()> {
        self.send_frame()?;
        let Some(outlet) = self.streams.get_mut(&reader) else { return Ok(()) };
        if applied.is_some() && !outlet.followed_previous_writer {
            self.evict_reader(reader);
            return Ok(());
        }
        let (Some(queue), Some(socket)) = (outlet.unsent_frames.take(), outlet.socket.clone()) else {
            return Ok(());
        };
        let (log, vdl, lineage) =
            (self.log.clone(), self.last_frame_horizons.oldest_read_point, self.state.lineage_id());
        let (first, after) = match applied {
            Some(applied) => (WriterToReaderMessage::Bridge { vdl: log.lsn_at_open.get(), lineage }, applied),
            None => {
                queue.try_iter().for_each(drop);
                let sender = WalSenderState { started_us: now_us(), ..WalSenderState::default() };
                self.state.update_status(|status| status.wal_senders.extend([(reader, sender)]));
                let tails = log.volume.status().groups.iter().map(|group| group.tail_lsn.get()).collect();
                let outcomes =
                    self.txns.outcomes_for_new_replica(Xid::new(self.last_frame_horizons.xmin), vdl);
                (WriterToReaderMessage::Begin { vdl: vdl.get(), outcomes, tails, lineage }, vdl)
            }
        };
        self.state.spawn_essential_thread("redoubt-sender", move || {
            match log.read_encoded_records(after, log.lsn_at_open) {
                Ok(records) => {
                    let mut messages = [Arc::new(stream::encode(&first, &records))].into_iter().chain(queue);
                    let _reader_has_gone = messages.try_for_each(|message| (&*socket).write_all(&message));
                }
                Err(error) => tracing::warn!(%error, "a reader cannot resume from its current log position"),
            }
            let _closed_already = socket.shutdown(Shutdown::Both);
            Ok(())
        });
        Ok(())
    }

    /// Sends the readers a frame with all newly durable records. Then responds to the readers' sync requests that were
    /// waiting for those records.
    fn send_frame(&mut self) -> Result<()> {
        // A deposed writer may be unaware of some commits, so it must not respond.
        let may_answer = self.state.has_lease();
        let (settled, vdl, sent_us) =
            (self.txns.advance_settled_xid_watermark(), self.log.volume.vdl(), now_us());
        let records = self.log.read_encoded_records(self.last_frame_horizons.oldest_read_point, vdl)?;
        let outcomes = self.txns.take_unstreamed_outcomes(settled, vdl);
        let retained = self.txns.open_snapshots();
        let horizon = retained.oldest(ALL_DATABASES).lsn;
        let frame = WriterToReaderMessage::Frame {
            vdl: vdl.get(),
            outcomes,
            sent_us,
            horizon,
            retained: Some(retained),
        };
        let frame = Arc::new(stream::encode(&frame, &records));
        for outlet in self.streams.values_mut() {
            let answer = outlet
                .pending_sync_requests
                .extract_if(..=vdl, |_, _| may_answer)
                .map(|(_, question)| question)
                .max()
                .map(|question| stream::encode(&WriterToReaderMessage::Answer(question), &[]));
            let _reader_has_gone = [frame.clone()]
                .into_iter()
                .chain(answer.map(Arc::new))
                .try_for_each(|message| outlet.queue.send(message));
        }
        if self.last_sent_at.elapsed() > MAX_FRAME_INTERVAL * 5 {
            // This process was stalled, so the readers had no frames to reply to.
            self.reader_registry.reset_timeouts(self.state.now_ms());
        }
        (self.last_frame_horizons, self.last_sent_at) = (
            RetentionHorizons { oldest_read_point: vdl, snapshot_lsn: vdl, xmin: settled.get() },
            Instant::now(),
        );
        self.state.update_status(|status| status.sent_lsn = vdl.get());
        self.reader_registry.on_streamed(self.last_frame_horizons, records.len() as u64);
        self.log.follower.release_up_to(vdl);
        self.log.follower.pin_read_floor(self.reader_registry.horizons().oldest_read_point);
        self.reader_registry.set_held_log(self.log.follower.held_log());
        let pressure = self.reader_registry.pressure(self.state.now_ms());
        self.log
            .follower
            .set_backpressure(pressure.map(FollowerBackpressure::MeasuredLag), 5 * MAX_FRAME_INTERVAL);
        self.evict_lagging_readers();
        Ok(())
    }

    /// Evicts the readers that are silent, or that would otherwise stop the writer's commits.
    fn evict_lagging_readers(&mut self) {
        for (reader, cause) in self.reader_registry.readers_to_evict(self.state.now_ms()) {
            let reason = match cause {
                EvictionCause::Silent => "it does not respond",
                EvictionCause::HoldsLog => "it holds half of a storage node's log",
                EvictionCause::HoldsMemory => "too many records wait for it in memory",
            };
            self.restart_reader(reader, reason);
        }
        // Dropping a table frees no space until every reader has applied the drop.
        if self.log.follower.is_disk_full() {
            let held = self.streams.keys().filter(|reader| self.state.replay_hold_of(**reader).is_some());
            for reader in Vec::from_iter(held.copied()) {
                self.restart_reader(reader, "it keeps the storage nodes from freeing space on a full disk");
            }
        }
    }

    fn restart_reader(&mut self, reader: u64, reason: &str) {
        let hold = self.state.replay_hold_of(reader).map(|hold| format!(", because {}", hold.describe()));
        tracing::warn!(target: "event::restart", "disconnecting a reader: {reason}{}", hold.unwrap_or_default());
        self.evict_reader(reader);
    }
}
