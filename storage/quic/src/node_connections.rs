//! The writer's connections to the shards of one node. All encryption and decryption for that node happens here, on
//! the thread that has borrowed the connections from the [`crate::queues::Queues`].

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use redoubt_client::NodeMessageReceiver;
use redoubt_page::PgId;
use redoubt_protocol::{GapFillSender, Message, NodeId};

use crate::addresses::{NodeAddress, Resolver};
use crate::dialler::NodeConnector;
use crate::endpoint::Endpoint;
use crate::link::{LinkEvent, StreamKind};
use crate::socket::{Datagram, OutgoingDatagrams, Socket};

/// The maximum number of messages queued for one node while it is not connected.
const MAX_QUEUED_MESSAGES: usize = 16 * 1024;
/// The longest time for which the connections ask not to be polled. The transport's ticks poll them sooner.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(60);

/// What other threads need to know about a node's connections, as of the last time that they were returned.
#[derive(Clone)]
pub(crate) struct Route {
    pub(crate) node: NodeId,
    pub(crate) is_up: bool,
    address: Option<Arc<NodeAddress>>,
    /// The shards whose stream for records is blocked by flow control.
    blocked_shards: Vec<usize>,
}

impl Route {
    /// Whether a group's records can be sent to the node now.
    pub(crate) fn accepts(&self, pg: PgId) -> bool {
        let is_blocked =
            |address: &NodeAddress| self.blocked_shards.contains(&address.placement.shard_of_group(pg));
        self.is_up && !self.address.as_deref().is_none_or(is_blocked)
    }

    pub(crate) fn has_blocked_shard(&self) -> bool {
        !self.blocked_shards.is_empty()
    }

    /// Whether one of the node's shards is being dialled, or is connected, at this address.
    pub(crate) fn has_address(&self, shard: SocketAddr) -> bool {
        self.address.as_ref().is_some_and(|address| address.shards.contains(&shard))
    }
}

pub(crate) struct NodeConnections {
    dialler: NodeConnector,
    endpoint: Endpoint,
    /// The messages for the next call of `transmit`.
    pub(crate) outbox: Vec<Message>,
    /// The datagrams for the next call of `receive`.
    pub(crate) inbox: Vec<Datagram>,
    /// The messages that wait until the node is connected.
    pub(crate) waiting_messages: Vec<Message>,
    received_at: Instant,
}

impl NodeConnections {
    pub(crate) fn new(node: NodeId, endpoint: Endpoint) -> Self {
        Self {
            dialler: NodeConnector::new(node),
            endpoint,
            outbox: Vec::new(),
            inbox: Vec::new(),
            waiting_messages: Vec::new(),
            received_at: Instant::now(),
        }
    }

    pub(crate) fn route(&self) -> Route {
        Route {
            node: self.dialler.node,
            is_up: self.dialler.is_up(),
            address: self.dialler.address().cloned(),
            blocked_shards: self.blocked_shards().collect(),
        }
    }

    /// Whether `route` is still correct. Does not allocate.
    pub(crate) fn has_route(&self, route: &Route) -> bool {
        route.is_up == self.dialler.is_up()
            && route.address.as_ref().map(Arc::as_ptr) == self.dialler.address().map(Arc::as_ptr)
            && self.blocked_shards().eq(route.blocked_shards.iter().copied())
    }

    fn blocked_shards(&self) -> impl Iterator<Item = usize> {
        let blocked =
            self.endpoint.links.active().filter(|(_, link)| link.is_blocked(StreamKind::StateChanges));
        blocked.filter_map(|(link, _)| self.dialler.shard_of_link(link))
    }

    /// The minimum and the smoothed round-trip time of each open connection. Loopback connections are left out, because
    /// their round trip is only CPU time.
    pub(crate) fn round_trip_times(&self) -> impl Iterator<Item = (Duration, Duration)> {
        let connections =
            self.endpoint.links.all().filter(|link| link.is_open()).map(|link| &link.connection);
        let remote = connections.filter(|connection| !connection.remote_address().ip().is_loopback());
        remote.map(|connection| connection.stats().path).map(|path| (path.min_rtt, path.rtt))
    }

    /// Sends the outbox, and produces the datagrams that are ready. Returns the time at which `receive` is next due.
    pub(crate) fn transmit(&mut self, socket: &Socket, outgoing: &mut OutgoingDatagrams) -> Instant {
        let mut outbox = std::mem::take(&mut self.outbox);
        outbox.drain(..).for_each(|message| self.send(message));
        self.outbox = outbox;
        let latest = self.dialler.deadline().unwrap_or(self.received_at + MAX_POLL_INTERVAL);
        self.endpoint.transmit(socket, outgoing, latest)
    }

    fn send(&mut self, message: Message) {
        let link = self
            .dialler
            .link_for_group(message.address().pg)
            .and_then(|link| self.endpoint.links.get_mut(link));
        match (link, &message) {
            (Some(link), Message::ReadPage(_)) => link.send(StreamKind::PageReads, &message),
            (Some(link), Message::ReadRange(_)) => link.send(StreamKind::RangeReads, &message),
            (Some(link), _) => link.send(StreamKind::StateChanges, &message),
            // Drop the request. It is retried, here or on another node, and by the time there is a connection nothing
            // would be waiting for the response.
            (None, Message::ReadPage(_) | Message::ReadRange(_) | Message::StatusRequest(_)) => {}
            (None, _) if self.waiting_messages.len() < MAX_QUEUED_MESSAGES => {
                self.waiting_messages.push(message)
            }
            // Drop the message, as an overloaded network would.
            (None, _) => {}
        }
    }

    /// Processes the inbox and the expired timers, and appends the messages that have arrived to `messages`. Connects
    /// as needed, and notifies the volume if the node has connected or disconnected. `transmit` must follow.
    pub(crate) fn receive(
        &mut self,
        now: Instant,
        receiver: &NodeMessageReceiver,
        resolver: &Resolver,
        outgoing: &mut OutgoingDatagrams,
        messages: &mut Vec<Message>,
    ) {
        self.received_at = now;
        self.endpoint.process_datagrams_and_timers(now, &mut self.inbox, outgoing);
        self.handle_link_events(now, receiver);
        self.dialler.poll_connect(&mut self.endpoint, resolver, now);
        for (_, link) in self.endpoint.links.active_mut() {
            StreamKind::ALL
                .into_iter()
                .for_each(|lane| link.receive(lane, usize::MAX, is_allowed_from_node, messages));
        }
    }

    fn handle_link_events(&mut self, now: Instant, receiver: &NodeMessageReceiver) {
        let node = self.dialler.node;
        while let Some((link, _, news)) = self.endpoint.next_event() {
            match news {
                _ if !self.dialler.has_link(link) => {}
                LinkEvent::Opened(_) if self.dialler.on_link_opened(&self.endpoint) => {
                    tracing::info!(node = node.get(), "connected to storage node");
                    if self.dialler.record_incarnation() && receiver.has_writer() {
                        tracing::warn!(target: "event::repair", "storage node {} has restarted", node.get());
                    }
                    std::mem::take(&mut self.waiting_messages)
                        .into_iter()
                        .for_each(|message| self.send(message));
                    // All shards of a node are in one process, so any connection tells its release.
                    let opened = self.endpoint.links.get(link);
                    receiver.on_connected(node, opened.is_some_and(|link| link.accepts_compressed_images));
                }
                LinkEvent::Closed(ended) if self.dialler.disconnect(&mut self.endpoint, now) => {
                    tracing::warn!(node = node.get(), %ended, "lost storage node");
                    receiver.on_disconnected(node);
                }
                LinkEvent::Opened(_) | LinkEvent::Closed(_) => {}
            }
        }
    }

    /// Closes every connection and notifies the node.
    pub(crate) fn close(&mut self, socket: &Socket) {
        self.endpoint.close(socket);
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
