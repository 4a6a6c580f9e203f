//! The router of one machine among several. It has one instance, which gets the same orders as under `router.rs`; but the
//! roles are in etcd, and streams and clients may have to cross to another machine.

mod election;
mod peers;
mod roles;

use super::addresses::Address;
use super::link::{Admission, Link, Order, Request};
use super::router::{RouterHandle, Wishes};
use crate::datadir::joining::Machine;
use crate::datadir::options::Start;
use crate::error::Result;
use parking_lot::{Condvar, Mutex};
use peers::{Call, Peers};
use redoubt_etcd::Etcd;
use redoubt_quic::Identity;
use redoubt_session::cluster::{Member, Role};
use redoubt_session::settings::{Parameter, Settings};
use roles::{Own, Presence, View};
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The most that an order waits for an instance that does not read.
const SEND_PATIENCE: Duration = Duration::from_millis(100);
/// Between two looks of somebody who waits for a role to be filled.
const LOOK: Duration = Duration::from_millis(10);

/// The machine's instance.
#[derive(Clone)]
struct Local {
    link: Arc<Link>,
    own: Own,
    member: Member,
    heard: Instant,
    sent_ms: u64,
    /// Whose orders it has been given: its own run once it leads.
    under: Option<u64>,
    is_stepping_down: bool,
}

#[derive(Default)]
struct Known {
    local: Option<Local>,
    /// The last run here that ended as the writer.
    ended: Option<u64>,
    /// The last that etcd has said. Clients go by it while etcd is down.
    view: View,
    has_news: bool,
}

struct MachineRouter {
    machine: Machine,
    etcd: Etcd,
    peers: Peers,
    admission: Admission,
    failover_wait: Duration,
    wishes: Arc<Wishes>,
    runtime: tokio::runtime::Handle,
    known: Mutex<Known>,
    news: Condvar,
}

/// Takes the machine's ports, and routes from now on.
pub(crate) fn spawn(
    start: &Start,
    machine: &Machine,
    identity: &Identity,
    settings: &Settings,
) -> Result<RouterHandle> {
    let (addresses, port) = (Address::bind_all(start, settings)?, settings.int(Parameter::Port) as u16);
    let (runtime, etcd) = (tokio::runtime::Runtime::new()?, machine.etcd()?);
    let segment_pages = machine.registry(&etcd)?.segment_pages;
    let router = Arc::new(MachineRouter {
        machine: machine.clone(),
        etcd,
        peers: runtime.block_on(Peers::bind(SocketAddr::new(machine.address, port + 3), identity))?,
        admission: Admission {
            id: machine.id,
            port: port + 2,
            segment_pages,
            is_alone: true,
            ..Admission::of(start, settings)
        },
        failover_wait: Duration::from_secs(settings.int(Parameter::FailoverWait) as u64),
        wishes: Arc::default(),
        runtime: runtime.handle().clone(),
        known: Mutex::default(),
        news: Condvar::new(),
    });
    router.serve(addresses)?;
    let (door, doorman, wishes) = (Link::listen(&start.directory)?, router.clone(), router.wishes.clone());
    std::thread::Builder::new().name("redoubt-router".into()).spawn(move || {
        loop {
            let (router, accepted) =
                (doorman.clone(), rustix::net::accept_with(&door, rustix::net::SocketFlags::CLOEXEC));
            match accepted {
                Ok(socket) => {
                    drop(doorman.runtime.spawn_blocking(move || router.attend(Arc::new(Link(socket)))))
                }
                Err(_) => std::thread::park_timeout(LOOK),
            }
        }
    })?;
    let thread = std::thread::Builder::new().name("redoubt-etcd".into()).spawn(move || {
        election::run(&router);
        runtime.shutdown_background();
    })?;
    Ok(RouterHandle::new(wishes, thread))
}

impl MachineRouter {
    /// Answers `redoubt ctl`, or attends to the instance until it ends.
    fn attend(self: &Arc<Self>, link: Arc<Link>) -> io::Result<()> {
        set_socket_timeout(&link.0, Timeout::Send, Some(SEND_PATIENCE))?;
        let (request, files) = link.receive()?;
        let answer = match request {
            Request::Warm { reader } => return self.runtime.block_on(self.carry_warming(reader, files)),
            Request::Status => Order::Members(self.members()),
            Request::Failover { to } => {
                self.failover(to).map_or_else(|error| Order::Refused(error.to_string()), Order::Promoted)
            }
            Request::Join { id } if id == Some(self.machine.id) && self.is_vacant() => {
                return self.attend_instance(link);
            }
            _ => Order::Refused(
                "this directory has its instance; add another with redoubt start --join".into(),
            ),
        };
        link.send(&answer, &[])
    }

    /// An instance that starts again may be heard before its end is.
    fn is_vacant(&self) -> bool {
        let mut known = self.known.lock();
        !self
            .news
            .wait_while_for(&mut known, |known| known.local.is_some(), Duration::from_secs(1))
            .timed_out()
    }

    fn attend_instance(self: &Arc<Self>, link: Arc<Link>) -> io::Result<()> {
        // Below 2^53, for those who read JSON.
        let run = getrandom::u64().map_err(io::Error::other)? >> 11;
        let (own, member) =
            (Own { run, ..Own::default() }, Member { id: self.machine.id, run, ..Member::default() });
        link.send(&Order::Admitted(Admission { run, ..self.admission.clone() }), &[])?;
        let local = Local {
            link: link.clone(),
            own,
            member,
            heard: Instant::now(),
            sent_ms: 0,
            under: None,
            is_stepping_down: false,
        };
        self.tell_election(|known| known.local = Some(local));
        let mut sessions = Vec::new();
        loop {
            match link.receive() {
                Ok((Request::Session, files)) => sessions.push(files),
                Ok((Request::Tasks { reader }, files)) => {
                    let router = self.clone();
                    self.runtime
                        .spawn(async move { router.carry_to(reader, Call::Tasks { reader }, files).await });
                }
                Ok((request, _)) => self.handle(request),
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => break,
                Err(error) => tracing::warn!(%error, "a message to the router was not understood"),
            }
        }
        self.tell_election(|known| {
            let as_writer = known.local.take().filter(|local| local.member.role == Role::Writer);
            known.ended = as_writer.map(|_| run).or(known.ended);
        });
        self.runtime.spawn(self.clone().move_sessions(sessions));
        Ok(())
    }

    fn handle(self: &Arc<Self>, request: Request) {
        match request {
            Request::Heartbeat { sent_ms, member } => {
                self.tell_election(|known| {
                    if let Some(local) = &mut known.local {
                        (local.member, local.sent_ms, local.heard) = (member, sent_ms, Instant::now());
                    }
                });
                self.order(|_| true, &Order::Members(self.members()), &[]);
            }
            Request::Evict { reader } => self.tell_election(|known| {
                let local = known.local.as_mut().filter(|local| !local.own.evicted.contains(&reader));
                local.into_iter().for_each(|local| local.own.evicted.push(reader));
            }),
            Request::Cancel { pid, secret } => {
                for Presence { router: to, .. } in self.view().present {
                    let router = self.clone();
                    self.runtime.spawn(async move {
                        router.peers.call(to, Call::Cancel { pid, secret }, &[]).await.is_ok()
                    });
                }
            }
            Request::Failover { to } => {
                let router = self.clone();
                self.runtime.spawn_blocking(move || {
                    router.failover(to).map_err(|error| tracing::warn!(%error, "no promotion"))
                });
            }
            Request::Join { .. }
            | Request::Ready
            | Request::Restart { .. }
            | Request::Session
            | Request::Status
            | Request::Tasks { .. }
            | Request::Warm { .. } => {}
        }
    }

    fn tell_election(&self, change: impl FnOnce(&mut Known)) {
        let mut known = self.known.lock();
        change(&mut known);
        known.has_news = true;
        self.news.notify_all();
    }

    /// Gives the instance an order, if it is alive and fits. Under the lock, so that no client follows `StepDown`.
    fn order(&self, fits: impl FnOnce(&Local) -> bool, order: &Order, files: &[OwnedFd]) -> bool {
        let known = self.known.lock();
        let alive = known.local.as_ref().filter(|local| local.heard.elapsed() < self.lease() / 2);
        alive.is_some_and(|local| fits(local) && local.link.send(order, files).is_ok())
    }

    fn lease(&self) -> Duration {
        Duration::from_millis(self.admission.lease_ms)
    }

    /// Roles as etcd has them; positions and lags as the machines last told.
    fn view(&self) -> View {
        let mut view = self.known.lock().view.clone();
        for Presence { member, router } in &mut view.present {
            if let Some(told) = self.peers.member_at(*router).filter(|told| told.run == member.run) {
                *member = Member { role: member.role, ..told };
            }
        }
        view
    }

    fn members(&self) -> Vec<Member> {
        let View { roles, present } = self.view();
        let members = present.into_iter().map(|found| found.member);
        members.filter(|member| member.role == Role::Starting || roles.names(member.run)).collect()
    }

    fn failover(&self, to: Option<u16>) -> Result<Member> {
        let (before, begun) = (election::ask_for_switchover(&self.etcd, to)?, Instant::now());
        while begun.elapsed() < self.failover_wait {
            if let Some(found) = self
                .view()
                .serving()
                .find(|found| found.member.role == Role::Writer && found.member.run != before)
            {
                return Ok(found.member.clone());
            }
            std::thread::park_timeout(LOOK);
        }
        Err("no writer within redoubt.failover_wait_s".into())
    }
}
