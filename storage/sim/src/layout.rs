//! The volume's layout in the simulated metadata store, and the driver of each compute process's membership state
//! machine.

use std::collections::BTreeMap;
use std::sync::Arc;

use redoubt_page::{PgId, VolumeEpoch};
use redoubt_protocol::{
    LayoutAnswer, LayoutRequest, Membership, MembershipOutput, Message, NodeId, NodePool, SegmentId, Zone,
};

use crate::metadata_store::{SimulatedStore, StoreAnswer, StoreFaults};
use crate::party::Party;
use crate::world::{World, ZONES};

/// The timeout passed to `MembershipCore::new`.
pub(crate) const PATIENCE_MS: u64 = 300;

/// The simulated cluster metadata: the current writer epoch and the groups' memberships. The memberships are in a store
/// that fails. The volume's record is kept outside that store: its requests are delayed and fail in the same way, but
/// it is never rolled back.
pub(crate) struct Metadata {
    pub(crate) epoch: VolumeEpoch,
    pub(crate) next_segment: u64,
    pub(crate) pool: NodePool,
    pub(crate) store: SimulatedStore<(VolumeEpoch, LayoutRequest), Arc<Membership>>,
    /// The memberships that the store currently contains.
    pub(crate) memberships: Vec<Arc<Membership>>,
    /// Every membership that the store has ever contained, with the volume epoch at which it first appeared.
    named: Vec<(PgId, Arc<Membership>, VolumeEpoch)>,
    /// The node of every segment in those memberships.
    pub(crate) nodes: BTreeMap<SegmentId, NodeId>,
}

/// Returns a host's node and zone, in runs with one node per host.
pub(crate) fn node_of(host: usize) -> (NodeId, Zone) {
    (NodeId::new(host as u16), Zone::new((host as u16 % ZONES) as u8))
}

fn key(pg: PgId) -> String {
    format!("group-{pg}")
}

impl Metadata {
    pub(crate) fn new(seed: u64, faults: StoreFaults, nodes: usize) -> Self {
        Self {
            epoch: VolumeEpoch::new(1),
            next_segment: 1,
            pool: NodePool { active: (0..nodes).map(node_of).collect(), ..NodePool::default() },
            store: SimulatedStore::new(seed, faults),
            memberships: Vec::new(),
            named: Vec::new(),
            nodes: BTreeMap::new(),
        }
    }

    pub(crate) fn add_group(&mut self, pg: PgId, membership: Arc<Membership>) {
        self.store.put(&key(pg), membership);
        self.look_into_store();
    }

    pub(crate) fn look_into_store(&mut self) {
        let stored = (0_u32..).map(PgId::new).map_while(|pg| self.store.peek(&key(pg)).cloned());
        self.memberships = stored.collect();
        for (pg, membership) in (0_u32..).map(PgId::new).zip(&self.memberships) {
            if !self.named.iter().any(|(_, known, _)| Arc::ptr_eq(known, membership)) {
                self.named.push((pg, Arc::clone(membership), self.epoch));
                self.nodes.extend(membership.members().iter().map(|member| (member.segment, member.node)));
            }
        }
    }

    /// Asserts that a membership used by the writer of epoch `by` was in the store before any later recovery could read
    /// the group.
    fn check_named(&self, pg: PgId, membership: &Arc<Membership>, by: VolumeEpoch) {
        let is_named = self.named.iter().any(|(of, named, at)| *of == pg && named == membership && *at <= by);
        assert!(
            is_named,
            "epoch {by} uses membership {} of group {pg}, which was not named in time",
            membership.epoch()
        );
    }

    fn submit(&mut self, now_ms: u64, by: VolumeEpoch, request: LayoutRequest) {
        match request.clone() {
            LayoutRequest::WriteGroup(pg, revision, next) => {
                self.store.compare_and_set(now_ms, (by, request), &key(pg), Some(revision), next);
            }
            LayoutRequest::ReadGroup(pg) => self.store.read(now_ms, (by, request), &key(pg)),
            _ => self.store.read(now_ms, (by, request), "volume"),
        }
    }

    fn answer(&mut self, request: &LayoutRequest, answer: StoreAnswer<Arc<Membership>>) -> LayoutAnswer {
        match (request, answer) {
            (_, StoreAnswer::Conflict | StoreAnswer::TimedOut) => return LayoutAnswer::Failed,
            (_, StoreAnswer::Read(Some((revision, stored)))) => return LayoutAnswer::Group(revision, stored),
            (LayoutRequest::ReadEpoch, _) => return LayoutAnswer::Epoch(self.epoch),
            (LayoutRequest::TakeIdentities { count, .. }, _) => {
                self.next_segment += count;
                return LayoutAnswer::Identities(self.next_segment - count..self.next_segment);
            }
            (LayoutRequest::Activate(node, zone), _) => self.pool.active.extend([(*node, *zone)]),
            (LayoutRequest::Deactivate(node), _) => {
                self.pool.spares.extend(self.pool.active.remove_entry(node))
            }
            _ => {}
        }
        LayoutAnswer::Written
    }
}

impl World {
    /// Delivers the store's responses that are due, and submits the next requests. Runs at most once per millisecond.
    pub(crate) fn serve_store(&mut self) {
        let now_ms = self.now_us / 1000;
        if std::mem::replace(&mut self.store_served_ms, now_ms) == now_ms {
            return;
        }
        while let Some(((by, request), answer)) = self.metadata.store.poll(now_ms) {
            self.metadata.look_into_store();
            let answer = self.metadata.answer(&request, answer);
            if let Some(compute) = self.computes.iter_mut().find(|c| c.epoch == by) {
                compute.members.on_answer(answer);
            }
        }
        self.metadata.look_into_store();
        for compute in self.computes.iter_mut().filter(|c| c.is_alive) {
            if let Some(request) = compute.members.poll_request() {
                self.metadata.submit(now_ms, compute.epoch, request);
            }
        }
    }

    /// Ticks a process's membership state machine.
    pub(crate) fn tick_members(&mut self, at: usize) {
        let epoch = self.computes[at].epoch;
        let party = Party::Compute(epoch);
        let is_cut_off = |host: &usize| {
            !self.places[*host].host.is_running() || self.network.is_cut(party, Party::Host(*host))
        };
        let hosts = (0..self.places.len()).filter(is_cut_off);
        let unreachable: Vec<NodeId> = hosts.flat_map(|host| self.places[host].host.nodes.clone()).collect();
        self.computes[at].tick_members(self.now_us, unreachable, self.metadata.pool.clone());
        while let Some(output) = self.computes[at].members.poll_output() {
            match output {
                MembershipOutput::Create(node, create) => {
                    self.send(party, Party::Host(self.host_of(node)), Message::CreateSegment(create));
                }
                MembershipOutput::Wake(pg, membership) => {
                    self.metadata.check_named(pg, &membership, epoch);
                    self.excuse_retired(pg, &membership);
                }
                MembershipOutput::Replacing(pg, old, new, reason) => {
                    self.coverage.hit("replacement begun");
                    self.say(
                        &party,
                        format_args!(
                            "replaces g{pg}/s{} by s{} on node {}: {reason:?}",
                            old.segment, new.segment, new.node
                        ),
                    );
                }
                MembershipOutput::Repairing(pg, new) => {
                    let is_open = self.computes[at].writer.is_some();
                    self.coverage.hit(if is_open { "repair by a writer" } else { "repair by an opener" });
                    let new: Vec<_> =
                        new.iter().map(|member| (member.segment.get(), member.node.get())).collect();
                    self.say(&party, format_args!("repairs group {pg} with segments on nodes {new:?}"));
                }
                MembershipOutput::Done(pg, membership) => {
                    self.coverage.hit("segment replaced");
                    self.say(&party, format_args!("has membership {} of group {pg}", membership.epoch()));
                }
            }
        }
    }

    /// Marks the segments that have left the group as retired, because they may drop records that they once reported.
    pub(crate) fn excuse_retired(&mut self, pg: PgId, membership: &Membership) {
        let earlier = self
            .metadata
            .named
            .iter()
            .filter(|(of, named, _)| *of == pg && named.epoch() < membership.epoch());
        let members = earlier.flat_map(|(_, named, _)| named.members()).map(|member| member.segment);
        members
            .filter(|segment| membership.member(*segment).is_none())
            .for_each(|segment| self.truth.retired(segment));
    }
}
