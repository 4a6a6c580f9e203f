//! Starts and supervises members. Only [`start`] decides what `redoubt start` runs.

mod init;
pub(crate) mod node;
mod owner;
mod processes;
mod reserved;
mod waiting;
pub(crate) mod writer;

use crate::admin;
use crate::cluster::{self, standby};
use crate::datadir::directory::Mode;
use crate::datadir::joining::{Joining, Part};
use crate::datadir::options::Start;
use crate::datadir::staging;
use crate::datadir::topology::{DataDirectory, Topology};
use crate::error::Result;
use crate::signals;
use redoubt_quic::MemberName;

/// Runs all members of a directory, or `only` one member of a multi-process cluster, until it is signalled to stop.
pub(crate) fn start(start: &Start, joining: &Joining, only: Option<MemberName>) -> Result<()> {
    init::leave_process_1()?;
    signals::allow_stop_while_starting();
    staging::refuse_start(&start.directory)?;
    owner::run(start, |start| {
        waiting::for_metadata(joining, &start.directory, Part::Instance)?;
        let directory = DataDirectory::to_start(&start.directory, start.mode)?;
        match (directory.topology(), only) {
            (Topology::Machine(_), _) if start.mode == Mode::Processes => {
                Err("a directory that has joined a cluster is started without --processes".into())
            }
            (Topology::Machine(_), _) => processes::run(start, true),
            (topology, _) if start.drain.is_some() && topology.machine().is_none() => {
                Err("--drain-seconds and REDOUBT_DRAIN_SECONDS need --join".into())
            }
            _ if start.readers == 0 && !start.endpoint.is_empty() => {
                Err("--endpoint needs --readers or --join".into())
            }
            (Topology::Standby(..), _) => standby::run(start, &directory, admin::SERVICES),
            (Topology::Embedded, _) => writer::run_embedded(start),
            (Topology::Processes, None) => processes::run(start, false),
            (Topology::Processes, Some(MemberName::Writer)) => writer::run(start, true, false),
            (Topology::Processes, Some(MemberName::Node(id))) => {
                let Start { directory, settings, .. } = start.clone();
                node::run(&node::Options { directory, id: Some(id.get()), settings, ..Default::default() })
            }
        }
    })
}

/// Runs an instance in the role that its router assigns.
pub(crate) fn instance(options: &cluster::InstanceOptions) -> Result<()> {
    signals::allow_stop_while_starting();
    cluster::run_instance(options, admin::SERVICES)
}
