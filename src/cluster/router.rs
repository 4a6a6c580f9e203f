//! The router: a thread of `redoubt start` that grants the writer's lease, joins readers to the writer, and hands each
//! accepted socket to an instance. No byte of a session passes through it, and it never waits for an instance.

use super::MAX_INSTANCES;
use super::addresses::{Address, Waiting};
use super::link::{Admission, Link, Order, Request};
use super::scaling::{Scaler, Wanted};
use crate::datadir::options::Start;
use crate::datadir::settings;
use crate::error::Result;
use redoubt_page::Lsn;
use redoubt_protocol::{Appointment, LeaseCore};
use redoubt_session::cluster::{Member, Role};
use redoubt_session::settings::{Parameter, Settings};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::net::SocketFlags;
use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Instant;

/// How often leases and waiting clients are looked at when nothing happens.
const TICK: Timespec = Timespec { tv_sec: 0, tv_nsec: 50_000_000 };
/// Clients handed over after one offer; their packets fit the link's buffer.
const CLIENTS_PER_OFFER: usize = 32;

/// An instance, or `redoubt ctl`.
struct Peer {
    link: Link,
    member: Option<Member>,
    /// Under which writer it was last given a stream; 0 if never.
    fed_in_term: u64,
    has_offer: bool,
    /// Once it is a reader that starts again: the address at which its sessions wait.
    returns_at: Option<usize>,
    /// When it asked for a failover that is not done yet.
    asked_ms: Option<u64>,
}

#[derive(Default)]
pub(super) struct Wishes {
    pub(super) reload: AtomicBool,
    pub(super) wind_down: AtomicBool,
    pub(super) end: AtomicBool,
}

/// See the module.
pub(crate) struct Router {
    addresses: Vec<Address>,
    /// By a number that is never used again: the name of one run of an instance.
    peers: BTreeMap<u64, Peer>,
    last_peer: u64,
    lease: LeaseCore,
    /// Counts the writers.
    term: u64,
    is_stepping_down: bool,
    admission: Admission,
    failover_wait_ms: u64,
    now_ms: u64,
    wishes: Arc<Wishes>,
    scaler: Option<Scaler>,
}

/// The running router. It ends when this is dropped.
pub(crate) struct RouterHandle(Arc<Wishes>, Option<JoinHandle<()>>);

impl RouterHandle {
    pub(super) fn new(wishes: Arc<Wishes>, thread: JoinHandle<()>) -> Self {
        Self(wishes, Some(thread))
    }

    /// Has all instances read the configuration again.
    pub(crate) fn reload(&self) {
        self.0.reload.store(true, Ordering::SeqCst);
    }

    /// The cluster stops: nobody joins or is appointed any more.
    pub(crate) fn wind_down(&self) {
        self.0.wind_down.store(true, Ordering::SeqCst);
    }
}

impl Drop for RouterHandle {
    fn drop(&mut self) {
        self.0.end.store(true, Ordering::SeqCst);
        let _panic_was_reported = self.1.take().map(JoinHandle::join);
    }
}

impl Router {
    /// The instances that should run, if that follows the load.
    pub(crate) fn wanted(&self) -> Option<Wanted> {
        self.scaler.as_ref().map(|scaler| scaler.wanted.clone())
    }

    /// Takes the addresses. Touches nothing in the directory.
    pub(crate) fn bind(start: &Start, settings: &Settings) -> Result<Self> {
        let scaler =
            settings::is_scaling(settings).then(|| Scaler::new(start.readers, settings)).transpose()?;
        let readers = scaler.as_ref().map_or(start.readers, |scaler| scaler.max_readers);
        let admission = Admission { readers, ..Admission::of(start, settings) };
        Ok(Self {
            addresses: Address::bind_all(start, settings)?,
            peers: BTreeMap::new(),
            last_peer: 0,
            lease: LeaseCore::new(admission.lease_ms),
            term: 0,
            is_stepping_down: false,
            admission,
            failover_wait_ms: settings.int(Parameter::FailoverWait) as u64 * 1000,
            now_ms: 0,
            wishes: Arc::default(),
            scaler,
        })
    }

    pub(crate) fn spawn(mut self, directory: &std::path::Path) -> io::Result<RouterHandle> {
        let (door, wishes, started) = (Link::listen(directory)?, self.wishes.clone(), Instant::now());
        let thread = std::thread::Builder::new().name("redoubt-router".into()).spawn(move || {
            while !self.wishes.end.load(Ordering::SeqCst) {
                self.listen(&door, started);
                self.direct();
                self.route();
                self.scale();
            }
        })?;
        Ok(RouterHandle::new(wishes, thread))
    }

    /// Waits for something to happen, and takes one message of each peer.
    fn listen(&mut self, door: &OwnedFd, started: Instant) {
        let links = self.peers.values().map(|peer| &peer.link.0);
        let sockets = links.chain([door]).chain(self.addresses.iter().flat_map(Address::listeners));
        let mut polled: Vec<_> = sockets.map(|socket| PollFd::new(socket, PollFlags::IN)).collect();
        let _interrupted = poll(&mut polled, Some(&TICK));
        // After the messages have arrived: a lease must not count from before it was asked for.
        self.now_ms = started.elapsed().as_millis() as u64;
        let is_ready: Vec<bool> = polled.iter().map(|socket| !socket.revents().is_empty()).collect();
        let heard: Vec<u64> =
            self.peers.keys().zip(&is_ready).filter_map(|(key, is)| is.then_some(*key)).collect();
        if is_ready[self.peers.len()]
            && let Ok(socket) = rustix::net::accept_with(door, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)
        {
            self.last_peer += 1;
            let peer = Peer {
                link: Link(socket),
                member: None,
                fed_in_term: 0,
                has_offer: false,
                returns_at: None,
                asked_ms: None,
            };
            self.peers.insert(self.last_peer, peer);
        }
        for key in heard {
            match self.peers.get(&key).map(|peer| peer.link.receive()) {
                Some(Ok((request, files))) => self.handle(key, request, files),
                Some(Err(error)) if error.kind() == io::ErrorKind::BrokenPipe => self.remove(key),
                Some(Err(error)) => tracing::warn!(%error, "a message to the router was not understood"),
                None => {}
            }
        }
    }

    fn handle(&mut self, key: u64, request: Request, files: Vec<OwnedFd>) {
        let is_writer = self.writer() == Some(key);
        let returns_at = self.peers.get(&key).and_then(|peer| peer.returns_at);
        let answer = match request {
            Request::Join { id } => self.admit(key, id).map_or_else(Order::refusal, Order::Admitted),
            Request::Heartbeat { sent_ms, member } => return self.on_heartbeat(key, sent_ms, member),
            Request::Ready => return self.hand_over(key),
            Request::Evict { reader } if is_writer && reader != key => return self.remove(reader),
            Request::Session if (is_writer || returns_at.is_some()) && files.len() == 2 => {
                return self.addresses[returns_at.unwrap_or(0)].waiting.push_back(Waiting {
                    files,
                    since_ms: self.now_ms,
                    instance: None,
                });
            }
            Request::Tasks { reader } if self.instances().any(|(asking, _)| asking == key) => {
                self.tell(reader, &Order::Tasks, &files);
                return;
            }
            Request::Evict { .. } | Request::Session | Request::Tasks { .. } => return,
            Request::Cancel { pid, secret } => return self.tell_all(&Order::Cancel { pid, secret }),
            Request::Warm { reader } => {
                let _told = self.successor(reader).map(|(key, _)| self.tell(key, &Order::Warm, &files));
                return;
            }
            Request::Failover { to } => match self.begin_failover(key, to) {
                Ok(()) => return,
                Err(reason) => Order::refusal(reason),
            },
            Request::Restart { id } => {
                self.restart(id).map_or_else(Order::refusal, |()| Order::Members(self.members()))
            }
            Request::Status => Order::Members(self.members()),
        };
        self.tell(key, &answer, &[]);
    }

    fn admit(&mut self, key: u64, id: Option<u16>) -> Result<Admission> {
        if self.wishes.wind_down.load(Ordering::SeqCst) {
            return Err("the cluster is stopping".into());
        }
        // The first numbers are for `redoubt start`'s own instances.
        let unused = || (self.admission.readers + 2..=MAX_INSTANCES).find(|id| self.find(*id).is_none());
        let id = id
            .or_else(unused)
            .filter(|id| *id <= MAX_INSTANCES)
            .ok_or(format!("a cluster has at most {} readers", MAX_INSTANCES - 1))?;
        let member = Member { id, run: key, ..Member::default() };
        if self.find(id).is_some() {
            return Err(format!("{} is running already", member.name()).into());
        }
        self.lease.on_joined(id, self.now_ms);
        self.peers.entry(key).and_modify(|peer| peer.member = Some(member));
        Ok(Admission { id, run: key, port: self.admission.port + 1 + id, ..self.admission.clone() })
    }

    fn on_heartbeat(&mut self, key: u64, sent_ms: u64, said: Member) {
        let Some(member) = self.peers.get_mut(&key).and_then(|peer| peer.member.as_mut()) else { return };
        let has_new_role = member.role != said.role;
        *member = Member { id: member.id, run: key, ..said };
        if self.lease.on_heartbeat(member.id, Lsn::new(member.lsn), self.now_ms) {
            self.tell(key, &Order::Renewed { sent_ms }, &[]);
        }
        if has_new_role {
            self.tell_all(&Order::Members(self.members()));
        } else {
            self.tell(key, &Order::Members(self.members()), &[]);
        }
    }

    /// The run and the number of the reader that a switchover goes to.
    fn successor(&self, to: Option<u16>) -> Result<(u64, u16)> {
        let to =
            to.or_else(|| self.lease.next_writer(self.now_ms)).ok_or("there is no reader to fail over to")?;
        let reader = self.serving().find(|(_, member)| member.id == to && member.role == Role::Reader);
        reader.map(|(key, _)| (key, to)).ok_or(format!("instance-{to} is not a running reader").into())
    }

    fn begin_failover(&mut self, key: u64, to: Option<u16>) -> Result<()> {
        let (writer, _) = self.serving_writer().ok_or("a failover is under way")?;
        let (_, to) = self.successor(to)?;
        if !self.tell(writer, &Order::StepDown, &[]) {
            return Err("the writer does not answer".into());
        }
        self.lease.prefer(to);
        self.is_stepping_down = true;
        self.peers.entry(key).and_modify(|peer| peer.asked_ms = Some(self.now_ms));
        Ok(())
    }

    fn restart(&mut self, id: u16) -> Result<()> {
        let reader = self.serving().find(|(_, member)| member.id == id && member.role == Role::Reader);
        let key = reader.map(|(key, _)| key).filter(|key| self.tell(*key, &Order::StepDown, &[]));
        let key = key.ok_or(format!("instance-{id} is not a running reader"))?;
        self.peers.entry(key).and_modify(|peer| peer.returns_at = Some(self.addresses.len()));
        self.addresses.push(Address::of_reader(id));
        Ok(())
    }

    /// Takes out a peer that has ended, or that has no lease.
    fn remove(&mut self, key: u64) {
        if let Some(member) = self.peers.remove(&key).and_then(|peer| peer.member) {
            self.lease.on_ended(member.id);
        }
        if let Some(writer) = self.writer() {
            self.tell(writer, &Order::Release { reader: key }, &[]);
        }
    }

    /// Sees to it that there is a writer, and that everybody else follows it.
    fn direct(&mut self) {
        if self.wishes.wind_down.load(Ordering::SeqCst) {
            // Those that wait for a role would not notice otherwise.
            return self
                .peers
                .retain(|_, peer| peer.member.as_ref().is_some_and(|member| member.role != Role::Starting));
        }
        if self.wishes.reload.swap(false, Ordering::SeqCst) {
            self.tell_all(&Order::Reload);
        }
        if let Some(appointment) = self.lease.poll(self.now_ms) {
            self.appoint(appointment);
        }
        let writer = self.serving_writer().map(|(key, member)| (key, member.clone()));
        for peer in self.peers.values_mut() {
            if peer
                .asked_ms
                .take_if(|at| writer.is_some() || self.now_ms > *at + self.failover_wait_ms)
                .is_some()
            {
                let late = Order::Refused("no writer within redoubt.failover_wait_s".into());
                let _gone =
                    peer.link.send(&writer.clone().map_or(late, |(_, writer)| Order::Promoted(writer)), &[]);
            }
        }
        let Some((writer, _)) = writer else { return };
        let unfed = self
            .instances()
            .map(|(key, _)| key)
            .filter(|key| *key != writer && self.peers[key].fed_in_term < self.term);
        for reader in unfed.collect::<Vec<_>>() {
            if let Ok((writers, readers)) = UnixStream::pair()
                && self.tell(writer, &Order::Feed { reader }, &[writers.into()])
            {
                // If it cannot be told, the writer finds the stream closed and evicts it.
                self.tell(reader, &Order::Follow, &[readers.into()]);
                self.peers.entry(reader).and_modify(|peer| peer.fed_in_term = self.term);
            }
        }
    }

    fn appoint(&mut self, Appointment { writer, deposed }: Appointment) {
        if let Some(deposed) = deposed {
            tracing::warn!("the lease of instance-{deposed} has run out");
            self.find(deposed).and_then(|key| self.peers.remove(&key));
        }
        tracing::info!("instance-{writer} is appointed writer");
        (self.term, self.is_stepping_down) = (self.term + 1, false);
        let writer = self.find(writer).expect("candidates are peers");
        let readers = self.peers.iter().filter(|(key, peer)| **key != writer && peer.fed_in_term > 0);
        if !self.tell(
            writer,
            &Order::Lead { readers: readers.map(|(key, _)| *key).collect(), must_wait: false },
            &[],
        ) {
            self.remove(writer);
        }
    }

    /// Accepts clients, and offers them to instances.
    fn route(&mut self) {
        let mut addresses = std::mem::take(&mut self.addresses);
        let serving: Vec<&Member> = self.serving().map(|(_, member)| member).collect();
        for address in &mut addresses {
            address.accept(self.now_ms);
            address.assign(&serving);
            address.refuse_before(self.now_ms.saturating_sub(self.failover_wait_ms));
        }
        for peer in self.peers.values_mut().filter(|peer| !peer.has_offer) {
            let Some(member) = &peer.member else { continue };
            let mut clients = addresses.iter().flat_map(|address| &address.waiting);
            peer.has_offer = clients.any(|client| client.instance == Some(member.id))
                && peer.link.send(&Order::Offer, &[]).is_ok();
        }
        self.addresses = addresses;
    }

    fn hand_over(&mut self, key: u64) {
        let is_serving = self.serving().any(|(serving, _)| serving == key);
        let Some(Peer { link, member: Some(member), has_offer, .. }) = self.peers.get_mut(&key) else {
            return;
        };
        *has_offer = false;
        for address in self.addresses.iter_mut().filter(|_| is_serving) {
            let mut room = CLIENTS_PER_OFFER;
            address.waiting.retain(|client| {
                let is_taken = room > 0
                    && client.instance == Some(member.id)
                    && link.send(&Order::Client { ends: None }, &client.files).is_ok();
                room -= usize::from(is_taken);
                !is_taken
            });
        }
    }

    fn tell(&self, key: u64, order: &Order, files: &[OwnedFd]) -> bool {
        self.peers.get(&key).is_some_and(|peer| peer.link.send(order, files).is_ok())
    }

    fn tell_all(&self, order: &Order) {
        for (key, _) in self.instances() {
            self.tell(key, order, &[]);
        }
    }

    fn instances(&self) -> impl Iterator<Item = (u64, &Member)> {
        self.peers.iter().filter_map(|(key, peer)| Some((*key, peer.member.as_ref()?)))
    }

    fn scale(&mut self) {
        if let Some(mut scaler) = self.scaler.take() {
            scaler.step(
                self.now_ms,
                &self.members(),
                self.addresses.iter().any(|address| !address.waiting.is_empty()),
            );
            self.scaler = Some(scaler);
        }
    }

    fn members(&self) -> Vec<Member> {
        let mut members: Vec<_> = self.instances().map(|(_, member)| member.clone()).collect();
        members.sort_by_key(|member| member.id);
        members
    }

    fn find(&self, id: u16) -> Option<u64> {
        self.instances().find(|(_, member)| member.id == id).map(|(key, _)| key)
    }

    /// Who has the lease.
    fn writer(&self) -> Option<u64> {
        self.find(self.lease.holder()?)
    }

    /// Those that take clients now.
    fn serving(&self) -> impl Iterator<Item = (u64, &Member)> {
        self.instances().filter(|(key, member)| {
            let has_lease = self.lease.holder() == Some(member.id);
            self.lease.is_alive(member.id, self.now_ms)
                && self.scaler.as_ref().is_none_or(|scaler| scaler.takes_clients(member))
                && match member.role {
                    Role::Starting => false,
                    Role::Reader => !has_lease && self.peers[key].returns_at.is_none(),
                    Role::Writer => has_lease && !self.is_stepping_down,
                }
        })
    }

    fn serving_writer(&self) -> Option<(u64, &Member)> {
        self.serving().find(|(_, member)| member.role == Role::Writer)
    }
}
