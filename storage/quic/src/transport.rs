//! The writer's side: one socket, and a connection to each shard of each node.
//!
//! Whoever has something to send makes the datagrams and sends them on its own thread. One thread receives, keeps the
//! timers and dials, and another packs long batches. The lock on the connections comes before the volume's, and is not held
//! during a system call or while a batch is packed.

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
use redoubt_client::{Load, Receiver, Transport};
use redoubt_io::{Watch, drive_by_poll};
use redoubt_node::log::packing::Packer;
use redoubt_protocol::{FillSource, Message, NodeId, Pace};

use crate::addresses::{Addresses, Resolver};
use crate::dialler::Dialler;
use crate::endpoint::Endpoint;
use crate::error::QuicError;
use crate::link::{Lane, News};
use crate::packing::Packing;
use crate::socket::{Incoming, Outgoing, Socket};
use crate::tls::Identity;

/// The most records fetched at once, every copy counted.
const LOAD_BYTES: usize = 4 << 20;
/// Whoever fetches records packs up to so many bytes of them, which takes about as long as waking the packing thread.
const INLINE_PACK_BYTES: usize = 32 << 10;
/// Messages that may wait for a connection to one node.
const MAX_WAITING: usize = 16 * 1024;
/// How often positions that moved are announced, and the fencing of this writer is looked for.
const TICK: Duration = Duration::from_millis(250);
/// Every so many ticks whatever made no progress is sent again.
const TICKS_PER_RESEND: u32 = 4;
/// How often segments outside the leading quorum get their records: also the most that a slow or dead leader adds to
/// a commit.
const TRAIL: Duration = Duration::from_millis(10);
/// Nodes whose round trip takes less get one batch at a time.
const DISTANT: Duration = Duration::from_micros(400);
/// Distant ones get at most one batch in this time on average, which is about a flush,
const BATCH_INTERVAL: Duration = Duration::from_micros(125);
/// and so many in a round trip.
const MAX_BATCHES: usize = 16;

thread_local! {
    static OUTGOING: RefCell<Outgoing> = RefCell::default();
}

/// See the module.
pub struct QuicTransport {
    shared: Arc<Shared>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

struct Shared {
    socket: Socket,
    receiver: Receiver,
    connections: Mutex<Connections>,
    /// Wakes the packing thread.
    packing_wanted: Condvar,
    thread: AtomicWaker,
    /// How many batches a group may have under way.
    batches: AtomicUsize,
    is_rung: AtomicBool,
    is_stopped: AtomicBool,
}

struct Connections {
    endpoint: Endpoint,
    /// Each with the messages that wait for it to be connected.
    nodes: Vec<(Dialler, Vec<Message>)>,
    /// When the trailing segments are next, unless they have been sent everything.
    trail_at: Option<Instant>,
    /// When the thread wakes by itself; nothing while it is awake.
    wake_at: Option<Instant>,
    loaded: Vec<(NodeId, Message)>,
    /// The fetches that are due. They wait while a batch has to be packed, so that the volume's batches fill meanwhile.
    due: VecDeque<Pace>,
    packing: Packing,
    /// Absent while a thread packs with it.
    packer: Option<Packer>,
}

impl QuicTransport {
    /// Begins to dial the nodes.
    ///
    /// # Errors
    /// When the identity does not serve, or there are no sockets or threads.
    pub fn start(
        identity: &Identity,
        nodes: &[NodeId],
        addresses: Arc<dyn Addresses>,
        receiver: &Receiver,
    ) -> Result<Arc<Self>, QuicError> {
        let socket = Socket::bind((addresses.source(), 0).into())?;
        nodes.iter().for_each(|node| receiver.disconnected(*node));
        let connections = Mutex::new(Connections {
            endpoint: Endpoint::new(identity, &socket, None)?,
            nodes: nodes.iter().map(|node| (Dialler::new(*node), Vec::new())).collect(),
            trail_at: None,
            wake_at: None,
            loaded: Vec::new(),
            due: VecDeque::new(),
            packing: Packing::default(),
            packer: Some(Packer::default()),
        });
        let shared = Arc::new(Shared {
            socket,
            receiver: receiver.clone(),
            connections,
            packing_wanted: Condvar::new(),
            thread: AtomicWaker::new(),
            batches: 1.into(),
            is_rung: false.into(),
            is_stopped: false.into(),
        });
        let (own, resolver) = (Arc::clone(&shared), Resolver::start(addresses)?);
        let thread = thread::Builder::new().name("redoubt-quic".into()).spawn(move || {
            if let Err(error) = Listener::run(&own, resolver) {
                own.receiver.fail(format!("the network failed: {error}"));
            }
            own.connections.lock().endpoint.close(&own.socket);
        })?;
        let own = Arc::clone(&shared);
        let transport = Self { shared, threads: Mutex::new(vec![thread]) };
        let packing = thread::Builder::new().name("redoubt-pack".into()).spawn(move || own.run_packing())?;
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

    /// Ends all connections. What waits to be sent is not sent.
    pub fn stop(&self) {
        self.shared.is_stopped.store(true, Ordering::Release);
        self.shared.thread.wake();
        // The packing thread looks at the flag under this lock.
        drop(self.shared.connections.lock());
        self.shared.packing_wanted.notify_one();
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
        self.shared.transmit(0, |connections| connections.queue(node, message));
    }

    fn send_reads(&self, messages: Vec<(NodeId, Message)>) {
        self.send_all(messages);
    }

    fn send_all(&self, messages: Vec<(NodeId, Message)>) {
        self.shared.transmit(0, |connections| {
            messages.into_iter().for_each(|(node, message)| connections.queue(node, message))
        });
    }

    fn is_network(&self) -> bool {
        true
    }

    fn reports_copies(&self, node: NodeId, pg: redoubt_page::PgId) -> bool {
        let connections = self.shared.connections.lock();
        let dialler = connections.nodes.iter().find(|(dialler, _)| dialler.node == node);
        let link = dialler.and_then(|(dialler, _)| connections.endpoint.links.get(dialler.link_for(pg)?));
        link.is_none_or(|link| link.reports_copies || !link.is_open())
    }

    fn is_distant(&self) -> bool {
        self.shared.pace() != Pace::Leading
    }

    fn ring(&self) {
        self.shared.ring();
    }

    fn ring_and_lend_thread(&self) {
        self.shared.transmit(INLINE_PACK_BYTES, |connections| connections.want_fetch(self.shared.pace()));
    }
}

impl Shared {
    fn pace(&self) -> Pace {
        match self.batches.load(Ordering::Relaxed) {
            1 => Pace::Leading,
            batches => Pace::Pipelined(batches),
        }
    }

    fn ring(&self) {
        self.is_rung.store(true, Ordering::Release);
        self.thread.wake();
    }

    /// Sends what `queue` adds, and wakes the thread if that has set a timer which it would sleep through.
    fn transmit(&self, pack_bytes: usize, queue: impl FnOnce(&mut MutexGuard<'_, Connections>)) {
        OUTGOING.with_borrow_mut(|outgoing| {
            let mut connections = self.connections.lock();
            queue(&mut connections);
            self.fetch_and_pack(&mut connections, pack_bytes);
            let latest = connections.wake_at.unwrap_or_else(Instant::now);
            let deadline = connections.transmit(&self.socket, outgoing, latest);
            let is_sooner = connections.wake_at.take_if(|wake_at| deadline < *wake_at).is_some();
            drop(connections);
            self.socket.send(outgoing);
            if is_sooner {
                self.thread.wake();
            }
        });
    }

    /// Does the fetches that are due, and packs up to `pack_bytes`. The thread that packs the rest goes on from there.
    fn fetch_and_pack(&self, connections: &mut MutexGuard<'_, Connections>, mut pack_bytes: usize) {
        while connections.packer.is_some() {
            if let Some(batch) = connections.packing.next_batch() {
                let Some(left_bytes) = pack_bytes.checked_sub(batch.bytes().len()) else {
                    self.packing_wanted.notify_one();
                    return;
                };
                pack_bytes = left_bytes;
                pack_next(connections);
            } else if let Some(pace) = connections.due.pop_front() {
                self.fetch(connections, pace);
            } else {
                return;
            }
        }
    }

    /// Fetches batches for the connections that have room.
    fn fetch(&self, connections: &mut Connections, pace: Pace) {
        let mut loaded = std::mem::take(&mut connections.loaded);
        let Connections { nodes, endpoint, .. } = &*connections;
        let wanted = |node, pg| {
            let link = nodes
                .iter()
                .find(|(dialler, _)| dialler.node == node)
                .and_then(|(dialler, _)| dialler.link_for(pg));
            link.and_then(|link| endpoint.links.get(link)).is_some_and(|link| !link.is_blocked(Lane::Changes))
        };
        let load = Load { wanted: &wanted, pace, max_bytes: LOAD_BYTES };
        if self.receiver.load(load, &mut |node, message| loaded.push((node, message))) {
            connections.want_fetch(pace);
        }
        if !loaded.is_empty() || connections.blocked_links() > 0 {
            connections.trail_at.get_or_insert_with(|| Instant::now() + TRAIL);
        }
        loaded.drain(..).for_each(|(node, message)| connections.queue(node, message));
        connections.write();
        connections.loaded = loaded;
    }

    /// The packing thread. It sends each batch before it packs the next.
    fn run_packing(&self) {
        let is_stopped = || self.is_stopped.load(Ordering::Acquire);
        while !is_stopped() {
            self.transmit(0, pack_next);
            self.packing_wanted.wait_while(&mut self.connections.lock(), |connections| {
                !is_stopped() && (connections.packer.is_none() || connections.packing.next_batch().is_none())
            });
        }
    }
}

/// Packs the batch that messages wait for, unless another thread does, and queues them. The lock is released meanwhile.
fn pack_next(connections: &mut MutexGuard<'_, Connections>) {
    let Some(batch) = connections.packing.next_batch().cloned() else { return };
    let Some(mut packer) = connections.packer.take() else { return };
    let blocks = MutexGuard::unlocked(connections, || packer.pack_batch(&batch));
    connections.packer = Some(packer);
    connections.packing.on_packed(&batch, blocks);
    while let Some((node, message)) = connections.packing.pop() {
        connections.queue_packed(node, message);
    }
    connections.write();
}

impl Connections {
    fn want_fetch(&mut self, pace: Pace) {
        if !self.due.contains(&pace) {
            self.due.push_back(pace);
        }
    }

    /// Reads overtake batches that are being packed.
    fn queue(&mut self, node: NodeId, message: Message) {
        if matches!(message, Message::ReadPage(_) | Message::ReadRange(_)) {
            self.queue_packed(node, message);
        } else if let Some(message) = self.packing.push(node, message) {
            self.queue_packed(node, message);
        }
    }

    fn queue_packed(&mut self, node: NodeId, message: Message) {
        let Some((dialler, waiting)) = self.nodes.iter_mut().find(|(dialler, _)| dialler.node == node) else {
            // It has joined the cluster since this transport started.
            return self.nodes.push((Dialler::new(node), vec![message]));
        };
        let link = dialler.link_for(message.address().pg).and_then(|link| self.endpoint.links.get_mut(link));
        match (link, &message) {
            (Some(link), Message::ReadPage(_)) => link.send(Lane::Reads, &message),
            // An older node would end the connection.
            (Some(link), Message::ReadRange(range))
                if range.form != redoubt_protocol::RangeForm::Pages && !link.reports_copies => {}
            (Some(link), Message::ReadRange(_)) => link.send(link.lane_for_ranges, &message),
            (Some(link), _) => link.send(Lane::Changes, &message),
            // Asked elsewhere, or again; by the time there is a connection nobody waits for the answer.
            (None, Message::ReadPage(_) | Message::ReadRange(_) | Message::AskStatus(_)) => {}
            (None, _) if waiting.len() < MAX_WAITING => waiting.push(message),
            // Lost, as it would be on a network that is overloaded.
            (None, _) => {}
        }
    }

    fn write(&mut self) {
        self.endpoint
            .links
            .active_mut()
            .filter(|(_, link)| link.is_touched)
            .for_each(|(_, link)| link.write());
    }

    /// How many batches fill the round trip to a majority of the nodes. Over loopback that time is only processors'.
    fn batches_per_round_trip(&self) -> usize {
        let connections =
            self.endpoint.links.all().filter(|link| link.is_open()).map(|link| &link.connection);
        let remote = connections.filter(|connection| !connection.remote_address().ip().is_loopback());
        let paths = remote.map(|connection| connection.stats().path);
        let mut batches: Vec<usize> = paths.map(|path| batches_for(path.min_rtt, path.rtt)).collect();
        batches.sort_unstable();
        batches.get(batches.len() / 2).copied().unwrap_or(1)
    }

    fn blocked_links(&self) -> usize {
        self.endpoint.links.active().filter(|(_, link)| link.is_blocked(Lane::Changes)).count()
    }

    /// Makes the datagrams that are due; returns when there will be more to do, if that is before `latest`.
    fn transmit(&mut self, socket: &Socket, outgoing: &mut Outgoing, latest: Instant) -> Instant {
        let timers = self.nodes.iter().filter_map(|(dialler, _)| dialler.deadline()).chain(self.trail_at);
        self.endpoint.transmit(socket, outgoing, timers.fold(latest, Instant::min))
    }

    /// Dials, and tells the volume which nodes came and went.
    fn keep_connected(&mut self, receiver: &Receiver, resolver: &Resolver, now: Instant) {
        while let Some((link, _, news)) = self.endpoint.next_news() {
            let Some((dialler, waiting)) = self.nodes.iter_mut().find(|(dialler, _)| dialler.owns(link))
            else {
                continue;
            };
            let node = dialler.node;
            match news {
                News::Opened(_) if dialler.on_opened(&self.endpoint) => {
                    tracing::info!(node = node.get(), "connected to storage node");
                    std::mem::take(waiting).into_iter().for_each(|message| self.queue_packed(node, message));
                    receiver.connected(node);
                }
                News::Closed(ended) if dialler.hang_up(&mut self.endpoint, now) => {
                    tracing::warn!(node = node.get(), %ended, "lost storage node");
                    receiver.disconnected(node);
                }
                News::Opened(_) | News::Closed(_) => {}
            }
        }
        self.nodes.iter_mut().for_each(|(dialler, _)| dialler.look(&mut self.endpoint, resolver, now));
    }
}

/// The least round trip is the distance. What the usual one takes longer is spent in queues, where fewer batches do better.
fn batches_for(least_trip: Duration, usual_trip: Duration) -> usize {
    if least_trip < DISTANT {
        return 1;
    }
    let idle_share = least_trip.div_duration_f32(usual_trip.max(least_trip));
    ((least_trip.div_duration_f32(BATCH_INTERVAL) * idle_share) as usize).clamp(2, MAX_BATCHES)
}

/// The thread that receives.
struct Listener<'a> {
    shared: &'a Shared,
    resolver: Resolver,
    watch: Watch,
    incoming: Incoming,
    outgoing: Outgoing,
    messages: Vec<Message>,
    tick_at: Instant,
    ticks: u32,
}

impl Listener<'_> {
    fn run(shared: &Shared, resolver: Resolver) -> io::Result<()> {
        let mut listener = Listener {
            shared,
            resolver,
            watch: Watch::new(&shared.socket.udp)?,
            incoming: Incoming::default(),
            outgoing: Outgoing::default(),
            messages: Vec::new(),
            tick_at: Instant::now(),
            ticks: 0,
        };
        drive_by_poll(poll_fn(|context| {
            // What rings while answers are taken in is seen by `send`, and needs no further turn.
            shared.thread.take();
            listener.receive(context);
            shared.thread.register(context.waker());
            listener.send(context);
            if shared.is_stopped.load(Ordering::Acquire) { Poll::Ready(()) } else { Poll::Pending }
        }))
    }

    fn receive(&mut self, context: &mut Context<'_>) {
        if self.watch.take_readable(context) {
            self.shared.socket.receive(&mut self.incoming);
        }
        let mut connections = self.shared.connections.lock();
        connections.wake_at = None;
        let (now, blocked) = (Instant::now(), connections.blocked_links());
        connections.endpoint.advance(now, &mut self.incoming, &mut self.outgoing);
        connections.keep_connected(&self.shared.receiver, &self.resolver, now);
        for (_, link) in connections.endpoint.links.active_mut() {
            Lane::ALL
                .into_iter()
                .for_each(|lane| link.receive(lane, usize::MAX, may_hear, &mut self.messages));
        }
        connections.write();
        if connections.blocked_links() < blocked {
            self.shared.ring();
        }
        drop(connections);
        if !self.messages.is_empty() {
            self.shared.receiver.deliver(&mut self.messages);
        }
    }

    fn send(&mut self, context: &mut Context<'_>) {
        let now = Instant::now();
        let is_tick = now >= self.tick_at;
        if is_tick {
            (self.tick_at, self.ticks) = (now + TICK, self.ticks.wrapping_add(1));
            self.shared.receiver.tick(self.ticks.is_multiple_of(TICKS_PER_RESEND));
        }
        let mut connections = self.shared.connections.lock();
        if is_tick {
            self.shared.batches.store(connections.batches_per_round_trip(), Ordering::Relaxed);
        }
        if connections.trail_at.take_if(|trail_at| *trail_at <= now).is_some() {
            connections.want_fetch(Pace::Trailing);
        }
        if self.shared.is_rung.swap(false, Ordering::AcqRel) || is_tick {
            connections.want_fetch(if is_tick { Pace::All } else { self.shared.pace() });
        }
        self.shared.fetch_and_pack(&mut connections, INLINE_PACK_BYTES);
        let deadline = connections.transmit(&self.shared.socket, &mut self.outgoing, self.tick_at);
        connections.wake_at = Some(deadline);
        drop(connections);
        self.shared.socket.send(&mut self.outgoing);
        self.watch.arm(context, deadline);
    }
}

/// What a node may say to a writer: answers, and to a recovery what it is to pass on to another segment.
fn may_hear(message: &Message) -> bool {
    match message {
        Message::AskImages(ask) => ask.source == FillSource::Recovery,
        Message::Images(images) => images.source == FillSource::Recovery,
        message => !message.is_to_segment(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distance_adds_batches_and_queues_take_them_away() {
        let check = |least_us, usual_us, expect| {
            assert_eq!(batches_for(Duration::from_micros(least_us), Duration::from_micros(usual_us)), expect);
        };
        check(100, 5_000, 1);
        check(1_050, 1_050, 8);
        check(1_050, 2_100, 4);
        check(1_050, 50_000, 2);
        check(50_000, 55_000, 16);
    }
}
