//! The way between a writer and the nodes, as the writer sees it.

use redoubt_page::PgId;
use redoubt_protocol::{Message, NodeId, Pace};

/// Carries messages to nodes. What comes back is handed to the [`crate::Receiver`] the transport was made
/// with, from any thread.
pub trait Transport: Send + Sync {
    /// Sends a message to a node. It may be lost; it may not be changed.
    fn send(&self, node: NodeId, message: Message);

    /// As `send` for each. A network puts those for one shard together.
    fn send_all(&self, messages: Vec<(NodeId, Message)>) {
        messages.into_iter().for_each(|(node, message)| self.send(node, message));
    }

    /// Sends several page reads, those for one node together.
    fn send_reads(&self, messages: Vec<(NodeId, Message)>) {
        messages.into_iter().for_each(|(node, message)| self.send(node, message));
    }

    /// Whether the nodes are other processes. Those of this process share threads and disks, so none is quicker.
    fn is_network(&self) -> bool {
        false
    }

    /// Whether the nodes are so far away that it keeps several batches under way.
    fn is_distant(&self) -> bool {
        false
    }

    /// False if the node with this group is of a release that serves ranges only as pages.
    fn reports_copies(&self, _node: NodeId, _pg: PgId) -> bool {
        true
    }

    /// There is something to fetch with [`crate::Receiver::load`]. The transport fetches it when it can really
    /// send: until then it gathers.
    fn ring(&self);

    /// As `ring`, by a caller that holds no lock and is about to wait: the transport may fetch and send on its thread.
    fn ring_and_lend_thread(&self) {
        self.ring();
    }
}

/// What a transport fetches with [`crate::Receiver::load`].
#[derive(Clone, Copy)]
pub struct Load<'a> {
    /// Whether it takes what is for a node's segment of a group.
    pub wanted: &'a dyn Fn(NodeId, PgId) -> bool,
    /// Which batches leave.
    pub pace: Pace,
    /// About the most bytes of records, every copy counted; with zero, only what carries no records.
    pub max_bytes: usize,
}
