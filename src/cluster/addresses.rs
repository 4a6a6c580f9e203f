//! The cluster's stable client endpoints, and the queues of clients that wait there for an instance.

use super::MAX_INSTANCES;
use crate::datadir::options::ServerOptions;
use crate::error::{Context, Result};
use crate::instance::{server, web};
use redoubt_session::cluster::{Member, Role};
use redoubt_session::settings::{Parameter, Settings};
use redoubt_wire::{ReadAddress, SecretBytes, SocketFile, bind_sockets};
use rustix::net::{RecvFlags, SendFlags, SocketFlags};
use rustix::process::{Resource, getrlimit};
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;

/// The maximum number of clients queued at one endpoint. Further clients wait in the kernel's listen backlog.
const MAX_WAITING_CLIENTS: usize = 256;
/// The replication lag, in microseconds, above which a reader gets no new clients from the reader endpoint.
pub(super) const MAX_READER_LAG_US: u64 = 5_000_000;
const DATA_API_ADDRESS_NAME: &str = "Data API";
const CONSOLE_ADDRESS_NAME: &str = "writer's console";

/// The instances to which a client endpoint routes its connections.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum RoutingTarget {
    Writer,
    Readers,
    Instances(Vec<u16>),
}

impl RoutingTarget {
    /// Returns what a new session remembers of its address, if it may have to return to a reader later.
    pub(super) fn into_read_address(self, began_on_writer: bool) -> Option<ReadAddress> {
        match self {
            Self::Writer => None,
            Self::Readers => Some(ReadAddress { instances: None, began_on_writer }),
            Self::Instances(instances) => Some(ReadAddress { instances: Some(instances), began_on_writer }),
        }
    }

    fn eligible_instances(&self, serving: &[&Member]) -> Vec<u16> {
        let is_wanted = |member: &Member| match self {
            Self::Writer => member.role == Role::Writer,
            Self::Readers => member.role == Role::Reader && member.effective_lag_us() <= MAX_READER_LAG_US,
            Self::Instances(instances) => instances.contains(&member.id),
        };
        let found: Vec<u16> =
            serving.iter().filter(|member| is_wanted(member)).map(|member| member.id).collect();
        if !found.is_empty() || !matches!(self, Self::Readers) {
            return found;
        }
        // Without a writer, every reader's lag exceeds the limit.
        let writer = Self::Writer.eligible_instances(serving);
        if writer.is_empty() { serving.iter().map(|member| member.id).collect() } else { writer }
    }
}

/// A client that no instance has accepted yet.
pub(super) struct WaitingClient {
    pub(super) socket: OwnedFd,
    /// The serialised session, if the client comes from another instance. It is kept in memory rather than in its file,
    /// so that a client takes only one of the router's open files.
    pub(super) session: Option<SecretBytes>,
    /// The run ID of the reader that has accepted the session. The endpoint's target applies if that reader has gone.
    pub(super) accepted_by: Option<u64>,
    pub(super) waiting_since_ms: u64,
    pub(super) assigned_instance: Option<u16>,
}

impl WaitingClient {
    pub(super) fn new(socket: OwnedFd, session: Option<SecretBytes>, waiting_since_ms: u64) -> Self {
        Self { socket, session, accepted_by: None, waiting_since_ms, assigned_instance: None }
    }
}

/// Returns how many files this process may have open. Its instances have the same limit.
pub(super) fn open_file_limit() -> usize {
    getrlimit(Resource::Nofile).current.map_or(usize::MAX, |limit| limit as usize)
}

pub(super) struct ClientEndpoint {
    name: String,
    /// The number of waiting clients at which the endpoint stops accepting.
    queue_limit: usize,
    pub(super) target: RoutingTarget,
    listeners: Vec<OwnedFd>,
    _files: Vec<SocketFile>,
    pub(super) waiting_clients: VecDeque<WaitingClient>,
    round_robin_counter: usize,
}

impl ClientEndpoint {
    /// Binds all client endpoints. The first in the result is the cluster endpoint, which routes to the writer.
    pub(super) fn bind_all(start: &ServerOptions, settings: &Settings) -> Result<Vec<Self>> {
        let port = settings.int(Parameter::Port) as u16;
        let last = port
            .checked_add(1 + MAX_INSTANCES)
            .ok_or("the port is too high to leave room for the per-instance ports above it")?;
        let mut addresses = vec![
            Self::bind("cluster", port, RoutingTarget::Writer, settings)?,
            Self::bind("reader", port + 1, RoutingTarget::Readers, settings)?,
        ];
        if let Some(port) = web::data_api_port(settings) {
            addresses.push(Self::bind_http(
                DATA_API_ADDRESS_NAME,
                &server::listen_addresses(settings)?,
                port,
            )?);
        }
        for custom in &start.custom_endpoints {
            if (port..=last).contains(&custom.port) {
                return Err(format!(
                    "{} address: ports {port} to {last} are reserved for the cluster",
                    custom.name
                )
                .into());
            }
            addresses.push(Self::bind(
                &custom.name,
                custom.port,
                RoutingTarget::Instances(custom.instances.clone()),
                settings,
            )?);
        }
        if let Some(console) = web::writer_console_address(settings)? {
            if (port..=last).contains(&console.port()) {
                return Err(format!(
                    "redoubt.writer_console_port: ports {port} to {last} are reserved for the cluster"
                )
                .into());
            }
            let readers = start.readers.max(settings.int(Parameter::MaxReaders) as u16);
            let first = web::console_address(settings)?.map_or(0, |own| own.port());
            let end = first.saturating_add(readers);
            if (first..=end).contains(&console.port()) {
                return Err(format!(
                    "redoubt.writer_console_port: ports {first} to {end} are the instances' consoles"
                )
                .into());
            }
            addresses.push(Self::bind_http(CONSOLE_ADDRESS_NAME, &[console.ip()], console.port())?);
        }
        // Sessions that move may need three quarters of the open files, and the router needs some itself.
        let queue_limit = (open_file_limit() / 8 / addresses.len()).clamp(1, MAX_WAITING_CLIENTS);
        addresses.iter_mut().for_each(|address| address.queue_limit = queue_limit);
        Ok(addresses)
    }

    fn bind_http(name: &'static str, hosts: &[IpAddr], port: u16) -> Result<Self> {
        let listeners =
            bind_sockets(hosts, &[], port).context(name)?.0.into_iter().map(OwnedFd::from).collect();
        let (_files, waiting, round_robin_counter) = Default::default();
        Ok(Self {
            name: name.into(),
            queue_limit: 0,
            target: RoutingTarget::Writer,
            listeners,
            _files,
            waiting_clients: waiting,
            round_robin_counter,
        })
    }

    fn bind(name: &str, port: u16, target: RoutingTarget, settings: &Settings) -> Result<Self> {
        let (tcp, unix) =
            bind_sockets(&server::listen_addresses(settings)?, &server::socket_directories(settings), port)
                .context(format!("{name} address"))?;
        let (unix, _files): (Vec<_>, _) = unix.into_iter().unzip();
        let listeners =
            tcp.into_iter().map(OwnedFd::from).chain(unix.into_iter().map(OwnedFd::from)).collect();
        Ok(Self {
            name: name.to_owned(),
            queue_limit: 0,
            target,
            listeners,
            _files,
            waiting_clients: VecDeque::new(),
            round_robin_counter: 0,
        })
    }

    /// Returns the index of the endpoint at which a reader's sessions wait while the reader restarts. If there is no
    /// such endpoint yet, adds one without listeners.
    pub(super) fn index_for_reader(all: &mut Vec<Self>, id: u16) -> usize {
        let (name, target) = (format!("instance-{id}"), RoutingTarget::Instances(vec![id]));
        let found = all.iter().position(|address| address.name == name && address.listeners.is_empty());
        found.unwrap_or_else(|| {
            let (listeners, _files, waiting, round_robin_counter) = Default::default();
            all.push(Self {
                name,
                queue_limit: 0,
                target,
                listeners,
                _files,
                waiting_clients: waiting,
                round_robin_counter,
            });
            all.len() - 1
        })
    }

    /// Returns whether sessions are waiting at this endpoint on their way to another instance.
    pub(super) fn has_moving_sessions(&self) -> bool {
        self.waiting_clients.iter().any(|client| client.session.is_some())
    }

    /// Returns the listeners and waiting clients, to be passed on across `exec`. The Unix socket files are not removed.
    pub(super) fn into_sockets(self) -> (Vec<OwnedFd>, VecDeque<WaitingClient>) {
        std::mem::forget(self._files);
        (self.listeners, self.waiting_clients)
    }

    /// Returns the endpoint's name if its clients speak HTTP. The name is the same on all machines.
    pub(super) fn http_name(&self) -> Option<&str> {
        Some(self.name.as_str()).filter(|name| [DATA_API_ADDRESS_NAME, CONSOLE_ADDRESS_NAME].contains(name))
    }

    /// Returns the port on which the HTTP endpoint with this name listens, if this machine has one.
    pub(super) fn http_port(all: &[Self], name: &str) -> Option<u16> {
        let listener = all.iter().find(|endpoint| endpoint.http_name() == Some(name))?.listeners.first()?;
        Some(SocketAddr::try_from(rustix::net::getsockname(listener).ok()?).ok()?.port())
    }

    /// Returns the sockets to accept clients on, or none while the queue is full.
    pub(super) fn active_listeners(&self) -> &[OwnedFd] {
        if self.waiting_clients.len() < self.queue_limit { &self.listeners } else { &[] }
    }

    pub(super) fn accept(&mut self, now_ms: u64) {
        for listener in &self.listeners {
            while self.waiting_clients.len() < self.queue_limit
                && let Ok(socket) = rustix::net::accept_with(listener, SocketFlags::CLOEXEC)
            {
                self.waiting_clients.push_back(WaitingClient::new(socket, None, now_ms));
            }
        }
    }

    /// Assigns instances to waiting clients round-robin. A client whose instance is no longer eligible is reassigned.
    pub(super) fn assign_instances(&mut self, serving: &[&Member]) {
        let fitting = self.target.eligible_instances(serving);
        for client in &mut self.waiting_clients {
            if let Some(reader) = serving.iter().find(|member| Some(member.run) == client.accepted_by) {
                client.assigned_instance = Some(reader.id);
                continue;
            }
            if client.assigned_instance.is_some_and(|id| fitting.contains(&id)) {
                continue;
            }
            self.round_robin_counter += 1;
            client.assigned_instance =
                self.round_robin_counter.checked_rem(fitting.len()).map(|turn| fitting[turn]);
        }
    }

    /// Rejects the clients that arrived before `came_ms` and still have no instance.
    pub(super) fn reject_clients_that_arrived_before(&mut self, came_ms: u64) {
        while let Some(client) = self
            .waiting_clients
            .pop_front_if(|client| client.waiting_since_ms < came_ms && client.assigned_instance.is_none())
        {
            self.reject(&client.socket);
        }
    }

    /// Rejects the waiting clients that are new connections, and keeps those whose sessions are being moved from
    /// another instance.
    pub(super) fn reject_new_clients(&mut self) {
        let (new, moving) = self.waiting_clients.drain(..).partition(|client| client.session.is_none());
        self.waiting_clients = moving;
        for client in new {
            self.reject(&client.socket);
        }
    }

    pub(super) fn reject(&self, socket: &OwnedFd) {
        let refusal = match self.name.as_str() {
            DATA_API_ADDRESS_NAME => redoubt_data_api::UNAVAILABLE_RESPONSE.into(),
            CONSOLE_ADDRESS_NAME => redoubt_console::UNAVAILABLE_RESPONSE.into(),
            _ => redoubt_wire::unavailable_response(&format!(
                "no instance is available at the {} address",
                self.name
            )),
        };
        // Closing a socket with unread bytes would reset the connection. A send error only means that the client has
        // gone.
        let _ = rustix::net::recv(socket, &mut [0; 8192], RecvFlags::DONTWAIT);
        let _ = rustix::net::send(socket, &refusal, SendFlags::DONTWAIT | SendFlags::NOSIGNAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_route_to_eligible_instances() {
        let member = |id, role, lag_us| Member { id, role, lag_us, ..Member::default() };
        let (writer, reader) = (member(1, Role::Writer, 0), member(2, Role::Reader, 900));
        let late = member(3, Role::Reader, MAX_READER_LAG_US + 1);
        let check = |target: RoutingTarget, serving: &[&Member], expect: &[u16]| {
            assert_eq!(target.eligible_instances(serving), expect)
        };
        check(RoutingTarget::Writer, &[&writer, &reader], &[1]);
        check(RoutingTarget::Writer, &[&reader], &[]);
        check(RoutingTarget::Readers, &[&writer, &reader, &late], &[2]);
        check(RoutingTarget::Readers, &[&writer, &late], &[1]);
        check(RoutingTarget::Readers, &[&late], &[3]);
        check(RoutingTarget::Instances(vec![1, 3]), &[&writer, &reader, &late], &[1, 3]);
        check(RoutingTarget::Instances(vec![3]), &[&writer, &reader], &[]);
    }
}
