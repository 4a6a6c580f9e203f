//! Communication between the routers of different machines, over one mutual-TLS TCP connection per call. A call is one
//! message and an empty response. If the call proxies a socket, that socket's bytes then follow. A call is rejected
//! with [`REJECTION_RESPONSE`], or by closing the connection.

use super::delivery::{OutgoingCall, RouterCall};
use super::events::{Event, EventSender};
use super::relay::{self, RelayOutcome};
use super::view::RouterGossipMessage;
use crate::cluster::{router_client, stream};
use crate::datadir::members::Cluster;
use crate::datadir::requests;
use crate::error::{Error, RemoteError, Result};
use parking_lot::Mutex;
use redoubt_protocol::heartbeat_interval_ms;
use redoubt_quic::{MemberAllowlist, MemberName, tls};
use redoubt_wire::SecretBytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Handle, Runtime};
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// The timeout for another router to respond to a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The delay before a failed call is returned to the router to be retried.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// How many consecutive [`LIVENESS_CHECK_INTERVAL`]s may pass without gossip from a machine before the connections
/// through that machine are closed. Intervals are counted instead of measuring time, so that a stall of this process
/// closes no connections.
const MAX_SILENT_INTERVALS: u32 = 7;
const LIVENESS_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long this router keeps a proxied connection that another router has suspended for its restart.
const RESUME_TIMEOUT: Duration = Duration::from_secs(60);

/// The response that rejects a call which reached no instance.
const REJECTION_RESPONSE: bool = false;

type Connection = tokio_rustls::TlsStream<TcpStream>;

/// The channel that tells a task to suspend its proxying before the router restarts. It carries the time allowed for
/// suspending. Every task that may own a client's socket holds a receiver.
type SuspendSignal = watch::Receiver<Option<Duration>>;

/// A proxied socket that was suspended for this router's restart. It comes with the address of the router that holds
/// the other end, and the ID by which that router knows the connection.
pub(super) type SuspendedSocket<File = OwnedFd> = (File, SocketAddr, u64);

pub(super) struct Peers {
    pub(super) address: SocketAddr,
    directory: PathBuf,
    connector: TlsConnector,
    acceptor: TlsAcceptor,
    member_allowlist: MemberAllowlist,
    runtime: Handle,
    events: EventSender,
    gossip: watch::Sender<Option<RouterGossipMessage>>,
    gossip_interval: Duration,
    /// The routers that this one sends gossip to, each with the number of messages received from it.
    gossip_counts_by_peer: Mutex<BTreeMap<SocketAddr, u64>>,
    pub(super) listener: TcpListener,
    suspend_signal: watch::Sender<Option<Duration>>,
    pub(super) locally_suspended_sockets: Mutex<Vec<SuspendedSocket>>,
    /// The proxied sockets that another router has suspended for its restart, each with the time of suspension.
    peer_suspended_sockets: Mutex<BTreeMap<u64, (OwnedFd, Instant)>>,
    /// Counts the proxied clients through its reference count. See [`Peers::proxied_client_guard`].
    proxied_client_counter: Arc<()>,
}

/// Completes when the router suspends proxying in order to restart. Returns the time allowed for suspending.
async fn wait_for_suspension(mut busy: SuspendSignal) -> Duration {
    busy.wait_for(Option::is_some).await.ok().and_then(|limit| *limit).unwrap_or_default()
}

async fn send_message(connection: &mut Connection, message: &impl Serialize, more: &[u8]) -> io::Result<()> {
    connection.write_all(&SecretBytes::from(stream::encode(message, more))).await?;
    connection.flush().await
}

async fn receive_with_timeout<T: DeserializeOwned>(
    connection: &mut Connection,
) -> io::Result<(T, SecretBytes)> {
    timeout(CALL_TIMEOUT, read_message(connection)).await?
}

async fn read_message<T: DeserializeOwned>(connection: &mut Connection) -> io::Result<(T, SecretBytes)> {
    let lengths = [connection.read_u32_le().await?, connection.read_u32_le().await?];
    let mut bytes = SecretBytes::from(lengths.map(u32::to_le_bytes).concat());
    let (mut rest, mut piece) =
        (connection.take(lengths.map(u64::from).iter().sum()), SecretBytes::from(vec![0; 1024]));
    while let length @ 1.. = rest.read(&mut piece).await? {
        bytes.append(&piece[..length]);
    }
    stream::read(&mut &bytes[..]).map(|(message, more)| (message, more.into()))
}

impl Peers {
    /// Binds the listener for calls from other routers. Calls are served once [`Peers::resume`] has been called, and
    /// until the returned runtime is dropped.
    pub(super) fn start(
        cluster: &Cluster,
        address: SocketAddr,
        lease_ms: u64,
        events: EventSender,
    ) -> Result<(Arc<Self>, Runtime)> {
        let (identity, runtime) =
            (cluster.server_identity(MemberName::Writer)?, Runtime::new().map_err(Error::ThreadSpawn)?);
        let listener = redoubt_wire::bind_sockets(&[address.ip()], &[], address.port())?.0.remove(0);
        let listener = runtime.block_on(async { TcpListener::from_std(listener) })?;
        let peers = Arc::new(Self {
            address,
            directory: cluster.directory.clone(),
            connector: Arc::new(identity.tls_client_config()?).into(),
            acceptor: Arc::new(identity.tls_server_config()?).into(),
            member_allowlist: identity.allowlist().clone(),
            runtime: runtime.handle().clone(),
            events,
            gossip: watch::Sender::new(None),
            gossip_interval: Duration::from_millis(heartbeat_interval_ms(lease_ms)),
            gossip_counts_by_peer: Mutex::default(),
            listener,
            suspend_signal: watch::Sender::new(None),
            locally_suspended_sockets: Mutex::default(),
            peer_suspended_sockets: Mutex::default(),
            proxied_client_counter: Arc::default(),
        });
        Ok((peers, runtime))
    }

    /// Starts accepting requests from other routers, and resumes proxying the client sockets that were suspended.
    pub(super) fn resume(self: &Arc<Self>) {
        self.suspend_signal.send_replace(None);
        let (peers, busy) = (self.clone(), self.suspend_signal.subscribe());
        self.runtime.spawn(async move {
            loop {
                tokio::select! {
                    biased;
                    _ = wait_for_suspension(busy.clone()) => return,
                    accepted = peers.listener.accept() => match accepted {
                        Ok((socket, _)) => drop(tokio::spawn(peers.clone().serve_peer_request(socket, busy.clone()))),
                        Err(_) => sleep(RETRY_DELAY).await,
                    },
                }
            }
        });
        for (socket, other, number) in self.locally_suspended_sockets.lock().drain(..) {
            let (peers, busy) = (self.clone(), self.suspend_signal.subscribe());
            self.add_peer(other);
            self.runtime.spawn(async move {
                let call = RouterCall::Resume(number);
                let (client, connection) =
                    (peers.proxied_client_guard(&call), peers.call(other, &call).await?);
                peers.proxy(socket, connection, other, busy, client).await
            });
        }
    }

    /// Stops accepting calls from other routers, which then wait in the listen backlog, and suspends the proxying of
    /// sockets. A proxied connection is closed if its bytes are not consumed within `limit`.
    pub(super) fn suspend(&self, limit: Duration) {
        self.suspend_signal.send_replace(Some(limit + CALL_TIMEOUT));
    }

    /// Returns whether every proxying task has stopped after a call to [`Peers::suspend`].
    pub(super) fn is_suspended(&self) -> bool {
        self.suspend_signal.receiver_count() == 0
    }

    /// Returns whether another router has suspended any proxied socket, which means that it is restarting.
    pub(super) fn has_sockets_suspended_by_peer(&self) -> bool {
        !self.peer_suspended_sockets.lock().is_empty()
    }

    /// Returns whether any proxied client connection is still open on both sides.
    pub(super) fn has_proxied_clients(&self) -> bool {
        Arc::strong_count(&self.proxied_client_counter) > 1
    }

    /// Returns a guard that counts another router's request as a proxied client until it is dropped, or `None` if the
    /// request is not for a client. A resumed connection always counts, because it is not known whether it carries a
    /// client.
    fn proxied_client_guard(&self, call: &RouterCall) -> Option<Arc<()>> {
        matches!(call, RouterCall::Client { .. } | RouterCall::Resume(_))
            .then(|| self.proxied_client_counter.clone())
    }

    /// Closes the proxied sockets that another router suspended for its restart and has not resumed in time.
    pub(super) fn expire_peer_suspended_sockets(&self) {
        self.peer_suspended_sockets.lock().retain(|_, (_, since)| since.elapsed() < RESUME_TIMEOUT);
    }

    /// Whether a client that is about to be proxied runs as this process's user or as root. The other machine cannot
    /// find that out.
    pub(super) fn is_client_the_owner(&self, socket: &OwnedFd) -> bool {
        let _context = self.runtime.enter();
        redoubt_wire::is_client_the_owner(socket)
    }

    /// Sets the gossip that is sent to the other routers from now on.
    pub(super) fn publish_gossip(&self, gossip: RouterGossipMessage) {
        self.gossip.send_if_modified(|last| {
            let is_news = last.as_ref().is_none_or(|last| gossip.differs_materially_from(last));
            *last = Some(gossip);
            is_news
        });
    }

    /// Starts sending gossip to another router, unless gossip is already being sent to it.
    pub(super) fn add_peer(self: &Arc<Self>, other: SocketAddr) {
        if other != self.address
            && let Entry::Vacant(entry) = self.gossip_counts_by_peer.lock().entry(other)
        {
            entry.insert(0);
            let peers = self.clone();
            self.runtime.spawn(async move {
                while peers.gossip_to(other).await.is_err() {
                    sleep(peers.gossip_interval).await;
                }
            });
        }
    }

    /// Sends the calls, in order, to the router at `to`. If one fails, it and all later ones are handed back to the
    /// local router as undelivered.
    pub(super) fn forward_calls(self: &Arc<Self>, to: SocketAddr, parcels: Vec<OutgoingCall>) {
        let (peers, busy) = (self.clone(), self.suspend_signal.subscribe());
        self.runtime.spawn(async move {
            let mut failed = Vec::new();
            for parcel in parcels {
                let client = peers.proxied_client_guard(&parcel.call);
                let called = match parcel.session.as_deref() {
                    _ if !failed.is_empty() => Ok(None),
                    Some(session) => peers.send_session_to_router(to, &parcel.call, session).await,
                    None => Ok(peers.call(to, &parcel.call).await.ok()),
                };
                match called {
                    Ok(Some(connection)) => {
                        if let Some(socket) = parcel.files.into_iter().next() {
                            tokio::spawn(peers.clone().proxy(socket, connection, to, busy.clone(), client));
                        }
                    }
                    Ok(None) => failed.push(parcel),
                    Err(error) => tracing::warn!(%error, "a session was lost on its way to another machine"),
                }
            }
            sleep(RETRY_DELAY).await;
            failed.into_iter().for_each(|parcel| peers.events.send(Event::CallUndelivered(parcel)));
        });
    }

    async fn connect(&self, to: SocketAddr) -> io::Result<Connection> {
        let socket = TcpStream::connect(to).await?;
        socket.set_nodelay(true)?;
        let name = MemberName::Writer.to_string().try_into().map_err(io::Error::other)?;
        let connection = self.connector.connect(name, socket).await?.into();
        self.check_peer_is_member(&connection).map(|()| connection)
    }

    /// Makes a call that transfers a session to another router. Returns `None` if the session is known not to have
    /// arrived.
    ///
    /// After an error the call must not be retried, because the session may have arrived. Two copies of the session
    /// would run its next statement twice, and would encrypt their TLS traffic with the same nonces.
    async fn send_session_to_router(
        &self,
        to: SocketAddr,
        call: &RouterCall,
        session: &[u8],
    ) -> io::Result<Option<Connection>> {
        let Ok(Ok(mut connection)) = timeout(CALL_TIMEOUT, self.connect(to)).await else {
            return Ok(None);
        };
        let exchange = async {
            send_message(&mut connection, &(self.address, call), session).await?;
            read_message::<Option<bool>>(&mut connection).await
        };
        let (answer, _) = tokio::select! {
            answer = timeout(RESUME_TIMEOUT, exchange) => answer??,
            () = self.wait_until_peer_lost(to) => return Err(io::ErrorKind::TimedOut.into()),
        };
        Ok((answer != Some(REJECTION_RESPONSE)).then_some(connection))
    }

    /// Completes when another machine has stopped sending gossip.
    async fn wait_until_peer_lost(&self, other: SocketAddr) {
        let (heard, mut silent) = (|| self.gossip_counts_by_peer.lock().get(&other).copied(), 0);
        while silent < MAX_SILENT_INTERVALS {
            let before = heard();
            sleep(LIVENESS_CHECK_INTERVAL).await;
            silent = if heard() == before { silent + 1 } else { 0 };
        }
    }

    async fn call(&self, to: SocketAddr, call: &RouterCall) -> io::Result<Connection> {
        // All connections are resumed at the same time, and none is retried, so allow more time.
        let patience = if matches!(call, RouterCall::Resume(_)) { RESUME_TIMEOUT } else { CALL_TIMEOUT };
        let exchange = async {
            let mut connection = self.connect(to).await?;
            send_message(&mut connection, &(self.address, call), &[]).await?;
            receive_with_timeout::<()>(&mut connection).await?;
            Ok(connection)
        };
        timeout(patience, exchange).await?
    }

    /// Sends gossip to a router. Each message is acknowledged, so that no message can sit in a buffer and later be
    /// mistaken for current information.
    async fn gossip_to(&self, other: SocketAddr) -> io::Result<()> {
        let (mut connection, mut news) =
            (self.call(other, &RouterCall::Gossip).await?, self.gossip.subscribe());
        loop {
            let gossip = news.borrow_and_update().clone();
            if let Some(gossip) = gossip {
                send_message(&mut connection, &gossip, &[]).await?;
                receive_with_timeout::<()>(&mut connection).await?;
            }
            let _no_news = timeout(self.gossip_interval, news.changed()).await;
        }
    }

    /// Accepts a TLS connection. Also returns whether the caller is an instance. That must be checked, because storage
    /// nodes have certificates from the same authority.
    async fn accept(&self, socket: TcpStream) -> io::Result<(Connection, bool)> {
        socket.set_nodelay(true)?;
        let connection = self.acceptor.accept(socket).await?;
        let is_instance = tls::is_issued_to(
            connection.get_ref().1.peer_certificates().unwrap_or_default(),
            MemberName::Writer,
        );
        Ok((connection.into(), is_instance))
    }

    fn check_peer_is_member(&self, connection: &Connection) -> io::Result<()> {
        let chain = connection.get_ref().1.peer_certificates().unwrap_or_default();
        if self.member_allowlist.contains(chain) {
            Ok(())
        } else {
            Err(io::ErrorKind::PermissionDenied.into())
        }
    }

    async fn serve_peer_request(self: Arc<Self>, socket: TcpStream, busy: SuspendSignal) -> io::Result<()> {
        let (mut connection, is_instance) = timeout(CALL_TIMEOUT, self.accept(socket)).await??;
        self.check_peer_is_member(&connection)?;
        let ((other, call), session) = receive_with_timeout(&mut connection).await?;
        if let RouterCall::Command(command) = call {
            drop(busy);
            let run = move || command.run_locally(&self.directory).map_err(RemoteError::from);
            return send_message(&mut connection, &tokio::task::spawn_blocking(run).await?, &[]).await;
        }
        if !is_instance {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        self.add_peer(other);
        let client = self.proxied_client_guard(&call);
        let ours = match call {
            RouterCall::Gossip => {
                drop(busy);
                loop {
                    self.check_peer_is_member(&connection)?;
                    send_message(&mut connection, &(), &[]).await?;
                    self.events.send(Event::Gossip(receive_with_timeout(&mut connection).await?.0));
                    self.gossip_counts_by_peer.lock().entry(other).and_modify(|count| *count += 1);
                }
            }
            RouterCall::Resume(number) => {
                self.peer_suspended_sockets.lock().remove(&number).ok_or(io::ErrorKind::NotFound)?.0.into()
            }
            RouterCall::Dial(name)
                if Path::new(&name).components().all(|part| matches!(part, Component::Normal(_))) =>
            {
                requests::connect(&self.directory, &name)?
            }
            call => {
                let ((ours, theirs), (tell, told)) = (UnixStream::pair()?, oneshot::channel());
                let described =
                    (!session.is_empty()).then(|| router_client::to_memory_file(&session)).transpose()?;
                self.events.send(Event::IncomingCall(
                    call,
                    [theirs.into()].into_iter().chain(described).collect(),
                    tell,
                ));
                if told.await != Ok(true) {
                    return send_message(&mut connection, &REJECTION_RESPONSE, &[]).await;
                }
                ours
            }
        };
        drop(session);
        send_message(&mut connection, &(), &[]).await?;
        self.proxy(ours.into(), connection, other, busy, client).await
    }

    /// Proxies bytes in both directions until the streams end or are suspended, or the other machine is lost.
    async fn proxy(
        self: Arc<Self>,
        socket: OwnedFd,
        mut connection: Connection,
        other: SocketAddr,
        busy: SuspendSignal,
        client: Option<Arc<()>>,
    ) -> io::Result<()> {
        let _not_tcp = rustix::net::sockopt::set_tcp_nodelay(&socket, true);
        // Use keepalives: a machine may reboot before its absence is noticed, and then has no record of an idle
        // connection.
        redoubt_wire::KeepaliveSettings([10, 5, 0, 0]).apply(connection.get_ref().0)?;
        // Polling, reading and writing work the same for sockets of every address family.
        let socket = UnixStream::from(socket);
        socket.set_nonblocking(true)?;
        let mut socket = tokio::net::UnixStream::from_std(socket)?;
        let client = Mutex::new(client);
        let carried = async {
            let suspend = async {
                wait_for_suspension(busy.clone()).await;
            };
            match relay::relay_bytes(&mut socket, &mut connection, suspend, || *client.lock() = None).await? {
                RelayOutcome::Ended => {}
                RelayOutcome::SuspendedByPeer(number) => {
                    self.peer_suspended_sockets
                        .lock()
                        .insert(number, (socket.into_std()?.into(), Instant::now()));
                }
                RelayOutcome::SuspendedLocally(number) => {
                    // The other router closes the connection once it has parked its socket.
                    let _closed = connection.read_u8().await;
                    self.locally_suspended_sockets.lock().push((socket.into_std()?.into(), other, number));
                }
            }
            Ok(())
        };
        tokio::select! {
            carried = carried => carried,
            () = self.wait_until_peer_lost(other) => Ok(()),
            () = async { sleep(wait_for_suspension(busy.clone()).await).await } => Ok(()),
        }
    }
}
