//! During an upgrade, the router passes its sockets and state across `exec` to the new binary. Its instances only
//! notice a pause.
//!
//! The handover happens when no instance's role is changing. The election state then consists only of which instance is
//! appointed writer and which are running. The new router measures every lease from its own start, which is later than
//! any renewal.

use super::events::Inbox;
use super::peers::SuspendedSocket;
use super::store::AppointmentJson;
use super::view::RouterGossipMessage;
use super::{LocalConnection, Router};
use crate::cluster::addresses::{ClientEndpoint, WaitingClient};
use crate::cluster::link::RouterLink;
use crate::cluster::restart::{HandoverFileIndex, HandoverFiles};
use crate::cluster::router_client::read_and_zero_file;
use crate::error::Result;
use redoubt_protocol::{RouterElectionState, WriterAppointment};
use redoubt_session::cluster::Member;
use redoubt_wire::{KeepaliveSettings, Listeners};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::os::fd::{AsFd, OwnedFd};

/// The router state that is passed across `exec`. It is part of the instance protocol, so the next release must be able
/// to read it.
#[derive(Serialize, Deserialize)]
pub(crate) struct RouterHandoverState {
    door: HandoverFileIndex,
    listeners: Vec<HandoverFileIndex>,
    /// The file descriptors of each client that is waiting for an instance, grouped by the endpoint that the client
    /// connected to.
    waiting: Vec<Vec<Vec<HandoverFileIndex>>>,
    locals: BTreeMap<u64, SavedConnection>,
    others: BTreeMap<u16, RouterGossipMessage>,
    carried: Vec<SuspendedSocket<HandoverFileIndex>>,
    #[serde(with = "AppointmentJson")]
    appointment: WriterAppointment,
    fenced_epoch: u64,
    inherited: Vec<u64>,
    evicted: VecDeque<u64>,
    keepalive: [u32; 4],
    wanted: Option<BTreeSet<u16>>,
    next_job_us: Option<i64>,
}

#[derive(Serialize, Deserialize)]
struct SavedConnection {
    link: HandoverFileIndex,
    member: Option<Member>,
    follows: Option<u64>,
    has_offer: bool,
}

impl RouterHandoverState {
    /// Registers the handed-over listening sockets, so that the new router reuses them instead of binding their
    /// addresses again.
    pub(crate) fn register_inherited_listeners(&self, files: &mut HandoverFiles) -> Result<()> {
        files.take_all(&self.listeners).map(Listeners::inherit_sockets)
    }
}

impl Router {
    /// Performs the next step in preparing to pass the router's sockets to a re-executed process, if that was
    /// requested. Returns whether the router can stop now.
    pub(super) fn prepare_handover(&mut self, inbox: &Inbox) -> bool {
        let limit = *self.control_flags.handover_timeout.lock();
        if !self.is_suspending {
            let Some(limit) = limit.filter(|_| self.is_ready_for_handover()) else { return false };
            self.peers.iter().for_each(|peers| peers.suspend(limit));
            self.is_suspending = true;
        }
        if self.peers.as_ref().is_some_and(|peers| !peers.is_suspended()) {
            return false;
        }
        inbox.drain().for_each(|event| self.on_event(event));
        self.is_suspending = self.is_ready_for_handover();
        self.peers.iter().filter(|_| !self.is_suspending).for_each(|peers| peers.resume());
        self.is_suspending
    }

    fn is_ready_for_handover(&self) -> bool {
        let is_steady = |(key, local): (&u64, &LocalConnection)| {
            !local.is_instance_expelled
                && local.pending_switchover.is_none()
                && (local.member_status.is_none()
                    || self.serving_instances().any(|member| member.run == *key))
        };
        // The new router cannot start without the metadata store.
        !self.is_store_down
            && self.pending_role_change_count == 0
            && self.connections.iter().all(is_steady)
            && !self.endpoints.iter().any(ClientEndpoint::has_moving_sessions)
            && self.peers.as_ref().is_none_or(|peers| !peers.has_sockets_suspended_by_peer())
    }

    pub(super) fn into_handover(self, door: OwnedFd) -> Result<(RouterHandoverState, HandoverFiles)> {
        let (mut files, mut listeners, mut waiting, mut carried) =
            (HandoverFiles::default(), Vec::new(), Vec::new(), Vec::new());
        let others = self.recent_gossip().map(|said| (said.router, said.clone())).collect();
        for (sockets, clients) in self.endpoints.into_iter().map(ClientEndpoint::into_sockets) {
            listeners.extend(files.add_all(sockets));
            waiting.push(clients.into_iter().map(|client| vec![files.add(client.socket)]).collect());
        }
        if let Some(peers) = &self.peers {
            listeners.push(files.add(peers.listener.as_fd().try_clone_to_owned()?));
            carried.extend(
                peers
                    .locally_suspended_sockets
                    .lock()
                    .drain(..)
                    .map(|(socket, other, number)| (files.add(socket), other, number)),
            );
        }
        let keep = |(
            key,
            LocalConnection {
                link,
                member_status: member,
                followed_writer_run_id,
                is_client_delivery_pending,
                ..
            },
        )| {
            (
                key,
                SavedConnection {
                    link: files.add(link.0),
                    member,
                    follows: followed_writer_run_id,
                    has_offer: is_client_delivery_pending,
                },
            )
        };
        let RouterElectionState { appointment, fenced_epoch, .. } = self.election.announcement(self.now_ms);
        let handover = RouterHandoverState {
            locals: self.connections.into_iter().map(keep).collect(),
            door: files.add(door),
            listeners,
            waiting,
            others,
            carried,
            appointment,
            fenced_epoch,
            inherited: self.inherited_reader_run_ids,
            evicted: self.evicted_readers,
            keepalive: self.keepalive.0,
            next_job_us: self.scaler.as_ref().and_then(|scaler| scaler.next_job_us),
            wanted: self.scaler.map(|scaler| scaler.desired_instances.lock().clone()),
        };
        Ok((handover, files))
    }

    /// Restores the state that the router saved before it re-executed itself, into a router that has not run yet.
    /// Returns the listening socket on which instances join.
    pub(super) fn restore_handover(
        &mut self,
        left: RouterHandoverState,
        files: &mut HandoverFiles,
    ) -> Result<OwnedFd> {
        for (address, clients) in self.endpoints.iter_mut().zip(left.waiting) {
            for client in clients {
                // Release 0.6.0 also hands over moving sessions.
                let mut taken = files.take_all(&client)?.into_iter();
                let socket = taken.next().ok_or("a waiting client was not handed over")?;
                let session = taken.next().map(read_and_zero_file).transpose()?;
                address.waiting_clients.push_back(WaitingClient::new(socket, session, 0));
            }
        }
        for (
            key,
            SavedConnection {
                link,
                member,
                follows: followed_writer_run_id,
                has_offer: is_client_delivery_pending,
            },
        ) in left.locals
        {
            if let Some(member) = &member {
                self.election.on_instance_started(key, member.id, 0);
                self.election.set_promotion_tier(key, member.promotion_tier());
            }
            self.connections.insert(
                key,
                LocalConnection {
                    member_status: member,
                    followed_writer_run_id,
                    is_client_delivery_pending,
                    ..LocalConnection::new(RouterLink(files.take(&link)?))
                },
            );
        }
        let RouterHandoverState { appointment, fenced_epoch, .. } = left;
        self.election.on_announcement(
            self.id,
            &RouterElectionState { appointment, fenced_epoch, ..RouterElectionState::default() },
            0,
        );
        let _leads_already = self.election.poll_role_changes(0);
        self.peer_gossip = left.others.into_iter().map(|(router, said)| (router, (said, 0))).collect();
        (self.inherited_reader_run_ids, self.evicted_readers, self.keepalive) =
            (left.inherited, left.evicted, KeepaliveSettings(left.keepalive));
        if let Some((scaler, wanted)) = self.scaler.as_mut().zip(left.wanted) {
            *scaler.desired_instances.lock() = wanted;
            scaler.next_job_us = left.next_job_us;
        }
        if let Some(peers) = &self.peers {
            for (socket, other, number) in left.carried {
                peers.locally_suspended_sockets.lock().push((files.take(&socket)?, other, number));
            }
        }
        files.take(&left.door)
    }
}
