//! Starts and supervises cluster members. [`start`] is the only place that decides which members `redoubt start` runs.

pub(crate) mod branch;
mod dependencies;
mod init;
pub(crate) mod node;
mod processes;
mod reservation_watch;
mod supervisor_requests;
pub(crate) mod writer;

use crate::admin;
use crate::cluster::{self, standby};
use crate::datadir::directory::ProcessMode;
use crate::datadir::joining::{JoinOptions, MemberKind};
use crate::datadir::options::ServerOptions;
use crate::datadir::staging;
use crate::datadir::topology::{DataDirectory, Topology};
use crate::error::Result;
use crate::signals;
use redoubt_quic::MemberName;

/// Runs all members of a directory, or `only` one member of a multi-process cluster, until it is signalled to stop.
pub(crate) fn start(start: &ServerOptions, joining: &JoinOptions, only: Option<MemberName>) -> Result<()> {
    init::run_as_init_if_pid_1()?;
    signals::exit_on_stop_during_startup();
    staging::check_no_unfinished_attempt(&start.directory)?;
    supervisor_requests::run(start, |start| {
        dependencies::wait_for_metadata(joining, &start.directory, MemberKind::Instance)?;
        let directory = DataDirectory::for_start(&start.directory, start.mode)?;
        match (directory.topology(), only) {
            (Topology::MultiMachine(_), _) if start.mode == ProcessMode::Processes => {
                Err("a directory that has joined a cluster is started without --processes".into())
            }
            (Topology::MultiMachine(_), _) => processes::run(start, true),
            (topology, _) if start.drain_timeout.is_some() && topology.machine().is_none() => {
                Err("--drain-seconds and REDOUBT_DRAIN_SECONDS need --join".into())
            }
            _ if start.readers == 0 && !start.custom_endpoints.is_empty() => {
                Err("--endpoint needs --readers or --join".into())
            }
            (Topology::Standby(..), _) => standby::run(start, &directory, admin::ADMIN_SERVICES),
            (Topology::Embedded, _) => writer::run_embedded(start),
            (Topology::Processes, None) => processes::run(start, false),
            (Topology::Processes, Some(MemberName::Writer)) => writer::run(start, true, false),
            (Topology::Processes, Some(MemberName::Node(id))) => {
                let ServerOptions { directory, settings, .. } = start.clone();
                node::run(&node::Options { directory, id: Some(id.get()), settings, ..Default::default() })
            }
        }
    })
}

/// Runs an instance in the role that its router assigns.
pub(crate) fn run_instance(options: &cluster::InstanceOptions) -> Result<()> {
    signals::exit_on_stop_during_startup();
    cluster::run_instance(options, admin::ADMIN_SERVICES)
}
