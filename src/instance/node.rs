//! A storage node that is reached by QUIC.

use crate::datadir::members::{Cluster, NodeEntry};
use crate::datadir::{encryption, settings};
use crate::error::{Context, Result};
use redoubt_embedded::{Connect, ShardPlan, Shards};
use redoubt_io::portable::PortableOptions;
use redoubt_io::{DiskStorage, block_on};
use redoubt_node::{ShardError, ShardIdentity};
use redoubt_quic::{MemberName, NodeServer};
use redoubt_session::settings::Settings;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// A node whose threads run, and what the log says of it.
pub(crate) struct Running {
    pub(crate) shards: Shards,
    pub(crate) listen: SocketAddr,
    pub(crate) is_new: bool,
    pub(crate) executors: usize,
    pub(crate) reader: String,
}

/// Opens a node whose directory nobody else uses, and tells the cluster where it listens.
pub(crate) fn start(
    cluster: &Cluster,
    entry: &NodeEntry,
    listen: Option<SocketAddr>,
    settings: &Settings,
) -> Result<Running> {
    let (device, mut options) = (settings::device(settings)?, settings::shard_options(settings)?);
    options.cipher = encryption::cipher_of(&cluster.directory)?;
    let (node, member) = (entry.node(), MemberName::Node(entry.node()));
    let home = cluster.member_dir(member);
    let name = format!("node {}", entry.id);
    let own = cluster.machine.as_ref().map_or(Ipv4Addr::LOCALHOST.into(), |machine| machine.address);
    let listen = listen.unwrap_or(SocketAddr::new(own, 0));
    // Nodes that are reached over the loopback interface are all on this machine.
    let is_alone = !listen.ip().is_loopback();
    let executors = settings::shards(settings, if is_alone { 1 } else { cluster.nodes.len() });
    options.prefetch_bytes = settings::node_prefetch_bytes(executors);
    if is_alone {
        settings::size_node_caches(&mut options, executors);
    }
    let endpoints = cluster.endpoints()?;
    let claim = endpoints.claim(node)?;
    let storage =
        DiskStorage::open(&home.join("data"), device.device, PortableOptions::for_shards(executors))
            .context(&name)?;
    // New, or its disk was lost: whatever it held before, it holds no segment now, and gets new ones.
    let is_new = block_on(ShardIdentity::read(&storage)).context(&name)?.is_none();
    let mut server = NodeServer::new(
        cluster.serving_identity(member)?,
        listen,
        &cluster.node_ids(),
        Arc::clone(&endpoints) as _,
    )
    .context(&name)?;
    let plan = ShardPlan { nodes: vec![node], executors, is_pinned: is_alone, options };
    let mut connect =
        |shard| Ok(Box::new(server.add_shard(shard).map_err(std::io::Error::other)?) as Connect);
    let shards = Shards::start_on_disk(&storage, &plan, &mut connect, stop_when_failed).context(&name)?;
    let address = server.into_address(shards.placement());
    endpoints.publish(claim, address.clone())?;
    Ok(Running { shards, listen: address.shards[0], is_new, executors, reader: storage.reader_for_peers() })
}

/// A failed flush or write: what is durable is known only from media, by whoever opens it next.
fn stop_when_failed(result: &Result<(), ShardError>) {
    if let Err(error) = result {
        tracing::error!("storage failed, stopping: {error}");
        std::process::exit(1);
    }
}
