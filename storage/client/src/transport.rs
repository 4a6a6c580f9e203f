//! The interface through which a writer sends messages to the storage nodes.

use redoubt_page::PgId;
use redoubt_protocol::{Message, NodeId, SendPacing};

/// Sends messages to nodes. Responses are delivered, from any thread, to the [`crate::NodeMessageReceiver`] with which
/// the transport was created.
pub trait Transport: Send + Sync {
    /// Sends a message to a node. The message may be lost, but must not be altered.
    fn send(&self, node: NodeId, message: Message);

    /// Sends several messages other than page reads. Those for one shard should reach it together, so that it persists
    /// them with one flush.
    fn send_all(&self, messages: Vec<(NodeId, Message)>) {
        messages.into_iter().for_each(|(node, message)| self.send(node, message));
    }

    /// Sends several page reads, batched by node.
    fn send_reads(&self, messages: Vec<(NodeId, Message)>) {
        messages.into_iter().for_each(|(node, message)| self.send(node, message));
    }

    /// Whether the nodes are separate processes. In-process nodes share threads and disks, so none is faster than
    /// another.
    fn is_network(&self) -> bool {
        false
    }

    /// Whether the latency to the nodes is so high that the transport keeps several batches in flight.
    fn is_high_latency(&self) -> bool {
        false
    }

    /// Signals that there are messages to collect with [`crate::NodeMessageReceiver::drain_outgoing`]. The messages
    /// accumulate until the transport is ready to send and collects them.
    fn notify_outgoing(&self);

    /// Like `notify_outgoing`, but the transport may collect and send the messages on the caller's thread. The caller
    /// must hold no lock, and should be about to wait anyway.
    fn notify_outgoing_inline(&self) {
        self.notify_outgoing();
    }
}

/// Selects the messages that a transport collects with [`crate::NodeMessageReceiver::drain_outgoing`].
#[derive(Clone, Copy)]
pub struct DrainOptions<'a> {
    /// A callback that returns whether the transport can currently take messages for the given node and protection
    /// group.
    pub accepts_messages: &'a dyn Fn(NodeId, PgId) -> bool,
    /// Determines how many of the queued record batches are collected for sending, and for which segments.
    pub pacing: SendPacing,
    /// The approximate limit on the bytes of records to collect, counting the copy for each segment separately. If
    /// zero, only messages without records are collected.
    pub max_bytes: usize,
}
