//! What crosses between the routers of two machines: a TCP connection with mutual TLS for each call. A call is one message and
//! an empty answer, after which a socket's bytes may follow. A refusal is [`REFUSED`], or closes the connection.

use super::delivery::{Call, Parcel};
use super::events::{Event, EventSender};
use super::relay::{self, Outcome};
use super::view::Gossip;
use crate::cluster::{orders, stream};
use crate::datadir::members::Cluster;
use crate::datadir::requests;
use crate::error::{Error, Failure, Result};
use parking_lot::Mutex;
use redoubt_protocol::heartbeat_interval_ms;
use redoubt_quic::{Admitted, MemberName, tls};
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

/// How long a call may take to be answered.
const PATIENCE: Duration = Duration::from_secs(2);
/// Before a call that has failed is given back to be tried again.
const RETRY_AFTER: Duration = Duration::from_millis(20);
/// Connections through a machine are cut when it has been silent for so many such intervals in a row. They are counted, so that
/// a pause of this process cuts nothing.
const SILENT_INTERVALS: u32 = 7;
const INTERVAL: Duration = Duration::from_millis(500);

/// How long a router that has suspended a connection may take to resume it.
const RESUME_LIMIT: Duration = Duration::from_secs(60);

/// The answer to a call that no instance has got. Release 0.4.0 cannot read it, which is a refusal to it too.
const REFUSED: bool = false;

type Connection = tokio_rustls::TlsStream<TcpStream>;

/// Held by every task that may have a client's socket. It tells the task when to suspend, and how long it may take.
type Busy = watch::Receiver<Option<Duration>>;

/// A socket whose other end waits at a router, under a number.
pub(super) type Suspended<File = OwnedFd> = (File, SocketAddr, u64);

pub(super) struct Peers {
    pub(super) address: SocketAddr,
    directory: PathBuf,
    connector: TlsConnector,
    acceptor: TlsAcceptor,
    admitted: Admitted,
    runtime: Handle,
    events: EventSender,
    gossip: watch::Sender<Option<Gossip>>,
    gossip_interval: Duration,
    /// The routers that get gossip, and how often each has been heard.
    heard: Mutex<BTreeMap<SocketAddr, u64>>,
    pub(super) listener: TcpListener,
    suspension: watch::Sender<Option<Duration>>,
    pub(super) suspended: Mutex<Vec<Suspended>>,
    /// The sockets that other routers have suspended, and when.
    parked: Mutex<BTreeMap<u64, (OwnedFd, Instant)>>,
    /// See [`Peers::count_client`].
    clients: Arc<()>,
}

/// Completes when the router suspends, with the time that is left then.
async fn suspension(mut busy: Busy) -> Duration {
    busy.wait_for(Option::is_some).await.ok().and_then(|limit| *limit).unwrap_or_default()
}

async fn send(connection: &mut Connection, message: &impl Serialize, more: &[u8]) -> io::Result<()> {
    connection.write_all(&SecretBytes::from(stream::encode(message, more))).await?;
    connection.flush().await
}

async fn receive<T: DeserializeOwned>(connection: &mut Connection) -> io::Result<(T, SecretBytes)> {
    timeout(PATIENCE, read(connection)).await?
}

async fn read<T: DeserializeOwned>(connection: &mut Connection) -> io::Result<(T, SecretBytes)> {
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
    /// Answers other routers from [`Peers::resume`] on, until the runtime is dropped.
    pub(super) fn start(
        cluster: &Cluster,
        address: SocketAddr,
        lease_ms: u64,
        events: EventSender,
    ) -> Result<(Arc<Self>, Runtime)> {
        let (identity, runtime) =
            (cluster.serving_identity(MemberName::Writer)?, Runtime::new().map_err(Error::Threads)?);
        let listener = redoubt_wire::bind_sockets(&[address.ip()], &[], address.port())?.0.remove(0);
        let listener = runtime.block_on(async { TcpListener::from_std(listener) })?;
        let peers = Arc::new(Self {
            address,
            directory: cluster.directory.clone(),
            connector: Arc::new(identity.tls_client_config()?).into(),
            acceptor: Arc::new(identity.tls_server_config()?).into(),
            admitted: identity.admitted().clone(),
            runtime: runtime.handle().clone(),
            events,
            gossip: watch::Sender::new(None),
            gossip_interval: Duration::from_millis(heartbeat_interval_ms(lease_ms)),
            heard: Mutex::default(),
            listener,
            suspension: watch::Sender::new(None),
            suspended: Mutex::default(),
            parked: Mutex::default(),
            clients: Arc::default(),
        });
        Ok((peers, runtime))
    }

    /// Takes calls, and goes on carrying the sockets that are suspended.
    pub(super) fn resume(self: &Arc<Self>) {
        self.suspension.send_replace(None);
        let (peers, busy) = (self.clone(), self.suspension.subscribe());
        self.runtime.spawn(async move {
            loop {
                tokio::select! {
                    biased;
                    _ = suspension(busy.clone()) => return,
                    accepted = peers.listener.accept() => match accepted {
                        Ok((socket, _)) => drop(tokio::spawn(peers.clone().answer(socket, busy.clone()))),
                        Err(_) => sleep(RETRY_AFTER).await,
                    },
                }
            }
        });
        for (socket, other, number) in self.suspended.lock().drain(..) {
            let (peers, busy) = (self.clone(), self.suspension.subscribe());
            self.introduce(other);
            self.runtime.spawn(async move {
                let call = Call::Resume(number);
                let (client, connection) = (peers.count_client(&call), peers.call(other, &call).await?);
                peers.carry(socket, connection, other, busy, client).await
            });
        }
    }

    /// Leaves new calls in the backlog, and stops carrying. A connection whose bytes are not taken within `limit` is cut.
    pub(super) fn suspend(&self, limit: Duration) {
        self.suspension.send_replace(Some(limit + PATIENCE));
    }

    /// Whether [`Peers::suspend`] has taken effect everywhere.
    pub(super) fn is_suspended(&self) -> bool {
        self.suspension.receiver_count() == 0
    }

    /// Whether another router is starting again.
    pub(super) fn has_parked(&self) -> bool {
        !self.parked.lock().is_empty()
    }

    /// Whether a client's connection passes through that neither side has closed.
    pub(super) fn carries_clients(&self) -> bool {
        Arc::strong_count(&self.clients) > 1
    }

    /// Counts a client for as long as the result lives. Nothing says what a resumed connection is for, so it is taken for one.
    fn count_client(&self, call: &Call) -> Option<Arc<()>> {
        matches!(call, Call::Client { .. } | Call::Resume(_)).then(|| self.clients.clone())
    }

    /// Closes the sockets of a router that has not come back.
    pub(super) fn expire_parked(&self) {
        self.parked.lock().retain(|_, (_, since)| since.elapsed() < RESUME_LIMIT);
    }

    /// Sets what the others are told from now on.
    pub(super) fn publish(&self, gossip: Gossip) {
        self.gossip.send_if_modified(|last| {
            let is_news = last.as_ref().is_none_or(|last| gossip.is_news_after(last));
            *last = Some(gossip);
            is_news
        });
    }

    /// Begins to gossip to a router, unless it has already.
    pub(super) fn introduce(self: &Arc<Self>, other: SocketAddr) {
        if other != self.address
            && let Entry::Vacant(entry) = self.heard.lock().entry(other)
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

    /// Makes calls in their order. The first that fails comes back to the router, with all after it.
    pub(super) fn deliver(self: &Arc<Self>, to: SocketAddr, parcels: Vec<Parcel>) {
        let (peers, busy) = (self.clone(), self.suspension.subscribe());
        self.runtime.spawn(async move {
            let mut failed = Vec::new();
            for parcel in parcels {
                let client = peers.count_client(&parcel.call);
                let called = match parcel.files.get(1) {
                    _ if !failed.is_empty() => Ok(None),
                    Some(session) => peers.call_with_session(to, &parcel.call, session).await,
                    None => Ok(peers.call(to, &parcel.call).await.ok()),
                };
                match called {
                    Ok(Some(connection)) => {
                        if let Some(socket) = parcel.files.into_iter().next() {
                            tokio::spawn(peers.clone().carry(socket, connection, to, busy.clone(), client));
                        }
                    }
                    Ok(None) => failed.push(parcel),
                    Err(error) => tracing::warn!(%error, "a session was lost on its way to another machine"),
                }
            }
            sleep(RETRY_AFTER).await;
            failed.into_iter().for_each(|parcel| peers.events.send(Event::Undelivered(parcel)));
        });
    }

    async fn connect(&self, to: SocketAddr) -> io::Result<Connection> {
        let socket = TcpStream::connect(to).await?;
        socket.set_nodelay(true)?;
        let name = MemberName::Writer.to_string().try_into().map_err(io::Error::other)?;
        let connection = self.connector.connect(name, socket).await?.into();
        self.check_admitted(&connection).map(|()| connection)
    }

    /// Nothing if the session is known not to have arrived. After an error it must not be tried again: two copies would run
    /// its next statement twice, and encrypt with the same nonces.
    async fn call_with_session(
        &self,
        to: SocketAddr,
        call: &Call,
        session: &OwnedFd,
    ) -> io::Result<Option<Connection>> {
        let (Ok(session), Ok(Ok(mut connection))) =
            (orders::contents_of(session), timeout(PATIENCE, self.connect(to)).await)
        else {
            return Ok(None);
        };
        let exchange = async {
            send(&mut connection, &(self.address, call), &session).await?;
            read::<Option<bool>>(&mut connection).await
        };
        let (answer, _) = tokio::select! {
            answer = timeout(RESUME_LIMIT, exchange) => answer??,
            () = self.lost(to) => return Err(io::ErrorKind::TimedOut.into()),
        };
        Ok((answer != Some(REFUSED)).then_some(connection))
    }

    /// Completes when another machine has fallen silent.
    async fn lost(&self, other: SocketAddr) {
        let (heard, mut silent) = (|| self.heard.lock().get(&other).copied(), 0);
        while silent < SILENT_INTERVALS {
            let before = heard();
            sleep(INTERVAL).await;
            silent = if heard() == before { silent + 1 } else { 0 };
        }
    }

    async fn call(&self, to: SocketAddr, call: &Call) -> io::Result<Connection> {
        // All are resumed at once, and none is tried twice.
        let patience = if matches!(call, Call::Resume(_)) { RESUME_LIMIT } else { PATIENCE };
        let exchange = async {
            let mut connection = self.connect(to).await?;
            send(&mut connection, &(self.address, call), &[]).await?;
            receive::<()>(&mut connection).await?;
            Ok(connection)
        };
        timeout(patience, exchange).await?
    }

    /// Each message is acknowledged, so that none waits in a buffer and is taken for news later.
    async fn gossip_to(&self, other: SocketAddr) -> io::Result<()> {
        let (mut connection, mut news) = (self.call(other, &Call::Gossip).await?, self.gossip.subscribe());
        loop {
            let gossip = news.borrow_and_update().clone();
            if let Some(gossip) = gossip {
                send(&mut connection, &gossip, &[]).await?;
                receive::<()>(&mut connection).await?;
            }
            let _no_news = timeout(self.gossip_interval, news.changed()).await;
        }
    }

    /// Also returns whether the caller is an instance: storage nodes have certificates of the same authority.
    async fn accept(&self, socket: TcpStream) -> io::Result<(Connection, bool)> {
        socket.set_nodelay(true)?;
        let connection = self.acceptor.accept(socket).await?;
        let is_instance =
            tls::names(connection.get_ref().1.peer_certificates().unwrap_or_default(), MemberName::Writer);
        Ok((connection.into(), is_instance))
    }

    fn check_admitted(&self, connection: &Connection) -> io::Result<()> {
        let chain = connection.get_ref().1.peer_certificates().unwrap_or_default();
        if self.admitted.contains(chain) { Ok(()) } else { Err(io::ErrorKind::PermissionDenied.into()) }
    }

    async fn answer(self: Arc<Self>, socket: TcpStream, busy: Busy) -> io::Result<()> {
        let (mut connection, is_instance) = timeout(PATIENCE, self.accept(socket)).await??;
        self.check_admitted(&connection)?;
        let ((other, call), session) = receive(&mut connection).await?;
        if let Call::Command(command) = call {
            drop(busy);
            let run = move || command.run_here(&self.directory).map_err(Failure::from);
            return send(&mut connection, &tokio::task::spawn_blocking(run).await?, &[]).await;
        }
        if !is_instance {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        self.introduce(other);
        let client = self.count_client(&call);
        let ours = match call {
            Call::Gossip => {
                drop(busy);
                loop {
                    self.check_admitted(&connection)?;
                    send(&mut connection, &(), &[]).await?;
                    self.events.send(Event::Gossip(receive(&mut connection).await?.0));
                    self.heard.lock().entry(other).and_modify(|count| *count += 1);
                }
            }
            Call::Resume(number) => {
                self.parked.lock().remove(&number).ok_or(io::ErrorKind::NotFound)?.0.into()
            }
            Call::Dial(name)
                if Path::new(&name).components().all(|part| matches!(part, Component::Normal(_))) =>
            {
                requests::connect(&self.directory, &name)?
            }
            call => {
                let ((ours, theirs), (tell, told)) = (UnixStream::pair()?, oneshot::channel());
                let described = (!session.is_empty()).then(|| orders::file_of(&session)).transpose()?;
                self.events.send(Event::Called(
                    call,
                    [theirs.into()].into_iter().chain(described).collect(),
                    tell,
                ));
                if told.await != Ok(true) {
                    return send(&mut connection, &REFUSED, &[]).await;
                }
                ours
            }
        };
        drop(session);
        send(&mut connection, &(), &[]).await?;
        self.carry(ours.into(), connection, other, busy, client).await
    }

    /// Carries bytes both ways until they end or are suspended, or the other machine is lost.
    async fn carry(
        self: Arc<Self>,
        socket: OwnedFd,
        mut connection: Connection,
        other: SocketAddr,
        busy: Busy,
        client: Option<Arc<()>>,
    ) -> io::Result<()> {
        let _not_tcp = rustix::net::sockopt::set_tcp_nodelay(&socket, true);
        // A machine may be back from a power cut before it is missed, and know nothing of an idle connection.
        redoubt_wire::Keepalive([10, 5, 0, 0]).apply(connection.get_ref().0)?;
        // Waiting, reading and writing are the same for sockets of every family.
        let socket = UnixStream::from(socket);
        socket.set_nonblocking(true)?;
        let mut socket = tokio::net::UnixStream::from_std(socket)?;
        let client = Mutex::new(client);
        let carried = async {
            let suspend = async {
                suspension(busy.clone()).await;
            };
            match relay::run(&mut socket, &mut connection, suspend, || *client.lock() = None).await? {
                Outcome::Ended => {}
                Outcome::SuspendedThere(number) => {
                    self.parked.lock().insert(number, (socket.into_std()?.into(), Instant::now()));
                }
                Outcome::SuspendedHere(number) => {
                    // The other router closes the connection once it has parked its socket.
                    let _closed = connection.read_u8().await;
                    self.suspended.lock().push((socket.into_std()?.into(), other, number));
                }
            }
            Ok(())
        };
        tokio::select! {
            carried = carried => carried,
            () = self.lost(other) => Ok(()),
            () = async { sleep(suspension(busy.clone()).await).await } => Ok(()),
        }
    }
}
