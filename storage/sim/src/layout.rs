//! The volume's layout in the simulated metadata store, and the driver of each compute process's membership state
//! machine.

use std::collections::BTreeMap;
use std::sync::Arc;

use redoubt_page::{PgId, VolumeEpoch};
use redoubt_protocol::{
    LayoutRequest, LayoutResponse, Membership, MembershipOutput, Message, NodeId, NodePool, SegmentId, Zone,
};

use crate::metadata_store::{SimulatedStore, StoreFaults, StoreResponse};
use crate::party::Endpoint;
use crate::world::{World, ZONE_COUNT};

/// The timeout of the state machine that replaces and repairs segments, passed to `MembershipCore::new`.
pub(crate) const MEMBERSHIP_TIMEOUT_MS: u64 = 300;

/// The simulated cluster metadata: the current writer epoch and each protection group's membership. Memberships are
/// kept in a simulated store with injected faults. The epoch is kept outside it, so it is never rolled back, but
/// requests for it are delayed and fail in the same way.
pub(crate) struct Metadata {
    pub(crate) epoch: VolumeEpoch,
    pub(crate) next_segment_id: u64,
    pub(crate) node_pool: NodePool,
    pub(crate) store: SimulatedStore<(VolumeEpoch, LayoutRequest), Arc<Membership>>,
    /// The memberships that the store currently contains.
    pub(crate) memberships: Vec<Arc<Membership>>,
    /// Every membership that the store has ever contained, with the volume epoch at which it first appeared.
    published_memberships: Vec<(PgId, Arc<Membership>, VolumeEpoch)>,
    /// The node of every segment that has been in any stored membership.
    pub(crate) node_by_segment: BTreeMap<SegmentId, NodeId>,
}

/// Returns a host's node and zone, in runs with one node per host.
pub(crate) fn node_of_host(host: usize) -> (NodeId, Zone) {
    (NodeId::new(host as u16), Zone::new((host as u16 % ZONE_COUNT) as u8))
}

fn group_key(pg: PgId) -> String {
    format!("group-{pg}")
}

impl Metadata {
    pub(crate) fn new(seed: u64, faults: StoreFaults, nodes: usize) -> Self {
        Self {
            epoch: VolumeEpoch::new(1),
            next_segment_id: 1,
            node_pool: NodePool {
                active_nodes: (0..nodes).map(node_of_host).collect(),
                ..NodePool::default()
            },
            store: SimulatedStore::new(seed, faults),
            memberships: Vec::new(),
            published_memberships: Vec::new(),
            node_by_segment: BTreeMap::new(),
        }
    }

    pub(crate) fn add_group(&mut self, pg: PgId, membership: Arc<Membership>) {
        self.store.put(&group_key(pg), membership);
        self.sync_from_store();
    }

    pub(crate) fn sync_from_store(&mut self) {
        let stored = (0_u32..).map(PgId::new).map_while(|pg| self.store.peek(&group_key(pg)).cloned());
        self.memberships = stored.collect();
        for (pg, membership) in (0_u32..).map(PgId::new).zip(&self.memberships) {
            if !self.published_memberships.iter().any(|(_, known, _)| Arc::ptr_eq(known, membership)) {
                self.published_memberships.push((pg, Arc::clone(membership), self.epoch));
                self.node_by_segment
                    .extend(membership.members().iter().map(|member| (member.segment, member.node)));
            }
        }
    }

    /// Asserts that a membership used by the writer of epoch `by` reached the metadata store before any later epoch was
    /// acquired, so that every later recovery sees it.
    fn check_published(&self, pg: PgId, membership: &Arc<Membership>, by: VolumeEpoch) {
        let is_named = self
            .published_memberships
            .iter()
            .any(|(of, named, at)| *of == pg && named == membership && *at <= by);
        assert!(
            is_named,
            "epoch {by} uses membership {} of group {pg}, which was not named in time",
            membership.epoch()
        );
    }

    fn submit_layout_request(&mut self, now_ms: u64, by: VolumeEpoch, request: LayoutRequest) {
        match request.clone() {
            LayoutRequest::WriteGroup(pg, revision, next) => {
                self.store.compare_and_set(now_ms, (by, request), &group_key(pg), Some(revision), next);
            }
            LayoutRequest::ReadGroup(pg) => self.store.read(now_ms, (by, request), &group_key(pg)),
            _ => self.store.read(now_ms, (by, request), "volume"),
        }
    }

    fn make_layout_response(
        &mut self,
        request: &LayoutRequest,
        answer: StoreResponse<Arc<Membership>>,
    ) -> LayoutResponse {
        match (request, answer) {
            (_, StoreResponse::Conflict | StoreResponse::TimedOut) => return LayoutResponse::Failed,
            (_, StoreResponse::Read(Some((revision, stored)))) => {
                return LayoutResponse::Group(revision, stored);
            }
            (LayoutRequest::ReadEpoch, _) => return LayoutResponse::Epoch(self.epoch),
            (LayoutRequest::AllocateSegmentIds { count, .. }, _) => {
                self.next_segment_id += count;
                return LayoutResponse::SegmentIds(self.next_segment_id - count..self.next_segment_id);
            }
            (LayoutRequest::ActivateNode(node, zone), _) => {
                self.node_pool.active_nodes.extend([(*node, *zone)])
            }
            (LayoutRequest::DeactivateNode(node), _) => {
                self.node_pool.spares.extend(self.node_pool.active_nodes.remove_entry(node))
            }
            _ => {}
        }
        LayoutResponse::Written
    }
}

impl World {
    /// Delivers the store's responses that are due, and submits the next requests. Runs at most once per millisecond.
    pub(crate) fn poll_metadata_store(&mut self) {
        let now_ms = self.now_us / 1000;
        if std::mem::replace(&mut self.store_last_served_ms, now_ms) == now_ms {
            return;
        }
        while let Some(((by, request), answer)) = self.metadata.store.poll(now_ms) {
            self.metadata.sync_from_store();
            let answer = self.metadata.make_layout_response(&request, answer);
            if let Some(compute) = self.computes.iter_mut().find(|c| c.epoch == by) {
                compute.membership_core.on_response(answer);
            }
        }
        self.metadata.sync_from_store();
        for compute in self.computes.iter_mut().filter(|c| c.is_alive) {
            if let Some(request) = compute.membership_core.poll_request() {
                self.metadata.submit_layout_request(now_ms, compute.epoch, request);
            }
        }
    }

    /// Ticks a process's membership state machine.
    pub(crate) fn tick_membership(&mut self, at: usize) {
        let epoch = self.computes[at].epoch;
        let party = Endpoint::Compute(epoch);
        let is_cut_off = |host: &usize| {
            !self.host_states[*host].host.is_running()
                || self.network.is_fully_blocked(party, Endpoint::Host(*host))
        };
        let hosts = (0..self.host_states.len()).filter(is_cut_off);
        let unreachable: Vec<NodeId> =
            hosts.flat_map(|host| self.host_states[host].host.nodes.clone()).collect();
        self.computes[at].tick_membership(self.now_us, unreachable, self.metadata.node_pool.clone());
        while let Some(output) = self.computes[at].membership_core.poll_output() {
            match output {
                MembershipOutput::CreateSegment(node, create) => {
                    self.send(party, Endpoint::Host(self.host_of_node(node)), Message::CreateSegment(create));
                }
                MembershipOutput::SendPendingMessages(pg, membership) => {
                    self.metadata.check_published(pg, &membership, epoch);
                    self.mark_retired_segments(pg, &membership);
                }
                MembershipOutput::ReplacementStarted(pg, old, new, reason) => {
                    self.coverage.count_event("replacement begun");
                    self.trace_major_event(
                        &party,
                        format_args!(
                            "replaces g{pg}/s{} by s{} on node {}: {reason:?}",
                            old.segment, new.segment, new.node
                        ),
                    );
                }
                MembershipOutput::RepairStarted(pg, new) => {
                    let is_open = self.computes[at].writer.is_some();
                    self.coverage.count_event(if is_open {
                        "repair by a writer"
                    } else {
                        "repair by an opener"
                    });
                    let new: Vec<_> =
                        new.iter().map(|member| (member.segment.get(), member.node.get())).collect();
                    self.trace_major_event(
                        &party,
                        format_args!("repairs group {pg} with segments on nodes {new:?}"),
                    );
                }
                MembershipOutput::SubstitutionStarted(pg, previous, next) => {
                    self.coverage.count_event("substitution recorded");
                    self.trace_major_event(
                        &party,
                        format_args!("counts g{pg}/s{} as full, not s{}", next.segment, previous.segment),
                    );
                }
                MembershipOutput::ChangeFinished(pg, membership) => {
                    self.coverage.count_event("segment replaced");
                    self.trace_major_event(
                        &party,
                        format_args!("has membership {} of group {pg}", membership.epoch()),
                    );
                }
            }
        }
    }

    /// Marks the segments that have left the group as retired, because they may drop records that they once reported.
    pub(crate) fn mark_retired_segments(&mut self, pg: PgId, membership: &Membership) {
        let earlier = self
            .metadata
            .published_memberships
            .iter()
            .filter(|(of, named, _)| *of == pg && named.epoch() < membership.epoch());
        let members = earlier.flat_map(|(_, named, _)| named.members()).map(|member| member.segment);
        members
            .filter(|segment| membership.member(*segment).is_none())
            .for_each(|segment| self.ground_truth.mark_retired(segment));
    }
}
