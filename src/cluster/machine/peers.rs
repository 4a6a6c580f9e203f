//! What crosses between the routers of two machines: a TCP connection with mutual TLS for each call. A call is one message and
//! its answer; a client's or a stream's bytes may follow.

use super::roles::Presence;
use super::{LOOK, Local, MachineRouter};
use crate::cluster::addresses::{Address, Target};
use crate::cluster::link::Order;
use crate::cluster::{orders, stream};
use crate::error::{Context, Result};
use parking_lot::Mutex;
use redoubt_quic::{Identity, MemberName, tls};
use redoubt_session::cluster::{Member, Role};
use redoubt_wire::Ends;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};
use tokio_rustls::{TlsAcceptor, TlsConnector};

/// How long a call may take to be answered.
const PATIENCE: Duration = Duration::from_secs(2);
/// How often each machine is asked how it is.
const PROBE: Duration = Duration::from_millis(500);
/// Connections through a machine are cut when so many probes in a row were not answered.
const LOST_PROBES: u32 = 3;

type Connection = tokio_rustls::TlsStream<TcpStream>;

/// The answer is the called machine's instance, if it has one. A refusal closes the connection.
#[derive(Serialize, Deserialize)]
pub(super) enum Call {
    Probe,
    Cancel {
        pid: i32,
        secret: i32,
    },
    Feed {
        writer: u64,
        reader: u64,
    },
    Tasks {
        reader: u64,
    },
    Warm {
        reader: u64,
    },
    /// With the description of its session, if it has one.
    Client {
        run: u64,
        ends: Option<Ends>,
    },
}

#[derive(Default)]
struct Probed {
    member: Option<Member>,
    missed: u32,
}

pub(super) struct Peers {
    pub(super) address: SocketAddr,
    listener: TcpListener,
    connector: TlsConnector,
    acceptor: TlsAcceptor,
    probed: Mutex<BTreeMap<SocketAddr, Probed>>,
    turn: AtomicUsize,
}

/// Gives the reactor a socket of any family: waiting, reading and writing are the same for all.
fn register(socket: OwnedFd) -> io::Result<tokio::net::UnixStream> {
    let socket = UnixStream::from(socket);
    socket.set_nonblocking(true)?;
    tokio::net::UnixStream::from_std(socket)
}

async fn send(connection: &mut Connection, message: &impl Serialize, more: &[u8]) -> io::Result<()> {
    connection.write_all(&stream::encode(message, more)).await?;
    connection.flush().await
}

async fn receive<T: DeserializeOwned>(connection: &mut Connection) -> io::Result<(T, Vec<u8>)> {
    let lengths = [connection.read_u32_le().await?, connection.read_u32_le().await?];
    let mut bytes = lengths.map(u32::to_le_bytes).concat();
    connection.take(lengths.map(u64::from).iter().sum()).read_to_end(&mut bytes).await?;
    stream::read(&mut &bytes[..])
}

impl Peers {
    pub(super) async fn bind(address: SocketAddr, identity: &Identity) -> Result<Self> {
        Ok(Self {
            address,
            listener: TcpListener::bind(address).await.context(format!("cannot listen on {address}"))?,
            connector: Arc::new(identity.tls_client_config()?).into(),
            acceptor: Arc::new(identity.tls_server_config()?).into(),
            probed: Mutex::default(),
            turn: AtomicUsize::new(0),
        })
    }

    pub(super) async fn call(
        &self,
        to: SocketAddr,
        call: Call,
        more: &[u8],
    ) -> io::Result<(Connection, Option<Member>)> {
        let exchange = async {
            let socket = TcpStream::connect(to).await?;
            socket.set_nodelay(true)?;
            let name = MemberName::Writer.to_string().try_into().map_err(io::Error::other)?;
            let mut connection = self.connector.connect(name, socket).await?.into();
            send(&mut connection, &(self.address, call), more).await?;
            let (member, _) = receive(&mut connection).await?;
            Ok((connection, member))
        };
        timeout(PATIENCE, exchange).await?
    }

    /// Storage nodes have certificates of the same authority, and no business here.
    async fn accept(&self, socket: TcpStream) -> io::Result<Connection> {
        socket.set_nodelay(true)?;
        let connection = self.acceptor.accept(socket).await?;
        let is_instance =
            tls::names(connection.get_ref().1.peer_certificates().unwrap_or_default(), MemberName::Writer);
        if is_instance { Ok(connection.into()) } else { Err(io::ErrorKind::PermissionDenied.into()) }
    }

    pub(super) fn member_at(&self, router: SocketAddr) -> Option<Member> {
        self.probed.lock().get(&router)?.member.clone()
    }

    /// Carries bytes both ways until they end, or the other machine is lost.
    async fn carry(&self, socket: OwnedFd, mut connection: Connection, other: SocketAddr) -> io::Result<()> {
        let _not_tcp = rustix::net::sockopt::set_tcp_nodelay(&socket, true);
        let mut socket = register(socket)?;
        self.probed.lock().entry(other).and_modify(|probed| probed.missed = 0);
        let lost = async {
            while self.probed.lock().get(&other).is_none_or(|probed| probed.missed < LOST_PROBES) {
                sleep(PROBE).await;
            }
        };
        tokio::select! {
            carried = tokio::io::copy_bidirectional(&mut socket, &mut connection) => carried.map(drop),
            () = lost => Ok(()),
        }
    }
}

impl MachineRouter {
    /// Accepts clients and other machines' calls, and probes those.
    pub(super) fn serve(self: &Arc<Self>, addresses: Vec<Address>) -> io::Result<()> {
        let _context = self.runtime.enter();
        for address in addresses.into_iter().map(Arc::new) {
            for listener in address.listeners() {
                tokio::spawn(self.clone().accept_clients(register(listener.try_clone()?)?, address.clone()));
            }
        }
        let (called, prober) = (self.clone(), self.clone());
        tokio::spawn(async move {
            loop {
                match called.peers.listener.accept().await {
                    Ok((socket, _)) => drop(tokio::spawn(called.clone().answer(socket))),
                    Err(_) => sleep(LOOK).await,
                }
            }
        });
        tokio::spawn(async move {
            loop {
                for Presence { router, .. } in prober.view().present {
                    prober.peers.probed.lock().entry(router).or_default();
                }
                prober
                    .peers
                    .probed
                    .lock()
                    .keys()
                    .for_each(|other| drop(tokio::spawn(prober.clone().probe(*other))));
                sleep(PROBE).await;
            }
        });
        Ok(())
    }

    async fn probe(self: Arc<Self>, other: SocketAddr) {
        let answer = self.peers.call(other, Call::Probe, &[]).await;
        self.peers.probed.lock().entry(other).and_modify(|probed| match answer {
            Ok((_, member)) => *probed = Probed { member, missed: 0 },
            Err(_) => probed.missed = probed.missed.saturating_add(1),
        });
    }

    async fn answer(self: Arc<Self>, socket: TcpStream) -> io::Result<()> {
        let mut connection = timeout(PATIENCE, self.peers.accept(socket)).await??;
        let ((other, call), session) = timeout(PATIENCE, receive(&mut connection)).await??;
        let member = self.known.lock().local.as_ref().map(|local| local.member.clone());
        let (ours, theirs) = UnixStream::pair()?;
        let is_taken = match call {
            Call::Probe => return send(&mut connection, &member, &[]).await,
            Call::Cancel { pid, secret } => {
                self.order(|_| true, &Order::Cancel { pid, secret }, &[]);
                return Ok(());
            }
            Call::Feed { writer, reader } => {
                self.order(|local| local.own.run == writer, &Order::Feed { reader }, &[theirs.into()])
            }
            Call::Tasks { reader } | Call::Warm { reader } => self.give_socket(reader, &call, theirs.into()),
            Call::Client { run, ends } => self.give_client(run, theirs.into(), ends, &session)?,
        };
        if !is_taken {
            return Ok(());
        }
        send(&mut connection, &member, &[]).await?;
        self.peers.carry(ours.into(), connection, other).await
    }

    fn give_client(&self, run: u64, socket: OwnedFd, ends: Option<Ends>, session: &[u8]) -> io::Result<bool> {
        let described = (!session.is_empty()).then(|| orders::file_of(session)).transpose()?;
        let files: Vec<_> = [socket].into_iter().chain(described).collect();
        let fits = |local: &Local| {
            local.own.run == run && local.member.role != Role::Starting && !local.is_stepping_down
        };
        Ok(self.order(fits, &Order::Client { ends }, &files))
    }

    fn give_socket(&self, reader: u64, call: &Call, socket: OwnedFd) -> bool {
        let order = if matches!(call, Call::Warm { .. }) { Order::Warm } else { Order::Tasks };
        self.order(|local| local.own.run == reader, &order, &[socket])
    }

    pub(super) async fn carry_warming(&self, reader: Option<u16>, files: Vec<OwnedFd>) -> io::Result<()> {
        let reader = self.view().successor(reader).map_err(io::Error::other)?.run;
        self.carry_to(reader, Call::Warm { reader }, files).await
    }

    /// Joins a socket to a reader. It is closed if that cannot be reached.
    pub(super) async fn carry_to(&self, reader: u64, call: Call, mut files: Vec<OwnedFd>) -> io::Result<()> {
        let other =
            self.view().present.iter().find(|found| found.member.run == reader).map(|found| found.router);
        let (socket, other) = files.pop().zip(other).ok_or(io::ErrorKind::NotFound)?;
        if other == self.peers.address {
            self.give_socket(reader, &call, socket);
            return Ok(());
        }
        let (connection, _) = self.peers.call(other, call, &[]).await?;
        self.peers.carry(socket, connection, other).await
    }

    /// Joins the instance to a writer, for as long as that is what the roles say.
    pub(super) async fn follow(self: Arc<Self>, writer: Presence, reader: u64) -> io::Result<()> {
        let is_wanted = |local: &Local| local.own.run == reader && local.under == Some(writer.member.run);
        while self.known.lock().local.as_ref().is_some_and(is_wanted) {
            if let Ok((connection, _)) =
                self.peers.call(writer.router, Call::Feed { writer: writer.member.run, reader }, &[]).await
            {
                let (ours, theirs) = UnixStream::pair()?;
                self.order(is_wanted, &Order::Follow, &[theirs.into()]);
                return self.peers.carry(ours.into(), connection, writer.router).await;
            }
            sleep(PROBE).await;
        }
        Ok(())
    }

    async fn accept_clients(self: Arc<Self>, listener: tokio::net::UnixStream, address: Arc<Address>) {
        let accept = || Ok(rustix::net::accept_with(&listener, rustix::net::SocketFlags::CLOEXEC)?);
        loop {
            let Ok(socket) = listener.async_io(Interest::READABLE, accept).await else {
                sleep(LOOK).await;
                continue;
            };
            let (router, address) = (self.clone(), address.clone());
            tokio::spawn(async move {
                if router.route(&address.target, &socket, &[], Instant::now()).await.is_err() {
                    address.refuse(&socket);
                }
            });
        }
    }

    /// One after the other: listeners come first.
    pub(super) async fn move_sessions(self: Arc<Self>, sessions: Vec<Vec<OwnedFd>>) {
        let since = Instant::now();
        for [socket, file] in sessions.into_iter().flat_map(<[OwnedFd; 2]>::try_from) {
            let moved =
                async { self.route(&Target::Writer, &socket, &orders::contents_of(file)?, since).await };
            if let Err(error) = moved.await {
                tracing::warn!(%error, "a session could not be moved");
            }
        }
    }

    /// Holds a client until an instance has taken it.
    async fn route(
        self: &Arc<Self>,
        target: &Target,
        socket: &OwnedFd,
        session: &[u8],
        since: Instant,
    ) -> io::Result<()> {
        while since.elapsed() < self.failover_wait {
            let view = self.view();
            let fitting = target.among(&view.serving().map(|found| &found.member).collect::<Vec<_>>());
            let turn = self.peers.turn.fetch_add(usize::from(fitting.len() > 1), Ordering::Relaxed);
            let chosen = turn
                .checked_rem(fitting.len())
                .and_then(|turn| view.serving().find(|found| found.member.id == fitting[turn]));
            if let Some(&Presence { member: Member { run, .. }, router: other }) = chosen {
                if self.give_client(run, socket.try_clone()?, None, session)? {
                    return Ok(());
                }
                if other != self.peers.address
                    && let Ok((connection, _)) = self
                        .peers
                        .call(other, Call::Client { run, ends: redoubt_wire::ends_of(socket)? }, session)
                        .await
                {
                    let (router, socket) = (self.clone(), socket.try_clone()?);
                    tokio::spawn(async move { router.peers.carry(socket, connection, other).await });
                    return Ok(());
                }
            }
            sleep(LOOK).await;
        }
        Err(io::ErrorKind::TimedOut.into())
    }
}
