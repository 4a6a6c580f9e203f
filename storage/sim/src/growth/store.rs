//! The keys that describe the volume's layout in the simulated metadata store. Requests made to add a protection group
//! can be delayed or fail. All other requests take effect immediately.

use std::sync::Arc;

use redoubt_protocol::{
    LayoutRequest, LayoutResponse, Membership, NodeId, StoredLayout, VolumeCounters, Zone,
};

use super::World;

pub(super) const VOLUME_KEY: &str = "volume";
const ACTIVE_NODES_KEY: &str = "active";

#[derive(Clone)]
pub(super) enum StoredValue {
    Volume(VolumeCounters),
    Group(Arc<Membership>),
    ActiveNodes(Vec<(NodeId, Zone)>),
}

pub(super) fn stored_counters(value: Option<&StoredValue>) -> VolumeCounters {
    if let Some(StoredValue::Volume(counters)) = value { *counters } else { VolumeCounters::NO_VOLUME }
}

pub(super) fn stored_membership(value: Option<&StoredValue>) -> Option<Arc<Membership>> {
    if let Some(StoredValue::Group(group)) = value { Some(Arc::clone(group)) } else { None }
}

impl World {
    pub(super) fn stored_volume_counters(&self) -> VolumeCounters {
        stored_counters(self.store.peek(VOLUME_KEY))
    }

    pub(super) fn set_counters(&mut self, counters: VolumeCounters) {
        self.store.put(VOLUME_KEY, StoredValue::Volume(counters));
    }

    pub(super) fn active_nodes(&self) -> Vec<(NodeId, Zone)> {
        if let Some(StoredValue::ActiveNodes(nodes)) = self.store.peek(ACTIVE_NODES_KEY) {
            nodes.clone()
        } else {
            self.joined_nodes[..6].into()
        }
    }

    pub(super) fn set_node_active(&mut self, node: NodeId, is_active: bool) {
        let before = self.active_nodes();
        let active =
            self.joined_nodes.iter().filter(|n| if n.0 == node { is_active } else { before.contains(n) });
        self.store.put(ACTIVE_NODES_KEY, StoredValue::ActiveNodes(active.copied().collect()));
    }

    pub(super) fn stored_layout(&self) -> StoredLayout {
        let counters = self.stored_volume_counters();
        let groups = (0..counters.group_count).map(|pg| stored_membership(self.store.peek(&pg.to_string())));
        StoredLayout { counters, active_nodes: self.active_nodes(), groups: groups.collect() }
    }

    pub(super) fn correct_stored_layout(
        &mut self,
        counters: Option<VolumeCounters>,
        groups: &[Arc<Membership>],
    ) {
        for (pg, group) in groups.iter().enumerate() {
            if stored_membership(self.store.peek(&pg.to_string()))
                .is_none_or(|stored| group.should_replace_stored(&stored))
            {
                self.store.put(&pg.to_string(), StoredValue::Group(Arc::clone(group)));
                group.members().iter().for_each(|member| self.set_node_active(member.node, true));
            }
        }
        counters.into_iter().for_each(|counters| self.set_counters(counters));
    }

    pub(super) fn execute_layout_request(&mut self, request: LayoutRequest) -> LayoutResponse {
        let counters = self.stored_volume_counters();
        match request {
            _ if counters == VolumeCounters::NO_VOLUME => return LayoutResponse::Failed,
            LayoutRequest::AllocateSegmentIds { count, min_id } => {
                let first = counters.next_segment_id.max(min_id);
                self.set_counters(VolumeCounters { next_segment_id: first + count, ..counters });
                return LayoutResponse::SegmentIds(first..first + count);
            }
            LayoutRequest::ReadGroup(pg) => {
                let stored = stored_membership(self.store.peek(&pg.to_string()));
                return stored.map_or(LayoutResponse::Failed, |stored| LayoutResponse::Group(0, stored));
            }
            LayoutRequest::ReadEpoch => return LayoutResponse::Epoch(counters.volume_epoch),
            LayoutRequest::WriteGroup(pg, _, next) => {
                _ = self.store.put(&pg.to_string(), StoredValue::Group(next))
            }
            LayoutRequest::ActivateNode(node, _) => self.set_node_active(node, true),
            LayoutRequest::DeactivateNode(node) => self.set_node_active(node, false),
        }
        LayoutResponse::Written
    }
}
