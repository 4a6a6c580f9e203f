//! Delivers clients, streams and messages to an instance, wherever it runs. An instance on this machine receives the
//! socket itself, so none of its session traffic passes through the router. For an instance on another machine, the
//! bytes are proxied.

use super::Router;
use super::remote::Command;
use crate::cluster::addresses::Waiting;
use crate::cluster::link::Order;
use crate::error::{Error, Result};
use redoubt_session::CancelSecret;
use redoubt_session::cluster::Member;
use redoubt_wire::Ends;
use serde::{Deserialize, Serialize};
use std::os::fd::OwnedFd;

/// The most clients handed over after one offer. Their packets fit in the link's buffer.
const CLIENTS_PER_OFFER: usize = 32;

/// An operation that a router performs for another router or for itself. Instances are identified by their run IDs.
#[derive(Serialize, Deserialize)]
pub(super) enum Call {
    /// Opens a gossip stream, which lasts as long as the connection.
    Gossip,
    /// Connects this connection to the named socket in the router's data directory.
    Dial(String),
    /// A command that was run in any member's directory.
    Command(Command),
    /// Resumes proxying the socket that was suspended under this number.
    Resume(u64),
    Feed {
        writer: u64,
        reader: u64,
    },
    Tasks(u64),
    Warm(u64),
    Client {
        run: u64,
        ends: Option<Ends>,
        /// The calling router. Release 0.4.0 does not send it.
        router: Option<u16>,
    },
    Cancel {
        run: u64,
        pid: i32,
        secret: CancelSecret,
    },
    StepDown {
        run: u64,
        successor: Option<u64>,
    },
}

/// Who must be notified if a call fails. Anyone else just finds their socket closed.
pub(super) enum Sender {
    Nobody,
    Asker(u64),
    Reader(u64),
    Client { address: usize, since_ms: u64 },
}

pub(super) struct Parcel {
    pub(super) call: Call,
    /// The attached files: none, a socket, or a client's socket and its serialised session.
    pub(super) files: Vec<OwnedFd>,
    sender: Sender,
}

impl Router {
    pub(super) fn deliver(&mut self, to: u64, call: Call, files: Vec<OwnedFd>, sender: Sender) {
        let parcel = Parcel { call, files, sender };
        if let Some((peers, address)) = self.peers.as_ref().zip(self.address_of_run(to)) {
            peers.deliver(address, vec![parcel]);
        } else if !self.execute(&parcel.call, &parcel.files) {
            self.on_undelivered(parcel);
        }
    }

    /// Executes a call locally. Returns whether an instance on this machine received the message.
    pub(super) fn execute(&mut self, call: &Call, files: &[OwnedFd]) -> bool {
        match *call {
            Call::Gossip | Call::Dial(_) | Call::Command(_) | Call::Resume(_) => false,
            Call::Feed { writer, reader } => self.tell(writer, &Order::Feed { reader }, files),
            Call::Tasks(run) => self.tell(run, &Order::Tasks, files),
            Call::Warm(run) => self.tell(run, &Order::Warm, files),
            Call::Client { run, ends, router } => {
                self.is_serving(run) && self.tell(run, &Order::Client { ends, router }, files)
            }
            Call::Cancel { run, pid, secret } => self.tell(run, &Order::Cancel { pid, secret }, &[]),
            Call::StepDown { run, successor } => self.step_down(run, successor),
        }
    }

    pub(super) fn on_undelivered(&mut self, Parcel { call, files, sender }: Parcel) {
        match sender {
            Sender::Nobody => {}
            Sender::Asker(key) => {
                self.locals.entry(key).and_modify(|local| local.switchover = None);
                self.tell(key, &Order::refusal(Error::Unavailable("the writer does not answer".into())), &[]);
            }
            Sender::Reader(key) => {
                if let (Some(local), Call::Feed { writer, .. }) = (self.locals.get_mut(&key), call) {
                    local.follows.take_if(|followed| *followed == writer);
                }
            }
            Sender::Client { address, since_ms } if self.now_ms > since_ms + self.failover_wait_ms => {
                self.addresses[address].refuse(&files[0]);
            }
            Sender::Client { address, since_ms } => {
                let waiting = &mut self.addresses[address].waiting;
                let at = waiting.partition_point(|client| client.since_ms <= since_ms);
                waiting.insert(at, Waiting { files, since_ms, instance: None });
            }
        }
    }

    /// Handles [`crate::cluster::link::Request::Dial`].
    pub(super) fn dial(&self, instance: Option<u16>, socket: String, files: Vec<OwnedFd>) -> Result<Order> {
        let appointment = self.election.appointment();
        let router = instance.or(appointment.writer.map(|_| appointment.router)).unwrap_or(self.id);
        let Some(peers) = self.peers.as_ref().filter(|_| router != self.id) else {
            return Ok(Order::Dialed { is_local: true });
        };
        let address = self
            .address_of_router(router)
            .ok_or(format!("the machine of instance-{router} does not answer"))?;
        peers.deliver(address, vec![Parcel { call: Call::Dial(socket), files, sender: Sender::Nobody }]);
        Ok(Order::Dialed { is_local: false })
    }

    /// Accepts clients, and offers them to local instances or proxies them to remote ones.
    pub(super) fn route(&mut self) {
        let mut serving: Vec<Member> = self.serving().collect();
        serving.sort_by_key(|member| member.id);
        for address in &mut self.addresses {
            address.accept(self.now_ms);
            if self.drain_ordered_ms.is_some() {
                address.refuse_new();
            }
            address.assign(&Vec::from_iter(&serving));
            address.refuse_before(self.now_ms.saturating_sub(self.failover_wait_ms));
        }
        for member in serving {
            let mut clients = self.addresses.iter().flat_map(|address| &address.waiting);
            if clients.any(|client| client.instance == Some(member.id)) {
                match self.locals.get_mut(&member.run) {
                    Some(local) => {
                        local.has_offer = local.has_offer || local.link.send(&Order::Offer, &[]).is_ok()
                    }
                    None => self.carry_clients(&member),
                }
            }
        }
    }

    fn carry_clients(&mut self, to: &Member) {
        let Some((peers, other)) = self.peers.as_ref().zip(self.address_of_run(to.run)) else { return };
        // Moved sessions are delivered one at a time and in order, because those that use LISTEN come first.
        let mut sessions = Vec::new();
        for (at, address) in self.addresses.iter_mut().enumerate() {
            let (taken, left) = address.waiting.drain(..).partition(|client| client.instance == Some(to.id));
            address.waiting = left;
            for Waiting { files, since_ms, .. } in taken {
                let is_new = files.len() == 1;
                // This fails if the client has gone. A moved session already has its addresses, and the instance
                // expects it in any case.
                let ends = if is_new { redoubt_wire::ends_of(&files[0]) } else { Ok(None) };
                let Ok(ends) = ends else { continue };
                // The instance has no TCP socket on which to set keepalives. A moved session keeps the ones it has.
                if let Some(Err(error)) = ends.map(|_| self.keepalive.apply(&files[0])) {
                    tracing::warn!(%error, "TCP keepalives were refused");
                }
                let sender = Sender::Client { address: at, since_ms };
                let parcel =
                    Parcel { call: Call::Client { run: to.run, ends, router: Some(self.id) }, files, sender };
                if is_new { peers.deliver(other, vec![parcel]) } else { sessions.push(parcel) }
            }
        }
        peers.deliver(other, sessions);
    }

    pub(super) fn hand_over(&mut self, key: u64) {
        let id = self.serving().find(|member| member.run == key).map(|member| member.id);
        let Some(local) = self.locals.get_mut(&key) else { return };
        local.has_offer = false;
        for address in self.addresses.iter_mut().filter(|_| id.is_some()) {
            let mut room = CLIENTS_PER_OFFER;
            address.waiting.retain(|client| {
                let is_taken = room > 0
                    && client.instance == id
                    && local.link.send(&Order::Client { ends: None, router: None }, &client.files).is_ok();
                room -= usize::from(is_taken);
                !is_taken
            });
        }
    }

    fn is_serving(&self, run: u64) -> bool {
        self.serving().any(|member| member.run == run)
    }
}
