//! `redoubt node`: runs one storage node in its own process.

use crate::admin::upgrade;
use crate::cluster::MAX_INSTANCES;
use crate::datadir::control::ControlSocket;
use crate::datadir::joining::{JoinOptions, MemberKind};
use crate::datadir::last_start::LastStart;
use crate::datadir::members::{Cluster, MemberLock};
use crate::datadir::shared_config::{ConfigSyncLevel, SharedConfig};
use crate::datadir::{directory, permissions, settings};
use crate::error::{Context, Result};
use crate::instance::node::{RunningNode, start};
use crate::instance::reports::NodeStatus;
use crate::instance::{metrics, web};
use crate::{program, signals};
use redoubt_quic::MemberName;
use redoubt_session::settings::Settings;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

/// A storage node's command-line options.
#[derive(Default)]
pub(crate) struct Options {
    pub(crate) directory: PathBuf,
    pub(crate) id: Option<u16>,
    pub(crate) joining: JoinOptions,
    pub(crate) zone: Option<char>,
    pub(crate) listen: Option<SocketAddr>,
    pub(crate) settings: Vec<String>,
    /// Whether the node runs under a supervisor, and so stops when its standard input is closed.
    pub(crate) is_supervised: bool,
}

/// Runs a storage node until it is signalled to stop.
pub(crate) fn run(options: &Options) -> Result<()> {
    super::init::run_as_init_if_pid_1()?;
    signals::exit_on_stop_during_startup();
    // Resolve the path now, because the binary may be replaced later.
    program::binary_path()?;
    let machine = super::dependencies::wait_for_metadata(
        &options.joining,
        &options.directory,
        MemberKind::Node { zone: options.zone },
    )?;
    directory::detect_state(&options.directory, directory::ProcessMode::Processes)?;
    let cluster = Cluster::read(&options.directory)?;
    let id = match (machine, options.id) {
        (Some(machine), Some(id)) if id != machine.id => {
            return Err(format!("this is node {}, not {id}", machine.id).into());
        }
        (machine, id) => id.or(machine.map(|machine| machine.id)).ok_or("--id or --join is needed")?,
    };
    let entry = cluster.node(id)?.clone();
    if let Some(zone) = options.zone.filter(|zone| *zone != entry.zone) {
        return Err(format!("node {} is in zone {}, not in {zone}", entry.id, entry.zone).into());
    }
    permissions::restrict_permissions(&options.directory);
    let shared = SharedConfig::for_directory(&options.directory)?;
    shared.synchronise(ConfigSyncLevel::Receive)?;
    shared.differences_from_replica()?.iter().for_each(|difference| tracing::warn!("{difference}"));
    let settings = settings::load_for_node(&options.directory, &options.settings)?;
    let (device, member) = (settings::choose_io_method(&settings)?, MemberName::Node(entry.node_id()));
    // On one machine all members read the same setting, and the nodes' ports follow those of the instances.
    let port_offset = if cluster.machine.is_some() { 0 } else { id.saturating_add(MAX_INSTANCES - 1) };
    let metrics_address = metrics::node::address(&settings, port_offset);
    let home = cluster.member_dir(member);
    let _lock = MemberLock::acquire_exclusive(&home, member)?;
    // During a rolling upgrade, older members still read the shared directory. The supervisor is replaced last, and
    // updates its format version.
    if !options.is_supervised {
        directory::upgrade_version_file(&options.directory)?;
    }
    let metadata = cluster.metadata()?;
    let RunningNode { shards, listen_address, is_new, executor_count, bulk_reader_description } =
        upgrade::nodes::with_heartbeat(metadata.clone(), id, || {
            start(&cluster, &entry, options.listen, &settings)
        })?;
    if cluster.machine.is_some() {
        LastStart::record_storage_node_options(&options.directory, options.listen, &options.settings);
    }
    // A port that is taken must not cost the volume a copy.
    if let Some(address) = metrics_address.filter(|address| is_web_port(&settings, address.port())) {
        tracing::warn!(%address, "this storage node serves no metrics: the port is kept for a console or the Data API");
    } else if let Some(address) = metrics_address
        && let Err(error) = metrics::node::serve(address, home.join("data"), shards.handles().to_vec())
    {
        tracing::warn!(%error, "this storage node serves no metrics");
    }
    let (shown, chosen, id, zone) = (shards.handles().to_vec(), device.clone(), entry.id, entry.zone);
    let _control =
        ControlSocket::serve(&home, move || NodeStatus::collect(id, zone, listen_address, &chosen, &shown));
    tracing::info!(node = id, %zone, listen = %listen_address, is_new, shards = executor_count, reader = bulk_reader_description, %device, "storage node is ready");
    let is_upgraded = upgrade::nodes::watch_upgrade_requests(metadata.clone(), id)?;
    signals::block_until_stop_signal(options.is_supervised);
    match upgrade::nodes::with_heartbeat(metadata, id, || shards.stop()) {
        Err(error) if error.is_repaired_by_restart() => return program::re_exec(),
        stopped => stopped.context(format!("node {id}"))?,
    }
    if is_upgraded.load(Ordering::SeqCst) { program::re_exec() } else { Ok(()) }
}

/// Returns whether a console or the Data API may need the port. An instance cannot start if a node has taken it.
fn is_web_port(settings: &Settings, port: u16) -> bool {
    let first_console = web::console_address(settings).ok().flatten();
    let console_offset = first_console.and_then(|first| port.checked_sub(first.port()));
    let writer_console = web::writer_console_address(settings).ok().flatten();
    console_offset.is_some_and(|offset| offset < MAX_INSTANCES)
        || writer_console.is_some_and(|address| address.port() == port)
        || web::data_api_port(settings) == Some(port)
}
