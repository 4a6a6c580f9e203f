//! The in-process transport. Messages are passed directly to a shard, and a shard pulls record batches when it is ready
//! to write them.

use std::sync::Arc;

use redoubt_client::{DrainOptions, NodeMessageReceiver, Transport};
use redoubt_node::{BatchSource, OutboundTransport, ShardHandle, ShardPlacement};
use redoubt_page::Lsn;
use redoubt_protocol::{Message, NodeId, SendPacing, SenderId};

use crate::shards::RunningShards;

/// The connection ID under which the storage shards see the only writer of an embedded cluster.
pub(crate) const WRITER_SENDER: SenderId = SenderId::new(1);

/// Delivers a writer's messages to the shards of an embedded cluster. Each shard holds all storage nodes' segments for
/// some of the protection groups.
pub(crate) struct ShardTransport {
    shards: Vec<ShardHandle>,
    placement: ShardPlacement,
}

impl ShardTransport {
    /// Calls `send` once for each shard that has messages, with those messages in order.
    fn send_by_shard(
        &self,
        mut messages: Vec<(NodeId, Message)>,
        send: impl Fn(&ShardHandle, &mut dyn Iterator<Item = Message>),
    ) {
        let shard_of = |message: &Message| self.placement.shard_of_group(message.address().pg);
        while let Some(shard) = messages.first().map(|(_, message)| shard_of(message)) {
            let own = messages.extract_if(.., |(_, message)| shard_of(message) == shard);
            send(&self.shards[shard], &mut own.map(|(_, message)| message));
        }
    }
}

impl Transport for ShardTransport {
    fn send(&self, _node: NodeId, message: Message) {
        // The shard finds the node by the segment that the message names.
        self.shards[self.placement.shard_of_group(message.address().pg)].send(WRITER_SENDER, message);
    }

    fn send_all(&self, messages: Vec<(NodeId, Message)>) {
        self.send_by_shard(messages, |shard, own| shard.send_changes(WRITER_SENDER, own));
    }

    fn send_reads(&self, reads: Vec<(NodeId, Message)>) {
        self.send_by_shard(reads, |shard, own| shard.send_reads(WRITER_SENDER, own));
    }

    fn notify_outgoing(&self) {
        self.shards.iter().for_each(|shard| shard.notify_batches_ready(WRITER_SENDER));
    }
}

/// The adapter through which a shard of the embedded storage nodes pulls the record batches that the writer has queued.
struct VolumeBatchSource {
    receiver: NodeMessageReceiver,
    shard: usize,
    placement: ShardPlacement,
}

impl BatchSource for VolumeBatchSource {
    fn fetch_batches(&self, max_bytes: usize, messages: &mut Vec<Message>) -> bool {
        let wanted = |_, pg| self.placement.shard_of_group(pg) == self.shard;
        // All copies go into one write, and the shard pulls the next batches when the previous write is done.
        let load = DrainOptions { accepts_messages: &wanted, pacing: SendPacing::All, max_bytes };
        self.receiver.drain_outgoing(load, &mut |_, message| messages.push(message))
    }

    fn read_floor(&self) -> Lsn {
        self.receiver.read_floor()
    }

    fn request_vdl_and_read_floor(&self, lsn: Lsn) {
        self.receiver.request_lsn_announcement(lsn);
    }
}

/// Delivers the shards' responses to the volume.
pub(crate) struct VolumeOutbound {
    pub(crate) receiver: NodeMessageReceiver,
}

impl OutboundTransport for VolumeOutbound {
    fn deliver(&self, to: SenderId, messages: &mut Vec<Message>) {
        assert_eq!(to, WRITER_SENDER, "an embedded cluster has one writer");
        self.receiver.deliver(messages);
    }
}

/// Connects a volume to the storage shards, and returns the transport that carries its messages to them. `receiver` is
/// the volume's end of the connection.
pub(crate) fn connect(shards: &RunningShards, receiver: &NodeMessageReceiver) -> Arc<ShardTransport> {
    let placement = shards.placement();
    for (shard, handle) in shards.handles().iter().enumerate() {
        handle.set_batch_source(
            WRITER_SENDER,
            Arc::new(VolumeBatchSource { receiver: receiver.clone(), shard, placement: placement.clone() }),
        );
    }
    Arc::new(ShardTransport { shards: shards.handles().to_vec(), placement })
}
