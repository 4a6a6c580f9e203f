//! Listens on TCP and Unix-domain sockets, and accepts connections until the server stops.

use crate::auth_gate::AuthManager;
use crate::authentication::serve;
use crate::bind::{INHERITED_SOCKETS, SocketFile, bind_sockets};
use crate::connection::Connection;
use crate::credentials::ClientInfo;
use crate::encode::{put_error_fields, write_message};
use crate::handover::{
    HandedOverSessions, Handover, HandoverManifest, HandoverReport, MovedConnection, ReadAddress,
    SessionCourier, Transport, switchover_error,
};
use crate::hba::ConnectionSource;
use crate::local_user;
use crate::socket::Socket;
use crate::tls::TlsSocket;
use crate::workers::{Spawner, Workers};
use redoubt_error::{PgError, Severity, code};
use redoubt_session::{ConnectionSlot, Instance};
use rustix::process::{Resource, getrlimit};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, UnixListener};

/// The maximum number of file descriptors that are reserved for storage and not used for connections. The server
/// reserves a quarter of its descriptors, up to this limit. The reserve is needed because the server stops if the log
/// cannot open a file.
const MAX_RESERVED_DESCRIPTORS: u64 = 4096;

/// The sockets of one server, bound but not served yet.
pub struct Listeners {
    tcp: Vec<TcpListener>,
    unix: Vec<(UnixListener, Arc<SocketFile>)>,
    workers: Workers,
}

impl Listeners {
    /// Binds every address, and a socket file `.s.PGSQL.<port>` in every directory. A socket file left behind by a dead
    /// server is replaced. One that accepts connections is an error.
    pub async fn bind(addresses: &[IpAddr], directories: &[PathBuf], port: u16) -> io::Result<Listeners> {
        let workers = Workers::start(std::thread::available_parallelism().map_or(1, usize::from))?;
        let (tcp, unix) = bind_sockets(addresses, directories, port)?;
        let tcp = tcp.into_iter().map(TcpListener::from_std).collect::<io::Result<_>>()?;
        let unix =
            unix.into_iter().map(|(listener, file)| Ok((UnixListener::from_std(listener)?, Arc::new(file))));
        Ok(Listeners { tcp, unix: unix.collect::<io::Result<_>>()?, workers })
    }

    /// Returns duplicates of the listening sockets, and their socket files. While the duplicates stay open, new clients
    /// wait in the listen backlog instead of being refused.
    pub fn duplicate_sockets(&self) -> io::Result<(Vec<OwnedFd>, Vec<Arc<SocketFile>>)> {
        let sockets =
            self.tcp.iter().map(AsFd::as_fd).chain(self.unix.iter().map(|(listener, _)| listener.as_fd()));
        let sockets = sockets.map(|socket| socket.try_clone_to_owned()).collect::<io::Result<_>>()?;
        Ok((sockets, self.unix.iter().map(|(_, file)| file.clone()).collect()))
    }

    /// Makes this process use sockets from [`Listeners::duplicate_sockets`] instead of binding their addresses. Closes
    /// any unused sockets from the previous call.
    pub fn inherit_sockets(sockets: Vec<OwnedFd>) {
        *INHERITED_SOCKETS.lock() = sockets.into_iter().map(Into::into).collect();
    }

    /// Binds one more port, for [`ConnectionHost::serve_http`].
    pub fn bind_extra_port(&mut self, addresses: &[IpAddr], port: u16) -> io::Result<()> {
        for listener in bind_sockets(addresses, &[], port)?.0 {
            self.tcp.push(TcpListener::from_std(listener)?);
        }
        Ok(())
    }

    /// Creates the [`ConnectionHost`] that serves connections, including those accepted by another process.
    pub fn create_connection_host(
        &self,
        instance: Arc<Instance>,
        auth_manager: Arc<AuthManager>,
    ) -> ConnectionHost {
        ConnectionHost {
            instance,
            auth_manager,
            port_handlers: Vec::new(),
            spawner: self.workers.spawner(),
            handover: Arc::default(),
            router_id: None,
            read_address: None,
            slot: ConnectionSlot::Ordinary,
        }
    }

    /// Accepts connections, each served by its own task, until `stop` completes. Then removes the socket files.
    /// Existing connections continue until the returned workers are dropped.
    pub async fn serve(self, host: ConnectionHost, stop: impl Future<Output = ()>) -> Workers {
        let mut tasks = tokio::task::JoinSet::new();
        for listener in self.tcp {
            tasks.spawn(accept_tcp(listener, host.clone()));
        }
        let mut files = Vec::new();
        for (listener, file) in self.unix {
            files.push(file);
            tasks.spawn(accept_unix(listener, host.clone()));
        }
        stop.await;
        tasks.shutdown().await;
        self.workers
    }
}

/// Serves accepted sockets for one instance.
#[derive(Clone)]
pub struct ConnectionHost {
    /// The database instance.
    pub instance: Arc<Instance>,
    pub(crate) auth_manager: Arc<AuthManager>,
    /// The ports whose connections are passed to another handler, such as the HTTP server.
    port_handlers: Vec<(u16, PortHandler)>,
    spawner: Spawner,
    handover: Arc<Handover>,
    /// The ID of the router that forwards the connections, if they come from another machine. See
    /// [`ConnectionHost::with_route`].
    router_id: Option<u16>,
    read_address: Option<ReadAddress>,
    /// How the sessions of [`ConnectionHost::log_in`] count against the limits on connections.
    pub(crate) slot: ConnectionSlot,
}

type PortHandler = Arc<dyn Fn(OwnedFd, ForwardedClient) + Send + Sync>;

impl ConnectionHost {
    /// Sets how many short statements may run concurrently.
    pub fn set_worker_count(&self, workers: usize) {
        self.spawner.set_slot_limit(workers);
    }

    /// Returns how often, since the last call, a connection's task started to run while other tasks were waiting in a
    /// run queue.
    pub fn take_contended_run_count(&self) -> u64 {
        self.spawner.take_contended_run_count()
    }

    /// Passes the connections accepted on `port` to `serve`.
    pub(crate) fn set_port_handler(
        &mut self,
        port: u16,
        serve: impl Fn(OwnedFd, ForwardedClient) + Send + Sync + 'static,
    ) {
        self.port_handlers.push((port, Arc::new(serve)));
    }

    /// Returns a copy of this connection host, for serving a socket that a router delivers. `router_id` is given if that
    /// router is on another machine, and `read_address` if the client has just connected to such an address.
    pub fn with_route(&self, router_id: Option<u16>, read_address: Option<ReadAddress>) -> ConnectionHost {
        ConnectionHost { router_id, read_address, ..self.clone() }
    }

    /// Returns a copy of this connection host whose logins succeed even if all connections are taken. The console must
    /// limit their number.
    pub fn for_console(&self) -> ConnectionHost {
        ConnectionHost { slot: ConnectionSlot::Console, ..self.clone() }
    }

    /// Makes the sessions that came through a [`ReadAddress`] try to move between two transactions. `choose` returns the
    /// run ID of the reader for such a session, or `None` if it should stay.
    pub fn send_sessions_to_readers(
        &self,
        courier: &Arc<dyn SessionCourier>,
        choose: impl FnMut(&ReadAddress) -> Option<u64>,
    ) {
        self.handover.choose_readers(courier, choose);
    }

    /// Makes existing connections close as soon as they are between transactions: the ones forwarded by `router`, or
    /// all if `router` is `None`. Returns whether there are any such connections.
    pub fn drain(&self, router: Option<u16>) -> bool {
        let is_any = self.handover.drain_connections(router);
        if is_any {
            self.instance.wake_all();
        }
        is_any
    }

    /// Stops all sessions, and returns those that can be resumed on another instance.
    pub async fn hand_over(&self, timeout: Duration) -> HandedOverSessions {
        self.handover.run(&self.instance, timeout).await
    }

    /// Preserves the advisory locks and notifications of the sessions that are being handed over. Call it before this
    /// instance runs a statement in its new role, and call [`ConnectionHost::wait_for_sessions`] afterwards.
    pub fn reserve_for_incoming_sessions(&self, manifest: &HandoverManifest) {
        self.handover.receiver.set_expected_manifest(&self.instance, Some(manifest.clone()));
    }

    /// Blocks until all sessions that another instance is handing over have arrived, or none has arrived for `timeout`.
    /// Returns `None` if another handover has begun meanwhile.
    pub fn wait_for_sessions(
        &self,
        manifest: &HandoverManifest,
        timeout: Duration,
    ) -> Option<HandoverReport> {
        self.handover.receiver.wait_for_sessions(&self.instance, manifest, timeout)
    }

    /// Resumes a session that another instance has handed over. Blocks until the session is listening on its channels
    /// again.
    pub fn resume_session(&self, socket: OwnedFd, description: &[u8]) -> io::Result<()> {
        if self.handover.receiver.accept_statistics(&self.instance, description) {
            return Ok(());
        }
        let mut luggage = MovedConnection::decode(description)?;
        // If the client has disconnected, the first read detects that. The session must still be counted until then,
        // because the handover waits for it.
        let options = socket2::SockRef::from(&socket);
        let is_tcp = options.local_addr()?.as_socket().is_some();
        options.set_nonblocking(true)?;
        let socket = Socket::new(self.spawner.reactor(), socket, is_tcp)?;
        match luggage.tls.take() {
            Some(tls) => self.resume_on_stream(TlsSocket::resume(socket.clone(), tls)?, &socket, luggage),
            None => self.resume_on_stream(socket.clone(), &socket, luggage),
        }
    }

    fn resume_on_stream(
        &self,
        mut stream: impl Transport,
        socket: &Socket,
        moved: MovedConnection,
    ) -> io::Result<()> {
        let routers = moved.routers.iter().copied().chain(self.router_id).collect();
        let (ticket, instance) =
            (self.handover.register_connection(routers, moved.read_address), self.instance.clone());
        let session = match self.handover.receiver.resume_session(&instance, moved.manifest, moved.session) {
            Ok(session) => session,
            Err(error) => {
                let farewell = switchover_error(error.message());
                self.spawner.spawn(
                    async move { crate::authentication::reject_client(&mut stream, &farewell).await },
                    socket.client_monitor(),
                );
                return Err(io::Error::other(error));
            }
        };
        socket.attach_session(&session);
        let mut connection = Connection::new(stream, moved.input[..].into(), session, instance, ticket);
        connection.resume_after_handover();
        self.spawner.spawn(connection.run(), socket.client_monitor());
        Ok(())
    }

    /// Serves an accepted socket on the workers. `forwarded` describes the client if another machine accepted it.
    pub fn serve_accepted_socket(&self, accepted: io::Result<OwnedFd>, forwarded: ForwardedClient) {
        if let Some(socket) = accepted.as_ref().ok().filter(|socket| is_in_reserved_descriptor_range(socket))
        {
            return reject_connection(socket);
        }
        if !self.port_handlers.is_empty()
            && let Some(ends) =
                forwarded.addresses.or_else(|| connection_addresses(accepted.as_ref().ok()?).ok()?)
            && let Some((_, serve)) = self.port_handlers.iter().find(|(port, _)| *port == ends.1.port())
        {
            return accepted.into_iter().for_each(|socket| serve(socket, forwarded));
        }
        match accepted.and_then(|socket| self.register_accepted_socket(socket, forwarded)) {
            Ok((socket, visitor)) => {
                let (lookout, ticket) = (
                    socket.client_monitor(),
                    self.handover
                        .register_connection(self.router_id.into_iter().collect(), self.read_address.clone()),
                );
                self.spawner.spawn(
                    serve(socket, visitor, self.instance.clone(), self.auth_manager.clone(), ticket),
                    lookout,
                );
            }
            // The client has already disconnected.
            Err(error) if error.kind() == io::ErrorKind::NotConnected => {}
            Err(error) => tracing::warn!(%error, "a connection could not be served"),
        }
    }

    fn register_accepted_socket(
        &self,
        accepted: OwnedFd,
        forwarded: ForwardedClient,
    ) -> io::Result<(Socket, ClientInfo)> {
        let _context = self.spawner.enter_tokio_runtime();
        let (visitor, is_tcp) = configure_socket(&accepted, forwarded)?;
        Ok((Socket::new(self.spawner.reactor(), accepted, is_tcp)?, visitor))
    }
}

/// Whether the socket's descriptor is among the highest numbers, which are reserved for storage. The kernel always
/// assigns the lowest free number, so such a descriptor shows that few are left, without any counting.
fn is_in_reserved_descriptor_range(socket: &OwnedFd) -> bool {
    socket.as_raw_fd() as u64 >= unreserved_descriptor_count()
}

/// Returns how many of this process's file descriptors are not reserved for storage.
pub fn unreserved_descriptor_count() -> u64 {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    limit - MAX_RESERVED_DESCRIPTORS.min(limit / 4)
}

/// Rejects a connection because the process is out of file descriptors. It does not wait for the client's first
/// message, because that would keep the connection's descriptor in use.
fn reject_connection(socket: &OwnedFd) {
    tracing::warn!("a connection was refused: the limit on open files is nearly reached");
    let error = PgError::report(
        Severity::Fatal,
        code::TOO_MANY_CONNECTIONS,
        "too many connections for the limit on open files",
    );
    let mut answer = bytes::BytesMut::new();
    write_message(&mut answer, b'E', |body| {
        put_error_fields(body, &error, "", redoubt_functions::Encoding::UTF8)
    });
    let _client_has_gone = rustix::net::send(socket, &answer, rustix::net::SendFlags::DONTWAIT);
}

/// The client's and the server's address of a TCP connection.
pub type ConnectionAddresses = (SocketAddr, SocketAddr);

/// What the router of another machine has found out about a client that it accepted. The default is for a client that
/// was not forwarded.
#[derive(Clone, Copy, Default)]
pub struct ForwardedClient {
    /// The addresses of the client's connection to the router, unless that is a Unix-domain socket.
    pub addresses: Option<ConnectionAddresses>,
    /// The result of [`crate::is_client_the_owner`] on the router's machine.
    pub is_owner: bool,
}

/// Returns a socket's client and server addresses, or `None` for a Unix-domain socket.
pub fn connection_addresses(socket: &OwnedFd) -> io::Result<Option<ConnectionAddresses>> {
    let socket = socket2::SockRef::from(socket);
    Ok(socket.peer_addr()?.as_socket().zip(socket.local_addr()?.as_socket()))
}

/// Sets an accepted socket's options. Returns the client's details, and whether it is a TCP socket.
pub(crate) fn configure_socket(
    accepted: &OwnedFd,
    forwarded: ForwardedClient,
) -> io::Result<(ClientInfo, bool)> {
    let (own, socket) = (connection_addresses(accepted)?, socket2::SockRef::from(accepted));
    let origin = own.or(forwarded.addresses).map_or(ConnectionSource::Local, |(client, server)| {
        ConnectionSource::Host {
            address: client.ip(),
            port: client.port(),
            uses_tls: false,
            server_address: Some(server),
        }
    });
    socket.set_nonblocking(true)?;
    let mut visitor = ClientInfo::without_tls(origin);
    if own.is_some() {
        socket.set_tcp_nodelay(true)?;
    }
    visitor.peer_uid = local_user::client_uid(accepted)?;
    visitor.is_owner = visitor.peer_uid.map_or(forwarded.is_owner, local_user::is_owner);
    Ok((visitor, own.is_some()))
}

async fn accept_tcp(listener: TcpListener, host: ConnectionHost) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                host.serve_accepted_socket(stream.into_std().map(OwnedFd::from), ForwardedClient::default())
            }
            Err(error) => pause_after_accept_error(error).await,
        }
    }
}

async fn accept_unix(listener: UnixListener, host: ConnectionHost) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                host.serve_accepted_socket(stream.into_std().map(OwnedFd::from), ForwardedClient::default())
            }
            Err(error) => pause_after_accept_error(error).await,
        }
    }
}

/// Logs a failed accept and pauses. The likely cause is a lack of file descriptors, so retrying immediately would spin.
async fn pause_after_accept_error(error: io::Error) {
    tracing::warn!(%error, "a connection could not be accepted");
    tokio::time::sleep(std::time::Duration::from_millis(50)).await;
}
