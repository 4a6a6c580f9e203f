//! The work that waits in the writer's transport. This is all that the transport's one lock protects.
//!
//! A thread *borrows* a node's connections together with the work that is queued for them, does that work without the
//! lock, and returns them. A thread that finds them borrowed leaves its work in the queue and goes on. The borrower
//! sees that work when it returns them.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use redoubt_node::log::compression::BlockCompressor;
use redoubt_protocol::{Message, NodeId, RecordBatch, SendPacing};

use crate::batch_compression::{CompressionQueue, record_bytes};
use crate::endpoint::Endpoint;
use crate::node_connections::{NodeConnections, Route};
use crate::socket::Datagram;
use crate::thread_counts::ThreadCounts;

/// No batches are fetched from the volume while this many bytes of records are queued for one node. Flow control only
/// holds back what has reached the node's connections.
const MAX_QUEUED_RECORD_BYTES: usize = 1 << 20;
/// The maximum number of received bytes that wait for one node's connections. Further datagrams count as lost.
const MAX_QUEUED_DATAGRAM_BYTES: usize = 8 << 20;
/// The receive thread that also does the work which belongs to no node: the volume's ticks, and drains that no other
/// thread does.
pub(crate) const MAIN_RECEIVE_THREAD: usize = 0;

pub(crate) struct Queues {
    /// An endpoint without connections, whose configuration each node's endpoint gets.
    template: Endpoint,
    nodes: Vec<NodeQueue>,
    /// The route of each node, in the order of `nodes`. A clone is a snapshot that can be read without the lock.
    pub(crate) routes: Arc<Vec<Route>>,
    /// When records are next sent to the segments outside the fastest write quorum, or `None` if they have been sent
    /// everything.
    pub(crate) next_slow_segment_send_at: Option<Instant>,
    /// When each receive thread's timer wakes it, or `None` while it is awake.
    pub(crate) receive_thread_wake_times: Vec<Option<Instant>>,
    /// Pending requests to collect outgoing messages from the volume client. They are put off while every compressor
    /// has a batch of records, so that the next batches grow meanwhile.
    pub(crate) drains: VecDeque<SendPacing>,
    /// The buffer that a thread borrows in order to fetch and encode batches, or `None` while one has it. There is only
    /// one, which keeps the batches in order.
    pub(crate) fetch_buffer: Option<Vec<(NodeId, Message)>>,
    pub(crate) compression_queue: CompressionQueue,
    /// The compressors that no thread has borrowed. There is one for each packing thread.
    pub(crate) idle_compressors: Vec<BlockCompressor>,
    compressor_count: usize,
}

struct NodeQueue {
    /// The node's connections, or `None` while a thread has borrowed them.
    connections: Option<Box<NodeConnections>>,
    messages: Vec<Message>,
    record_bytes: usize,
    datagrams: Vec<Datagram>,
    datagram_bytes: usize,
    /// Whether the connections have received since they last transmitted.
    must_transmit: bool,
    /// When the connections' earliest timer expires.
    deadline: Instant,
    /// The round-trip times of the connections, as of the last time that they were asked for.
    round_trip_times: Vec<(Duration, Duration)>,
}

impl NodeQueue {
    /// Datagrams go first, or a stream of senders could keep the connections from the receive thread.
    fn can_transmit(&self) -> bool {
        (self.must_transmit || !self.messages.is_empty())
            && self.datagrams.is_empty()
            && self.connections.is_some()
    }
}

impl Queues {
    pub(crate) fn new(template: Endpoint, nodes: &[NodeId], threads: ThreadCounts) -> Self {
        let mut queues = Self {
            template,
            nodes: Vec::new(),
            routes: Arc::default(),
            next_slow_segment_send_at: None,
            receive_thread_wake_times: vec![None; threads.receiving],
            drains: VecDeque::new(),
            fetch_buffer: Some(Vec::new()),
            compression_queue: CompressionQueue::default(),
            idle_compressors: (0..threads.packing).map(|_| BlockCompressor::default()).collect(),
            compressor_count: threads.packing,
        };
        nodes.iter().for_each(|node| queues.add_node(*node, Vec::new()));
        queues
    }

    fn add_node(&mut self, node: NodeId, waiting_messages: Vec<Message>) {
        let mut connections = Box::new(NodeConnections::new(node, self.template.new_client()));
        connections.waiting_messages = waiting_messages;
        Arc::make_mut(&mut self.routes).push(connections.route());
        self.nodes.push(NodeQueue {
            connections: Some(connections),
            messages: Vec::new(),
            record_bytes: 0,
            datagrams: Vec::new(),
            datagram_bytes: 0,
            must_transmit: false,
            deadline: Instant::now(),
            round_trip_times: Vec::new(),
        });
    }

    /// The number of nodes. A node keeps its index for ever.
    pub(crate) fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// The index of the receive thread, and of the socket, that the node with the index `at` belongs to.
    pub(crate) fn thread_of_node(&self, at: usize) -> usize {
        at % self.receive_thread_wake_times.len()
    }

    /// The indexes of a receive thread's nodes.
    pub(crate) fn nodes_of_thread(&self, thread: usize) -> impl Iterator<Item = usize> + use<> {
        (thread..self.nodes.len()).step_by(self.receive_thread_wake_times.len())
    }

    pub(crate) fn schedule_drain(&mut self, pace: SendPacing) {
        if !self.drains.contains(&pace) {
            self.drains.push_back(pace);
        }
    }

    /// Whether a drain is scheduled and can start now.
    pub(crate) fn can_drain(&self) -> bool {
        !self.drains.is_empty()
            && self.fetch_buffer.is_some()
            && self.compression_queue.has_room(self.compressor_count)
            && self.nodes.iter().all(|node| node.record_bytes < MAX_QUEUED_RECORD_BYTES)
    }

    /// The batch whose compression can start now, if any.
    pub(crate) fn next_batch_to_compress(&self) -> Option<&RecordBatch> {
        self.compression_queue.next_batch().filter(|_| !self.idle_compressors.is_empty())
    }

    /// Queues a message for a node. Page read requests skip ahead of record batches that are still being compressed.
    pub(crate) fn queue_message(&mut self, node: NodeId, message: Message) {
        if matches!(message, Message::ReadPage(_) | Message::ReadRange(_)) {
            self.queue_ready_message(node, message);
        } else if let Some(message) = self.compression_queue.push(node, message) {
            self.queue_ready_message(node, message);
        }
    }

    pub(crate) fn queue_ready_message(&mut self, node: NodeId, message: Message) {
        let Some(at) = self.routes.iter().position(|route| route.node == node) else {
            // The node has joined the cluster since this transport started.
            return self.add_node(node, vec![message]);
        };
        self.nodes[at].record_bytes += record_bytes(&message);
        self.nodes[at].messages.push(message);
    }

    /// Queues a datagram for the thread's node that has its source address. If a node listens where another one used
    /// to, both get it, and the other one does not know its connection ID.
    pub(crate) fn queue_datagram(&mut self, thread: usize, datagram: Datagram) {
        let (source, bytes) = (datagram.0.addr, datagram.1.len());
        let mut nodes = (self.routes.iter().zip(&mut self.nodes))
            .skip(thread)
            .step_by(self.receive_thread_wake_times.len())
            .filter(|(route, node)| {
                route.has_address(source) && node.datagram_bytes < MAX_QUEUED_DATAGRAM_BYTES
            })
            .map(|(_, node)| node);
        let push = |node: &mut NodeQueue, datagram| {
            node.datagram_bytes += bytes;
            node.datagrams.push(datagram);
        };
        let Some(first) = nodes.next() else { return };
        nodes.for_each(|node| push(node, datagram.clone()));
        push(first, datagram);
    }

    /// Lends a node's connections with their outbox filled, if they have something to send and are available.
    pub(crate) fn borrow_to_transmit(&mut self, at: usize) -> Option<Box<NodeConnections>> {
        let node = Some(&mut self.nodes[at]).filter(|node| node.can_transmit())?;
        let mut connections = node.connections.take()?;
        std::mem::swap(&mut connections.outbox, &mut node.messages);
        (node.record_bytes, node.must_transmit) = (0, false);
        Some(connections)
    }

    /// Lends a node's connections with their inbox filled, if they are available and have datagrams or a timer that
    /// expires by `due_at`. If that is `None`, no reason is needed.
    pub(crate) fn borrow_to_receive(
        &mut self,
        at: usize,
        due_at: Option<Instant>,
    ) -> Option<Box<NodeConnections>> {
        let node = &mut self.nodes[at];
        let is_due = !node.datagrams.is_empty() || due_at.is_none_or(|now| node.deadline <= now);
        let mut connections = node.connections.take_if(|_| is_due)?;
        std::mem::swap(&mut connections.inbox, &mut node.datagrams);
        (node.datagram_bytes, node.must_transmit) = (0, true);
        Some(connections)
    }

    /// Takes back a node's connections, with their new deadline if they have transmitted. A change of their route
    /// schedules a drain at the pace `pace`, because an earlier one may have skipped the node.
    pub(crate) fn give_back(
        &mut self,
        at: usize,
        connections: Box<NodeConnections>,
        deadline: Option<Instant>,
        pace: SendPacing,
    ) {
        if !connections.has_route(&self.routes[at]) {
            Arc::make_mut(&mut self.routes)[at] = connections.route();
            self.schedule_drain(pace);
        }
        let node = &mut self.nodes[at];
        node.deadline = deadline.unwrap_or(node.deadline);
        node.connections = Some(connections);
    }

    /// The minimum and the smoothed round-trip time of each remote connection. Those of borrowed connections are from
    /// an earlier call.
    pub(crate) fn round_trip_times(&mut self) -> impl Iterator<Item = (Duration, Duration)> {
        self.nodes.iter_mut().flat_map(|node| {
            if let Some(connections) = &node.connections {
                node.round_trip_times = connections.round_trip_times().collect();
            }
            node.round_trip_times.iter().copied()
        })
    }

    /// Whether something can be sent now, by any thread.
    pub(crate) fn can_send(&self) -> bool {
        self.can_drain() || self.nodes.iter().any(NodeQueue::can_transmit)
    }

    /// The time at which a receive thread is next needed, at most `latest`.
    pub(crate) fn deadline(&self, thread: usize, latest: Instant) -> Instant {
        let is_main = thread == MAIN_RECEIVE_THREAD;
        let available = || {
            self.nodes_of_thread(thread).map(|at| &self.nodes[at]).filter(|node| node.connections.is_some())
        };
        if is_main && self.can_drain()
            || available().any(|node| node.can_transmit() || !node.datagrams.is_empty())
        {
            return latest.min(Instant::now());
        }
        let slow_segment_send_at = self.next_slow_segment_send_at.filter(|_| is_main);
        available().map(|node| node.deadline).chain(slow_segment_send_at).fold(latest, Instant::min)
    }

    /// Returns the receive threads that are now needed before their timers expire, and marks them as awake. Borrowed
    /// connections do not count, so a thread must call this after it has returned some.
    pub(crate) fn take_threads_to_wake(&mut self) -> impl Iterator<Item = usize> + use<> {
        let (threads, mut mask) = (0..self.receive_thread_wake_times.len(), 0_u32);
        for thread in threads.clone() {
            if self.receive_thread_wake_times[thread].is_some_and(|at| self.deadline(thread, at) < at) {
                self.receive_thread_wake_times[thread] = None;
                mask |= 1 << thread;
            }
        }
        threads.filter(move |thread| mask & (1 << thread) != 0)
    }
}

#[cfg(test)]
mod tests;
