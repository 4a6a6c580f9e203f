//! Which storage nodes answer this machine now. It needs no writer.

use crate::datadir::members::Cluster;
use crate::error::Result;
use redoubt_client::Receiver;
use redoubt_protocol::NodeId;
use redoubt_quic::{MemberName, QuicTransport};
use std::path::Path;
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(3);

/// The nodes that do not complete a handshake, which the threads that serve their segments make.
pub(crate) fn unreachable_nodes(dir: &Path) -> Result<Vec<NodeId>> {
    let cluster = Cluster::read(dir)?;
    let own_node = cluster.machine.as_ref().filter(|machine| machine.is_node);
    let identity = cluster
        .identity(own_node.map_or(MemberName::Writer, |node| MemberName::Node(NodeId::new(node.id))))?;
    let mut silent = cluster.node_ids();
    let transport = QuicTransport::start(&identity, &silent, cluster.endpoints()?, &Receiver::new())?;
    let begun = Instant::now();
    while !silent.is_empty() && begun.elapsed() < PATIENCE {
        std::thread::park_timeout(Duration::from_millis(10));
        silent.retain(|node| !transport.is_connected(*node));
    }
    Ok(silent)
}
