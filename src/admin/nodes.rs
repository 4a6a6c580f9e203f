//! `redoubt ctl node`: manages which storage nodes of a multi-machine cluster store segments.

use crate::datadir::endpoints;
use crate::datadir::joining::Machine;
use crate::datadir::members::NodeEntry;
use crate::datadir::registry::{Location, Registry};
use crate::datadir::topology::DataDirectory;
use crate::error::{Error, Result};
use redoubt_client::{MirroredMetadata, SegmentPlacement};
use redoubt_protocol::NodeId;
use redoubt_session::cluster::Member;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

/// How often `drain` polls the writer's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum NodeState {
    Active,
    Draining,
    Spare,
}

/// A member that has joined the cluster and has not been removed, whether or not it is running.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub(crate) enum RegisteredMember {
    Node { id: u16, name: Option<String>, zone: char, state: NodeState },
    Instance { id: u16, name: Option<String> },
}

impl RegisteredMember {
    /// Lists all registered members. Writes nothing to the member's directory, so any user with read access can call
    /// this.
    pub(crate) fn list_all(machine: &Machine) -> Result<Vec<Self>> {
        let store = machine.connect()?;
        let (registry, placement) = (Registry::read(&store)?, SegmentPlacement::read(&store)?);
        let nodes = registry.nodes.iter().map(|&NodeEntry { id, zone }| Self::Node {
            id,
            name: registry.member_name(true, id),
            zone,
            state: node_state(id, &placement),
        });
        let instances =
            registry.instance_ids().map(|id| Self::Instance { id, name: registry.member_name(false, id) });
        Ok(nodes.chain(instances).collect())
    }
}

/// Gives each instance the zone of the storage nodes that share its address, or else its machine's name, or else its
/// zone's name. It gets none if those nodes are in several zones.
pub(crate) fn fill_in_zones(machine: &Machine, instances: &mut [Member]) -> Result<()> {
    let store = machine.connect()?;
    let registry = Registry::read(&store)?;
    let places = |is_node, id, address: Option<IpAddr>| {
        let Location { machine_name, zone_name } = registry.member_location(is_node, id);
        [address.map(|address| address.to_string()), machine_name, zone_name]
    };
    let mut nodes = Vec::new();
    for node in &registry.nodes {
        nodes.push((node.zone, places(true, node.id, endpoints::read_node_ip(&store, node.node_id())?)));
    }
    for instance in instances {
        instance.zone =
            places(false, instance.id, instance.address).iter().enumerate().find_map(|(at, own)| {
                let near = nodes.iter().filter(|(_, places)| own.is_some() && places[at] == *own);
                let zones = BTreeSet::from_iter(near.map(|(zone, _)| *zone));
                zones.first().copied().filter(|_| zones.len() == 1)
            });
    }
    Ok(())
}

pub(crate) struct NodeRow {
    pub(crate) entry: NodeEntry,
    pub(crate) segments: usize,
    pub(crate) state: NodeState,
}

/// The storage nodes of a cluster, as recorded in its metadata store.
pub(crate) struct NodeManager {
    machine: Machine,
    store: MirroredMetadata,
}

impl NodeManager {
    pub(crate) fn open(directory: &DataDirectory) -> Result<Self> {
        let machine = directory
            .as_cluster_member()
            .ok_or("only a cluster made with redoubt cluster init can change its nodes")?;
        Ok(Self { store: machine.open_store()?, machine: machine.clone() })
    }

    pub(crate) fn list(&self) -> Result<Vec<NodeRow>> {
        let (registry, placement) =
            (self.machine.read_registry(&self.store)?, SegmentPlacement::read(&self.store)?);
        let row = |entry: NodeEntry| NodeRow {
            segments: placement.segment_counts.get(&entry.node_id()).copied().unwrap_or(0),
            state: node_state(entry.id, &placement),
            entry,
        };
        Ok(registry.nodes.into_iter().map(row).collect())
    }

    pub(crate) fn find(&self, id: u16) -> Result<NodeRow> {
        Ok(self
            .list()?
            .into_iter()
            .find(|row| row.entry.id == id)
            .ok_or(format!("the cluster has no node {id}"))?)
    }

    pub(crate) fn add(&self, id: u16) -> Result<()> {
        let NodeRow { entry, state, .. } = self.find(id)?;
        if state != NodeState::Active {
            // Update the registry first, because members keep copies of it: volume recovery then queries this node even
            // if etcd loses the next write.
            Registry::update(&self.store, |registry| {
                registry.never_added.remove(&id);
                Ok(())
            })?;
            SegmentPlacement::add_node(&self.store, entry.node_id(), entry.protocol_zone())?;
        }
        Ok(())
    }

    pub(crate) fn begin_drain(&self, id: u16) -> Result<()> {
        if self.find(id)?.state != NodeState::Spare {
            SegmentPlacement::drain_node(&self.store, NodeId::new(id))?;
        }
        Ok(())
    }

    /// Drains a node and waits until it has no segments. Calls `report` whenever the number of remaining segments
    /// changes. Fails if that number does not change for `limit`; the writer continues the drain regardless.
    pub(crate) fn drain(&self, id: u16, limit: Duration, report: impl Fn(usize)) -> Result<()> {
        let (node, mut said, mut changed) = (NodeId::new(id), None, Instant::now());
        self.begin_drain(id)?;
        while let Some(left) = SegmentPlacement::read(&self.store)?.segment_counts.remove(&node) {
            if said.replace(left) != Some(left) {
                report(left);
                changed = Instant::now();
            } else if changed.elapsed() >= limit {
                return Err(Error::Unavailable(format!(
                    "no segment has left node {id} within {} s; the drain continues while a writer is \
                     running. See redoubt status, and run this again to wait longer",
                    limit.as_secs()
                )));
            }
            std::thread::park_timeout(POLL_INTERVAL);
        }
        Ok(())
    }

    pub(crate) fn remove(&self, id: u16) -> Result<()> {
        if self.find(id)?.state != NodeState::Spare {
            return Err(format!("node {id} has to be drained first").into());
        }
        Registry::update(&self.store, |registry| {
            registry.nodes.retain(|entry| entry.id != id);
            Ok(())
        })
        .map(drop)
    }
}

fn node_state(id: u16, placement: &SegmentPlacement) -> NodeState {
    let node = NodeId::new(id);
    match (
        placement.active_nodes.iter().any(|(active, _)| *active == node),
        placement.segment_counts.contains_key(&node),
    ) {
        (true, _) => NodeState::Active,
        (false, true) => NodeState::Draining,
        (false, false) => NodeState::Spare,
    }
}
