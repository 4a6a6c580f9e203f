//! The writer's side of the transport: one socket, with a connection to each shard of each node.
//!
//! A thread that has something to send builds and sends the datagrams itself. One background thread receives, runs
//! timers and connects, and another compresses large batches. The lock on the connections is taken before the volume's
//! lock, and is not held during a system call or while a batch is compressed.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use futures_util::task::AtomicWaker;
use parking_lot::{Condvar, Mutex, MutexGuard};
use redoubt_client::{DrainOptions, NodeMessageReceiver, Transport};
use redoubt_io::{SocketWatch, block_on_with_poll};
use redoubt_node::log::compression::BlockCompressor;
use redoubt_protocol::{GapFillSender, Message, NodeId, SendPacing};

use crate::addresses::{AddressDirectory, Resolver};
use crate::batch_compression::CompressionQueue;
use crate::dialler::NodeConnector;
use crate::endpoint::Endpoint;
use crate::error::QuicError;
use crate::link::{LinkEvent, StreamKind};
use crate::socket::{IncomingDatagrams, OutgoingDatagrams, Socket};
use crate::tls::Identity;

/// The maximum number of record bytes that the transport takes from the volume's outgoing queue at once, counting every
/// copy.
const MAX_DRAIN_BYTES: usize = 4 << 20;
/// The maximum number of bytes that a sending thread compresses itself. Compressing this much takes about as long as
/// waking the compression thread.
const INLINE_COMPRESSION_BYTES: usize = 32 << 10;
/// The maximum number of messages queued for one node while it is not connected.
const MAX_QUEUED_MESSAGES: usize = 16 * 1024;
/// How often the writer sends the volume durable LSN (VDL) and the read floor to the storage nodes if they have
/// changed, and checks whether it has been fenced.
const TICK_INTERVAL: Duration = Duration::from_millis(250);
/// The number of ticks after which requests that have made no progress are resent.
const TICKS_PER_RESEND: u32 = 4;
/// How often records are sent to the slower segments, those outside the write quorum that responds fastest. If a
/// segment of that quorum becomes slow or fails, a commit is delayed by at most this interval.
const SLOW_SEGMENT_SEND_INTERVAL: Duration = Duration::from_millis(10);
/// The minimum round-trip time at which several batches are kept in flight to a node. Nearer nodes get one batch at a
/// time.
const PIPELINING_MIN_RTT: Duration = Duration::from_micros(400);
/// The minimum average interval between record batches when several are kept in flight. It is about the duration of a
/// storage node's disk flush.
const MIN_BATCH_INTERVAL: Duration = Duration::from_micros(125);
/// The maximum number of batches sent to a node per round trip.
const MAX_BATCHES_IN_FLIGHT: usize = 16;

thread_local! {
    static OUTGOING_DATAGRAMS: RefCell<OutgoingDatagrams> = RefCell::default();
}

/// The writer's QUIC transport to the storage nodes.
pub struct QuicTransport {
    shared: Arc<TransportShared>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

struct TransportShared {
    socket: Socket,
    receiver: NodeMessageReceiver,
    connections: Mutex<Connections>,
    /// The condition variable that wakes the thread which compresses batches.
    compression_needed: Condvar,
    receive_thread_waker: AtomicWaker,
    /// The number of batches that a protection group may have in flight.
    max_batches_in_flight: AtomicUsize,
    is_receive_thread_notified: AtomicBool,
    is_stopped: AtomicBool,
}

struct Connections {
    endpoint: Endpoint,
    /// The nodes, each with the messages queued until it is connected.
    nodes: Vec<(NodeConnector, Vec<Message>)>,
    /// When records are next sent to the segments outside the fastest write quorum, or `None` if they have been sent
    /// everything.
    next_slow_segment_send_at: Option<Instant>,
    /// When the receive thread's timer wakes it, or `None` while it is awake.
    receive_thread_wake_at: Option<Instant>,
    outgoing_message_buffer: Vec<(NodeId, Message)>,
    /// Pending requests to collect outgoing messages from the volume client. They are put off while a batch of records
    /// is waiting to be compressed, so that the next batches grow meanwhile.
    deferred_message_drains: VecDeque<SendPacing>,
    compression_queue: CompressionQueue,
    /// The batch compressor, or `None` while a thread is using it.
    compressor: Option<BlockCompressor>,
}

impl QuicTransport {
    /// Starts the transport and begins connecting to the nodes.
    ///
    /// # Errors
    /// Fails if the TLS identity is unusable, or a socket or thread cannot be created.
    pub fn start(
        identity: &Identity,
        nodes: &[NodeId],
        addresses: Arc<dyn AddressDirectory>,
        receiver: &NodeMessageReceiver,
    ) -> Result<Arc<Self>, QuicError> {
        let socket = Socket::bind((addresses.local_address(), 0).into())?;
        nodes.iter().for_each(|node| receiver.on_disconnected(*node));
        let connections = Mutex::new(Connections {
            endpoint: Endpoint::new(identity, &socket, None)?,
            nodes: nodes.iter().map(|node| (NodeConnector::new(*node), Vec::new())).collect(),
            next_slow_segment_send_at: None,
            receive_thread_wake_at: None,
            outgoing_message_buffer: Vec::new(),
            deferred_message_drains: VecDeque::new(),
            compression_queue: CompressionQueue::default(),
            compressor: Some(BlockCompressor::default()),
        });
        let shared = Arc::new(TransportShared {
            socket,
            receiver: receiver.clone(),
            connections,
            compression_needed: Condvar::new(),
            receive_thread_waker: AtomicWaker::new(),
            max_batches_in_flight: 1.into(),
            is_receive_thread_notified: false.into(),
            is_stopped: false.into(),
        });
        let (own, resolver) = (Arc::clone(&shared), Resolver::start(addresses)?);
        let thread = thread::Builder::new().name("redoubt-quic".into()).spawn(move || {
            if let Err(error) = ReceiveLoop::run(&own, resolver) {
                own.receiver.fail(format!("the network failed: {error}"));
            }
            own.connections.lock().endpoint.close(&own.socket);
        })?;
        let own = Arc::clone(&shared);
        let transport = Self { shared, threads: Mutex::new(vec![thread]) };
        let packing =
            thread::Builder::new().name("redoubt-pack".into()).spawn(move || own.run_compression_loop())?;
        transport.threads.lock().push(packing);
        Ok(Arc::new(transport))
    }

    /// Whether there is a connection to a node at the moment.
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.shared
            .connections
            .lock()
            .nodes
            .iter()
            .any(|(dialler, _)| dialler.node == node && dialler.is_up())
    }

    /// Closes all connections. Queued messages are dropped.
    pub fn stop(&self) {
        self.shared.is_stopped.store(true, Ordering::Release);
        self.shared.receive_thread_waker.wake();
        // The packing thread checks the flag under this lock.
        drop(self.shared.connections.lock());
        self.shared.compression_needed.notify_one();
        let threads = std::mem::take(&mut *self.threads.lock());
        for thread in threads.into_iter().filter(|thread| thread.thread().id() != thread::current().id()) {
            // A panic was reported when it happened.
            let _ = thread.join();
        }
    }
}

impl Drop for QuicTransport {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Transport for QuicTransport {
    fn send(&self, node: NodeId, message: Message) {
        self.shared.transmit(0, |connections| connections.queue_message(node, message));
    }

    fn send_reads(&self, messages: Vec<(NodeId, Message)>) {
        self.send_all(messages);
    }

    fn send_all(&self, messages: Vec<(NodeId, Message)>) {
        self.shared.transmit(0, |connections| {
            messages.into_iter().for_each(|(node, message)| connections.queue_message(node, message))
        });
    }

    fn is_network(&self) -> bool {
        true
    }

    fn is_high_latency(&self) -> bool {
        self.shared.send_pacing() != SendPacing::FastestQuorum
    }

    fn notify_outgoing(&self) {
        self.shared.wake_receive_thread();
    }

    fn notify_outgoing_inline(&self) {
        self.shared.transmit(INLINE_COMPRESSION_BYTES, |connections| {
            connections.schedule_drain(self.shared.send_pacing())
        });
    }
}

impl TransportShared {
    fn send_pacing(&self) -> SendPacing {
        match self.max_batches_in_flight.load(Ordering::Relaxed) {
            1 => SendPacing::FastestQuorum,
            batches => SendPacing::Pipelined(batches),
        }
    }

    fn wake_receive_thread(&self) {
        self.is_receive_thread_notified.store(true, Ordering::Release);
        self.receive_thread_waker.wake();
    }

    /// Sends the messages that the `queue` closure adds. If sending sets a QUIC timer that expires before the receive
    /// thread's next wakeup, that thread is woken.
    fn transmit(&self, pack_bytes: usize, queue: impl FnOnce(&mut MutexGuard<'_, Connections>)) {
        OUTGOING_DATAGRAMS.with_borrow_mut(|outgoing| {
            let mut connections = self.connections.lock();
            queue(&mut connections);
            self.drain_and_compress_outgoing(&mut connections, pack_bytes);
            let latest = connections.receive_thread_wake_at.unwrap_or_else(Instant::now);
            let deadline = connections.transmit(&self.socket, outgoing, latest);
            let is_sooner =
                connections.receive_thread_wake_at.take_if(|wake_at| deadline < *wake_at).is_some();
            drop(connections);
            self.socket.send(outgoing);
            if is_sooner {
                self.receive_thread_waker.wake();
            }
        });
    }

    /// Takes the pending outgoing messages from the volume, and compresses up to `pack_bytes` bytes of their record
    /// batches on this thread. The compression thread compresses the remaining batches.
    fn drain_and_compress_outgoing(
        &self,
        connections: &mut MutexGuard<'_, Connections>,
        mut pack_bytes: usize,
    ) {
        while connections.compressor.is_some() {
            if let Some(batch) = connections.compression_queue.next_batch_to_compress() {
                let Some(left_bytes) = pack_bytes.checked_sub(batch.bytes().len()) else {
                    self.compression_needed.notify_one();
                    return;
                };
                pack_bytes = left_bytes;
                compress_next_batch(connections);
            } else if let Some(pace) = connections.deferred_message_drains.pop_front() {
                self.take_outgoing_batches(connections, pace);
            } else {
                return;
            }
        }
    }

    /// Takes outgoing record batches from the volume, for the connections that are not blocked by flow control.
    fn take_outgoing_batches(&self, connections: &mut Connections, pace: SendPacing) {
        let mut loaded = std::mem::take(&mut connections.outgoing_message_buffer);
        let Connections { nodes, endpoint, .. } = &*connections;
        let wanted = |node, pg| {
            let link = nodes
                .iter()
                .find(|(dialler, _)| dialler.node == node)
                .and_then(|(dialler, _)| dialler.link_for_group(pg));
            link.and_then(|link| endpoint.links.get(link))
                .is_some_and(|link| !link.is_blocked(StreamKind::StateChanges))
        };
        let load = DrainOptions { accepts_messages: &wanted, pacing: pace, max_bytes: MAX_DRAIN_BYTES };
        if self.receiver.drain_outgoing(load, &mut |node, message| loaded.push((node, message))) {
            connections.schedule_drain(pace);
        }
        if !loaded.is_empty() || connections.blocked_link_count() > 0 {
            connections
                .next_slow_segment_send_at
                .get_or_insert_with(|| Instant::now() + SLOW_SEGMENT_SEND_INTERVAL);
        }
        loaded.drain(..).for_each(|(node, message)| connections.queue_message(node, message));
        connections.write_queued_messages();
        connections.outgoing_message_buffer = loaded;
    }

    /// The main loop of the thread that compresses batches of log records. It sends each batch before it compresses the
    /// next.
    fn run_compression_loop(&self) {
        let is_stopped = || self.is_stopped.load(Ordering::Acquire);
        while !is_stopped() {
            self.transmit(0, compress_next_batch);
            self.compression_needed.wait_while(&mut self.connections.lock(), |connections| {
                !is_stopped()
                    && (connections.compressor.is_none()
                        || connections.compression_queue.next_batch_to_compress().is_none())
            });
        }
    }
}

/// Compresses the next batch of log records, unless another thread is doing so, and then queues the messages that were
/// waiting for it. The lock on the connections is released while compressing.
fn compress_next_batch(connections: &mut MutexGuard<'_, Connections>) {
    let Some(batch) = connections.compression_queue.next_batch_to_compress().cloned() else { return };
    let Some(mut packer) = connections.compressor.take() else { return };
    let blocks = MutexGuard::unlocked(connections, || packer.compress_batch(&batch));
    connections.compressor = Some(packer);
    connections.compression_queue.on_compressed(&batch, blocks);
    while let Some((node, message)) = connections.compression_queue.pop() {
        connections.queue_ready_message(node, message);
    }
    connections.write_queued_messages();
}

impl Connections {
    fn schedule_drain(&mut self, pace: SendPacing) {
        if !self.deferred_message_drains.contains(&pace) {
            self.deferred_message_drains.push_back(pace);
        }
    }

    /// Queues a message for a node. Page read requests skip ahead of record batches that are still being compressed.
    fn queue_message(&mut self, node: NodeId, message: Message) {
        if matches!(message, Message::ReadPage(_) | Message::ReadRange(_)) {
            self.queue_ready_message(node, message);
        } else if let Some(message) = self.compression_queue.push(node, message) {
            self.queue_ready_message(node, message);
        }
    }

    fn queue_ready_message(&mut self, node: NodeId, message: Message) {
        let Some((dialler, waiting)) = self.nodes.iter_mut().find(|(dialler, _)| dialler.node == node) else {
            // The node has joined the cluster since this transport started.
            return self.nodes.push((NodeConnector::new(node), vec![message]));
        };
        let link =
            dialler.link_for_group(message.address().pg).and_then(|link| self.endpoint.links.get_mut(link));
        match (link, &message) {
            (Some(link), Message::ReadPage(_)) => link.send(StreamKind::PageReads, &message),
            (Some(link), Message::ReadRange(_)) => link.send(StreamKind::RangeReads, &message),
            (Some(link), _) => link.send(StreamKind::StateChanges, &message),
            // Drop the request. It is retried, here or on another node, and by the time there is a connection nothing
            // would be waiting for the response.
            (None, Message::ReadPage(_) | Message::ReadRange(_) | Message::StatusRequest(_)) => {}
            (None, _) if waiting.len() < MAX_QUEUED_MESSAGES => waiting.push(message),
            // Drop the message, as an overloaded network would.
            (None, _) => {}
        }
    }

    fn write_queued_messages(&mut self) {
        self.endpoint
            .links
            .active_mut()
            .filter(|(_, link)| link.needs_transmit_poll)
            .for_each(|(_, link)| link.write_queued_messages());
    }

    /// Returns the number of batches to keep in flight so that sending continues throughout a round trip to a majority
    /// of the nodes. Loopback connections are ignored, because their round trip is only CPU time.
    fn batches_per_round_trip(&self) -> usize {
        let connections =
            self.endpoint.links.all().filter(|link| link.is_open()).map(|link| &link.connection);
        let remote = connections.filter(|connection| !connection.remote_address().ip().is_loopback());
        let paths = remote.map(|connection| connection.stats().path);
        let mut batches: Vec<usize> =
            paths.map(|path| batches_in_flight_for_rtt(path.min_rtt, path.rtt)).collect();
        batches.sort_unstable();
        batches.get(batches.len() / 2).copied().unwrap_or(1)
    }

    fn blocked_link_count(&self) -> usize {
        self.endpoint.links.active().filter(|(_, link)| link.is_blocked(StreamKind::StateChanges)).count()
    }

    /// Produces the datagrams that are ready to send. Returns the time of the next deadline, at most `latest`.
    fn transmit(&mut self, socket: &Socket, outgoing: &mut OutgoingDatagrams, latest: Instant) -> Instant {
        let timers = self
            .nodes
            .iter()
            .filter_map(|(dialler, _)| dialler.deadline())
            .chain(self.next_slow_segment_send_at);
        self.endpoint.transmit(socket, outgoing, timers.fold(latest, Instant::min))
    }

    /// Connects to nodes as needed, and notifies the volume of nodes that have connected or disconnected.
    fn maintain_connections(&mut self, receiver: &NodeMessageReceiver, resolver: &Resolver, now: Instant) {
        while let Some((link, _, news)) = self.endpoint.next_event() {
            let Some((dialler, waiting)) = self.nodes.iter_mut().find(|(dialler, _)| dialler.has_link(link))
            else {
                continue;
            };
            let node = dialler.node;
            match news {
                LinkEvent::Opened(_) if dialler.on_link_opened(&self.endpoint) => {
                    tracing::info!(node = node.get(), "connected to storage node");
                    if dialler.record_incarnation() && receiver.has_writer() {
                        tracing::warn!(target: "event::repair", "storage node {} has restarted", node.get());
                    }
                    std::mem::take(waiting)
                        .into_iter()
                        .for_each(|message| self.queue_ready_message(node, message));
                    receiver.on_connected(node);
                }
                LinkEvent::Closed(ended) if dialler.disconnect(&mut self.endpoint, now) => {
                    tracing::warn!(node = node.get(), %ended, "lost storage node");
                    receiver.on_disconnected(node);
                }
                LinkEvent::Opened(_) | LinkEvent::Closed(_) => {}
            }
        }
        self.nodes
            .iter_mut()
            .for_each(|(dialler, _)| dialler.poll_connect(&mut self.endpoint, resolver, now));
    }
}

/// Returns the number of batches to keep in flight on one network path. A higher minimum round-trip time means a longer
/// distance, and so more batches. If the smoothed round-trip time exceeds the minimum, the difference is queueing
/// delay, which calls for fewer batches.
fn batches_in_flight_for_rtt(min_rtt: Duration, smoothed_rtt: Duration) -> usize {
    if min_rtt < PIPELINING_MIN_RTT {
        return 1;
    }
    let idle_share = min_rtt.div_duration_f32(smoothed_rtt.max(min_rtt));
    ((min_rtt.div_duration_f32(MIN_BATCH_INTERVAL) * idle_share) as usize).clamp(2, MAX_BATCHES_IN_FLIGHT)
}

/// The state of the receive thread.
struct ReceiveLoop<'a> {
    shared: &'a TransportShared,
    resolver: Resolver,
    socket_watch: SocketWatch,
    incoming: IncomingDatagrams,
    outgoing: OutgoingDatagrams,
    messages: Vec<Message>,
    next_tick_at: Instant,
    tick_count: u32,
}

impl ReceiveLoop<'_> {
    fn run(shared: &TransportShared, resolver: Resolver) -> io::Result<()> {
        let mut listener = ReceiveLoop {
            shared,
            resolver,
            socket_watch: SocketWatch::new(&shared.socket.udp)?,
            incoming: IncomingDatagrams::default(),
            outgoing: OutgoingDatagrams::default(),
            messages: Vec::new(),
            next_tick_at: Instant::now(),
            tick_count: 0,
        };
        block_on_with_poll(poll_fn(|context| {
            // A notification that arrives while responses are processed is seen by `send`, and needs no further
            // iteration.
            shared.receive_thread_waker.take();
            listener.receive(context);
            shared.receive_thread_waker.register(context.waker());
            listener.send(context);
            if shared.is_stopped.load(Ordering::Acquire) { Poll::Ready(()) } else { Poll::Pending }
        }))
    }

    fn receive(&mut self, context: &mut Context<'_>) {
        if self.socket_watch.take_readable(context) {
            self.shared.socket.receive(&mut self.incoming);
        }
        let mut connections = self.shared.connections.lock();
        connections.receive_thread_wake_at = None;
        let (now, blocked) = (Instant::now(), connections.blocked_link_count());
        connections.endpoint.process_datagrams_and_timers(now, &mut self.incoming, &mut self.outgoing);
        connections.maintain_connections(&self.shared.receiver, &self.resolver, now);
        for (_, link) in connections.endpoint.links.active_mut() {
            StreamKind::ALL
                .into_iter()
                .for_each(|lane| link.receive(lane, usize::MAX, is_allowed_from_node, &mut self.messages));
        }
        connections.write_queued_messages();
        if connections.blocked_link_count() < blocked {
            self.shared.wake_receive_thread();
        }
        drop(connections);
        if !self.messages.is_empty() {
            self.shared.receiver.deliver(&mut self.messages);
        }
    }

    fn send(&mut self, context: &mut Context<'_>) {
        let now = Instant::now();
        let is_tick = now >= self.next_tick_at;
        if is_tick {
            (self.next_tick_at, self.tick_count) = (now + TICK_INTERVAL, self.tick_count.wrapping_add(1));
            self.shared.receiver.tick(self.tick_count.is_multiple_of(TICKS_PER_RESEND));
        }
        let mut connections = self.shared.connections.lock();
        if is_tick {
            self.shared.max_batches_in_flight.store(connections.batches_per_round_trip(), Ordering::Relaxed);
        }
        if connections.next_slow_segment_send_at.take_if(|trail_at| *trail_at <= now).is_some() {
            connections.schedule_drain(SendPacing::RemainingSegments);
        }
        if self.shared.is_receive_thread_notified.swap(false, Ordering::AcqRel) || is_tick {
            connections.schedule_drain(if is_tick { SendPacing::All } else { self.shared.send_pacing() });
        }
        self.shared.drain_and_compress_outgoing(&mut connections, INLINE_COMPRESSION_BYTES);
        let deadline = connections.transmit(&self.shared.socket, &mut self.outgoing, self.next_tick_at);
        connections.receive_thread_wake_at = Some(deadline);
        drop(connections);
        self.shared.socket.send(&mut self.outgoing);
        self.socket_watch.arm(context, deadline);
    }
}

/// Whether a node may send this message to a writer. Allowed are responses and, during recovery, messages that the
/// writer relays to another segment.
fn is_allowed_from_node(message: &Message) -> bool {
    match message {
        Message::ImageRequest(ask) => ask.source == GapFillSender::Recovery,
        Message::TransferredPages(images) => images.source == GapFillSender::Recovery,
        message => !message.is_to_segment(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_in_flight_grow_with_distance_and_shrink_with_queueing() {
        let check = |least_us, usual_us, expect| {
            assert_eq!(
                batches_in_flight_for_rtt(Duration::from_micros(least_us), Duration::from_micros(usual_us)),
                expect
            );
        };
        check(100, 5_000, 1);
        check(1_050, 1_050, 8);
        check(1_050, 2_100, 4);
        check(1_050, 50_000, 2);
        check(50_000, 55_000, 16);
    }
}
