//! Starts a storage node that is reached over QUIC.

use crate::datadir::members::{Cluster, NodeEntry};
use crate::datadir::{encryption, settings};
use crate::error::{Context, Result};
use redoubt_embedded::{OpenOutboundFn, RunningShards, ShardsConfig};
use redoubt_io::portable::PortableOptions;
use redoubt_io::{DiskStorage, block_on};
use redoubt_node::{ShardError, ShardIdentity};
use redoubt_quic::{MemberName, NodeServer};
use redoubt_session::settings::Settings;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// A running storage node, with the details that are logged at its start.
pub(crate) struct RunningNode {
    pub(crate) shards: RunningShards,
    pub(crate) listen_address: SocketAddr,
    pub(crate) is_new: bool,
    pub(crate) executor_count: usize,
    pub(crate) bulk_reader_description: String,
}

/// Opens a storage node and publishes its address to the cluster. No other process may be using its directory.
pub(crate) fn start(
    cluster: &Cluster,
    entry: &NodeEntry,
    listen: Option<SocketAddr>,
    settings: &Settings,
) -> Result<RunningNode> {
    let (device, mut options) = (settings::choose_io_method(settings)?, settings::shard_options(settings)?);
    options.cipher = encryption::cipher_of(&cluster.directory)?;
    let (node, member) = (entry.node_id(), MemberName::Node(entry.node_id()));
    let home = cluster.member_dir(member);
    let name = format!("node {}", entry.id);
    let own = cluster.machine.as_ref().map_or(Ipv4Addr::LOCALHOST.into(), |machine| machine.address);
    let listen = listen.unwrap_or(SocketAddr::new(own, 0));
    let endpoints = cluster.endpoints()?;
    // If nodes are reached over the loopback interface, they are all on this machine.
    let is_local_cluster = listen.ip().is_loopback();
    let nodes_here =
        if is_local_cluster { cluster.nodes.len() } else { 1 + endpoints.count_neighbours(node, own) };
    let executor_count = settings::shard_count(settings, nodes_here);
    options.prefetch_bytes = settings::node_prefetch_bytes(executor_count);
    if !is_local_cluster {
        settings::size_node_caches(&mut options, executor_count * nodes_here);
    }
    let claim = endpoints.claim_address(node)?;
    let storage =
        DiskStorage::open(&home.join("data"), device.backend, PortableOptions::for_shards(executor_count))
            .context(&name)?;
    // The node is new, or its disk was lost. Either way it has no segments now, and will be given new ones.
    let is_new = block_on(ShardIdentity::read(&storage)).context(&name)?.is_none();
    let mut server = NodeServer::new(
        cluster.server_identity(member)?,
        listen,
        &cluster.node_ids(),
        Arc::clone(&endpoints) as _,
    )
    .context(&name)?;
    let pins_threads_to_cores = !is_local_cluster && nodes_here == 1;
    let plan = ShardsConfig { nodes: vec![node], executor_count, pins_threads_to_cores, options };
    let mut connect =
        |shard| Ok(Box::new(server.add_shard(shard).map_err(std::io::Error::other)?) as OpenOutboundFn);
    let shards =
        RunningShards::start_on_disk(&storage, &plan, &mut connect, exit_on_failure).context(&name)?;
    let address = server.into_address(shards.placement());
    endpoints.publish(claim, address.clone())?;
    Ok(RunningNode {
        shards,
        listen_address: address.shards[0],
        is_new,
        executor_count,
        bulk_reader_description: storage.describe_bulk_reader(),
    })
}

/// Exits the process if a storage node's write or flush has failed. After such a failure, only reopening the node's
/// files can determine which data is durable. If a restart repairs the failure, the main thread does that.
fn exit_on_failure(result: &Result<(), ShardError>) {
    match result {
        Ok(()) => {}
        Err(error) if error.is_repaired_by_restart() => {
            tracing::warn!("starting again to repair the log: {error}");
            crate::signals::request_stop();
        }
        Err(error) => {
            tracing::error!("storage failed, stopping: {error}");
            std::process::exit(1);
        }
    }
}
