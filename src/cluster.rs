//! A writer and readers on one volume, behind addresses that stay. `src/cluster/README.md` says how they work together.

mod addresses;
mod feed;
mod instance;
mod link;
pub(crate) mod machine;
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
pub(crate) use router::{Router, RouterHandle};

use crate::error::Result;
use link::{Link, Order, Request};
use redoubt_session::cluster::Member;
use std::path::Path;

/// A writer and fifteen readers.
pub(crate) const MAX_INSTANCES: u16 = 16;

/// Of all that routers and instances say to each other. Raise it when the program before would misunderstand any of it.
pub(crate) const PROTOCOL_VERSION: u32 = 2;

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

/// Has a reader begin to start again. Its sessions wait for it.
pub(crate) fn restart_reader(directory: &Path, id: u16) -> Result<()> {
    Link::ask(directory, &Request::Restart { id }).map(drop)
}
