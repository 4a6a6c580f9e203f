//! A writer without a router: either in one process with its storage nodes, or as `redoubt writer` over QUIC.

use super::waiting;
use crate::admin::upgrade;
use crate::backup::{archiving, cloning};
use crate::cluster::restart;
use crate::cluster::writing::Writing;
use crate::datadir::directory::{self, Found, Mode};
use crate::datadir::members::{Cluster, MemberLock};
use crate::datadir::options::Start;
use crate::datadir::requests::{self, Call};
use crate::datadir::topology::Topology;
use crate::error::Result;
use crate::instance::caches::Sources;
use crate::instance::group_commit::GroupCommit;
use crate::instance::server::{Front, open_engine, prepare_catalogs};
use crate::instance::storage::{Nodes, Storage, open_embedded};
use crate::launch::owner::Owner;
use crate::{admin, program, progress, signals};
use redoubt_catalog::Catalog;
use redoubt_page::Lsn;
use redoubt_quic::MemberName;
use redoubt_session::settings::Settings;
use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::Notify;

/// Runs an embedded server until it is signalled to stop.
pub(crate) fn run_embedded(start: &Start) -> Result<()> {
    let found = directory::examine(&start.directory, Mode::Embedded)?;
    let home = start.directory.clone();
    serve(start, &found, Mode::Embedded, false, &home, |found, settings| {
        open_embedded(start, found, settings)
    })
}

/// Runs a writer until it is signalled to stop or a newer writer fences it.
pub(crate) fn run(start: &Start, exclusive: bool, owned: bool) -> Result<()> {
    signals::allow_stop_while_starting();
    let found = directory::examine(&start.directory, Mode::Processes)?;
    if found == Found::Empty {
        let dir = start.directory.display();
        return Err(
            format!("directory \"{dir}\" holds no cluster; make one with redoubt start --processes").into()
        );
    }
    if crate::cluster::members(&start.directory)?.is_some()
        || matches!(Topology::to_start(&start.directory, Mode::Processes)?, Topology::Machine(_))
    {
        return Err(
            "this cluster runs with readers and chooses its writer itself; see redoubt ctl failover".into()
        );
    }
    // After a crash or during an upgrade, the writer is restarted with the same command line that created the volume.
    let is_repeated = found == Found::Cluster && (owned || program::is_restarted());
    let start = &Start {
        segment_pages: start.segment_pages.filter(|_| !is_repeated),
        mode: Mode::Processes,
        ..start.clone()
    };
    let cluster = Cluster::read(&start.directory)?;
    let home = cluster.member_dir(MemberName::Writer);
    let _lock = match exclusive {
        true => MemberLock::exclusive(&home, MemberName::Writer)?,
        false => MemberLock::shared(&home)?,
    };
    serve(start, &found, Mode::Processes, owned, &home, |found, settings| {
        let nodes = Nodes::dial(&cluster)?.for_server(owned, std::time::Duration::ZERO)?;
        let open = || nodes.open(found, start.segment_pages, Lsn::ZERO, settings);
        // A supervised writer does not wait for the nodes, because its supervisor restarts it.
        if owned || *found != Found::Cluster { open() } else { waiting::for_nodes(open) }
    })
}

/// Serves the restart socket. The result is notified when `redoubt ctl upgrade` requests a restart of this server.
fn serve_upgrades(home: &Path, epoch: u64) -> Arc<Notify> {
    let upgrades = Arc::new(Notify::new());
    let wanted = upgrades.clone();
    let handle = move |(), call: Call| match upgrade::check_server() {
        Ok(_) => {
            call.answer(Ok(epoch));
            wanted.notify_one();
        }
        Err(error) => call.refuse(error),
    };
    if let Err(error) = requests::serve(home, upgrade::RESTART_SOCKET, handle) {
        tracing::warn!(%error, "no socket for commands: ctl upgrade will not find this server");
    }
    upgrades
}

/// Runs an engine on the storage that `open` returns, until it is signalled to stop or is fenced.
fn serve(
    start: &Start,
    found: &Found,
    mode: Mode,
    owned: bool,
    home: &Path,
    open: impl FnOnce(&Found, &Settings) -> Result<Storage>,
) -> Result<()> {
    program::binary()?;
    let sessions = restart::inherit(home)?;
    let front = Front::bind(start, found, "", 0, admin::SERVICES)?;
    let storage = open(found, &front.settings)?;
    if *found != Found::Cluster {
        progress::step("volume-made");
    }
    let _owner = (mode == Mode::Embedded).then(|| Owner::serve(start, None)).transpose()?;
    crate::backup::archiving::pin_log(&storage.volume, &front.settings)?;
    storage.volume.inherit(&cloning::opener(&start.directory))?;
    let (volume, nodes) = (storage.volume.clone(), storage.nodes.clone());
    let engine = open_engine(&volume, &front.settings)?;
    prepare_catalogs(start, found, mode, &engine)?;
    let durability = Box::new(GroupCommit::new(volume.clone()));
    let written = Arc::new(volume.clone().into());
    let caches = Sources { directory: &start.directory, written, upstream: None };
    let server = front.assemble(start, &caches, &engine, Catalog::new(), durability)?;
    let sessions = sessions.expect_at(&server.host);
    let writing = Writing::begin(storage, &engine, &server.instance, start, home)?;
    let (host, upgrades) = (server.host.clone(), serve_upgrades(home, volume.volume_epoch().get()));
    sessions.resume();
    let (listeners, is_upgraded, mut fenced, mut kept) =
        (server.listeners().duplicate()?, Cell::new(false), None, None);
    let ended = async {
        tokio::select! {
            () = signals::told_to_stop(owned) => tracing::info!("stopping"),
            () = upgrades.notified() => is_upgraded.set(true),
            // `Lsn::MAX` is never reached, so this completes only when the volume is closed.
            Err(error) = volume.watch_durable(Lsn::MAX) => tracing::error!(%error, "stopping"),
        }
        fenced = volume.ended();
    };
    server.run_and_drain(Arc::new(volume.clone().into()), nodes, ended, async {
        let (host, listeners) = (host, listeners);
        if is_upgraded.get() {
            kept = Some((listeners, restart::take_sessions(&host).await));
        }
    });
    if let Some(((listeners, _socket_files), departure)) = kept {
        tracing::info!(sessions_kept = departure.sessions.len(), "starting again");
        archiving::stop(redoubt_archive::Stop::Handover);
        writing.stop()?;
        return restart::start_again_with(listeners, departure);
    }
    writing.stop()?;
    fenced.map_or(Ok(()), |error| Err(error.into()))
}
