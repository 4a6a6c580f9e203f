//! Network addresses of cluster members, and their lookup.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, mpsc};
use std::{fmt, io};

use parking_lot::Mutex;
use redoubt_node::{MAX_SHARDS, ShardPlacement};
use redoubt_protocol::NodeId;

/// The addresses on which a node listens during one run of its process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAddress {
    /// A random number chosen at each start of the node's process. The node rejects a connection that expects another
    /// number, because the caller may then have an outdated assignment of protection groups to shards.
    pub incarnation: u64,
    /// The assignment of protection groups to shards.
    pub placement: ShardPlacement,
    /// The socket address of each shard.
    pub shards: Vec<SocketAddr>,
}

impl NodeAddress {
    /// Parses the format that `Display` writes.
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let (incarnation, placement) = (words.next()?.parse().ok()?, words.next()?);
        let shards: Vec<SocketAddr> =
            words.take(MAX_SHARDS).map(|word| word.parse().ok()).collect::<Option<_>>()?;
        Some(Self { incarnation, placement: ShardPlacement::parse(placement, shards.len())?, shards })
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.incarnation, self.placement)?;
        self.shards.iter().try_for_each(|shard| write!(f, " {shard}"))
    }
}

/// Looks up the addresses of nodes. It is polled while there is no connection to a node, because a restarted node
/// listens on a new address. A lookup may block.
pub trait AddressDirectory: Send + Sync {
    /// Returns the node's address, or `None` if it is not known yet.
    fn address(&self, node: NodeId) -> Option<NodeAddress>;

    /// Returns the local address that an instance sends from. It has the same address family as the nodes.
    fn local_address(&self) -> IpAddr {
        Ipv4Addr::UNSPECIFIED.into()
    }
}

/// Looks up addresses on a background thread, so that no commit waits for the metadata store. Clones share the thread.
#[derive(Clone)]
pub(crate) struct Resolver {
    cache: Arc<Mutex<HashMap<NodeId, NodeAddress>>>,
    /// The nodes with a queued address lookup. Each node is queued at most once. Otherwise, if the metadata store were
    /// slow, repeated lookups for a node that is gone would starve all other lookups.
    queued_nodes: Arc<Mutex<HashSet<NodeId>>>,
    lookup_sender: mpsc::Sender<NodeId>,
}

impl Resolver {
    pub(crate) fn start(addresses: Arc<dyn AddressDirectory>) -> io::Result<Self> {
        let (lookup_sender, asked) = mpsc::channel();
        let resolver = Self { cache: Arc::default(), queued_nodes: Arc::default(), lookup_sender };
        let (known, queued) = (Arc::clone(&resolver.cache), Arc::clone(&resolver.queued_nodes));
        std::thread::Builder::new().name("redoubt-resolve".into()).spawn(move || {
            for node in asked {
                queued.lock().remove(&node);
                if let Some(address) = addresses.address(node) {
                    known.lock().insert(node, address);
                }
            }
        })?;
        Ok(resolver)
    }

    /// Returns the node's cached address, and queues a lookup to refresh it.
    pub(crate) fn get_cached_address_and_refresh(&self, node: NodeId) -> Option<NodeAddress> {
        if self.queued_nodes.lock().insert(node) {
            let _panic_was_reported = self.lookup_sender.send(node);
        }
        self.cache.lock().get(&node).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An address directory for tests. Each lookup blocks until the test receives it from the channel.
    struct SlowDirectory(mpsc::SyncSender<u16>);

    impl AddressDirectory for SlowDirectory {
        fn address(&self, node: NodeId) -> Option<NodeAddress> {
            self.0.send(node.get()).ok().and(None)
        }
    }

    #[test]
    fn lookups_for_a_missing_node_do_not_starve_others() {
        let (tell, asked) = mpsc::sync_channel(0);
        let resolver = Resolver::start(Arc::new(SlowDirectory(tell))).expect("a thread");
        for node in [1; 100].into_iter().chain([2]) {
            resolver.get_cached_address_and_refresh(NodeId::new(node));
        }
        assert!(asked.iter().take(3).any(|node| node == 2));
    }
}
