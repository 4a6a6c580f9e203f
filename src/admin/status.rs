//! Collects the status reports of all members of a cluster.

pub(crate) mod diagnosis;

use crate::admin::nodes::RegisteredMember;
use crate::cluster::ClusterOverview;
use crate::cluster::standby::{self, StandbyStatus};
use crate::datadir::control;
use crate::datadir::damage::Damage;
use crate::datadir::members::NodeEntry;
use crate::datadir::topology::{DataDirectory, Topology};
use crate::error::{Error, Result};
use crate::instance::reports::{NodeStatus, WriterStatus};
use redoubt_protocol::NodeId;
use redoubt_quic::MemberName;
use redoubt_session::cluster::Member;
use serde::{Deserialize, Serialize};
use std::path::Path;

/// The JSON output of `redoubt ctl status --json`, which contains each cluster member's report.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Status {
    pub(crate) mode: TopologyKind,
    pub(crate) writer: Option<WriterStatus>,
    /// The writer, if it runs in another directory. See [`Status::query_with_remote_writer`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) remote_writer: Option<WriterStatus>,
    /// The cluster's instances. Omitted if the topology allows only one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) instances: Option<Vec<Member>>,
    pub(crate) nodes: Vec<NodeStatus>,
    /// The registered members of a multi-machine cluster. See [`Status::with_registered_members`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) members: Option<Vec<RegisteredMember>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) standby: Option<StandbyStatus>,
    /// Damage that was detected and is not yet resolved. [`Status::query_dir`] leaves this empty.
    #[serde(default)]
    pub(crate) damage: Vec<Damage>,
    /// Whether this directory's router is running but not responding.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) router_hangs: bool,
}

/// The kind of a [`Topology`], without its data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TopologyKind {
    #[default]
    Embedded,
    Processes,
    Machine,
    Standby,
}

impl TopologyKind {
    fn from_topology(topology: &Topology) -> Self {
        match topology {
            Topology::Embedded => Self::Embedded,
            Topology::Processes => Self::Processes,
            Topology::MultiMachine(_) => Self::Machine,
            Topology::Standby(..) => Self::Standby,
        }
    }
}

impl Status {
    /// Returns the writer's status, whether it runs in this directory or another.
    pub(crate) fn local_or_remote_writer(&self) -> Option<&WriterStatus> {
        self.writer.as_ref().or(self.remote_writer.as_ref())
    }

    /// Returns the changed settings that need a restart. It queries the writer or standby for them, and returns none if
    /// that server did not report its status.
    pub(crate) fn settings_pending_restart(&self, dir: &Path) -> Vec<String> {
        let has_server = self.local_or_remote_writer().is_some() || self.standby.is_some();
        if has_server && !self.router_hangs {
            crate::cluster::settings_pending_restart(dir)
        } else {
            Vec::new()
        }
    }

    /// Like [`Status::query`], for a caller that has not read the data directory yet.
    pub(crate) fn query_dir(dir: &Path) -> Result<Self> {
        Self::query(&DataDirectory::read(dir)?)
    }

    /// Queries the members of the cluster that a directory belongs to.
    pub(crate) fn query(directory: &DataDirectory) -> Result<Self> {
        let mut status = Self::collect_reports(directory)?;
        let down: Vec<_> =
            status.nodes.iter().filter(|node| node.running == Some(false)).map(|node| node.node).collect();
        status.writer = status.writer.map(|writer| writer.with_fault_tolerance(&down));
        status.instances.iter_mut().flatten().for_each(|member| member.lag_us = member.effective_lag_us());
        Ok(status)
    }

    /// Like [`Status::query`], but reports a writer that runs in another directory as `remote_writer`. Scripts use
    /// `writer` to tell whether the writer is local, and send signals to its PID.
    pub(crate) fn query_with_remote_writer(directory: &DataDirectory) -> Result<Self> {
        let mut status = Self::query(directory)?;
        if status.mode == TopologyKind::Machine {
            status.remote_writer = status.writer.take_if(|writer| {
                control::query_member_status::<WriterStatus>(&directory.member_dir(MemberName::Writer))
                    .is_none_or(|own| own.volume_epoch != writer.volume_epoch)
            });
        }
        Ok(status)
    }

    /// For a multi-machine cluster, adds the members listed in the metadata store, and the instances' zones, if the
    /// store is reachable.
    pub(crate) fn with_registered_members(mut self, topology: &Topology) -> Self {
        let members = topology.machine().and_then(|machine| {
            RegisteredMember::list_all(machine)
                .inspect_err(|error| tracing::warn!(%error, "could not list the members"))
                .ok()
        });
        if let Some(machine) = topology.machine().filter(|_| members.is_some())
            && let Some(instances) = &mut self.instances
            && let Err(error) = super::nodes::fill_in_zones(machine, instances)
        {
            tracing::warn!(%error, "could not find the instances' zones");
        }
        Self { members, ..self }
    }

    fn collect_reports(directory: &DataDirectory) -> Result<Self> {
        let (dir, home) = (directory.path(), |member| directory.member_dir(member));
        let mut router_hangs = false;
        let (mode, ClusterOverview { instances, writer }, nodes) = match directory.topology() {
            Topology::Standby(..) => {
                return Ok(Self {
                    mode: TopologyKind::Standby,
                    standby: Some(standby::status(dir)?),
                    ..Self::default()
                });
            }
            Topology::Embedded => {
                return Ok(Self {
                    writer: Some(
                        control::query_member_status(dir).ok_or_else(|| Error::no_server_running(dir))?,
                    ),
                    ..Self::default()
                });
            }
            Topology::MultiMachine(machine) => (
                TopologyKind::Machine,
                ClusterOverview::fetch(dir)
                    .or_else(|error| {
                        router_hangs = matches!(error, Error::NoResponse(_));
                        if router_hangs {
                            ClusterOverview::fetch_from_any_router(machine)
                        } else {
                            Err(error)
                        }
                    })
                    .inspect_err(|error| tracing::warn!(%error, "could not query the other machines"))
                    .unwrap_or_default(),
                Vec::from_iter(control::query_member_status(&home(MemberName::Node(NodeId::new(
                    machine.id,
                ))))),
            ),
            Topology::Processes => {
                let ask = |entry: &NodeEntry| {
                    control::query_member_status(&home(MemberName::Node(entry.node_id())))
                        .unwrap_or(NodeStatus::unresponsive(entry.id, entry.zone))
                };
                let overview = ClusterOverview::fetch(dir);
                router_hangs = matches!(overview, Err(Error::NoResponse(_)));
                let overview = if router_hangs { ClusterOverview::default() } else { overview? };
                (TopologyKind::Processes, overview, query_nodes(&directory.cluster()?.nodes, ask))
            }
        };
        let instances = Some(instances.unwrap_or_default());
        Ok(Self { mode, writer, instances, nodes, router_hangs, ..Self::default() })
    }
}

/// Queries the nodes in parallel, so that the timeouts of hung nodes do not add up.
fn query_nodes(nodes: &[NodeEntry], ask: impl Fn(&NodeEntry) -> NodeStatus + Sync) -> Vec<NodeStatus> {
    let ask = &ask;
    std::thread::scope(|scope| {
        let threads = Vec::from_iter(
            nodes.iter().map(|node| std::thread::Builder::new().spawn_scoped(scope, move || ask(node))),
        );
        let answers = threads.into_iter().map(|thread| thread.ok()?.join().ok());
        answers.zip(nodes).map(|(answer, node)| answer.unwrap_or_else(|| ask(node))).collect()
    })
}
