//! Maintains the connections to one node, one per shard, and reconnects whenever one of them ends.

use std::time::{Duration, Instant};

use redoubt_page::PgId;
use redoubt_protocol::{NodeId, Origin};

use crate::addresses::{NodeAddress, Resolver};
use crate::endpoint::Endpoint;
use crate::error::LinkError;
use crate::link::Link;

/// The minimum and maximum interval between address lookups for a disconnected node. Within these bounds, the interval
/// is a sixteenth of the time since it was disconnected.
const LOOKS: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(200));
/// After a minute, the lookup interval grows slowly up to this, because the node may have been replaced and each lookup
/// is a request to the metadata store.
const RAREST_LOOK: Duration = Duration::from_secs(5);
/// The minimum and maximum interval between connection attempts to the same address.
const ATTEMPTS: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(1));

pub(crate) struct Dialler {
    pub(crate) node: NodeId,
    address: Option<NodeAddress>,
    /// The connection to each shard. Empty between attempts.
    links: Vec<Origin>,
    is_up: bool,
    down_since: Instant,
    look_at: Instant,
    dial_at: Instant,
}

impl Dialler {
    pub(crate) fn new(node: NodeId) -> Self {
        let now = Instant::now();
        Self {
            node,
            address: None,
            links: Vec::new(),
            is_up: false,
            down_since: now,
            look_at: now,
            dial_at: now,
        }
    }

    pub(crate) fn is_up(&self) -> bool {
        self.is_up
    }

    pub(crate) fn owns(&self, link: Origin) -> bool {
        self.links.contains(&link)
    }

    /// Returns the connection to the shard that holds a group, provided that all of the node's connections are open.
    pub(crate) fn link_for(&self, pg: PgId) -> Option<Origin> {
        self.address.as_ref().filter(|_| self.is_up).map(|address| self.links[address.placement.shard_of(pg)])
    }

    /// Returns the time at which `poll_connect` should next be called.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        (!self.is_up).then_some(self.look_at)
    }

    /// Starts a connection attempt if one is due. An attempt at an address that the node no longer uses is abandoned
    /// immediately.
    pub(crate) fn look(&mut self, endpoint: &mut Endpoint, resolver: &Resolver, now: Instant) {
        if self.is_up || now < self.look_at {
            return;
        }
        let away = now - self.down_since;
        self.look_at = now + (away / 16).clamp(LOOKS.0, (away / 300).clamp(LOOKS.1, RAREST_LOOK));
        let Some(address) = resolver.ask(self.node) else { return };
        if self.address.as_ref() == Some(&address) && (!self.links.is_empty() || now < self.dial_at) {
            return;
        }
        self.hang_up(endpoint, now);
        for shard in &address.shards {
            match endpoint.dial(self.node, *shard, address.incarnation, now) {
                Ok(link) => self.links.push(link),
                Err(error) => {
                    tracing::debug!(node = self.node.get(), %error, "storage node is not reachable");
                    self.hang_up(endpoint, now);
                    break;
                }
            }
        }
        self.address = Some(address);
    }

    /// Called when one of the node's connections has opened. Returns whether the node has just become up.
    pub(crate) fn on_opened(&mut self, endpoint: &Endpoint) -> bool {
        let are_open = self.links.iter().all(|link| endpoint.links.get(*link).is_some_and(Link::is_open));
        are_open && !std::mem::replace(&mut self.is_up, true)
    }

    /// Closes all connections to the node. Returns whether the node was up.
    pub(crate) fn hang_up(&mut self, endpoint: &mut Endpoint, now: Instant) -> bool {
        for link in self.links.drain(..) {
            if let Some(link) = endpoint.links.get_mut(link) {
                link.close(LinkError::Closed);
            }
        }
        if self.is_up {
            self.down_since = now;
        }
        self.dial_at = now + (now - self.down_since).clamp(ATTEMPTS.0, ATTEMPTS.1);
        std::mem::take(&mut self.is_up)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU16, Ordering};

    use super::*;
    use crate::socket::Socket;
    use crate::{Addresses, Identity, MemberName, tls};

    struct Moving(AtomicU16);

    impl Addresses for Moving {
        fn address(&self, _: NodeId) -> Option<NodeAddress> {
            NodeAddress::parse(&format!("7 1 127.0.0.1:{}", self.0.load(Ordering::Relaxed)))
        }
    }

    /// No packet is sent and no timer expires in this test, so only the new address can end the first attempt.
    #[test]
    fn an_attempt_at_an_address_that_a_node_has_left_is_given_up() {
        let home = tempfile::tempdir().expect("a temporary directory");
        tls::issue(home.path(), &[MemberName::Writer]).expect("certificates");
        let identity = Identity::load(home.path(), MemberName::Writer).expect("issued");
        let socket = Socket::bind(([127, 0, 0, 1], 0).into()).expect("a socket");
        let mut endpoint = Endpoint::new(&identity, &socket, None).expect("an endpoint");
        let moving = Arc::new(Moving(AtomicU16::new(0)));
        let (resolver, mut dialler) =
            (Resolver::start(moving.clone()).expect("a thread"), Dialler::new(NodeId::new(1)));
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
                dialler.look(&mut endpoint, &resolver, Instant::now());
            }
            assert_eq!(dialler.links.len(), 1);
        }
    }
}
