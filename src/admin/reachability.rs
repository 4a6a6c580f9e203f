//! Checks which storage nodes are reachable from this machine. This works without a writer.

use crate::datadir::endpoints::NodeAddressRegistry;
use crate::datadir::topology::DataDirectory;
use crate::error::Result;
use redoubt_client::NodeMessageReceiver;
use redoubt_protocol::NodeId;
use redoubt_quic::{AddressDirectory, MemberName, NodeAddress, QuicTransport};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, Instant};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the storage nodes that do not complete a handshake in time. This also detects a hung node, because the
/// threads that serve a node's segments also perform its handshakes.
pub(crate) fn unreachable_nodes(directory: &DataDirectory) -> Result<Vec<NodeId>> {
    let cluster = directory.cluster()?;
    let own_node = cluster.machine.as_ref().filter(|machine| machine.is_node);
    let name = own_node.map_or(MemberName::Writer, |node| MemberName::Node(NodeId::new(node.id)));
    let endpoints = cluster.endpoints()?;
    let identity = cluster.client_identity(name, &endpoints.store)?;
    let mut silent = cluster.node_ids();
    let transport = QuicTransport::start(
        &identity,
        &silent,
        Arc::new(WildcardSourceAddressDirectory(endpoints)),
        &NodeMessageReceiver::new(),
    )?;
    let begun = Instant::now();
    while !silent.is_empty() && begun.elapsed() < HANDSHAKE_TIMEOUT {
        std::thread::park_timeout(Duration::from_millis(10));
        silent.retain(|node| !transport.is_connected(*node));
    }
    Ok(silent)
}

/// Resolves storage node addresses, but connects from the wildcard address instead of the member's own address. A
/// command may run where the member's address is not available, such as outside its container.
struct WildcardSourceAddressDirectory(Arc<NodeAddressRegistry>);

impl AddressDirectory for WildcardSourceAddressDirectory {
    fn local_address(&self) -> IpAddr {
        if self.0.local_address().is_ipv6() {
            Ipv6Addr::UNSPECIFIED.into()
        } else {
            Ipv4Addr::UNSPECIFIED.into()
        }
    }

    fn address(&self, node: NodeId) -> Option<NodeAddress> {
        self.0.address(node)
    }
}
