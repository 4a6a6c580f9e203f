//! Delivers clients, streams and messages to an instance, wherever it runs. An instance on this machine receives the
//! socket itself, so none of its session traffic passes through the router. For an instance on another machine, the
//! bytes are proxied.

use super::Router;
use super::remote::Command;
use crate::cluster::addresses::{ClientEndpoint, RoutingTarget, WaitingClient, open_file_limit};
use crate::cluster::link::{RouterLink, RouterMessage};
use crate::cluster::router_client::{read_and_zero_file, to_memory_file};
use crate::error::{Error, Result};
use redoubt_session::CancelSecret;
use redoubt_session::cluster::Member;
use redoubt_wire::{ConnectionAddresses, SecretBytes};
use serde::{Deserialize, Serialize};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};

/// The maximum number of clients handed to an instance each time it reports that it is ready for them. This many
/// messages fit in the socket's buffer.
const MAX_CLIENTS_PER_DELIVERY: usize = 32;
/// The router keeps a sixteenth of its open files for itself, up to this number.
const MAX_RESERVED_FILES: usize = 1024;

/// An operation that a router performs for another router or for itself. Instances are identified by their run IDs,
/// which are random IDs of their processes.
#[derive(Serialize, Deserialize)]
pub(super) enum RouterCall {
    /// Turns the connection on which this request arrived into a stream of gossip between the two routers, until it
    /// closes.
    Gossip,
    /// Asks the router to connect the caller to the named socket in the router's data directory.
    Dial(String),
    /// Executes a `redoubt` command that was run in a directory on another machine.
    Command(Command),
    /// Resumes proxying a suspended socket. The number is the ID that the socket was given when it was suspended.
    Resume(u64),
    Feed {
        writer: u64,
        reader: u64,
    },
    Tasks(u64),
    Warm(u64),
    OfferSession(u64),
    Client {
        run: u64,
        ends: Option<ConnectionAddresses>,
        /// The ID of the calling router.
        router: u16,
        /// Whether the client runs as the calling router's user or as root. Release 0.6.0 does not send it.
        #[serde(default)]
        is_owner: bool,
        /// The target of the address that a new client has connected to. Release 0.6.0 does not send it.
        target: Option<RoutingTarget>,
        /// The name of the endpoint, if the client speaks HTTP. Release 0.6.0 does not send it.
        http_endpoint: Option<String>,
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

/// Who must be sent a failure notice if a request to another router fails. Anyone else involved only sees their socket
/// close.
pub(super) enum FailureNoticeRecipient {
    Nobody,
    Requester(u64),
    Reader(u64),
    Client { address: usize, since_ms: u64 },
}

pub(super) struct OutgoingCall {
    pub(super) call: RouterCall,
    /// The socket that is sent with this request, if any.
    pub(super) files: Vec<OwnedFd>,
    /// The serialised session of a client that moves.
    pub(super) session: Option<SecretBytes>,
    failure_recipient: FailureNoticeRecipient,
}

impl Router {
    pub(super) fn deliver(
        &mut self,
        to: u64,
        call: RouterCall,
        files: Vec<OwnedFd>,
        on_failure: FailureNoticeRecipient,
    ) {
        let parcel = OutgoingCall { call, files, session: None, failure_recipient: on_failure };
        if let Some((peers, address)) = self.peers.as_ref().zip(self.router_address_of_instance(to)) {
            peers.forward_calls(address, vec![parcel]);
        } else if !self.execute_locally(&parcel.call, &parcel.files) {
            self.on_undelivered_call(parcel);
        }
    }

    /// Executes a router-to-router request on this machine. Returns whether an instance on this machine received the
    /// message.
    pub(super) fn execute_locally(&mut self, call: &RouterCall, files: &[OwnedFd]) -> bool {
        match *call {
            RouterCall::Gossip | RouterCall::Dial(_) | RouterCall::Command(_) | RouterCall::Resume(_) => {
                false
            }
            RouterCall::Feed { writer, reader } => {
                self.send_to(writer, &RouterMessage::Feed { reader }, files)
            }
            RouterCall::Tasks(run) => self.send_to(run, &RouterMessage::Tasks, files),
            RouterCall::Warm(run) => self.send_to(run, &RouterMessage::Warm, files),
            RouterCall::OfferSession(run) => {
                self.is_instance_serving(run) && self.send_to(run, &RouterMessage::OfferSession, files)
            }
            RouterCall::Client { run, mut ends, router, is_owner, ref target, ref http_endpoint } => {
                // An instance tells HTTP from SQL by the port, and each machine has its own ports.
                if let (Some((_, server)), Some(name)) = (&mut ends, http_endpoint) {
                    let Some(port) = ClientEndpoint::http_port(&self.endpoints, name) else { return false };
                    server.set_port(port);
                }
                let message =
                    RouterMessage::Client { ends, router: Some(router), is_owner, target: target.clone() };
                self.is_instance_serving(run) && self.send_to(run, &message, files)
            }
            RouterCall::Cancel { run, pid, secret } => {
                self.send_to(run, &RouterMessage::Cancel { pid, secret }, &[])
            }
            RouterCall::StepDown { run, successor } => self.step_down_instance(run, successor),
        }
    }

    pub(super) fn on_undelivered_call(
        &mut self,
        OutgoingCall { call, mut files, session, failure_recipient: on_failure }: OutgoingCall,
    ) {
        match on_failure {
            FailureNoticeRecipient::Nobody => {}
            FailureNoticeRecipient::Requester(key) => {
                self.connections.entry(key).and_modify(|local| local.pending_switchover = None);
                self.send_to(
                    key,
                    &RouterMessage::from_error(Error::Unavailable("the writer does not answer".into())),
                    &[],
                );
            }
            FailureNoticeRecipient::Reader(key) => {
                if let (Some(local), RouterCall::Feed { writer, .. }) = (self.connections.get_mut(&key), call)
                {
                    local.followed_writer_run_id.take_if(|followed| *followed == writer);
                }
            }
            FailureNoticeRecipient::Client { address, since_ms }
                if self.now_ms > since_ms + self.failover_wait_ms =>
            {
                self.endpoints[address].reject(&files[0]);
            }
            FailureNoticeRecipient::Client { address, since_ms: waiting_since_ms } => {
                let waiting = &mut self.endpoints[address].waiting_clients;
                let at = waiting.partition_point(|client| client.waiting_since_ms <= waiting_since_ms);
                if let Some(socket) = files.pop() {
                    waiting.insert(at, WaitingClient::new(socket, session, waiting_since_ms));
                }
            }
        }
    }

    /// Handles a request to connect the caller to a named socket on an instance's machine. See
    /// [`crate::cluster::link::Request::Dial`].
    pub(super) fn handle_dial_request(
        &self,
        instance: Option<u16>,
        socket: String,
        files: Vec<OwnedFd>,
    ) -> Result<RouterMessage> {
        let appointment = self.election.appointment();
        let router = instance.or(appointment.writer_run_id.map(|_| appointment.router_id)).unwrap_or(self.id);
        let Some(peers) = self.peers.as_ref().filter(|_| router != self.id) else {
            return Ok(RouterMessage::Dialed { is_local: true });
        };
        let address = self
            .address_of_router(router)
            .ok_or(format!("the machine of instance-{router} does not answer"))?;
        peers.forward_calls(
            address,
            vec![OutgoingCall {
                call: RouterCall::Dial(socket),
                files,
                session: None,
                failure_recipient: FailureNoticeRecipient::Nobody,
            }],
        );
        Ok(RouterMessage::Dialed { is_local: false })
    }

    /// Queues a session that has left its instance at the endpoint with index `at`. `files` are its socket and its
    /// serialised state.
    pub(super) fn queue_session(&mut self, at: usize, files: Vec<OwnedFd>, accepted_by: Option<u64>) {
        let Ok([socket, file]) = <[OwnedFd; 2]>::try_from(files) else { return };
        // The kernel assigns the lowest free descriptor. Without the last ones, the router could not elect a writer.
        let limit = open_file_limit();
        if socket.as_raw_fd() as usize >= limit - MAX_RESERVED_FILES.min(limit / 16) {
            return tracing::warn!("a moving session was ended: the limit on open files is nearly reached");
        }
        match read_and_zero_file(file) {
            Ok(session) => {
                let client =
                    WaitingClient { accepted_by, ..WaitingClient::new(socket, Some(session), self.now_ms) };
                self.endpoints[at].waiting_clients.push_back(client);
            }
            Err(error) => tracing::warn!(%error, "a moving session could not be read"),
        }
    }

    /// Accepts client connections. Each is passed to an instance on this machine, or proxied to one on another machine.
    pub(super) fn route_clients(&mut self) {
        let mut serving: Vec<Member> = self.serving_instances().collect();
        serving.sort_by_key(|member| member.id);
        for address in &mut self.endpoints {
            address.accept(self.now_ms);
            if self.last_drain_sent_ms.is_some() {
                address.reject_new_clients();
            }
            address.assign_instances(&Vec::from_iter(&serving));
            address.reject_clients_that_arrived_before(self.now_ms.saturating_sub(self.failover_wait_ms));
        }
        for member in serving {
            let mut clients = self.endpoints.iter().flat_map(|address| &address.waiting_clients);
            if clients.any(|client| client.assigned_instance == Some(member.id)) {
                match self.connections.get_mut(&member.run) {
                    Some(local) => {
                        local.is_client_delivery_pending = local.is_client_delivery_pending
                            || local.link.send(&RouterMessage::Offer, &[]).is_ok()
                    }
                    None => self.proxy_clients(&member),
                }
            }
        }
    }

    fn proxy_clients(&mut self, to: &Member) {
        let Some((peers, other)) = self.peers.as_ref().zip(self.router_address_of_instance(to.run)) else {
            return;
        };
        // Moved sessions are delivered one at a time and in order, because those that use LISTEN come first.
        let mut sessions = Vec::new();
        for (at, address) in self.endpoints.iter_mut().enumerate() {
            let (taken, left) =
                address.waiting_clients.drain(..).partition(|client| client.assigned_instance == Some(to.id));
            address.waiting_clients = left;
            for WaitingClient { socket, session, waiting_since_ms, .. } in taken {
                let is_new = session.is_none();
                // This fails if the client has gone. A moved session already has its addresses, and the instance
                // expects it in any case.
                let ends = if is_new { redoubt_wire::connection_addresses(&socket) } else { Ok(None) };
                let Ok(ends) = ends else { continue };
                // The instance has no TCP socket on which to set keepalives. A moved session keeps the ones it has.
                if let Some(Err(error)) = ends.map(|_| self.keepalive.apply(&socket)) {
                    tracing::warn!(%error, "could not enable TCP keepalives");
                }
                let is_owner = is_new && peers.is_client_the_owner(&socket);
                let on_failure = FailureNoticeRecipient::Client { address: at, since_ms: waiting_since_ms };
                let parcel = OutgoingCall {
                    call: RouterCall::Client {
                        run: to.run,
                        ends,
                        router: self.id,
                        is_owner,
                        target: is_new.then(|| address.target.clone()),
                        http_endpoint: address.http_name().map(String::from),
                    },
                    files: vec![socket],
                    session,
                    failure_recipient: on_failure,
                };
                if is_new { peers.forward_calls(other, vec![parcel]) } else { sessions.push(parcel) }
            }
        }
        peers.forward_calls(other, sessions);
    }

    pub(super) fn hand_over_clients(&mut self, key: u64) {
        let id = self.serving_instances().find(|member| member.run == key).map(|member| member.id);
        let Some(local) = self.connections.get_mut(&key) else { return };
        local.is_client_delivery_pending = false;
        for address in self.endpoints.iter_mut().filter(|_| id.is_some()) {
            let mut room = MAX_CLIENTS_PER_DELIVERY;
            address.waiting_clients.retain(|client| {
                let is_taken = room > 0
                    && client.assigned_instance == id
                    && send_client(&local.link, client, &address.target).is_ok();
                room -= usize::from(is_taken);
                !is_taken
            });
        }
    }

    fn is_instance_serving(&self, run: u64) -> bool {
        self.serving_instances().any(|member| member.run == run)
    }
}

/// Gives a client to an instance on this machine.
fn send_client(link: &RouterLink, client: &WaitingClient, target: &RoutingTarget) -> io::Result<()> {
    let session = client.session.as_deref().map(to_memory_file).transpose()?;
    let files = Vec::from_iter(std::iter::once(&client.socket).chain(&session).map(AsFd::as_fd));
    let target = client.session.is_none().then(|| target.clone());
    link.send_borrowed(&RouterMessage::Client { ends: None, router: None, is_owner: false, target }, &files)
}
