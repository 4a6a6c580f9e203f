//! The writer's side of the transport: a connection to each shard of each node.
//!
//! A thread that has something to send builds and sends the datagrams itself. Background threads receive
//! (`transport/receiving.rs`), and others compress large batches. The one lock protects only the [`Queues`]. It is
//! not held during a call of the volume, or while records are encoded, compressed, encrypted or sent.

mod receiving;

use std::cell::RefCell;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use futures_util::task::AtomicWaker;
use parking_lot::{Condvar, Mutex, MutexGuard};
use redoubt_client::{DrainOptions, NodeMessageReceiver, Transport};
use redoubt_protocol::{Message, NodeId, SendPacing};

use crate::addresses::{AddressDirectory, Resolver};
use crate::endpoint::Endpoint;
use crate::error::QuicError;
use crate::frame_counts::FrameCounts;
use crate::node_connections::Route;
use crate::queues::Queues;
use crate::socket::{OutgoingDatagrams, Socket};
use crate::thread_counts::ThreadCounts;
use crate::tls::Identity;

/// The maximum number of record bytes that the transport takes from the volume's outgoing queue at once, counting every
/// copy.
const MAX_DRAIN_BYTES: usize = 4 << 20;
/// The maximum number of bytes that a sending thread compresses itself. Compressing this much takes about as long as
/// waking a packing thread.
const INLINE_COMPRESSION_BYTES: usize = 32 << 10;
/// How often a thread looks for something to send before it leaves the rest to the receive threads. Other threads queue
/// more while it works, and a session must get back to its client.
const SEND_ROUNDS: usize = 2;
/// Once a thread has built this many bytes of datagrams, it sends them before it turns to the next node. If another
/// thread's later packets overtook many of them, they would count as lost.
const MAX_UNSENT_BYTES: usize = 32 << 10;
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
    /// The socket of each receive thread.
    sockets: Vec<Socket>,
    receiver: NodeMessageReceiver,
    queues: Mutex<Queues>,
    /// Signalled when a sender has returned a node's connections. Only a transport that is stopping waits for that.
    connections_returned: Condvar,
    /// The condition variable that wakes a thread which compresses batches.
    compression_needed: Condvar,
    receive_thread_wakers: Vec<AtomicWaker>,
    /// The number of batches that a protection group may have in flight.
    max_batches_in_flight: AtomicUsize,
    is_receive_thread_notified: AtomicBool,
    is_stopped: AtomicBool,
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
        let cores = thread::available_parallelism().map_or(1, usize::from);
        Self::start_for_cores(identity, nodes, addresses, receiver, cores)
    }

    /// Like [`QuicTransport::start`], with the threads for a machine that has this many cores.
    ///
    /// # Errors
    /// Same as `start`.
    pub fn start_for_cores(
        identity: &Identity,
        nodes: &[NodeId],
        addresses: Arc<dyn AddressDirectory>,
        receiver: &NodeMessageReceiver,
        cores: usize,
    ) -> Result<Arc<Self>, QuicError> {
        let counts = ThreadCounts::for_cores(cores);
        let sockets = (0..counts.receiving).map(|_| Socket::bind((addresses.local_address(), 0).into()));
        let sockets = sockets.collect::<Result<Vec<_>, _>>()?;
        nodes.iter().for_each(|node| receiver.on_disconnected(*node));
        let queues = Mutex::new(Queues::new(Endpoint::new(identity, &sockets[0], None)?, nodes, counts));
        let shared = Arc::new(TransportShared {
            sockets,
            receiver: receiver.clone(),
            queues,
            connections_returned: Condvar::new(),
            compression_needed: Condvar::new(),
            receive_thread_wakers: (0..counts.receiving).map(|_| AtomicWaker::new()).collect(),
            max_batches_in_flight: 1.into(),
            is_receive_thread_notified: false.into(),
            is_stopped: false.into(),
        });
        let (transport, resolver) = (Self { shared, threads: Mutex::default() }, Resolver::start(addresses)?);
        for (thread, resolver) in std::iter::repeat_n(resolver, counts.receiving).enumerate() {
            transport.spawn("redoubt-quic", move |shared| shared.run_receive_thread(thread, resolver))?;
        }
        for _ in 0..counts.packing {
            transport.spawn("redoubt-pack", TransportShared::run_compression_loop)?;
        }
        Ok(Arc::new(transport))
    }

    fn spawn(&self, name: &str, run: impl FnOnce(&TransportShared) + Send + 'static) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        self.threads.lock().push(thread::Builder::new().name(name.into()).spawn(move || run(&shared))?);
        Ok(())
    }

    /// Whether there is a connection to a node at the moment.
    pub fn is_connected(&self, node: NodeId) -> bool {
        self.shared.queues.lock().routes.iter().any(|route| route.node == node && route.is_up)
    }

    /// The numbers of frames on all connections since the transport started.
    pub fn frame_counts(&self) -> FrameCounts {
        self.shared.sockets.iter().map(|socket| socket.frames.get()).sum()
    }

    /// Closes all connections. Queued messages are dropped.
    pub fn stop(&self) {
        self.shared.is_stopped.store(true, Ordering::Release);
        self.shared.receive_thread_wakers.iter().for_each(AtomicWaker::wake);
        // The packing threads check the flag under this lock.
        drop(self.shared.queues.lock());
        self.shared.compression_needed.notify_all();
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
        self.shared.transmit(0, |queues| queues.queue_message(node, message));
    }

    fn send_reads(&self, messages: Vec<(NodeId, Message)>) {
        self.send_all(messages);
    }

    fn send_all(&self, messages: Vec<(NodeId, Message)>) {
        self.shared.transmit(0, |queues| {
            messages.into_iter().for_each(|(node, message)| queues.queue_message(node, message))
        });
    }

    fn is_network(&self) -> bool {
        true
    }

    fn is_high_latency(&self) -> bool {
        self.shared.send_pacing() != SendPacing::FastestQuorum
    }

    fn notify_outgoing(&self) {
        self.shared.notify_receive_thread();
    }

    fn notify_outgoing_inline(&self) {
        self.shared
            .transmit(INLINE_COMPRESSION_BYTES, |queues| queues.schedule_drain(self.shared.send_pacing()));
    }
}

impl TransportShared {
    fn send_pacing(&self) -> SendPacing {
        match self.max_batches_in_flight.load(Ordering::Relaxed) {
            1 => SendPacing::FastestQuorum,
            batches => SendPacing::Pipelined(batches),
        }
    }

    /// Sends the messages that the `queue` closure adds, or leaves them to the thread that has borrowed their
    /// connections. Wakes a receive thread only if it is now needed before its timer expires.
    fn transmit(&self, pack_bytes: usize, queue: impl FnOnce(&mut MutexGuard<'_, Queues>)) {
        OUTGOING_DATAGRAMS.with_borrow_mut(|outgoing| {
            let mut queues = self.queues.lock();
            queue(&mut queues);
            self.send_queued(&mut queues, pack_bytes, outgoing);
            let needed = queues.take_threads_to_wake();
            drop(queues);
            outgoing.send(&self.sockets);
            needed.for_each(|thread| self.receive_thread_wakers[thread].wake());
        });
    }

    /// Fetches batches and builds datagrams, releasing the lock for each step. Compresses up to `pack_bytes` bytes of
    /// batches on this thread. The caller must send the datagrams, and call [`Queues::take_threads_to_wake`]
    /// before it unlocks.
    fn send_queued(
        &self,
        queues: &mut MutexGuard<'_, Queues>,
        mut pack_bytes: usize,
        outgoing: &mut OutgoingDatagrams,
    ) {
        for _ in 0..SEND_ROUNDS {
            self.drain_and_compress_outgoing(queues, &mut pack_bytes);
            for at in 0..queues.node_count() {
                let Some(mut connections) = queues.borrow_to_transmit(at) else { continue };
                let thread = queues.thread_of_node(at);
                outgoing.select_socket(thread);
                let deadline =
                    MutexGuard::unlocked(queues, || connections.transmit(&self.sockets[thread], outgoing));
                // They are returned before the datagrams leave, so that the receive thread has them for the response.
                queues.give_back(at, connections, Some(deadline), self.send_pacing());
                self.connections_returned.notify_all();
                if outgoing.len_bytes() >= MAX_UNSENT_BYTES {
                    MutexGuard::unlocked(queues, || outgoing.send(&self.sockets));
                }
            }
            if !queues.can_send() {
                return;
            }
            // Other threads may send later packets during the next round, and QUIC would count these as lost.
            MutexGuard::unlocked(queues, || outgoing.send(&self.sockets));
        }
    }

    /// Runs the drains that are scheduled now, and compresses up to `pack_bytes` bytes of their record batches on this
    /// thread. The packing threads compress the remaining batches.
    fn drain_and_compress_outgoing(&self, queues: &mut MutexGuard<'_, Queues>, pack_bytes: &mut usize) {
        let mut drains = 0..queues.drains.len();
        loop {
            if let Some(batch) = queues.next_batch_to_compress() {
                if let Some(left_bytes) = pack_bytes.checked_sub(batch.bytes().len()) {
                    *pack_bytes = left_bytes;
                    self.compress_next_batch(queues);
                    continue;
                }
                self.compression_needed.notify_one();
            }
            let may_drain = drains.next().is_some() && queues.can_drain();
            let Some(pace) = queues.drains.pop_front_if(|_| may_drain) else { return };
            self.take_outgoing_batches(queues, pace);
        }
    }

    /// Takes outgoing record batches from the volume, for the connections that are not blocked by flow control.
    fn take_outgoing_batches(&self, queues: &mut MutexGuard<'_, Queues>, pace: SendPacing) {
        let Some(mut fetched) = queues.fetch_buffer.take() else { return };
        let routes = Arc::clone(&queues.routes);
        let wanted = |node, pg| routes.iter().any(|route| route.node == node && route.accepts(pg));
        let load = DrainOptions { accepts_messages: &wanted, pacing: pace, max_bytes: MAX_DRAIN_BYTES };
        let drain = || self.receiver.drain_outgoing(load, &mut |node, message| fetched.push((node, message)));
        if MutexGuard::unlocked(queues, drain) {
            queues.schedule_drain(pace);
        }
        if !fetched.is_empty() || routes.iter().any(Route::has_blocked_shard) {
            queues
                .next_slow_segment_send_at
                .get_or_insert_with(|| Instant::now() + SLOW_SEGMENT_SEND_INTERVAL);
        }
        fetched.drain(..).for_each(|(node, message)| queues.queue_message(node, message));
        queues.fetch_buffer = Some(fetched);
    }

    /// Compresses the next batch of log records, if a compressor is idle, and then queues the messages that were waiting
    /// for it. The lock is released while compressing.
    fn compress_next_batch(&self, queues: &mut MutexGuard<'_, Queues>) {
        if queues.next_batch_to_compress().is_none() {
            return;
        }
        let (mut compressor, batch) = (queues.idle_compressors.pop())
            .zip(queues.compression_queue.start_next_batch())
            .expect("a compression can start");
        if queues.next_batch_to_compress().is_some() {
            self.compression_needed.notify_one();
        }
        let blocks = MutexGuard::unlocked(queues, || compressor.compress_batch(&batch));
        queues.idle_compressors.push(compressor);
        queues.compression_queue.on_compressed(&batch, blocks);
        while let Some((node, message)) = queues.compression_queue.pop() {
            queues.queue_ready_message(node, message);
        }
    }

    /// The main loop of a thread that compresses batches of log records. It sends each batch before it compresses the
    /// next.
    fn run_compression_loop(&self) {
        let is_stopped = || self.is_stopped.load(Ordering::Acquire);
        while !is_stopped() {
            self.transmit(0, |queues| self.compress_next_batch(queues));
            self.compression_needed.wait_while(&mut self.queues.lock(), |queues| {
                !is_stopped() && queues.next_batch_to_compress().is_none()
            });
        }
    }
}

/// Returns the number of batches to keep in flight so that sending continues throughout a round trip to a majority of
/// the nodes.
fn batches_per_round_trip(queues: &mut Queues) -> usize {
    let mut batches: Vec<usize> = queues
        .round_trip_times()
        .map(|(least, smoothed)| batches_in_flight_for_rtt(least, smoothed))
        .collect();
    batches.sort_unstable();
    batches.get(batches.len() / 2).copied().unwrap_or(1)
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
