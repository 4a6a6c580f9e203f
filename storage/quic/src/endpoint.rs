//! A set of QUIC connections on one socket. The endpoint has no thread and does no I/O: its owner passes in datagrams and
//! the time, and sends the datagrams that it produces.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use quinn_proto::{ClientConfig, ConnectionHandle, DatagramEvent, EcnCodepoint, ServerConfig, Transmit};
use redoubt_protocol::{NodeId, SenderId};

use crate::admission::MemberAllowlist;
use crate::config;
use crate::error::{LinkError, QuicError};
use crate::link::{Link, LinkEvent, LinkSetupState};
use crate::links::Links;
use crate::socket::{Datagram, MAX_SYSCALL_BYTES, OutgoingDatagrams, Socket};
use crate::tls::{Identity, MemberName};

/// The maximum number of connections on one endpoint.
const MAX_LINKS: usize = 4096;
/// The maximum number of send calls that one connection may fill with datagrams in one poll. Other connections and the
/// shard then get to run.
const MAX_SENDS_PER_POLL: usize = 16;

pub(crate) struct Endpoint {
    quic: quinn_proto::Endpoint,
    client_config: ClientConfig,
    server_config: ServerConfig,
    local_name: MemberName,
    allowlist: MemberAllowlist,
    /// The version of the member allowlist against which the idle connections were last checked.
    allowlist_version: u64,
    incarnation: u64,
    can_probe_mtu: bool,
    /// The connections, keyed by an ID that is never reused.
    pub(crate) links: Links,
    link_ids: BTreeMap<ConnectionHandle, SenderId>,
    last_link_id: u64,
}

fn new_quic_endpoint(server: Option<Arc<ServerConfig>>, can_probe_mtu: bool) -> quinn_proto::Endpoint {
    quinn_proto::Endpoint::new(Arc::new(config::endpoint_config()), server, can_probe_mtu, None)
}

impl Endpoint {
    /// Creates an endpoint for outgoing connections. If `incarnation` is given, the endpoint also accepts incoming
    /// connections. It is the random ID that a storage node chooses at each start.
    pub(crate) fn new(
        identity: &Identity,
        socket: &Socket,
        incarnation: Option<u64>,
    ) -> Result<Self, QuicError> {
        let server_config = ServerConfig::with_crypto(Arc::new(identity.server_config()?));
        let server = incarnation.map(|_| Arc::new(server_config.clone()));
        Ok(Self {
            quic: new_quic_endpoint(server, socket.can_probe_mtu()),
            can_probe_mtu: socket.can_probe_mtu(),
            client_config: ClientConfig::new(Arc::new(identity.client_config()?)),
            server_config,
            local_name: identity.name(),
            allowlist: identity.allowlist().clone(),
            allowlist_version: 0,
            incarnation: incarnation.unwrap_or_default(),
            links: Links::default(),
            link_ids: BTreeMap::new(),
            last_link_id: 0,
        })
    }

    /// Creates an endpoint for outgoing connections with the same identity, for the same socket. The socket's owner must
    /// pass each datagram to the right endpoint.
    pub(crate) fn new_client(&self) -> Self {
        Self {
            quic: new_quic_endpoint(None, self.can_probe_mtu),
            client_config: self.client_config.clone(),
            server_config: self.server_config.clone(),
            allowlist: self.allowlist.clone(),
            links: Links::default(),
            link_ids: BTreeMap::new(),
            ..*self
        }
    }

    /// Starts connecting to one shard of a node.
    pub(crate) fn connect(
        &mut self,
        node: NodeId,
        address: SocketAddr,
        incarnation: u64,
        now: Instant,
    ) -> Result<SenderId, LinkError> {
        let peer_name = MemberName::Node(node);
        let config = self.client_config.transport_config(config::transport_config(address)).clone();
        let connection = self.quic.connect(now, config, address, &peer_name.to_string())?;
        Ok(self.add_link(Link::new(
            connection,
            LinkSetupState::Connecting { local_name: self.local_name, peer_name, incarnation },
            now,
        )))
    }

    fn add_link(&mut self, link: Link) -> SenderId {
        self.last_link_id += 1;
        let origin = SenderId::new(self.last_link_id);
        self.link_ids.insert(link.handle, origin);
        self.links.insert(origin, Box::new(link));
        origin
    }

    /// Processes received datagrams and expired timers.
    pub(crate) fn process_datagrams_and_timers(
        &mut self,
        now: Instant,
        datagrams: &mut Vec<Datagram>,
        outgoing: &mut OutgoingDatagrams,
    ) {
        for (meta, datagram) in datagrams.drain(..) {
            let ecn = meta.ecn.and_then(|ecn| EcnCodepoint::from_bits(ecn as u8));
            outgoing.add(|answer| {
                let event = self.quic.handle(now, meta.addr, meta.dst_ip, ecn, datagram, answer)?;
                self.handle_datagram_event(event, now, answer)
            });
        }
        let version = self.allowlist.version();
        if std::mem::replace(&mut self.allowlist_version, version) != version
            || self.links.next_idle_timer().is_some_and(|until| until <= now)
        {
            self.links.activate_all();
        }
        for (_, link) in self.links.active_mut() {
            if link.deadline.take_if(|deadline| *deadline <= now).is_some() {
                link.connection.handle_timeout(now);
                link.advance_state(now);
            }
            link.close_if_not_member(&self.allowlist);
        }
    }

    fn handle_datagram_event(
        &mut self,
        event: DatagramEvent,
        now: Instant,
        response: &mut Vec<u8>,
    ) -> Option<Transmit> {
        match event {
            DatagramEvent::ConnectionEvent(handle, event) => {
                let link = self.links.get_mut(*self.link_ids.get(&handle)?)?;
                link.connection.handle_event(event);
                link.advance_state(now);
                None
            }
            DatagramEvent::NewConnection(caller) if self.links.len() >= MAX_LINKS => {
                Some(self.quic.refuse(caller, response))
            }
            DatagramEvent::NewConnection(caller) => {
                let config = self
                    .server_config
                    .transport_config(config::transport_config(caller.remote_address()))
                    .clone();
                match self.quic.accept(caller, now, response, Some(Arc::new(config))) {
                    Ok(connection) => {
                        self.add_link(Link::new(
                            connection,
                            LinkSetupState::Accepting {
                                incarnation: self.incarnation,
                                received_hello: Vec::new(),
                            },
                            now,
                        ));
                        None
                    }
                    Err(refusal) => refusal.response,
                }
            }
            DatagramEvent::Response(transmit) => Some(transmit),
        }
    }

    /// Returns the next connection event, with the connection's ID and remote address.
    pub(crate) fn next_event(&mut self) -> Option<(SenderId, SocketAddr, LinkEvent)> {
        let (origin, link) = self.links.active_mut().find(|(_, link)| !link.events.is_empty())?;
        Some((origin, link.connection.remote_address(), link.events.pop_front()?))
    }

    /// Produces the datagrams that are ready to send. Returns the time at which to call again, at most `latest`.
    pub(crate) fn transmit(
        &mut self,
        socket: &Socket,
        outgoing: &mut OutgoingDatagrams,
        mut latest: Instant,
    ) -> Instant {
        let now = Instant::now();
        self.links.retain_active(now, |link| {
            if link.needs_transmit_poll {
                link.write_queued_messages();
                socket.frames.add(link.take_frame_counts());
                while let Some(event) = link.connection.poll_endpoint_events() {
                    if event.is_drained() {
                        self.link_ids.remove(&link.handle);
                        link.close(LinkError::Closed);
                    }
                    if let Some(event) = self.quic.handle_event(link.handle, event) {
                        link.connection.handle_event(event);
                    }
                }
                let segments = socket
                    .max_datagrams_per_send()
                    .min(MAX_SYSCALL_BYTES / usize::from(link.connection.current_mtu()));
                link.needs_transmit_poll = (0..MAX_SENDS_PER_POLL)
                    .all(|_| outgoing.add(|bytes| link.connection.poll_transmit(now, segments, bytes)));
                link.deadline = link.connection.poll_timeout();
                // The connection may have ended while producing datagrams. The next poll handles that.
                link.needs_transmit_poll |= link.connection.is_drained() && link.is_open();
            }
            let is_due = link.needs_transmit_poll || !link.events.is_empty();
            latest = latest.min(if is_due { now } else { link.deadline.unwrap_or(latest) });
            is_due || !link.connection.is_drained()
        });
        self.links.next_idle_timer().map_or(latest, |until| until.min(latest))
    }

    /// Closes every connection and notifies the peers.
    pub(crate) fn close(&mut self, socket: &Socket) {
        let mut outgoing = OutgoingDatagrams::default();
        self.links.activate_all();
        self.links.active_mut().for_each(|(_, link)| link.close(LinkError::Closed));
        self.transmit(socket, &mut outgoing, Instant::now());
        socket.send(&mut outgoing);
    }
}
