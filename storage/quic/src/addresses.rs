//! Where members can be reached.

use std::collections::{HashMap, HashSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, mpsc};
use std::{fmt, io};

use parking_lot::Mutex;
use redoubt_node::{MAX_SHARDS, Placement};
use redoubt_protocol::NodeId;

/// Where one start of a node listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeAddress {
    /// Random, new at every start. A node refuses whoever names another: that one's placement may be out of date.
    pub incarnation: u64,
    /// Which shard holds which group.
    pub placement: Placement,
    /// Each shard's socket.
    pub shards: Vec<SocketAddr>,
}

impl NodeAddress {
    /// Reads what `Display` wrote.
    pub fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let (incarnation, placement) = (words.next()?.parse().ok()?, words.next()?);
        let shards: Vec<SocketAddr> =
            words.take(MAX_SHARDS).map(|word| word.parse().ok()).collect::<Option<_>>()?;
        Some(Self { incarnation, placement: Placement::parse(placement, shards.len())?, shards })
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.incarnation, self.placement)?;
        self.shards.iter().try_for_each(|shard| write!(f, " {shard}"))
    }
}

/// Says where a node listens. Asked again and again while there is no connection to it, because a node that was
/// started again listens elsewhere. May block.
pub trait Addresses: Send + Sync {
    /// The node's address; nothing while it is not known.
    fn address(&self, node: NodeId) -> Option<NodeAddress>;

    /// The address that an instance sends from. It is of the nodes' family.
    fn source(&self) -> IpAddr {
        Ipv4Addr::UNSPECIFIED.into()
    }
}

/// Asks for addresses on a thread of its own, so that no commit waits for the metadata store. Clones share it.
#[derive(Clone)]
pub(crate) struct Resolver {
    known: Arc<Mutex<HashMap<NodeId, NodeAddress>>>,
    /// A node is in the queue once. With a slow store, the questions for one that is gone would keep all others out.
    queued: Arc<Mutex<HashSet<NodeId>>>,
    questions: mpsc::Sender<NodeId>,
}

impl Resolver {
    pub(crate) fn start(addresses: Arc<dyn Addresses>) -> io::Result<Self> {
        let (questions, asked) = mpsc::channel();
        let resolver = Self { known: Arc::default(), queued: Arc::default(), questions };
        let (known, queued) = (Arc::clone(&resolver.known), Arc::clone(&resolver.queued));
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

    /// The last answer, while the question is put again.
    pub(crate) fn ask(&self, node: NodeId) -> Option<NodeAddress> {
        if self.queued.lock().insert(node) {
            let _panic_was_reported = self.questions.send(node);
        }
        self.known.lock().get(&node).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// It answers only when the test takes the question.
    struct Slow(mpsc::SyncSender<u16>);

    impl Addresses for Slow {
        fn address(&self, node: NodeId) -> Option<NodeAddress> {
            self.0.send(node.get()).ok().and(None)
        }
    }

    #[test]
    fn a_node_that_is_gone_does_not_keep_another_waiting() {
        let (tell, asked) = mpsc::sync_channel(0);
        let resolver = Resolver::start(Arc::new(Slow(tell))).expect("a thread");
        for node in [1; 100].into_iter().chain([2]) {
            resolver.ask(NodeId::new(node));
        }
        assert!(asked.iter().take(3).any(|node| node == 2));
    }
}
