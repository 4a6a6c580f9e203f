//! A writer and readers on one volume, behind addresses that stay. `src/cluster/README.md` says how they work together.

mod addresses;
mod feed;
mod instance;
mod link;
mod orders;
mod replay;
mod router;
pub(crate) mod scaling;
pub(crate) mod standby;
mod state;
mod stream;
mod volume;
mod warming;
pub(crate) mod writing;

pub(crate) use instance::{Options as InstanceOptions, run as run_instance};
pub(crate) use orders::{contents_of, file_of};
pub(crate) use router::overview::Overview;
pub(crate) use router::{BoundRouter, RouterHandle};

use crate::datadir::requests;
use crate::error::Result;
use link::{Link, Order, Request};
use redoubt_session::cluster::Member;
use std::io;
use std::os::unix::net::UnixStream;
use std::path::Path;

/// A writer and fifteen readers.
pub(crate) const MAX_INSTANCES: u16 = 16;

/// Of all that routers and instances say to each other. Raise it when the program before would misunderstand any of it.
pub(crate) const PROTOCOL_VERSION: u32 = 3;

/// The instances of a cluster that runs with readers.
pub(crate) fn members(directory: &Path) -> Option<Vec<Member>> {
    match Link::ask(directory, &Request::Status) {
        Ok((_, Order::Members(members))) => Some(members),
        _ => None,
    }
}

/// Makes a reader the writer. Returns the new writer when it serves.
pub(crate) fn failover(directory: &Path, to: Option<u16>) -> Result<Member> {
    let warmed = warming::ask(directory, to).ok();
    match Link::ask(directory, &Request::Failover { to: to.or(warmed) })?.1 {
        Order::Promoted(writer) if to.is_none_or(|to| to == writer.id) => Ok(writer),
        Order::Promoted(writer) => Err(format!("{} has become the writer instead", writer.name()).into()),
        _ => Err("the router gave an unexpected answer".into()),
    }
}

/// Connects to a socket in the directory of an instance's machine, or of the writer's. If another machine has no such socket,
/// the stream ends at once.
pub(crate) fn dial(directory: &Path, instance: Option<u16>, socket: &str) -> io::Result<UnixStream> {
    if let Ok(link) = Link::connect(directory) {
        let (ours, theirs) = UnixStream::pair()?;
        link.send(&Request::Dial { instance, socket: socket.into() }, &[theirs.into()])?;
        // A router of release 0.2.0 does not know that request. It closes the link, or answers only this one.
        match link.send(&Request::Status, &[]).and_then(|()| link.receive()) {
            Ok((Order::Dialed { is_local: false }, _)) => return Ok(ours),
            Ok((Order::Refused(reason), _)) => return Err(io::Error::other(reason)),
            _ => {}
        }
    }
    requests::connect(directory, socket)
}

/// Has an instance begin to start again. Its sessions wait for it.
pub(crate) fn restart_instance(directory: &Path, id: u16) -> Result<()> {
    Link::ask(directory, &Request::Restart { id }).map(drop)
}
