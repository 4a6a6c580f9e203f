//! One router's view of the cluster's instances: its own, and those that the other routers report by gossip.

use super::Router;
use super::store::AppointmentJson;
use crate::cluster::link::RouterMessage;
use crate::cluster::state::MIN_GOSSIP_WAIT_MS;
use redoubt_protocol::{Candidate, RouterElectionState, WriterAppointment};
use redoubt_session::cluster::{Member, Role};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct InstanceView {
    pub(super) member: Member,
    /// Whether the instance is alive, and is neither stepping down nor having its client connections drained.
    is_available: bool,
    /// Whether the instance has been connected to a writer's replication stream. If so, the next writer must expect it
    /// as a reader.
    pub(super) has_followed: bool,
}

/// The message that a router sends to each of the others: its [`RouterElectionState`] and its instances.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct RouterGossipMessage {
    pub(super) router: u16,
    pub(super) address: SocketAddr,
    #[serde(with = "AppointmentJson")]
    appointment: WriterAppointment,
    has_writer: bool,
    fenced_epoch: u64,
    candidate: Option<u64>,
    instances: Vec<InstanceView>,
    /// The readers that were evicted by the writer on the sending router's machine. Each is identified by its run ID,
    /// which it chooses anew at each start.
    evicted: Vec<u64>,
    /// Whether the sender's machine is about to stop.
    is_draining: bool,
}

impl RouterGossipMessage {
    /// Returns whether this gossip differs from `before` in anything other than LSNs and counters. If only LSNs and
    /// counters have changed, the gossip need not be sent before the next heartbeat.
    pub(super) fn differs_materially_from(&self, before: &Self) -> bool {
        let head = |said: &Self| (said.appointment, said.has_writer, said.fenced_epoch, said.candidate);
        let role =
            |seen: &InstanceView| (seen.member.run, seen.member.role, seen.is_available, seen.has_followed);
        head(self) != head(before)
            || self.evicted != before.evicted
            || self.instances.iter().map(role).ne(before.instances.iter().map(role))
    }
}

impl Router {
    pub(super) fn publish_gossip(&self) {
        let Some(peers) = &self.peers else { return };
        let RouterElectionState { appointment, has_writer, fenced_epoch, candidate } =
            self.election.announcement(self.now_ms);
        peers.publish_gossip(RouterGossipMessage {
            router: self.id,
            address: peers.address,
            appointment,
            has_writer,
            fenced_epoch,
            candidate: candidate.map(|candidate| candidate.run_id),
            instances: self.local_instances().collect(),
            evicted: self.evicted_readers.iter().copied().collect(),
            is_draining: self.last_drain_sent_ms.is_some(),
        });
    }

    pub(super) fn on_gossip(&mut self, said: RouterGossipMessage) {
        let RouterGossipMessage { router, appointment, has_writer, fenced_epoch, .. } = said;
        let candidate =
            said.instances.iter().map(|seen| &seen.member).find(|member| Some(member.run) == said.candidate);
        let candidate = candidate.map(|member| Candidate {
            run_id: member.run,
            instance_number: member.id,
            applied_lsn: member.lsn,
            promotion_tier: member.promotion_tier(),
        });
        let announcement = RouterElectionState { appointment, has_writer, fenced_epoch, candidate };
        self.election.on_announcement(router, &announcement, self.now_ms);
        // Ignore the evictions of a deposed writer: it evicts the readers that have moved to the next writer.
        if has_writer && appointment == self.election.appointment() {
            said.evicted.iter().for_each(|reader| self.expel_instance(*reader));
        }
        if said.is_draining {
            self.broadcast(&RouterMessage::Drain { router: Some(router) });
        }
        let is_news =
            self.peer_gossip.get(&router).is_none_or(|(before, _)| said.differs_materially_from(before));
        self.peer_gossip.insert(router, (said, self.now_ms));
        if is_news {
            self.broadcast(&RouterMessage::Members(self.members()));
        }
    }

    pub(super) fn local_instances(&self) -> impl Iterator<Item = InstanceView> {
        self.connections.iter().filter_map(|(key, local)| {
            let member = local.member_status.clone()?;
            let is_available = local.session_endpoint_index.is_none()
                && self.last_drain_sent_ms.is_none()
                && self.election.is_alive(*key, self.now_ms)
                && self.scaler.as_ref().is_none_or(|scaler| scaler.accepts_clients(&member));
            Some(InstanceView { member, is_available, has_followed: local.followed_writer_run_id.is_some() })
        })
    }

    /// Returns the last gossip of each router that has sent any recently.
    pub(super) fn recent_gossip(&self) -> impl Iterator<Item = &RouterGossipMessage> {
        let oldest_ms =
            self.now_ms.saturating_sub(self.join_response_template.lease_ms.max(MIN_GOSSIP_WAIT_MS));
        self.peer_gossip.values().filter(move |(_, heard_ms)| *heard_ms >= oldest_ms).map(|(said, _)| said)
    }

    /// Returns all known instances. Deposed writers and evicted readers are left out, even if their own routers still
    /// report them.
    pub(super) fn instances(&self) -> impl Iterator<Item = InstanceView> {
        let all = self
            .local_instances()
            .chain(self.recent_gossip().flat_map(|said| said.instances.iter().cloned()));
        all.filter(|InstanceView { member, .. }| {
            self.is_appointed_writer(member.run)
                || member.role != Role::Writer && !self.evicted_readers.contains(&member.run)
        })
    }

    pub(super) fn members(&self) -> Vec<Member> {
        let mut members: Vec<_> = self.instances().map(|seen| seen.member).collect();
        members.sort_by_key(|member| member.id);
        members
    }

    /// Returns the instances that currently accept clients.
    pub(super) fn serving_instances(&self) -> impl Iterator<Item = Member> {
        let available = self.instances().filter(|seen| seen.is_available).map(|seen| seen.member);
        available.filter(|member| {
            member.role == if self.is_appointed_writer(member.run) { Role::Writer } else { Role::Reader }
        })
    }

    pub(super) fn serving_writer(&self) -> Option<Member> {
        self.serving_instances().find(|member| member.role == Role::Writer)
    }

    pub(super) fn is_appointed_writer(&self, run: u64) -> bool {
        self.election.appointment().writer_run_id == Some(run)
    }

    /// Returns the address of the router of a remote instance, given the instance's run ID.
    pub(super) fn router_address_of_instance(&self, run: u64) -> Option<SocketAddr> {
        self.recent_gossip()
            .find(|said| said.instances.iter().any(|seen| seen.member.run == run))
            .map(|said| said.address)
    }

    pub(super) fn address_of_router(&self, router: u16) -> Option<SocketAddr> {
        self.recent_gossip().find(|said| said.router == router).map(|said| said.address)
    }
}
