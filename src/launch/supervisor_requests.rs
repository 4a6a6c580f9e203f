//! Handles the requests that other commands send to `redoubt start`. That process keeps its PID even when a request
//! restarts it, so that a service manager notices nothing.

use crate::admin::upgrade;
use crate::cluster::scaling::DesiredInstances;
use crate::datadir::last_start::LastStart;
use crate::datadir::options::ServerOptions;
use crate::datadir::requests::{self, RequestConnection};
use crate::datadir::supervisor_socket::{MAINTENANCE_LOCK_FILE, Request, SUPERVISOR_SOCKET, SupervisorInfo};
use crate::error::Result;
use crate::instance::dry_run;
use crate::{program, signals};
use parking_lot::Mutex;
use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

/// The pending suspend request, which gets its response once this process has stopped its cluster.
static SUSPEND_REQUEST: Mutex<Option<RequestConnection>> = Mutex::new(None);
static IS_UPGRADE_REQUESTED: AtomicBool = AtomicBool::new(false);

/// Serves the supervisor's request socket until it is dropped.
pub(crate) struct SupervisorSocket {
    socket: PathBuf,
}

impl SupervisorSocket {
    /// Starts accepting requests on the supervisor's socket. The caller must have locked the data directory. `wanted`
    /// is set if the number of instances is autoscaled.
    pub(crate) fn serve(start: &ServerOptions, wanted: Option<DesiredInstances>) -> Result<Self> {
        LastStart::record_server_options(start);
        let (pid, formats) = (std::process::id(), upgrade::current_format_versions());
        let description = SupervisorInfo {
            pid,
            run: program::run_id(),
            binary: program::binary_path()?,
            formats,
            settings: start.settings.clone(),
            instances: (start.readers > 0).then(|| (1..=start.readers + 1).collect()),
        };
        let handle = move |request, call: RequestConnection| match request {
            Request::Describe => {
                let instances =
                    wanted.as_ref().map(|wanted| wanted.lock().clone()).or(description.instances.clone());
                call.respond(Ok(SupervisorInfo { instances, ..description.clone() }))
            }
            Request::Rehearse => call.respond(dry_run::run()),
            Request::CheckBinary => call.respond(upgrade::check_installed_binary()),
            Request::Upgrade { run } => {
                let checked = upgrade::check_installed_binary().map(drop);
                let is_due = checked.is_ok() && run == description.run;
                call.respond(checked);
                IS_UPGRADE_REQUESTED.fetch_or(is_due, Ordering::SeqCst);
            }
            Request::Suspend => {
                *SUSPEND_REQUEST.lock() = Some(call);
                signals::request_stop();
            }
        };
        if let Err(error) = requests::serve(&start.directory, SUPERVISOR_SOCKET, handle) {
            tracing::warn!(%error, "could not open the command socket: backtrack and ctl upgrade will not find this server");
        }
        Ok(Self { socket: start.directory.join(SUPERVISOR_SOCKET) })
    }

    /// Returns whether a [`Request::Upgrade`] has arrived since the last call.
    pub(crate) fn take_upgrade_request() -> bool {
        IS_UPGRADE_REQUESTED.swap(false, Ordering::SeqCst)
    }
}

impl Drop for SupervisorSocket {
    fn drop(&mut self) {
        let _absent = fs::remove_file(&self.socket);
    }
}

/// Runs a server. If the server stopped because of a suspend request, re-executes the process to start it again.
pub(crate) fn run(start: &ServerOptions, serve: impl FnOnce(&ServerOptions) -> Result<()>) -> Result<()> {
    program::binary_path()?;
    if let Ok(file) = File::open(start.directory.join(MAINTENANCE_LOCK_FILE))
        && file.try_lock_shared().is_err()
    {
        tracing::info!("waiting for a backtrack or an upgrade to end");
        file.lock_shared()?;
    }
    // After a restart, the volume is no longer new.
    let segment_pages = start.segment_pages.filter(|_| !program::is_restarted());
    // An upgrade or a backtrack may have changed the PostgreSQL version.
    let postgres_version = start.postgres_version.filter(|_| !program::is_restarted());
    serve(&ServerOptions { segment_pages, postgres_version, ..start.clone() })?;
    let Some(suspender) = SUSPEND_REQUEST.lock().take() else { return Ok(()) };
    suspender.respond(Ok(()));
    program::re_exec()
}
