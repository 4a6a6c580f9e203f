//! The protocol between instances and the router: JSON messages in the packets of a Unix-domain socket, with file
//! descriptors attached.

use super::addresses::RoutingTarget;
use crate::datadir::options::ServerOptions;
use crate::datadir::requests::{self, PING_INTERVAL};
use crate::error::{Error, RemoteError, Result};
use redoubt_session::CancelSecret;
use redoubt_session::cluster::Member;
use redoubt_session::settings::{Parameter, Settings};
use rustix::io::retry_on_intr;
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{
    self, AddressFamily, RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, SocketAddrUnix, SocketFlags, SocketType,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::net::IpAddr;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

const SOCKET_NAME: &str = "router";
const MAX_PACKET_BYTES: usize = 32 << 10;
const MAX_ATTACHED_FDS: usize = 2;
/// How long a command waits for the router. The router never blocks, but it pauses while an upgrade replaces its
/// binary.
const ROUTER_TIMEOUT: Duration = Duration::from_secs(10);

/// A message to the router.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// An instance has started. If it has no ID, the router assigns one.
    Join {
        id: Option<u16>,
    },
    Heartbeat(Heartbeat),
    /// The instance can accept clients. This is the response to [`RouterMessage::Offer`], with which the router asks
    /// whether it can.
    Ready,
    /// The response to a [`RouterMessage::Drain`] that applies to all connections. It is sent once the instance has no
    /// client connections left.
    Drained,
    /// Reports that the writer has stopped streaming to the reader with this run ID.
    Evict {
        reader: u64,
    },
    /// A client's cancel request, which may be for a session on another instance.
    Cancel {
        pid: i32,
        secret: CancelSecret,
    },
    /// Hands over a session from an instance that is stepping down. Carries the client's socket and a file with the
    /// serialised session.
    Session,
    /// Passes the attached socket on to a reader, over which the writer then offers it a session.
    OfferSession {
        reader: u64,
    },
    /// Like [`Request::Session`], for a session that the reader with this run ID has accepted.
    ReturnSession {
        reader: u64,
    },
    /// Passes the attached socket on to a reader, which then receives query fragments to execute over that socket.
    Tasks {
        reader: u64,
    },
    /// Requests that a reader warm its caches before a switchover promotes it. The attached socket is passed on to that
    /// reader, for its response.
    Warm {
        reader: Option<u16>,
    },
    Failover {
        to: Option<u16>,
    },
    /// Requests that an instance step down and restart.
    Restart {
        id: u16,
    },
    /// Asks the router to connect the socket sent with this request to the socket named `socket` on an instance's
    /// machine. If `instance` is `None`, that is the writer's machine.
    Dial {
        instance: Option<u16>,
        socket: String,
    },
    Status,
    /// Resumes a paused cluster, and prevents it from pausing while this connection to the router is open.
    Wake,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Heartbeat {
    /// When the heartbeat was sent, by the instance's own clock.
    pub(super) sent_ms: u64,
    pub(super) member: Member,
    /// The instance's volume epoch once it has taken over as the writer, otherwise 0.
    pub(super) epoch: u64,
    /// The instance's [`redoubt_wire::KeepaliveSettings`], for the client connections that the router proxies to other
    /// machines.
    pub(super) keepalive: Option<[u32; 4]>,
}

/// A message from the router to an instance or a command. The router expels an instance from the cluster by closing its
/// connection, and the instance then restarts.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum RouterMessage {
    Admitted(JoinResponse),
    Refused(RemoteError),
    /// Renews the writer's lease. It confirms that the instance was still the writer when the router received the
    /// heartbeat sent at `sent_ms`.
    Renewed {
        sent_ms: u64,
        fenced_epoch: u64,
    },
    Members(Vec<Member>),
    /// Appoints the instance as the writer. `readers` are the run IDs of the readers that it must expect.
    Lead {
        readers: Vec<u64>,
    },
    /// Makes the instance follow the writer. Carries the reader's end of a new replication stream.
    Follow,
    /// Gives the writer its end of a new replication stream, as an attached socket. `reader` is the run ID of the
    /// reader at the other end.
    Feed {
        reader: u64,
    },
    /// Notifies the writer that a reader listed in [`RouterMessage::Lead`] has left the cluster, so the writer need not
    /// wait for it.
    Release {
        reader: u64,
    },
    /// Gives a reader the socket attached to a [`Request::Tasks`]. The reader receives query fragments to execute over
    /// that socket.
    Tasks,
    /// Gives a reader the socket attached to a [`Request::OfferSession`].
    OfferSession,
    /// Makes a reader warm its caches, and respond on the attached socket. See [`Request::Warm`].
    Warm,
    StepDown,
    /// Notifies an instance that clients are waiting for it. They are handed over only after the instance responds, so
    /// that a hung instance gets none.
    Offer,
    /// Hands a client to an instance. The client's socket is attached, and so is its serialised session if it has one.
    Client {
        ends: Option<redoubt_wire::ConnectionAddresses>,
        /// The ID of the router that proxies the connection, if the client connected to another machine.
        router: Option<u16>,
        /// Whether a proxied client runs as its router's user or as root.
        #[serde(default)]
        is_owner: bool,
        /// The target of the address that a new client has connected to. Release 0.6.0 does not send it.
        target: Option<RoutingTarget>,
    },
    /// Makes the instance close client connections once they are between transactions. It applies to the connections
    /// proxied by `router`, or to all connections if `router` is `None`.
    Drain {
        router: Option<u16>,
    },
    Cancel {
        pid: i32,
        secret: CancelSecret,
    },
    Reload,
    Promoted(Member),
    /// The response to [`Request::Dial`]. If `is_local`, the requested socket is on this machine, and the caller
    /// connects to it directly.
    Dialed {
        is_local: bool,
    },
    /// The response to [`Request::Wake`] while a cluster that can pause has no writer.
    Waking,
}

impl RouterMessage {
    pub(super) fn from_error(reason: Error) -> Self {
        Self::Refused(reason.into())
    }
}

/// The router's response to a join: the instance's ID, and the options that `redoubt start` was given.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct JoinResponse {
    pub(super) id: u16,
    pub(super) run: u64,
    /// The port on which clients can connect directly to this instance.
    pub(super) port: u16,
    /// Whether this is the only instance on its machine, as in a multi-machine cluster.
    pub(super) is_alone: bool,
    pub(super) readers: u16,
    pub(super) lease_ms: u64,
    pub(super) listen: Vec<IpAddr>,
    pub(super) settings: Vec<String>,
    pub(super) segment_pages: Option<u64>,
    pub(super) postgres_version: Option<u32>,
}

impl JoinResponse {
    pub(super) fn new(start: &ServerOptions, settings: &Settings) -> Self {
        let (port, lease_ms) =
            (settings.int(Parameter::Port) as u16, settings.int(Parameter::WriterLease) as u64);
        let ServerOptions { readers, listen, settings, segment_pages, .. } = start.clone();
        let postgres_version = start.postgres_version.map(|version| version.major());
        Self { port, readers, lease_ms, listen, settings, segment_pages, postgres_version, ..Self::default() }
    }
}

/// One end of a connection to the router.
pub(super) struct RouterLink(pub(super) OwnedFd);

/// Calls `act` with a short path to the socket, through the open directory in `/proc/self/fd`. A socket path is limited
/// to 107 bytes.
fn with_short_socket_path<T>(directory: &Path, act: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    let directory = File::open(directory)?;
    act(Path::new(&format!("/proc/self/fd/{}/{SOCKET_NAME}", directory.as_raw_fd())))
}

impl RouterLink {
    /// Binds the router's socket, accessible only to the cluster's own user. The caller must have locked the directory.
    pub(super) fn listen(directory: &Path) -> io::Result<OwnedFd> {
        let path = directory.join(SOCKET_NAME);
        let _absent = fs::remove_file(&path);
        let socket =
            net::socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        with_short_socket_path(directory, |path| Ok(net::bind(&socket, &SocketAddrUnix::new(path)?)?))?;
        fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
        net::listen(&socket, 64)?;
        Ok(socket)
    }

    /// Connects to the router for a command-line tool, with timeouts on connecting, sending and receiving.
    pub(super) fn connect(directory: &Path) -> io::Result<Self> {
        Self::connect_with_timeout(directory, Some(ROUTER_TIMEOUT))
    }

    fn connect_with_timeout(directory: &Path, limit: Option<Duration>) -> io::Result<Self> {
        let socket = with_short_socket_path(directory, |path| {
            requests::connect_with_timeout(path, SocketType::SEQPACKET, limit)
        })?;
        set_socket_timeout(&socket, Timeout::Recv, limit)?;
        Ok(Self(socket))
    }

    /// Connects to the router, sends a request and waits for the response.
    pub(super) fn request(directory: &Path, request: &Request) -> Result<(Self, RouterMessage)> {
        // An instance keeps its link for its whole life, and must survive a stalled router, so it uses no timeout.
        let limit = (!matches!(request, Request::Join { .. })).then_some(ROUTER_TIMEOUT);
        let link =
            Self::connect_with_timeout(directory, limit).map_err(|error| {
                match requests::is_timeout(&error) {
                    true => Error::NoResponse("the router"),
                    false => Error::connect_failed("cluster started with --readers", directory, error),
                }
            })?;
        let receive = || -> io::Result<(RouterMessage, Vec<OwnedFd>)> {
            if !matches!(request, Request::Failover { .. } | Request::Restart { .. }) {
                return link.receive();
            }
            // The router responds when the change is complete, or after `redoubt.failover_wait_s`.
            set_socket_timeout(&link.0, Timeout::Recv, Some(PING_INTERVAL))?;
            requests::receive_while_peer_answers_pings(
                || link.receive(),
                || Self::request(directory, &Request::Status).is_ok(),
            )
        };
        match link.send(request, &[]).and_then(|()| receive()) {
            Ok((RouterMessage::Refused(reason), _)) => Err(reason.into()),
            Ok((order, _)) => Ok((link, order)),
            Err(error) => Err(Error::request_failed("the router", &error)),
        }
    }

    pub(super) fn send(&self, message: &impl Serialize, files: &[OwnedFd]) -> io::Result<()> {
        self.send_borrowed(message, &Vec::from_iter(files.iter().map(AsFd::as_fd)))
    }

    pub(super) fn send_borrowed(&self, message: &impl Serialize, files: &[BorrowedFd<'_>]) -> io::Result<()> {
        let bytes = serde_json::to_vec(message)?;
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_ATTACHED_FDS))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if bytes.len() > MAX_PACKET_BYTES || !control.push(SendAncillaryMessage::ScmRights(files)) {
            return Err(io::Error::other("the message is too long"));
        }
        retry_on_intr(|| net::sendmsg(&self.0, &[IoSlice::new(&bytes)], &mut control, SendFlags::NOSIGNAL))?;
        Ok(())
    }

    /// Shuts down the sending side. The peer still receives the messages already sent.
    pub(super) fn close(&self) {
        let _closed_already = net::shutdown(&self.0, net::Shutdown::Write);
    }

    /// Receives a message and its attached files. Fails with `BrokenPipe` if and only if the peer has closed the link.
    pub(super) fn receive<T: DeserializeOwned>(&self) -> io::Result<(T, Vec<OwnedFd>)> {
        let mut bytes = [0; MAX_PACKET_BYTES];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_ATTACHED_FDS))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let length = loop {
            match net::recvmsg(
                &self.0,
                &mut [IoSliceMut::new(&mut bytes)],
                &mut control,
                RecvFlags::CMSG_CLOEXEC,
            ) {
                // A reset is reported once, ahead of the messages that the peer sent before it.
                Err(rustix::io::Errno::INTR | rustix::io::Errno::CONNRESET) => {}
                received => break received?.bytes,
            }
        };
        if length == 0 {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let files = control.drain().filter_map(|message| match message {
            RecvAncillaryMessage::ScmRights(files) => Some(files),
            _ => None,
        });
        Ok((serde_json::from_slice(&bytes[..length])?, files.flatten().collect()))
    }
}
