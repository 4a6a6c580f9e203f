//! `redoubt node`: one storage node in a process of its own.

use crate::control::Control;
use crate::joining::Part;
use crate::members::{Cluster, MemberLock, NodeEntry};
use crate::{NodeArguments, directory, settings, signals};
use redoubt_embedded::{ShardPlan, Shards};
use redoubt_io::portable::PortableOptions;
use redoubt_io::{DiskStorage, block_on};
use redoubt_node::{Counters, ShardError, ShardHandle, ShardIdentity};
use redoubt_quic::{MemberName, NodeServer};
use redoubt_session::settings::Settings;
use serde_json::json;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// Runs a node until it is told to stop. The error is the one line that the user sees.
pub(crate) fn run(arguments: &NodeArguments) -> Result<(), String> {
    let machine = arguments.joining.enter(&arguments.directory, Part::Node { zone: arguments.zone })?;
    directory::examine(&arguments.directory, directory::Mode::Processes)?;
    let cluster = Cluster::read(&arguments.directory)?;
    let id = match (machine, arguments.id) {
        (Some(machine), Some(id)) if id != machine.id => {
            return Err(format!("this is node {}, not {id}", machine.id));
        }
        (machine, id) => id.or(machine.map(|machine| machine.id)).ok_or("--id or --join is needed")?,
    };
    let entry = cluster.node(id)?.clone();
    if let Some(zone) = arguments.zone.filter(|zone| *zone != entry.zone) {
        return Err(format!("node {} is in zone {}, not in {zone}", entry.id, entry.zone));
    }
    let settings = settings::load_for_node(&arguments.directory, &arguments.settings)?;
    let (device, member) = (settings::device(&settings)?, MemberName::Node(entry.node()));
    let home = cluster.member_dir(member);
    let _lock = MemberLock::exclusive(&home, member)?;
    directory::upgrade(&arguments.directory)?;
    let Running { shards, listen, is_new, executors, reader } =
        start(&cluster, &entry, arguments.listen, &settings)?;
    let (shown, id, zone) = (shards.handles().to_vec(), entry.id, entry.zone);
    let _control = Control::serve(&home, move || describe(id, zone, listen, &shown));
    tracing::info!(node = id, %zone, %listen, is_new, shards = executors, reader, %device, "storage node is ready");
    signals::wait(arguments.owned);
    shards.stop().map_err(|error| format!("node {id}: {error}"))
}

/// A node whose threads run, and what the log says of it.
pub(crate) struct Running {
    pub(crate) shards: Shards,
    listen: SocketAddr,
    is_new: bool,
    executors: usize,
    reader: String,
}

/// Opens a node whose directory nobody else uses, and tells the cluster where it listens.
pub(crate) fn start(
    cluster: &Cluster,
    entry: &NodeEntry,
    listen: Option<SocketAddr>,
    settings: &Settings,
) -> Result<Running, String> {
    let (device, mut options) = (settings::device(settings)?, settings::shard_options(settings)?);
    options.cipher = crate::encryption::cipher_of(&cluster.directory)?;
    let (node, member) = (entry.node(), MemberName::Node(entry.node()));
    let home = cluster.member_dir(member);
    let storage_error = |error: &dyn std::fmt::Display| format!("node {}: {error}", entry.id);
    let own = cluster.machine.as_ref().map_or(Ipv4Addr::LOCALHOST.into(), |machine| machine.address);
    let listen = listen.unwrap_or(SocketAddr::new(own, 0));
    // Nodes that are reached over the loopback interface are all on this machine.
    let is_alone = !listen.ip().is_loopback();
    let executors = settings::shards(settings, if is_alone { 1 } else { cluster.nodes.len() });
    let storage =
        DiskStorage::open(&home.join("data"), device.device, PortableOptions::for_shards(executors))
            .map_err(|error| storage_error(&error))?;
    // New, or its disk was lost: whatever it held before, it holds no segment now, and gets new ones.
    let is_new = block_on(ShardIdentity::read(&storage)).map_err(|error| storage_error(&error))?.is_none();
    let endpoints = cluster.endpoints()?;
    let mut server =
        NodeServer::new(cluster.identity(member)?, listen, &cluster.node_ids(), Arc::clone(&endpoints) as _)
            .map_err(|error| storage_error(&error))?;
    let plan = ShardPlan { nodes: vec![node], executors, is_pinned: is_alone, options };
    let connect = |shard| server.add_shard(shard).map_err(std::io::Error::other);
    let shards =
        Shards::start(&storage, &plan, connect, stop_when_failed).map_err(|error| storage_error(&error))?;
    let address = server.into_address(shards.placement());
    endpoints.publish(node, &address)?;
    Ok(Running { shards, listen: address.shards[0], is_new, executors, reader: storage.reader_for_peers() })
}

/// A failed flush or write: what is durable is known only from media, by whoever opens it next.
fn stop_when_failed(result: &Result<(), ShardError>) {
    if let Err(error) = result {
        eprintln!("redoubt: storage failed, stopping: {error}");
        std::process::exit(1);
    }
}

/// What `ctl status` shows of a node.
fn describe(id: u16, zone: char, listen: SocketAddr, shards: &[ShardHandle]) -> serde_json::Value {
    let counters: Counters = shards.iter().map(ShardHandle::counters).sum();
    let taking: Vec<_> = shards.iter().flat_map(ShardHandle::taking).collect();
    let held = |(number, shard): (usize, &ShardHandle)| {
        shard.statuses().into_iter().map(move |status| (number, status))
    };
    let mut statuses: Vec<_> = shards.iter().enumerate().flat_map(held).collect();
    statuses.sort_by_key(|(_, status)| status.from.segment);
    let segments: Vec<serde_json::Value> = statuses
        .iter()
        .map(|(shard, status)| {
            let taken = taking.iter().find(|(segment, _)| *segment == status.from.segment);
            let images = taken.map(|(_, progress)| {
                json!({
                    "source": progress.source.get(),
                    "at": progress.at.get(),
                    "next_page": progress.next_page.map(|page| page.get()),
                })
            });
            json!({
                "pg": status.from.pg.get(),
                "segment": status.from.segment.get(),
                "shard": shard,
                "scl": status.scl.get(),
                "highest_received": status.highest_received.get(),
                "persisted_vdl": status.persisted_vdl.get(),
                "coalesced": status.coalesced.get(),
                "read_floor": status.read_floor.get(),
                "volume_epoch": status.volume_epoch.get(),
                "history_epoch": status.history_epoch.get(),
                "membership_epoch": status.membership_epoch.get(),
                "joined": status.joined,
                "clean": status.clean,
                "images": images,
            })
        })
        .collect();
    json!({
        "node": id,
        "zone": zone.to_string(),
        "pid": std::process::id(),
        "listen": listen.to_string(),
        "shards": shards.len(),
        "segments": segments,
        "log_writes": counters.log_writes,
        "pages_served": counters.pages_served,
        "reads_served": counters.reads_served,
        "bytes_served": counters.bytes_served,
        "images_written": counters.images_written,
        "chunks_in_use": counters.chunks_in_use,
        "chunks_recycled": counters.chunks_recycled,
        "images_scrubbed": counters.images_scrubbed,
        "damage_found": counters.damage_found,
        "damage_repaired": counters.damage_repaired,
        "writer_record_bytes": counters.writer_record_bytes,
        "writer_saved_bytes": counters.writer_saved_bytes,
        "peer_record_bytes": counters.peer_record_bytes,
        "peer_images": counters.peer_images,
    })
}
