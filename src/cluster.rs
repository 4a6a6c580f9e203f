//! A writer and its readers on one volume, behind stable client endpoints. `src/cluster/README.md` explains how they
//! work together.

mod addresses;
pub(crate) mod archive_visibility;
mod cache_warming;
mod feed;
mod incoming;
mod instance;
mod link;
pub(crate) mod manifests;
pub(crate) mod progress_wait;
mod replay;
pub(crate) mod restart;
mod returning;
mod router;
mod router_client;
pub(crate) mod scaling;
pub(crate) mod standby;
mod state;
mod stream;
mod volume;
mod wakeup;
pub(crate) mod writer_services;

pub(crate) use instance::{Options as InstanceOptions, run as run_instance};
pub(crate) use router::handover::RouterHandoverState;
pub(crate) use router::{BoundRouter, RouterHandle};
pub(crate) use wakeup::KeepAwakeGuard;

use crate::backup::archiving;
use crate::datadir::joining::Machine;
use crate::datadir::requests::{self, RequestConnection};
use crate::datadir::supervisor_socket;
use crate::error::{Error, Result};
use crate::instance::reports::WriterStatus;
use link::{Request, RouterLink, RouterMessage};
use redoubt_session::cluster::{Member, Role};
use router::remote::Command;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, BufReader};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

/// The maximum number of instances: one writer and fifteen readers.
pub(crate) const MAX_INSTANCES: u16 = 16;

/// The version of all messages between routers and instances. Raise it whenever the previous release would misinterpret
/// any of them.
pub(crate) const PROTOCOL_VERSION: u32 = 3;

/// The router's error message when a switchover has started but has not finished in time. The wording is the same in
/// all releases.
pub(crate) const SWITCHOVER_TIMEOUT_MESSAGE: &str = "no writer within redoubt.failover_wait_s";

/// The timeout for the writer to report its status.
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// A router's view of its cluster: the instances and the writer's status.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct ClusterOverview {
    /// The cluster's instances, or `None` if no router responds.
    pub(crate) instances: Option<Vec<Member>>,
    pub(crate) writer: Option<WriterStatus>,
}

impl ClusterOverview {
    /// Fetches the overview. `dir` may be any member's data directory.
    pub(crate) fn fetch(dir: &Path) -> Result<Self> {
        Command::Overview.run(dir)
    }

    /// Fetches the overview from any router of a multi-machine cluster. Used when this directory's router hangs.
    pub(crate) fn fetch_from_any_router(machine: &Machine) -> Result<Self> {
        Ok(serde_json::from_value(Command::Overview.forward(machine)?)?)
    }

    fn fetch_local(dir: &Path) -> Result<Self> {
        let instances = fetch_members(dir)?;
        let writer = connect_to_socket(dir, None, "writer/control").and_then(|stream| {
            stream.set_read_timeout(Some(STATUS_TIMEOUT))?;
            Ok(serde_json::from_reader(BufReader::new(stream))?)
        });
        Ok(Self { writer: writer.ok(), instances })
    }
}

/// A process that accepts requests, on whichever machine it runs.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) enum RequestRecipient {
    Archiver,
    /// The writer's manager of branches.
    BranchManager,
    /// The server that runs `ctl check`: the writer or a standby.
    Checker,
    /// The supervisor (`redoubt start`) of the given instance, or of the writer for `None`.
    Owner(Option<u16>),
}

impl RequestRecipient {
    /// Sends a request to this recipient and returns its response. `dir` may be any member's data directory.
    pub(crate) fn request<A: DeserializeOwned>(
        self,
        dir: &Path,
        request: &impl Serialize,
        limit: Option<Duration>,
    ) -> Result<A> {
        let _awake =
            (!matches!(self, Self::Owner(_))).then(|| KeepAwakeGuard::acquire(dir, limit)).transpose()?;
        Command::Request { to: self, request: serde_json::to_value(request)?, limit }.run(dir)
    }

    fn connect(self, dir: &Path) -> Result<RequestConnection> {
        let (instance, socket, name) = match self {
            Self::Archiver => (None, archiving::ARCHIVER_SOCKET, "server with archive_mode=on"),
            Self::BranchManager => {
                (None, crate::managed_branches::requests::MANAGER_SOCKET, "server of this release")
            }
            Self::Checker => (None, crate::instance::checks::CHECK_SOCKET, "server of this release"),
            Self::Owner(instance) => (instance, supervisor_socket::SUPERVISOR_SOCKET, "server"),
        };
        let call = connect_via_router(dir, instance, socket).and_then(|stream| {
            let Some(stream) = stream else { return RequestConnection::open(dir, socket) };
            let dir = dir.to_owned();
            // The router rejects the connection once the other machine has stopped responding.
            let reconnect = move || {
                connect_to_socket(&dir, instance, socket)
                    .map_err(|_| io::Error::from(io::ErrorKind::TimedOut))
            };
            Ok(RequestConnection::with_reconnect(stream, reconnect))
        });
        call.map_err(|error| Error::connect_failed(name, dir, error))
    }
}

/// Returns the instances known to a directory's own router. Returns `None` if there is no router, and an error if it
/// hangs.
pub(crate) fn fetch_members(directory: &Path) -> Result<Option<Vec<Member>>> {
    match RouterLink::request(directory, &Request::Status) {
        Ok((_, RouterMessage::Members(members))) => Ok(Some(members)),
        Err(error @ Error::NoResponse(_)) => Err(error),
        _ => Ok(None),
    }
}

/// Returns the settings that were changed in the writer's or standby's files and need a restart. Empty if that server
/// does not respond.
pub(crate) fn settings_pending_restart(directory: &Path) -> Vec<String> {
    let request = crate::instance::checks::Request::PendingRestart;
    RequestRecipient::Checker
        .connect(directory)
        .and_then(|call| call.request(&request, Some(STATUS_TIMEOUT)))
        .unwrap_or_default()
}

/// Returns whether the writer runs in this directory and has a reader.
pub(crate) fn has_local_writer_with_reader(directory: &Path) -> Result<bool> {
    let (machine, members) = (Machine::read(directory)?, fetch_members(directory)?.unwrap_or_default());
    let is_here = |member: &Member| machine.as_ref().is_none_or(|machine| machine.id == member.id);
    Ok(members.iter().any(|member| member.role == Role::Writer && is_here(member))
        && members.iter().any(|member| member.role == Role::Reader))
}

/// Promotes a reader to writer. Returns the new writer once it is serving clients.
pub(crate) fn failover(directory: &Path, to: Option<u16>) -> Result<Member> {
    Command::Failover { to }.run(directory)
}

fn failover_via_local_router(directory: &Path, to: Option<u16>) -> Result<Member> {
    // Check first that the router responds. A hung router would execute the request whenever it resumed.
    fetch_members(directory)?;
    let warmed = cache_warming::warm_reader(directory, to).ok();
    match RouterLink::request(directory, &Request::Failover { to: to.or(warmed) })?.1 {
        RouterMessage::Promoted(writer) if to.is_none_or(|to| to == writer.id) => Ok(writer),
        RouterMessage::Promoted(writer) => {
            Err(format!("{} has become the writer instead", writer.name()).into())
        }
        _ => Err("the router gave an unexpected answer".into()),
    }
}

/// Connects to the named socket in the data directory of an instance (of the writer for `None`), on whichever machine
/// it runs. If that is another machine and the socket does not exist there, the returned stream is at end of file.
pub(crate) fn connect_to_socket(
    directory: &Path,
    instance: Option<u16>,
    socket: &str,
) -> io::Result<UnixStream> {
    connect_via_router(directory, instance, socket)?.map_or_else(|| requests::connect(directory, socket), Ok)
}

/// Connects through the router to the named socket on another instance's machine. Returns `None` if the instance is on
/// this machine.
fn connect_via_router(
    directory: &Path,
    instance: Option<u16>,
    socket: &str,
) -> io::Result<Option<UnixStream>> {
    let link = match RouterLink::connect(directory) {
        Ok(link) => link,
        Err(error) if requests::is_timeout(&error) => return Err(error),
        Err(_) => return Ok(None),
    };
    let (ours, theirs) = UnixStream::pair()?;
    link.send(&Request::Dial { instance, socket: socket.into() }, &[theirs.into()])?;
    match link.receive() {
        Ok((RouterMessage::Dialed { is_local: false }, _)) => Ok(Some(ours)),
        Ok((RouterMessage::Refused(reason), _)) => Err(io::Error::other(reason)),
        Err(error) if requests::is_timeout(&error) => Err(error),
        _ => Ok(None),
    }
}

/// Makes an instance begin a restart. Its client sessions are kept waiting until it is running again.
pub(crate) fn restart_instance(directory: &Path, id: u16) -> Result<()> {
    Command::Restart { id }.run(directory)
}
