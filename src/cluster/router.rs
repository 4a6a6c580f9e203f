//! The router: a thread of `redoubt start` that takes part in the writer election, connects readers to the writer, and
//! hands each accepted socket to an instance. It never blocks on an instance, the metadata store or another machine.

mod delivery;
mod draining;
mod events;
pub(super) mod handover;
mod peers;
mod relay;
pub(super) mod remote;
mod roles;
mod store;
mod view;

use super::MAX_INSTANCES;
use super::addresses::ClientEndpoint;
use super::link::{Heartbeat, JoinResponse, Request, RouterLink, RouterMessage};
use super::restart::HandoverFiles;
use super::scaling::{DesiredInstances, Scaler};
use crate::datadir::members::Cluster;
use crate::datadir::options::ServerOptions;
use crate::datadir::settings;
use crate::error::{Error, Result};
use delivery::{FailureNoticeRecipient, RouterCall};
use events::{Event, Inbox};
use handover::RouterHandoverState;
use parking_lot::Mutex;
use peers::Peers;
use redoubt_protocol::Election;
use redoubt_session::cluster::Member;
use redoubt_session::settings::{Parameter, Settings};
use redoubt_wire::KeepaliveSettings;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::SocketFlags;
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use view::RouterGossipMessage;

/// How often leases and waiting clients are checked while the router is idle.
const TICK_INTERVAL: Timespec = Timespec { tv_sec: 0, tv_nsec: 50_000_000 };
/// The maximum number of messages that the router reads from one connection before it serves the others.
const MAX_MESSAGES_PER_POLL: usize = 64;
/// How long a stopping router waits for another instance to replace the writer on its machine.
const WRITER_REPLACEMENT_TIMEOUT_MS: u64 = 2000;

/// A local connection to the router, from an instance on this machine or from `redoubt ctl`.
struct LocalConnection {
    link: RouterLink,
    /// The status of the instance on this connection. Set from the time it joins until it is expelled from the cluster.
    member_status: Option<Member>,
    /// The run ID of the writer whose replication stream the instance was last given.
    followed_writer_run_id: Option<u64>,
    is_client_delivery_pending: bool,
    /// The index of the client endpoint at which this instance's sessions wait to be resumed by another instance, or by
    /// this one after its restart. Set once the instance steps down.
    session_endpoint_index: Option<usize>,
    /// For a pending switchover requested on this connection: the time of the request, and the run ID of the writer at
    /// that time.
    pending_switchover: Option<(u64, u64)>,
    is_instance_expelled: bool,
    prevents_auto_pause: bool,
    is_drained: bool,
}

impl LocalConnection {
    fn new(link: RouterLink) -> Self {
        let (
            member,
            followed_writer_run_id,
            is_client_delivery_pending,
            session_endpoint_index,
            pending_switchover,
            is_expelled,
        ) = Default::default();
        Self {
            link,
            member_status: member,
            followed_writer_run_id,
            is_client_delivery_pending,
            session_endpoint_index,
            pending_switchover,
            is_instance_expelled: is_expelled,
            prevents_auto_pause: false,
            is_drained: false,
        }
    }
}

#[derive(Default)]
struct ControlFlags {
    should_reload: AtomicBool,
    is_shutting_down: AtomicBool,
    should_drain: AtomicBool,
    is_drained: AtomicBool,
    should_stop: AtomicBool,
    /// The time limit for handing the router's sockets to a re-executed process, once that has been requested. See
    /// [`RouterHandle::begin_handover`].
    handover_timeout: Mutex<Option<Duration>>,
}

/// A router that has bound its addresses, but has not yet touched the data directory.
pub(crate) struct BoundRouter {
    endpoints: Vec<ClientEndpoint>,
    scaler: Option<Scaler>,
}

/// The state of the router thread.
struct Router {
    /// The ID of this machine's instance, or 0 in a single-machine cluster.
    id: u16,
    endpoints: Vec<ClientEndpoint>,
    /// The router's connections to processes on this machine, keyed by a random number. For an instance, that number is
    /// its run ID, which it gets anew at each start.
    connections: BTreeMap<u64, LocalConnection>,
    /// The last gossip from each other router and the time it arrived, by router ID.
    peer_gossip: BTreeMap<u16, (RouterGossipMessage, u64)>,
    peers: Option<Arc<Peers>>,
    election: Election,
    store_jobs: mpsc::Sender<store::StoreJob>,
    is_store_down: bool,
    /// The number of requested switchovers and restarts that are waiting for a check of the metadata store.
    pending_role_change_count: usize,
    /// Whether the router has stopped accepting clients because it is about to pass its sockets to a re-executed
    /// process.
    is_suspending: bool,
    /// When this machine's instance was last sent a `Drain` message. Set only while the machine's connections are being
    /// drained.
    last_drain_sent_ms: Option<u64>,
    /// When the metadata store last failed. Cleared once its recovery has been logged.
    store_failed_at_ms: Option<u64>,
    /// The readers that followed the previous writer, by run ID (a number that a process chooses at each start). This
    /// machine's writer was told to expect them when it was appointed.
    inherited_reader_run_ids: Vec<u64>,
    /// The run IDs of the readers that this machine's writer has most recently evicted.
    evicted_readers: VecDeque<u64>,
    join_response_template: JoinResponse,
    keepalive: KeepaliveSettings,
    failover_wait_ms: u64,
    started_at: Instant,
    now_ms: u64,
    control_flags: Arc<ControlFlags>,
    scaler: Option<Scaler>,
}

/// A handle to the running router. Dropping it stops the router.
pub(crate) struct RouterHandle(Arc<ControlFlags>, Option<JoinHandle<HandoverResult>>);

/// The state that a stopped router passes across `exec`, or `None` if it stopped without a handover.
type HandoverResult = Option<Result<(RouterHandoverState, HandoverFiles)>>;

impl RouterHandle {
    /// Makes this machine's instances reload their configuration.
    pub(crate) fn reload(&self) {
        self.0.should_reload.store(true, Ordering::SeqCst);
    }

    /// Makes the router stop as soon as its sockets and state can be passed to a re-executed process. Proxied
    /// connections may take up to `limit` to become idle.
    pub(crate) fn begin_handover(&self, limit: Duration) {
        *self.0.handover_timeout.lock() = Some(limit);
    }

    /// Returns the sockets and state that the router passes to a re-executed process, once it has stopped.
    pub(crate) fn take_handover_state(&mut self) -> HandoverResult {
        self.1.take_if(|thread| thread.is_finished())?.join().ok()?
    }

    /// Prepares for this machine to stop: none of its instances may join or be appointed writer any more.
    pub(crate) fn begin_shutdown(&self) {
        *self.0.handover_timeout.lock() = None;
        self.0.is_shutting_down.store(true, Ordering::SeqCst);
    }
}

impl Drop for RouterHandle {
    fn drop(&mut self) {
        self.0.should_stop.store(true, Ordering::SeqCst);
        let _panic_was_reported = self.1.take().map(JoinHandle::join);
    }
}

impl BoundRouter {
    pub(crate) fn new(start: &ServerOptions, settings: &Settings) -> Result<Self> {
        let scaler = settings::is_autoscaling_enabled(settings)
            .then(|| Scaler::new(&start.directory, start.readers, settings))
            .transpose()?;
        Ok(Self { endpoints: ClientEndpoint::bind_all(start, settings)?, scaler })
    }

    /// If autoscaling is enabled, returns a shared handle to the set of instances that should be running.
    pub(crate) fn desired_instances(&self) -> Option<DesiredInstances> {
        self.scaler.as_ref().map(|scaler| scaler.desired_instances.clone())
    }

    /// Starts the router thread. The caller must have locked the directory.
    pub(crate) fn spawn(
        self,
        start: &ServerOptions,
        cluster: &Cluster,
        settings: &Settings,
        left: Option<(RouterHandoverState, &mut HandoverFiles)>,
    ) -> Result<RouterHandle> {
        let (Self { endpoints, scaler }, inbox, metadata) = (self, Inbox::new()?, cluster.metadata()?);
        let readers = scaler.as_ref().map_or(start.readers, |scaler| scaler.max_readers);
        let mut join_response_template = JoinResponse { readers, ..JoinResponse::new(start, settings) };
        let (mut id, mut network) = (0, None);
        if let Some(machine) = &cluster.machine {
            (id, join_response_template.is_alone) = (machine.id, true);
            join_response_template.segment_pages = machine.read_registry(&*metadata)?.segment_pages;
            let address = (machine.address, join_response_template.port + 3).into();
            if left.is_none() {
                remote::check_not_running_elsewhere(machine, address)?;
            }
            let (peers, runtime) =
                Peers::start(cluster, address, join_response_template.lease_ms, inbox.sender())?;
            store::start_router_registration(metadata.clone(), id, &peers).map_err(Error::ThreadSpawn)?;
            network = Some((peers, runtime));
        }
        let (peers, runtime) = network.unzip();
        let mut router = Router {
            id,
            endpoints,
            connections: BTreeMap::new(),
            peer_gossip: BTreeMap::new(),
            peers,
            election: Election::new(id, join_response_template.lease_ms),
            store_jobs: store::spawn(metadata, cluster.machine.clone(), inbox.sender())
                .map_err(Error::ThreadSpawn)?,
            is_store_down: false,
            pending_role_change_count: 0,
            is_suspending: false,
            last_drain_sent_ms: None,
            store_failed_at_ms: None,
            inherited_reader_run_ids: Vec::new(),
            evicted_readers: VecDeque::new(),
            join_response_template,
            keepalive: KeepaliveSettings::from_settings(settings),
            failover_wait_ms: settings.int(Parameter::FailoverWait) as u64 * 1000,
            started_at: Instant::now(),
            now_ms: 0,
            control_flags: Arc::default(),
            scaler,
        };
        let door = match left {
            Some((handover, files)) => router.restore_handover(handover, files)?,
            None => RouterLink::listen(&start.directory)?,
        };
        router.peers.iter().for_each(Peers::resume);
        let signals = router.control_flags.clone();
        let thread = std::thread::Builder::new().name("redoubt-router".into()).spawn(move || {
            let left = router.run(door, &inbox);
            // A command from another machine may be waiting for this router, so do not wait for the runtime's tasks.
            runtime.into_iter().for_each(tokio::runtime::Runtime::shutdown_background);
            left
        });
        Ok(RouterHandle(signals, Some(thread.map_err(Error::ThreadSpawn)?)))
    }
}

impl Router {
    fn run(mut self, door: OwnedFd, inbox: &Inbox) -> HandoverResult {
        let mut ended_ms = None;
        loop {
            self.poll_sockets(&door, inbox);
            self.update_roles();
            self.drain();
            // A session may begin and end between two heartbeats, so count waiting clients before they are handed over.
            let clients_wait = self.endpoints.iter().any(|address| !address.waiting_clients.is_empty());
            if !self.is_suspending {
                self.route_clients();
            }
            self.run_autoscaler(clients_wait);
            self.publish_gossip();
            self.peers.iter().for_each(|peers| peers.expire_peer_suspended_sockets());
            if self.prepare_handover(inbox) {
                return Some(self.into_handover(door));
            }
            if self.control_flags.should_stop.load(Ordering::SeqCst) {
                let appointment = self.election.appointment();
                let has_resigned = appointment.writer_run_id.is_none() || appointment.router_id != self.id;
                let is_late =
                    self.now_ms > *ended_ms.get_or_insert(self.now_ms) + WRITER_REPLACEMENT_TIMEOUT_MS;
                if has_resigned || is_late || self.is_store_down {
                    return None;
                }
            }
        }
    }

    fn read_clock(&mut self) {
        self.now_ms = self.started_at.elapsed().as_millis() as u64;
    }

    /// Waits for activity on any socket, and processes the messages that have arrived.
    fn poll_sockets(&mut self, door: &OwnedFd, inbox: &Inbox) {
        let links = self.connections.values().map(|local| &local.link.0);
        let sockets = [door, inbox.wakeup_fd()].into_iter().chain(links);
        let sockets = sockets.chain(
            self.endpoints.iter().filter(|_| !self.is_suspending).flat_map(ClientEndpoint::active_listeners),
        );
        let mut polled: Vec<_> = sockets.map(|socket| PollFd::new(socket, PollFlags::IN)).collect();
        let _interrupted = poll(&mut polled, Some(&TICK_INTERVAL));
        let is_ready: Vec<bool> = polled.iter().map(|socket| !socket.revents().is_empty()).collect();
        self.read_clock();
        let heard = self.connections.keys().zip(&is_ready[2..]).filter_map(|(key, is)| is.then_some(*key));
        for key in heard.collect::<Vec<_>>() {
            self.receive_messages(key);
        }
        if is_ready[0]
            && let Ok(socket) = rustix::net::accept_with(door, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)
            && let Ok(random) = getrandom::u64()
        {
            // Keep the ID below 2^53, so that JSON parsers read it exactly.
            self.connections.insert(random >> 11, LocalConnection::new(RouterLink(socket)));
        }
        if is_ready[1] {
            inbox.drain().for_each(|event| self.on_event(event));
        }
    }

    fn receive_messages(&mut self, key: u64) {
        for _ in 0..MAX_MESSAGES_PER_POLL {
            let Some(received) = self.connections.get(&key).map(|local| local.link.receive()) else { return };
            // Read the clock after the message has arrived: a lease must not start before it was requested.
            self.read_clock();
            match received {
                Ok((request, files)) => self.on_request(key, request, files),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                    self.connections.remove(&key);
                    self.election.on_instance_stopped(key);
                }
                Err(error) => tracing::warn!(%error, "the router received an invalid message"),
            }
        }
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::StoreResponse(answer) => self.on_store_response(answer),
            Event::StoreWritabilityChecked(key, change, outcome) => {
                self.pending_role_change_count -= 1;
                if let Err(reason) = outcome.and_then(|()| self.begin_role_change(key, change)) {
                    self.send_to(key, &RouterMessage::from_error(reason), &[]);
                }
            }
            Event::Gossip(gossip) => self.on_gossip(gossip),
            Event::IncomingCall(call, files, answer) => {
                let _caller_has_gone = answer.send(self.execute_locally(&call, &files));
            }
            Event::CallUndelivered(parcel) => self.on_undelivered_call(parcel),
        }
    }

    fn on_request(&mut self, key: u64, request: Request, files: Vec<OwnedFd>) {
        let answer = match request {
            Request::Join { id } => {
                self.admit_instance(key, id).map_or_else(RouterMessage::from_error, RouterMessage::Admitted)
            }
            Request::Heartbeat(heartbeat) => return self.on_heartbeat(key, heartbeat),
            Request::Ready => return self.hand_over_clients(key),
            Request::Drained => return self.on_connection_drained(key),
            Request::Evict { reader } => return self.evict_reader(key, reader),
            Request::Session => {
                if let Some(at) = self.connections[&key].session_endpoint_index {
                    self.queue_session(at, files, None);
                }
                return;
            }
            Request::ReturnSession { reader } => return self.queue_session(0, files, Some(reader)),
            Request::OfferSession { reader } => {
                return self.deliver(
                    reader,
                    RouterCall::OfferSession(reader),
                    files,
                    FailureNoticeRecipient::Nobody,
                );
            }
            Request::Tasks { .. } if self.connections[&key].member_status.is_none() => return,
            Request::Tasks { reader } => {
                return self.deliver(
                    reader,
                    RouterCall::Tasks(reader),
                    files,
                    FailureNoticeRecipient::Nobody,
                );
            }
            Request::Cancel { pid, secret } => {
                for Member { run, .. } in self.members() {
                    self.deliver(
                        run,
                        RouterCall::Cancel { run, pid, secret },
                        Vec::new(),
                        FailureNoticeRecipient::Nobody,
                    );
                }
                return;
            }
            Request::Warm { reader } => {
                if let Ok(run) = self.choose_successor(reader) {
                    self.deliver(run, RouterCall::Warm(run), files, FailureNoticeRecipient::Nobody);
                }
                return;
            }
            Request::Failover { to } => {
                return self.request_role_change(key, roles::RequestedRoleChange::Switchover { to });
            }
            Request::Restart { id } => {
                return self.request_role_change(key, roles::RequestedRoleChange::Restart { id });
            }
            Request::Dial { instance, socket } => {
                self.handle_dial_request(instance, socket, files).unwrap_or_else(RouterMessage::from_error)
            }
            Request::Wake => {
                self.connections.entry(key).and_modify(|local| local.prevents_auto_pause = true);
                if self.scaler.as_ref().is_none_or(|scaler| scaler.active_writer(&self.members()).is_some()) {
                    return;
                }
                RouterMessage::Waking
            }
            Request::Status => RouterMessage::Members(self.members()),
        };
        self.send_to(key, &answer, &[]);
    }

    fn admit_instance(&mut self, key: u64, id: Option<u16>) -> Result<JoinResponse> {
        if self.control_flags.is_shutting_down.load(Ordering::SeqCst) {
            return Err("the cluster is stopping".into());
        }
        let is_running = |id: u16| self.local_instances().any(|seen| seen.member.id == id);
        let (id, place) = if self.join_response_template.is_alone {
            let id = id.filter(|id| *id == self.id);
            (id.ok_or("this directory already has an instance; add another with redoubt start --join")?, 1)
        } else {
            // The lowest IDs are reserved for the instances that `redoubt start` runs itself.
            let unused =
                || (self.join_response_template.readers + 2..=MAX_INSTANCES).find(|id| !is_running(*id));
            let id = id.or_else(unused).filter(|id| *id <= MAX_INSTANCES);
            id.map(|id| (id, id)).ok_or(format!("a cluster has at most {} readers", MAX_INSTANCES - 1))?
        };
        let member = Member { id, run: key, ..Member::default() };
        if is_running(id) {
            return Err(Error::AlreadyRunning { member: member.name(), pid: None });
        }
        self.election.on_instance_started(key, id, self.now_ms);
        self.election.set_promotion_tier(key, member.promotion_tier());
        self.connections.entry(key).and_modify(|local| local.member_status = Some(member));
        Ok(JoinResponse {
            id,
            run: key,
            port: self.join_response_template.port + 1 + place,
            ..self.join_response_template.clone()
        })
    }

    fn on_heartbeat(&mut self, key: u64, said: Heartbeat) {
        let Some(member) = self.connections.get_mut(&key).and_then(|local| local.member_status.as_mut())
        else {
            return;
        };
        let has_new_role = member.role != said.member.role;
        *member = Member { id: member.id, run: key, ..said.member };
        self.election.set_promotion_tier(key, member.promotion_tier());
        self.keepalive = said.keepalive.map_or(self.keepalive, KeepaliveSettings);
        if let Some(renewal) =
            self.election.on_heartbeat(key, said.sent_ms, member.lsn, said.epoch, self.now_ms)
        {
            self.send_to(
                key,
                &RouterMessage::Renewed {
                    sent_ms: renewal.heartbeat_sent_ms,
                    fenced_epoch: renewal.fenced_epoch,
                },
                &[],
            );
        }
        if has_new_role {
            self.broadcast(&RouterMessage::Members(self.members()));
        } else {
            self.send_to(key, &RouterMessage::Members(self.members()), &[]);
        }
    }

    fn send_to(&self, key: u64, order: &RouterMessage, files: &[OwnedFd]) -> bool {
        self.connections.get(&key).is_some_and(|local| local.link.send(order, files).is_ok())
    }

    fn broadcast(&self, order: &RouterMessage) {
        for seen in self.local_instances() {
            self.send_to(seen.member.run, order, &[]);
        }
    }

    fn run_autoscaler(&mut self, clients_wait: bool) {
        if let Some(mut scaler) = self.scaler.take() {
            let is_wanted = clients_wait || self.connections.values().any(|local| local.prevents_auto_pause);
            scaler.update_desired_instances(self.now_ms, &self.members(), is_wanted);
            self.scaler = Some(scaler);
        }
    }
}
