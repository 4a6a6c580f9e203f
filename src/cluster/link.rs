//! What instances and the router say to each other: JSON in the packets of a Unix-domain socket, with open files attached.

use crate::datadir::options::Start;
use crate::datadir::requests::{self, PING_INTERVAL};
use crate::error::{Error, Failure, Result};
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
const MAX_FILES: usize = 2;
/// How long a command waits for the router. That never blocks, but it pauses while an upgrade replaces its program.
const ROUTER_TIMEOUT: Duration = Duration::from_secs(10);

/// To the router.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// An instance has started; without a number it is given one.
    Join {
        id: Option<u16>,
    },
    Heartbeat(Heartbeat),
    /// The answer to [`Order::Offer`].
    Ready,
    /// The answer to [`Order::Drain`] of all connections, if there are none.
    Drained,
    /// From the writer: it gives a reader up.
    Evict {
        reader: u64,
    },
    /// A client's request that may be for another instance's session.
    Cancel {
        pid: i32,
        secret: CancelSecret,
    },
    /// From an instance that steps down, with a client's socket and a file that describes its session.
    Session,
    /// With a socket for a reader, over which it gets parts of queries to run.
    Tasks {
        reader: u64,
    },
    /// With a socket for the reader that a switchover is about to choose.
    Warm {
        reader: Option<u16>,
    },
    Failover {
        to: Option<u16>,
    },
    /// An instance is to step down and start again.
    Restart {
        id: u16,
    },
    /// With a socket that is to be joined to one on an instance's machine, or on the writer's.
    Dial {
        instance: Option<u16>,
        socket: String,
    },
    Status,
    /// Ends a pause, and prevents one while this link is open.
    Wake,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Heartbeat {
    /// Of the instance's own clock.
    pub(super) sent_ms: u64,
    pub(super) member: Member,
    /// Its volume epoch once it has taken over as the writer, else 0.
    pub(super) epoch: u64,
    /// Its [`redoubt_wire::Keepalive`], for the clients that the router carries to other machines.
    pub(super) keepalive: Option<[u32; 4]>,
}

/// From the router. An instance whose link the router closes is out of the cluster, and starts again.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Order {
    Admitted(Admission),
    Refused(Failure),
    /// It was still the writer when the heartbeat that was sent then arrived.
    Renewed {
        sent_ms: u64,
        fenced_epoch: u64,
    },
    Members(Vec<Member>),
    /// Become the writer of these readers.
    Lead {
        readers: Vec<u64>,
    },
    /// With the reader's end of a new stream.
    Follow,
    /// With the writer's end.
    Feed {
        reader: u64,
    },
    /// A reader of [`Order::Lead`] has gone, and need not be waited for.
    Release {
        reader: u64,
    },
    /// With the socket of [`Request::Tasks`].
    Tasks,
    /// With the socket of [`Request::Warm`].
    Warm,
    StepDown,
    /// There are clients. They are handed over only after the answer, so that an instance that hangs gets none.
    Offer,
    /// With a client's socket, and the description of its session if it has one.
    Client {
        ends: Option<redoubt_wire::Ends>,
        /// The one that carries it from another machine.
        router: Option<u16>,
    },
    /// End the connections that pass through another router, or all, between transactions.
    Drain {
        router: Option<u16>,
    },
    Cancel {
        pid: i32,
        secret: CancelSecret,
    },
    Reload,
    Promoted(Member),
    /// On this machine the caller connects by itself.
    Dialed {
        is_local: bool,
    },
    /// The answer to [`Request::Wake`] while a cluster that can pause has no writer.
    Waking,
}

impl Order {
    pub(super) fn refusal(reason: Error) -> Self {
        Self::Refused(reason.into())
    }
}

/// An instance's number, and what `redoubt start` was given.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Admission {
    pub(super) id: u16,
    pub(super) run: u64,
    /// Its own.
    pub(super) port: u16,
    /// The others are on other machines.
    pub(super) is_alone: bool,
    pub(super) readers: u16,
    pub(super) lease_ms: u64,
    pub(super) listen: Vec<IpAddr>,
    pub(super) settings: Vec<String>,
    pub(super) segment_pages: Option<u64>,
    pub(super) postgres_version: Option<u32>,
}

impl Admission {
    pub(super) fn of(start: &Start, settings: &Settings) -> Self {
        let (port, lease_ms) =
            (settings.int(Parameter::Port) as u16, settings.int(Parameter::WriterLease) as u64);
        let Start { readers, listen, settings, segment_pages, .. } = start.clone();
        let postgres_version = start.postgres_version.map(|version| version.major());
        Self { port, readers, lease_ms, listen, settings, segment_pages, postgres_version, ..Self::default() }
    }
}

/// One end of a connection to the router.
pub(super) struct Link(pub(super) OwnedFd);

/// A socket's path has at most 107 bytes; by way of its open directory it is short.
fn at_short_path<T>(directory: &Path, act: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    let directory = File::open(directory)?;
    act(Path::new(&format!("/proc/self/fd/{}/{SOCKET_NAME}", directory.as_raw_fd())))
}

impl Link {
    /// The router's socket, for the cluster's own user alone. The caller has locked the directory.
    pub(super) fn listen(directory: &Path) -> io::Result<OwnedFd> {
        let path = directory.join(SOCKET_NAME);
        let _absent = fs::remove_file(&path);
        let socket =
            net::socket_with(AddressFamily::UNIX, SocketType::SEQPACKET, SocketFlags::CLOEXEC, None)?;
        at_short_path(directory, |path| Ok(net::bind(&socket, &SocketAddrUnix::new(path)?)?))?;
        fs::set_permissions(path, fs::Permissions::from_mode(0o600))?;
        net::listen(&socket, 64)?;
        Ok(socket)
    }

    /// For a command: connecting, sending and receiving time out.
    pub(super) fn connect(directory: &Path) -> io::Result<Self> {
        Self::connect_within(directory, Some(ROUTER_TIMEOUT))
    }

    fn connect_within(directory: &Path, limit: Option<Duration>) -> io::Result<Self> {
        let socket =
            at_short_path(directory, |path| requests::connect_within(path, SocketType::SEQPACKET, limit))?;
        set_socket_timeout(&socket, Timeout::Recv, limit)?;
        Ok(Self(socket))
    }

    /// Connects to the router and waits for its answer to a request.
    pub(super) fn ask(directory: &Path, request: &Request) -> Result<(Self, Order)> {
        // An instance keeps its link for life, and outlasts a router that pauses.
        let limit = (!matches!(request, Request::Join { .. })).then_some(ROUTER_TIMEOUT);
        let link =
            Self::connect_within(directory, limit).map_err(|error| match requests::is_timeout(&error) {
                true => Error::NoAnswer("the router"),
                false => Error::not_connected("cluster started with --readers", directory, error),
            })?;
        let receive = || -> io::Result<(Order, Vec<OwnedFd>)> {
            if !matches!(request, Request::Failover { .. } | Request::Restart { .. }) {
                return link.receive();
            }
            // The router answers when the change is made, or after `redoubt.failover_wait_s`.
            set_socket_timeout(&link.0, Timeout::Recv, Some(PING_INTERVAL))?;
            requests::wait_while_alive(|| link.receive(), || Self::ask(directory, &Request::Status).is_ok())
        };
        match link.send(request, &[]).and_then(|()| receive()) {
            Ok((Order::Refused(reason), _)) => Err(reason.into()),
            Ok((order, _)) => Ok((link, order)),
            Err(error) => Err(Error::unanswered("the router", &error)),
        }
    }

    pub(super) fn send(&self, message: &impl Serialize, files: &[OwnedFd]) -> io::Result<()> {
        let bytes = serde_json::to_vec(message)?;
        let files: Vec<BorrowedFd<'_>> = files.iter().map(AsFd::as_fd).collect();
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FILES))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        if bytes.len() > MAX_PACKET_BYTES || !control.push(SendAncillaryMessage::ScmRights(&files)) {
            return Err(io::Error::other("the message is too long"));
        }
        retry_on_intr(|| net::sendmsg(&self.0, &[IoSlice::new(&bytes)], &mut control, SendFlags::NOSIGNAL))?;
        Ok(())
    }

    /// The other end still gets what was sent before.
    pub(super) fn close(&self) {
        let _closed_already = net::shutdown(&self.0, net::Shutdown::Write);
    }

    /// Fails with `BrokenPipe` when, and only when, the other end has closed the link.
    pub(super) fn receive<T: DeserializeOwned>(&self) -> io::Result<(T, Vec<OwnedFd>)> {
        let mut bytes = [0; MAX_PACKET_BYTES];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(MAX_FILES))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        let length = loop {
            match net::recvmsg(
                &self.0,
                &mut [IoSliceMut::new(&mut bytes)],
                &mut control,
                RecvFlags::CMSG_CLOEXEC,
            ) {
                // A reset is reported once, ahead of what the other end sent before it.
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
