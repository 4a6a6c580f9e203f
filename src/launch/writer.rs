//! A writer without a router: in one process with its storage nodes, or as `redoubt writer` over QUIC.

use crate::backup::cloning;
use crate::cluster::writing::Writing;
use crate::datadir::directory::{self, Found, Mode};
use crate::datadir::members::{Cluster, MemberLock};
use crate::datadir::options::Start;
use crate::datadir::topology::Topology;
use crate::error::Result;
use crate::instance::group_commit::GroupCommit;
use crate::instance::server::{Front, open_engine, prepare_catalogs};
use crate::instance::storage::{Nodes, Storage, open_embedded};
use crate::launch::owner::Owner;
use crate::{admin, signals};
use redoubt_catalog::Catalog;
use redoubt_page::Lsn;
use redoubt_quic::MemberName;
use redoubt_session::settings::Settings;
use std::path::Path;
use std::sync::Arc;

/// Runs an embedded server until it is told to stop.
pub(crate) fn run_embedded(start: &Start) -> Result<()> {
    let found = directory::examine(&start.directory, Mode::Embedded)?;
    let home = start.directory.clone();
    serve(start, &found, Mode::Embedded, false, &home, |found, settings| {
        open_embedded(start, found, settings)
    })
}

/// Runs a writer until it is told to stop or a newer one fences it.
pub(crate) fn run(start: &Start, exclusive: bool, owned: bool) -> Result<()> {
    let found = directory::examine(&start.directory, Mode::Processes)?;
    if found == Found::Empty {
        let dir = start.directory.display();
        return Err(
            format!("directory \"{dir}\" holds no cluster; make one with redoubt start --processes").into()
        );
    }
    if crate::cluster::members(&start.directory).is_some()
        || matches!(Topology::to_start(&start.directory, Mode::Processes)?, Topology::Machine(_))
    {
        return Err(
            "this cluster runs with readers and chooses its writer itself; see redoubt ctl failover".into()
        );
    }
    let cluster = Cluster::read(&start.directory)?;
    let home = cluster.member_dir(MemberName::Writer);
    let _lock = match exclusive {
        true => MemberLock::exclusive(&home, MemberName::Writer)?,
        false => MemberLock::shared(&home)?,
    };
    serve(start, &found, Mode::Processes, owned, &home, |found, settings| {
        Nodes::dial(&cluster)?.open(found, start.segment_pages, Lsn::ZERO, settings)
    })
}

/// Runs an engine on the storage that `open` gives, until it is told to stop or is fenced.
fn serve(
    start: &Start,
    found: &Found,
    mode: Mode,
    owned: bool,
    home: &Path,
    open: impl FnOnce(&Found, &Settings) -> Result<Storage>,
) -> Result<()> {
    let front = Front::bind(start, found, "", 0, admin::SERVICES)?;
    let storage = open(found, &front.settings)?;
    let _owner = (mode == Mode::Embedded).then(|| Owner::serve(start)).transpose()?;
    storage.volume.inherit(&cloning::opener(&start.directory))?;
    let (volume, nodes) = (storage.volume.clone(), storage.nodes.clone());
    let engine = open_engine(&volume, &front.settings)?;
    prepare_catalogs(start, found, mode, &engine)?;
    let durability = Box::new(GroupCommit::new(volume.clone()));
    let server = front.assemble(start, &start.directory, &engine, Catalog::new(), durability)?;
    let writing = Writing::begin(storage, &engine, &server.instance, start, home)?;
    let mut fenced = None;
    server.run(Arc::new(volume.clone().into()), nodes, async {
        tokio::select! {
            () = signals::told_to_stop(owned) => tracing::info!("stopping"),
            // The last of all numbers is never reached: this ends when the volume does.
            Err(error) = volume.watch_durable(Lsn::MAX) => tracing::error!(%error, "stopping"),
        }
        fenced = volume.ended();
    });
    writing.stop()?;
    fenced.map_or(Ok(()), |error| Err(error.into()))
}
