//! The socket on which the supervisor, `redoubt start`, accepts requests from other commands.

use crate::datadir::requests::{self, RequestConnection};
use crate::error::{Error, Result};
use redoubt_session::settings::Parameter;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

pub(crate) const SUPERVISOR_SOCKET: &str = "owner";
/// The file that a command locks while it has exclusive use of the volume. A server starts only when the file is
/// unlocked.
pub(crate) const MAINTENANCE_LOCK_FILE: &str = "maintenance";

/// The settings that the running instances depend on. They keep their values when the supervisor upgrades itself, even
/// if the configuration files have changed.
pub(crate) const PRESERVED_SETTINGS: [Parameter; 9] = [
    Parameter::ConsoleAddress,
    Parameter::DataApiPort,
    Parameter::ListenAddresses,
    Parameter::MaxReaders,
    Parameter::PauseAfter,
    Parameter::Port,
    Parameter::UnixSocketDirectories,
    Parameter::WriterConsolePort,
    Parameter::WriterLease,
];

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// Requests a [`SupervisorInfo`].
    Describe,
    /// Stops the cluster, responds, and then restarts the cluster.
    Suspend,
    /// Does a startup dry run, and fails if the cluster could not restart.
    Rehearse,
    /// Requests the version of the binary that members would now start from. Fails if that binary is incompatible with
    /// the cluster.
    CheckBinary,
    /// If `run` is the supervisor's run ID, makes it restart from the installed binary while its members keep running.
    Upgrade { run: u64 },
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SupervisorInfo {
    pub(crate) pid: u32,
    /// The supervisor's run ID. See [`crate::program::run_id`]. The default lets `ctl upgrade` tell any release that
    /// it needs a stop.
    #[serde(default)]
    pub(crate) run: u64,
    /// The path of the binary that members are started from.
    pub(crate) binary: PathBuf,
    /// The format and protocol versions that the supervisor's binary writes: the first line of `redoubt formats --all`.
    pub(crate) formats: String,
    /// The settings given on the command line.
    pub(crate) settings: Vec<String>,
    /// For a single-machine cluster with a router: the instances that should be running now. Empty while the cluster is
    /// paused.
    pub(crate) instances: Option<BTreeSet<u16>>,
}

/// Returns whether a `redoubt start` is running in a directory and is not stopping.
pub(crate) fn is_listening(directory: &Path) -> bool {
    requests::indicates_process_is_listening(requests::connect(directory, SUPERVISOR_SOCKET))
}

/// Sends a request to the `redoubt start` that is running in a directory.
pub(crate) fn send_supervisor_request<A: serde::de::DeserializeOwned>(
    directory: &Path,
    request: &Request,
) -> Result<A> {
    let call = RequestConnection::open(directory, SUPERVISOR_SOCKET)
        .map_err(|error| Error::connect_failed("server", directory, error))?;
    call.request(request, matches!(request, Request::Describe).then_some(requests::RESPONSE_TIMEOUT))
}
