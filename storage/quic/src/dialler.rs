//! Maintains the connections to one node, one per shard, and reconnects whenever one of them ends.

use std::sync::Arc;
use std::time::{Duration, Instant};

use redoubt_page::PgId;
use redoubt_protocol::{NodeId, SenderId};

use crate::addresses::{NodeAddress, Resolver};
use crate::endpoint::Endpoint;
use crate::error::LinkError;
use crate::link::Link;

/// The minimum and maximum interval between address lookups for a disconnected node. Within these bounds, the interval
/// is a sixteenth of the time since it was disconnected.
const LOOKUP_INTERVAL_BOUNDS: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(200));
/// The maximum interval between address lookups for a node that has been disconnected for over a minute. The interval
/// grows slowly up to this, because the node may have been replaced and each lookup is a request to the metadata store.
const MAX_LOOKUP_INTERVAL: Duration = Duration::from_secs(5);
/// The minimum and maximum interval between connection attempts to the same address.
const RETRY_INTERVAL_BOUNDS: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

pub(crate) struct NodeConnector {
    pub(crate) node: NodeId,
    address: Option<Arc<NodeAddress>>,
    /// The incarnation of the node that was last connected.
    last_incarnation: Option<u64>,
    /// The connection to each shard. Empty between attempts.
    links: Vec<SenderId>,
    is_up: bool,
    down_since: Instant,
    next_lookup_at: Instant,
    next_connect_at: Instant,
}

impl NodeConnector {
    pub(crate) fn new(node: NodeId) -> Self {
        let now = Instant::now();
        Self {
            node,
            address: None,
            last_incarnation: None,
            links: Vec::new(),
            is_up: false,
            down_since: now,
            next_lookup_at: now,
            next_connect_at: now,
        }
    }

    pub(crate) fn is_up(&self) -> bool {
        self.is_up
    }

    /// The address of the current or the last connection attempt.
    pub(crate) fn address(&self) -> Option<&Arc<NodeAddress>> {
        self.address.as_ref()
    }

    pub(crate) fn shard_of_link(&self, link: SenderId) -> Option<usize> {
        self.links.iter().position(|own| *own == link)
    }

    pub(crate) fn has_link(&self, link: SenderId) -> bool {
        self.links.contains(&link)
    }

    /// Returns the connection to the node's shard that holds a protection group, or `None` unless all connections to
    /// the node are open.
    pub(crate) fn link_for_group(&self, pg: PgId) -> Option<SenderId> {
        self.address
            .as_ref()
            .filter(|_| self.is_up)
            .map(|address| self.links[address.placement.shard_of_group(pg)])
    }

    /// Returns the time at which `poll_connect` should next be called.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        (!self.is_up).then_some(self.next_lookup_at)
    }

    /// Starts a connection attempt if one is due. An attempt at an address that the node no longer uses is abandoned
    /// immediately.
    pub(crate) fn poll_connect(&mut self, endpoint: &mut Endpoint, resolver: &Resolver, now: Instant) {
        if self.is_up || now < self.next_lookup_at {
            return;
        }
        let away = now - self.down_since;
        self.next_lookup_at = now
            + (away / 16).clamp(
                LOOKUP_INTERVAL_BOUNDS.0,
                (away / 300).clamp(LOOKUP_INTERVAL_BOUNDS.1, MAX_LOOKUP_INTERVAL),
            );
        let Some(address) = resolver.get_cached_address_and_refresh(self.node) else { return };
        if self.address.as_deref() == Some(&address) && (!self.links.is_empty() || now < self.next_connect_at)
        {
            return;
        }
        self.disconnect(endpoint, now);
        for shard in &address.shards {
            match endpoint.connect(self.node, *shard, address.incarnation, now) {
                Ok(link) => self.links.push(link),
                Err(error) => {
                    tracing::debug!(node = self.node.get(), %error, "storage node is not reachable");
                    self.disconnect(endpoint, now);
                    break;
                }
            }
        }
        self.address = Some(Arc::new(address));
    }

    /// Handles the opening of one of the node's connections. Returns whether the node has just become fully connected.
    pub(crate) fn on_link_opened(&mut self, endpoint: &Endpoint) -> bool {
        let are_open = self.links.iter().all(|link| endpoint.links.get(*link).is_some_and(Link::is_open));
        are_open && !std::mem::replace(&mut self.is_up, true)
    }

    /// Records the incarnation of a node that has just become connected. Returns whether the node has restarted since
    /// the previous connection.
    pub(crate) fn record_incarnation(&mut self) -> bool {
        let current = self.address.as_ref().map(|address| address.incarnation);
        let previous = std::mem::replace(&mut self.last_incarnation, current);
        previous.is_some() && previous != current
    }

    /// Closes all connections to the node. Returns whether the node was up.
    pub(crate) fn disconnect(&mut self, endpoint: &mut Endpoint, now: Instant) -> bool {
        for link in self.links.drain(..) {
            if let Some(link) = endpoint.links.get_mut(link) {
                link.close(LinkError::Closed);
            }
        }
        if self.is_up {
            self.down_since = now;
        }
        self.next_connect_at =
            now + (now - self.down_since).clamp(RETRY_INTERVAL_BOUNDS.0, RETRY_INTERVAL_BOUNDS.1);
        std::mem::take(&mut self.is_up)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU16, Ordering};

    use super::*;
    use crate::socket::Socket;
    use crate::{AddressDirectory, Identity, MemberName, tls};

    struct ChangingAddressDirectory(AtomicU16);

    impl AddressDirectory for ChangingAddressDirectory {
        fn address(&self, _: NodeId) -> Option<NodeAddress> {
            NodeAddress::parse(&format!("7 1 127.0.0.1:{}", self.0.load(Ordering::Relaxed)))
        }
    }

    /// Tests that an address change ends a connection attempt. No packet is sent and no timer expires in this test, so
    /// nothing else can end the first attempt.
    #[test]
    fn connection_attempt_is_abandoned_when_the_address_changes() {
        let home = tempfile::tempdir().expect("a temporary directory");
        tls::issue_certificates(home.path(), &[MemberName::Writer]).expect("certificates");
        let identity = Identity::load(home.path(), MemberName::Writer).expect("issued");
        let socket = Socket::bind(([127, 0, 0, 1], 0).into()).expect("a socket");
        let mut endpoint = Endpoint::new(&identity, &socket, None).expect("an endpoint");
        let moving = Arc::new(ChangingAddressDirectory(AtomicU16::new(0)));
        let (resolver, mut dialler) =
            (Resolver::start(moving.clone()).expect("a thread"), NodeConnector::new(NodeId::new(1)));
        let deadline = Instant::now() + Duration::from_secs(60);
        for port in [4001, 4002] {
            moving.0.store(port, Ordering::Relaxed);
            while !dialler
                .links
                .iter()
                .filter_map(|link| endpoint.links.get(*link))
                .any(|link| link.connection.remote_address().port() == port)
            {
                assert!(Instant::now() < deadline, "port {port} is not dialled");
                dialler.poll_connect(&mut endpoint, &resolver, Instant::now());
            }
            assert_eq!(dialler.links.len(), 1);
        }
    }
}
