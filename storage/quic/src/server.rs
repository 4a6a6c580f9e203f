//! The storage node's side of the transport. Each shard has a socket, on which it accepts connections from writers and
//! peers, and connects to its peers.
//!
//! All of this runs on the shard's thread, before and after each iteration of the shard's event loop.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::Context;
use std::time::{Duration, Instant};

use quinn_proto::ConnectionError;
use redoubt_io::SocketWatch;
use redoubt_node::{OutboundTransport, ShardHandle, ShardPlacement};
use redoubt_page::PgId;
use redoubt_protocol::{GapFillSender, Message, NodeId, RequestId, SenderId};

use crate::addresses::{AddressDirectory, NodeAddress, Resolver};
use crate::dialler::NodeConnector;
use crate::endpoint::Endpoint;
use crate::error::{LinkError, QuicError};
use crate::frame_counts::FrameCounter;
use crate::inbound::InboundQueue;
use crate::link::{Link, LinkEvent, StreamKind};
use crate::socket::{IncomingDatagrams, OutgoingDatagrams, Socket};
use crate::tls::{Identity, MemberName};

/// The network is polled at least this often.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of pages in outstanding reads on one stream of a member's connection.
const MAX_PENDING_READ_PAGES: u32 = 1024;
/// The number of bytes read from a stream before checking again whether there is room to queue more messages.
const READ_STEP_BYTES: usize = 16 << 10;

/// The network server of a storage node while it is starting. It opens a socket for each shard.
pub struct NodeServer {
    identity: Identity,
    listen_address: SocketAddr,
    peers: Vec<NodeId>,
    resolver: Resolver,
    incarnation: u64,
    shard_addresses: Vec<SocketAddr>,
    frame_counters: Vec<FrameCounter>,
}

impl NodeServer {
    /// Creates the server. The first shard will listen on `listen`, and the others on free ports of the same interface.
    ///
    /// # Errors
    /// Fails if the system cannot provide a thread or a random number.
    pub fn new(
        identity: Identity,
        listen_address: SocketAddr,
        nodes: &[NodeId],
        addresses: Arc<dyn AddressDirectory>,
    ) -> Result<Self, QuicError> {
        let peers = nodes.iter().copied().filter(|node| MemberName::Node(*node) != identity.name()).collect();
        let incarnation = getrandom::u64().map_err(io::Error::other)?;
        Ok(Self {
            identity,
            listen_address,
            peers,
            resolver: Resolver::start(addresses)?,
            incarnation,
            shard_addresses: Vec::new(),
            frame_counters: Vec::new(),
        })
    }

    /// Opens the next shard's socket. The returned closure must be called on that shard's thread, and its result serves
    /// the socket while the shard runs.
    ///
    /// # Errors
    /// Fails if the address is in use, or the TLS identity is unusable.
    pub fn add_shard(
        &mut self,
        shard: ShardHandle,
    ) -> Result<impl FnOnce() -> io::Result<Box<dyn OutboundTransport>> + Send + use<>, QuicError> {
        let socket = Socket::bind(self.listen_address)?;
        self.listen_address.set_port(0);
        self.shard_addresses.push(socket.udp.local_addr()?);
        self.frame_counters.push(socket.frames.clone());
        let endpoint = Endpoint::new(&self.identity, &socket, Some(self.incarnation))?;
        let (peers, resolver) =
            (self.peers.iter().copied().map(NodeConnector::new).collect(), self.resolver.clone());
        Ok(move || {
            let network = ShardNetwork {
                socket_watch: SocketWatch::new(&socket.udp)?,
                socket,
                endpoint,
                peers,
                resolver,
                shard,
                members: BTreeMap::new(),
                next_poll_at: Instant::now(),
                incoming: IncomingDatagrams::default(),
                outgoing: OutgoingDatagrams::default(),
                message_buffer: Vec::new(),
            };
            Ok(Box::new(ShardServer(RefCell::new(network))) as Box<dyn OutboundTransport>)
        })
    }

    /// Returns the frame counter of each shard that has been added.
    pub fn frame_counters(&self) -> &[FrameCounter] {
        &self.frame_counters
    }

    /// Returns the address that other members need in order to reach the shards.
    pub fn into_address(self, placement: ShardPlacement) -> NodeAddress {
        NodeAddress { incarnation: self.incarnation, placement, shards: self.shard_addresses }
    }
}

struct ShardServer(RefCell<ShardNetwork>);

/// One shard's socket and connections.
struct ShardNetwork {
    socket: Socket,
    socket_watch: SocketWatch,
    endpoint: Endpoint,
    peers: Vec<NodeConnector>,
    resolver: Resolver,
    shard: ShardHandle,
    members: BTreeMap<SenderId, RemoteMember>,
    next_poll_at: Instant,
    incoming: IncomingDatagrams,
    outgoing: OutgoingDatagrams,
    message_buffer: Vec<Message>,
}

/// The remote member of an open connection.
struct RemoteMember {
    name: MemberName,
    /// Whether this node initiated the connection, in order to request data that it is missing.
    is_outgoing_connection: bool,
    inbound_queue: Arc<InboundQueue>,
    /// The outstanding page reads, each with its stream and number of pages.
    pending_reads: BTreeMap<RequestId, (StreamKind, u32)>,
    pending_pages: [u32; StreamKind::ALL.len()],
}

impl OutboundTransport for ShardServer {
    fn deliver(&self, to: SenderId, messages: &mut Vec<Message>) {
        let network = &mut *self.0.borrow_mut();
        let (Some(member), Some(link)) = (network.members.get_mut(&to), network.endpoint.links.get_mut(to))
        else {
            // The connection is gone. The requester will retry.
            return messages.clear();
        };
        let has_ack = messages.iter().any(|message| matches!(message, Message::AppendAck(_)));
        messages.drain(..).for_each(|answer| link.send(member.response_stream(&answer), &answer));
        if has_ack {
            // Send acknowledgements now, so that a commit does not wait for the rest of the shard's iteration.
            network.transmit();
        }
    }

    fn has_remote_peers(&self) -> bool {
        true
    }

    fn peer_connection(&self, node: NodeId, pg: PgId) -> Option<SenderId> {
        let peers = &mut self.0.borrow_mut().peers;
        if peers.iter().all(|peer| peer.node != node) {
            // The peer has joined the cluster since this node started.
            peers.push(NodeConnector::new(node));
        }
        peers.iter().find(|peer| peer.node == node)?.link_for_group(pg)
    }

    fn resumes_transfers(&self, to: SenderId) -> bool {
        self.0.borrow().endpoint.links.get(to).is_none_or(|link| link.resumes_transfers)
    }

    fn before_poll(&self, context: &mut Context<'_>) {
        let network = &mut *self.0.borrow_mut();
        if network.socket_watch.take_readable(context) {
            network.socket.receive(&mut network.incoming);
        }
        let now = Instant::now();
        network.endpoint.process_datagrams_and_timers(
            now,
            &mut network.incoming.datagrams,
            &mut network.outgoing,
        );
        network.maintain_connections(now);
        network.deliver_to_shard();
        if now >= network.next_poll_at {
            network.next_poll_at = now + POLL_INTERVAL;
        }
    }

    fn after_poll(&self, context: &mut Context<'_>) {
        let network = &mut *self.0.borrow_mut();
        let deadline = network.transmit();
        network.socket_watch.arm(context, deadline);
        // This iteration may have freed capacity for data that was left unread on a stream.
        let ShardNetwork { members, endpoint, .. } = network;
        let is_left = |(origin, link): (SenderId, &Link)| {
            let mut readable = StreamKind::ALL.into_iter().filter(|lane| link.is_readable(*lane));
            readable.any(|lane| members.get(&origin).is_some_and(|member| member.may_read(link, lane)))
        };
        if endpoint.links.active().any(is_left) {
            context.waker().wake_by_ref();
        }
    }
}

impl ShardNetwork {
    /// Sends the datagrams that are ready, and returns the time at which the next timer or poll is due.
    fn transmit(&mut self) -> Instant {
        let latest =
            self.peers.iter().filter_map(NodeConnector::deadline).fold(self.next_poll_at, Instant::min);
        let deadline = self.endpoint.transmit(&self.socket, &mut self.outgoing, latest);
        self.socket.send(&mut self.outgoing);
        deadline
    }

    fn maintain_connections(&mut self, now: Instant) {
        while let Some((origin, from, news)) = self.endpoint.next_event() {
            let peer = self.peers.iter_mut().find(|peer| peer.has_link(origin));
            match news {
                LinkEvent::Opened(name) => {
                    let is_outgoing = peer.map(|peer| peer.on_link_opened(&self.endpoint)).is_some();
                    let member = RemoteMember {
                        name,
                        is_outgoing_connection: is_outgoing,
                        inbound_queue: Arc::default(),
                        pending_reads: BTreeMap::new(),
                        pending_pages: Default::default(),
                    };
                    self.shard.set_batch_source(origin, Arc::clone(&member.inbound_queue) as _);
                    self.members.insert(origin, member);
                }
                LinkEvent::Closed(ended) => {
                    if let Some(peer) = peer {
                        peer.disconnect(&mut self.endpoint, now);
                    }
                    self.members.remove(&origin);
                    self.shard.remove_sender(origin);
                    if is_peer_fault(&ended) {
                        tracing::warn!(%from, %ended, "a connection was closed");
                    }
                }
            }
        }
        self.peers
            .iter_mut()
            .filter(|peer| !peer.is_up())
            .for_each(|peer| peer.poll_connect(&mut self.endpoint, &self.resolver, now));
    }

    /// Passes received messages to the shard, as far as it has capacity.
    fn deliver_to_shard(&mut self) {
        let is_readable = |link: &Link| StreamKind::ALL.into_iter().any(|lane| link.is_readable(lane));
        for (origin, link) in self.endpoint.links.active_mut().filter(|(_, link)| is_readable(link)) {
            let Some(member) = self.members.get_mut(&origin) else { continue };
            for lane in StreamKind::ALL {
                while member.may_read(link, lane) {
                    let is_allowed = |message: &Message| {
                        member.is_outgoing_connection && lane == StreamKind::StateChanges
                            || is_message_allowed(member.name, lane, message)
                    };
                    link.receive(lane, READ_STEP_BYTES, is_allowed, &mut self.message_buffer);
                    member.dispatch(lane, &mut self.message_buffer, &self.shard, origin);
                }
            }
        }
    }
}

impl Drop for ShardNetwork {
    fn drop(&mut self) {
        self.endpoint.close(&self.socket);
    }
}

impl RemoteMember {
    fn may_read(&self, link: &Link, lane: StreamKind) -> bool {
        link.is_readable(lane)
            && match lane {
                StreamKind::StateChanges => self.inbound_queue.has_capacity(),
                StreamKind::PageReads | StreamKind::RangeReads => {
                    self.pending_pages[lane as usize] < MAX_PENDING_READ_PAGES && !link.is_blocked(lane)
                }
            }
    }

    fn dispatch(
        &mut self,
        lane: StreamKind,
        messages: &mut Vec<Message>,
        shard: &ShardHandle,
        origin: SenderId,
    ) {
        messages.retain(|message| match message {
            Message::GapFill(fill) if self.is_outgoing_connection => fill.source == GapFillSender::Peer,
            Message::TransferredPages(images) if self.is_outgoing_connection => {
                images.source == GapFillSender::Peer
            }
            Message::WriteMembership(write) if self.is_outgoing_connection => {
                write.is_segment_removal_notice()
            }
            _ if self.is_outgoing_connection => matches!(message, Message::PageReply(_) | Message::Status(_)),
            Message::ReadPage(read) if lane == StreamKind::PageReads => {
                self.register_read(lane, read.request, 1)
            }
            Message::ReadRange(range) => {
                self.register_read(lane, range.first_page_request.request, range.page_mask.count_ones())
            }
            // Responses to a fill are of no use to a peer, so drop them.
            message => !matches!(message, Message::AppendAck(_) | Message::Rejected(_)),
        });
        match lane {
            _ if messages.is_empty() => {}
            StreamKind::PageReads | StreamKind::RangeReads => shard.send_reads(origin, messages.drain(..)),
            StreamKind::StateChanges => {
                self.inbound_queue.push_all(messages);
                shard.notify_batches_ready(origin);
            }
        }
    }

    /// Records that a page read from this member is waiting for its response. Returns false if the request was already
    /// recorded.
    fn register_read(&mut self, lane: StreamKind, request: RequestId, pages: u32) -> bool {
        let is_new = !self.pending_reads.contains_key(&request);
        if is_new {
            self.pending_reads.insert(request, (lane, pages));
            self.pending_pages[lane as usize] += pages;
        }
        is_new
    }

    /// Returns the stream for a response, which is the stream that its request arrived on.
    fn response_stream(&mut self, response: &Message) -> StreamKind {
        let request = match response {
            Message::PageReply(reply) => reply.request,
            Message::RangeReply(reply) => reply.request,
            Message::Rejected(refused) => refused.request,
            _ => return StreamKind::StateChanges,
        };
        let Some((lane, pages)) = self.pending_reads.remove(&request) else {
            return StreamKind::StateChanges;
        };
        self.pending_pages[lane as usize] -= pages;
        lane
    }
}

/// Whether the connection ended because the peer misbehaved, rather than just disconnecting.
fn is_peer_fault(ended: &LinkError) -> bool {
    use LinkError::{Connection, Decode, ProtocolViolation, WrongIdentity};
    matches!(
        ended,
        WrongIdentity(_) | ProtocolViolation(_) | Decode(_) | Connection(ConnectionError::TransportError(_))
    )
}

/// Whether a member may send this message on this stream. Only a holder of the writer's certificate may change
/// anything; peers may only request data that they are missing. Whether a writer is still the current one is decided by
/// its epoch.
fn is_message_allowed(member: MemberName, lane: StreamKind, message: &Message) -> bool {
    match (member, lane) {
        (MemberName::Writer, StreamKind::PageReads) => {
            matches!(message, Message::ReadPage(_) | Message::ReadRange(_))
        }
        (MemberName::Writer, StreamKind::RangeReads) => matches!(message, Message::ReadRange(_)),
        (MemberName::Writer, StreamKind::StateChanges) => match message {
            Message::GapFill(fill) => fill.source == GapFillSender::Recovery,
            // During recovery, the writer relays one node's request to another, and relays the response back.
            Message::ImageRequest(ask) => ask.source == GapFillSender::Recovery,
            Message::TransferredPages(images) => images.source == GapFillSender::Recovery,
            Message::Append(_)
            | Message::Seal(_)
            | Message::WriteHistory(_)
            | Message::WriteMembership(_)
            | Message::CreateSegment(_)
            | Message::FetchRecords(_)
            | Message::SegmentLookup(_)
            | Message::StatusRequest(_) => true,
            _ => false,
        },
        (MemberName::Node(_), StreamKind::StateChanges) => match message {
            Message::ImageRequest(ask) => ask.source == GapFillSender::Peer,
            Message::ReadPage(read) => read.read_point == redoubt_page::Lsn::MAX,
            Message::GapRequest(_)
            | Message::StatusRequest(_)
            | Message::AppendAck(_)
            | Message::Rejected(_) => true,
            _ => false,
        },
        (MemberName::Node(_), StreamKind::PageReads | StreamKind::RangeReads) => false,
    }
}
