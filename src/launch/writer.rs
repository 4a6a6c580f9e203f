//! A writer without a router: either in one process with its storage nodes, or as `redoubt writer` over QUIC.

use super::dependencies;
use crate::admin::upgrade;
use crate::backup::{archiving, cloning};
use crate::cluster::restart;
use crate::cluster::writer_services::WriterServices;
use crate::datadir::directory::{self, DirectoryState, ProcessMode};
use crate::datadir::members::{Cluster, MemberLock};
use crate::datadir::options::ServerOptions;
use crate::datadir::requests::{self, RequestConnection};
use crate::datadir::topology::Topology;
use crate::error::Result;
use crate::instance::caches::CacheContext;
use crate::instance::group_commit::GroupCommit;
use crate::instance::server::{BoundServer, Server, open_engine, prepare_catalogs};
use crate::instance::storage::{NodeConnections, RunningStorage, open_embedded};
use crate::launch::supervisor_requests::SupervisorSocket;
use crate::{admin, program, progress, signals};
use redoubt_access::Engine;
use redoubt_catalog::Catalog;
use redoubt_client::Volume;
use redoubt_page::Lsn;
use redoubt_quic::MemberName;
use redoubt_session::settings::Settings;
use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::Notify;

/// Runs an embedded server until it is signalled to stop.
pub(crate) fn run_embedded(start: &ServerOptions) -> Result<()> {
    let found = directory::detect_state(&start.directory, ProcessMode::Embedded)?;
    let home = start.directory.clone();
    serve(start, &found, ProcessMode::Embedded, false, &home, |found, settings| {
        open_embedded(start, found, settings)
    })
}

/// Runs a writer until it is signalled to stop or a newer writer fences it.
pub(crate) fn run(start: &ServerOptions, exclusive: bool, owned: bool) -> Result<()> {
    signals::exit_on_stop_during_startup();
    let found = directory::detect_state(&start.directory, ProcessMode::Processes)?;
    if found == DirectoryState::Empty {
        let dir = start.directory.display();
        return Err(
            format!("directory \"{dir}\" holds no cluster; make one with redoubt start --processes").into()
        );
    }
    if crate::cluster::fetch_members(&start.directory)?.is_some()
        || matches!(Topology::for_start(&start.directory, ProcessMode::Processes)?, Topology::MultiMachine(_))
    {
        return Err(
            "this cluster runs with readers and chooses its writer itself; see redoubt ctl failover".into()
        );
    }
    // After a crash or during an upgrade, the writer is restarted with the same command line that created the volume.
    let is_repeated = found == DirectoryState::HasCluster && (owned || program::is_restarted());
    let start = &ServerOptions {
        segment_pages: start.segment_pages.filter(|_| !is_repeated),
        mode: ProcessMode::Processes,
        ..start.clone()
    };
    let cluster = Cluster::read(&start.directory)?;
    let home = cluster.member_dir(MemberName::Writer);
    let _lock = match exclusive {
        true => MemberLock::acquire_exclusive(&home, MemberName::Writer)?,
        false => MemberLock::acquire_or_share(&home)?,
    };
    serve(start, &found, ProcessMode::Processes, owned, &home, |found, settings| {
        let nodes =
            NodeConnections::connect(&cluster)?.configure_for_server(owned, std::time::Duration::ZERO)?;
        let open = || nodes.open(found, start.segment_pages, Lsn::ZERO, settings);
        // A supervised writer does not wait for the nodes, because its supervisor restarts it.
        if owned || *found != DirectoryState::HasCluster {
            open()
        } else {
            dependencies::wait_for_nodes(open)
        }
    })
}

/// Serves the restart socket. Returns a `Notify` that is signalled when `redoubt ctl upgrade` requests a restart of
/// this server.
fn serve_restart_socket(home: &Path, epoch: u64) -> Arc<Notify> {
    let upgrades = Arc::new(Notify::new());
    let wanted = upgrades.clone();
    let handle = move |(), call: RequestConnection| match upgrade::check_installed_binary() {
        Ok(_) => {
            call.respond(Ok(epoch));
            wanted.notify_one();
        }
        Err(error) => call.respond_with_error(error),
    };
    if let Err(error) = requests::serve(home, upgrade::RESTART_SOCKET, handle) {
        tracing::warn!(%error, "could not open the command socket: ctl upgrade will not find this server");
    }
    upgrades
}

/// Opens an engine on a volume, and builds the server that runs sessions on it.
pub(super) fn assemble_writer(
    start: &ServerOptions,
    found: &DirectoryState,
    mode: ProcessMode,
    front: BoundServer,
    volume: &Volume,
) -> Result<(Server, Arc<Engine>)> {
    archiving::pin_unarchived_log(volume, &front.settings)?;
    volume.attach_base_image(&cloning::base_image_opener(&start.directory))?;
    let engine = open_engine(volume, &front.settings)?;
    prepare_catalogs(start, found, mode, &engine)?;
    let durability = Box::new(GroupCommit::new(volume.clone()));
    let writer_volume = Arc::new(volume.clone().into());
    let caches = CacheContext { directory: &start.directory, writer_volume, writer_info: None };
    Ok((front.assemble(start, &caches, &engine, Catalog::new(), durability)?, engine))
}

/// Runs an engine on the storage that `open` returns, until it is signalled to stop or is fenced.
fn serve(
    start: &ServerOptions,
    found: &DirectoryState,
    mode: ProcessMode,
    owned: bool,
    home: &Path,
    open: impl FnOnce(&DirectoryState, &Settings) -> Result<RunningStorage>,
) -> Result<()> {
    program::binary_path()?;
    let sessions = restart::inherit_listeners_and_sessions(home)?;
    let front = BoundServer::bind(start, found, "", 0, admin::ADMIN_SERVICES)?;
    let storage = open(found, &front.settings)?;
    if *found != DirectoryState::HasCluster {
        progress::mark_step("volume-made");
    }
    let _owner = (mode == ProcessMode::Embedded).then(|| SupervisorSocket::serve(start, None)).transpose()?;
    let (volume, nodes) = (storage.volume.clone(), storage.embedded_shards.clone());
    let (server, engine) = assemble_writer(start, found, mode, front, &volume)?;
    let sessions = sessions.reserve_advisory_locks(&server.host);
    let writing = WriterServices::start(storage, &engine, &server.instance, start, home)?;
    let (host, upgrades) = (server.host.clone(), serve_restart_socket(home, volume.volume_epoch().get()));
    sessions.resume();
    let (listeners, is_upgraded, mut fenced, mut kept) =
        (server.listeners().duplicate_sockets()?, Cell::new(false), None, None);
    let ended = async {
        tokio::select! {
            () = signals::wait_for_stop_signal(owned) => tracing::info!("stopping"),
            () = upgrades.notified() => is_upgraded.set(true),
            // `Lsn::MAX` is never reached, so this completes only when the volume is closed.
            Err(error) = volume.wait_durable_without_sending(Lsn::MAX) => tracing::error!(%error, "stopping"),
        }
        fenced = volume.terminal_error();
    };
    server.run_and_drain(Arc::new(volume.clone().into()), nodes, ended, async {
        let (host, listeners) = (host, listeners);
        if is_upgraded.get() {
            kept = Some((listeners, restart::detach_sessions_for_handover(&host).await));
        }
    });
    if let Some(((listeners, _socket_files), departure)) = kept {
        tracing::info!(sessions_kept = departure.manifest.session_count(), "starting again");
        archiving::stop_archiver(redoubt_archive::StopReason::Handover);
        writing.stop()?;
        return restart::re_exec_with_clients(listeners, departure);
    }
    writing.stop()?;
    fenced.map_or(Ok(()), |error| Err(error.into()))
}
