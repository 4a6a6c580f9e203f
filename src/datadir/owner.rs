//! The socket at which `redoubt start` takes requests of other commands.

use crate::datadir::requests::{self, Call};
use crate::error::{Error, Result};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

pub(crate) const SOCKET: &str = "owner";
/// Locked by a command that has the volume for itself. A server starts only when it is free.
pub(crate) const MAINTENANCE_FILE: &str = "maintenance";

#[derive(Serialize, Deserialize)]
pub(crate) enum Request {
    /// Answered with a [`Description`].
    Describe,
    /// Stop the cluster, answer, and start it again.
    Suspend,
    /// Refused if the cluster could not start again.
    Rehearse,
    /// Answered with the version of the binary that members would start from now, if that fits the cluster.
    CheckBinary,
    /// For a supervisor: if this is its run, start again from that binary while the members go on.
    Upgrade { run: u64 },
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Description {
    pub(crate) pid: u32,
    /// See [`crate::program::run`].
    #[serde(default)]
    pub(crate) run: u64,
    /// What members are started from.
    pub(crate) binary: PathBuf,
    /// The first line of `redoubt formats --all`.
    pub(crate) formats: String,
    /// Those of the command line.
    pub(crate) settings: Vec<String>,
    /// With a router on one machine: the instances that should run now. Empty during a pause.
    pub(crate) instances: Option<BTreeSet<u16>>,
}

/// Whether a `redoubt start` runs in a directory, and is not stopping.
pub(crate) fn is_there(directory: &Path) -> bool {
    requests::has_listener(requests::connect(directory, SOCKET))
}

/// Asks the `redoubt start` that runs in a directory.
pub(crate) fn ask<A: serde::de::DeserializeOwned>(directory: &Path, request: &Request) -> Result<A> {
    let call =
        Call::to(directory, SOCKET).map_err(|error| Error::not_connected("server", directory, error))?;
    call.ask(request, matches!(request, Request::Describe).then_some(requests::SILENCE_LIMIT))
}
