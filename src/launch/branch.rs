//! The process of a branch or a moment: an embedded server that listens only on a private socket.

use super::writer::assemble_writer;
use crate::admin;
use crate::backup::branch::{record_new_timeline, wait_until_all_records_durable};
use crate::cluster::writer_services::WriterServices;
use crate::datadir::directory::{self, DirectoryState, ProcessMode};
use crate::error::{Error, Result};
use crate::instance::server::BoundServer;
use crate::instance::storage::open_embedded;
use crate::managed_branches::child::ChildProcess;
use crate::managed_branches::history::History;
use crate::managed_branches::list::OpeningPoint;
use crate::{cluster, progress, signals};
use redoubt_archive::Time;
use redoubt_page::Lsn;
use std::sync::Arc;

/// Builds or serves the clone that the parent names on standard input.
pub(crate) fn run() -> Result<()> {
    signals::exit_on_stop_during_startup();
    let process = ChildProcess::enter()?;
    match build_and_serve(&process) {
        Err(error) if !process.is_serving() => {
            process.report(Err(error));
            Ok(())
        }
        outcome => outcome,
    }
}

fn build_and_serve(process: &Arc<ChildProcess>) -> Result<()> {
    let (start, build) = (&process.server_options(), process.spec.build.as_ref());
    let new = build.map(|build| build.create_clone(process, cluster::connect_to_socket)).transpose()?;
    let (new_origin, new_storage) = new.unzip();
    let found = directory::detect_state(&start.directory, ProcessMode::Embedded)?;
    if found != DirectoryState::HasCluster {
        return Err(Error::NoCluster(start.directory.clone()));
    }
    let front = BoundServer::bind(start, &found, "", 0, admin::ADMIN_SERVICES)?;
    let storage = new_storage.map_or_else(|| open_embedded(start, &found, &front.settings), Ok)?;
    let (volume, nodes) = (storage.volume.clone(), storage.embedded_shards.clone());
    let (server, engine) = assemble_writer(start, &found, ProcessMode::Embedded, front, &volume)?;
    if build.is_some() {
        // The clone may be of an older format, whose catalogs have just been updated.
        wait_until_all_records_durable(&volume)?;
        server.instance.check_login_catalogs_readable()?;
        record_new_timeline(&engine)?;
    }
    let writing =
        WriterServices::start(storage, &engine, &server.instance, start, &process.socket_directory())?;
    let start_history =
        |opened| History::start(process, opened, &volume, &server.instance, cluster::connect_to_socket);
    let opening_point = || OpeningPoint { lsn: volume.vdl().get(), unix_time_us: Time::now().0 };
    let mut origin = new_origin.unwrap_or_default();
    (origin.lsn, origin.opened) = (volume.base_image_lsn().unwrap_or_default().get(), process.spec.opened);
    if let Some(build) = build {
        // An init script may write more log than the nodes can keep.
        let history = if process.spec.serves_clients() { None } else { start_history(None)? };
        build.prepare(&server.instance)?;
        progress::mark_step("branch-prepared");
        if !process.spec.serves_clients() {
            server.instance.shut_down();
            origin.opened = Some(opening_point());
            drop(history);
            writing.stop()?;
            process.report(Ok(origin));
            return Ok(());
        }
        wait_until_all_records_durable(&volume)?;
        origin.opened = Some(opening_point());
    }
    let history = if origin.opened.is_some() { start_history(origin.opened)? } else { None };
    process.announce_ready(origin)?;
    let ended = async {
        tokio::select! {
            () = signals::wait_for_stop_signal(false) => tracing::info!("stopping"),
            // `Lsn::MAX` is never reached, so this completes only when the volume is closed.
            Err(error) = volume.wait_durable_without_sending(Lsn::MAX) => tracing::error!(%error, "stopping"),
        }
        process.refuse_new_users();
    };
    server.run(Arc::new(volume.clone().into()), nodes, ended);
    drop(history);
    writing.stop()
}
