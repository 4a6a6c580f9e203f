//! Request sockets in a cluster's directory, through which `redoubt` commands talk to a running process. A request and
//! its response are each one line of JSON. Only the directory's owner may connect.
//!
//! No request waits forever. One that may take arbitrarily long is abandoned when its process stops responding to
//! pings.

use crate::error::{Error, RemoteError, Result};
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, SocketAddrUnix, SocketFlags, SocketType};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::{Duration, Instant};

/// The timeout for connecting, for reading a request, and for a ping.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a process is pinged while it works on a long request.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(5);
/// How long a process may go without responding to pings, or to a trivial request, before the request fails.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_REQUEST_BYTES: u64 = 1 << 20;

/// One end of a connection to a request socket. The connection carries one request and its response.
pub(crate) struct RequestConnection {
    stream: UnixStream,
    /// Opens another connection to the same process, for a ping.
    reconnect: Option<Reconnect>,
}

type Reconnect = Box<dyn Fn() -> io::Result<UnixStream> + Send + Sync>;

/// Serves a request socket for the life of the process. Each request is passed to `handle` on its own thread.
pub(crate) fn serve<R: DeserializeOwned>(
    directory: &Path,
    name: &str,
    handle: impl Fn(R, RequestConnection) + Clone + Send + 'static,
) -> io::Result<()> {
    let _of_an_earlier_process = fs::remove_file(directory.join(name));
    let listener = with_short_socket_path(directory, name, UnixListener::bind)?;
    fs::set_permissions(directory.join(name), fs::Permissions::from_mode(0o600))?;

    let accept = move || {
        for call in listener.incoming().flatten().map(RequestConnection::from) {
            let handle = handle.clone();
            crate::program::spawn_or_run_inline("redoubt-request", move || {
                if let Ok(request) = call.read(Some(SOCKET_TIMEOUT), MAX_REQUEST_BYTES) {
                    handle(request, call);
                }
            });
        }
    };
    std::thread::Builder::new().name("redoubt-request".into()).spawn(accept).map(drop)
}

/// Connects to a socket in a directory.
pub(crate) fn connect(directory: &Path, name: &str) -> io::Result<UnixStream> {
    with_short_socket_path(directory, name, |path| connect_to(Path::new(&path)))
}

pub(crate) fn connect_to(path: &Path) -> io::Result<UnixStream> {
    let stream = UnixStream::from(connect_with_timeout(path, SocketType::STREAM, Some(SOCKET_TIMEOUT))?);
    stream.set_write_timeout(None)?;
    Ok(stream)
}

/// Connects with a timeout, because connecting blocks once a hung process's backlog is full. `limit` remains the
/// socket's send timeout.
pub(crate) fn connect_with_timeout(
    path: &Path,
    kind: SocketType,
    limit: Option<Duration>,
) -> io::Result<OwnedFd> {
    let socket = rustix::net::socket_with(AddressFamily::UNIX, kind, SocketFlags::CLOEXEC, None)?;
    set_socket_timeout(&socket, Timeout::Send, limit)?;
    let address = SocketAddrUnix::new(path)?;
    rustix::io::retry_on_intr(|| rustix::net::connect(&socket, &address))?;
    Ok(socket)
}

/// Returns whether the result of a connection attempt shows that a process is listening, even a hung one.
pub(crate) fn indicates_process_is_listening<T>(connected: io::Result<T>) -> bool {
    connected.err().is_none_or(|error| is_timeout(&error))
}

pub(crate) fn is_timeout(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
}

/// Retries `receive`, which times out after [`PING_INTERVAL`], until it gets a response or pings have failed for
/// [`RESPONSE_TIMEOUT`].
pub(crate) fn receive_while_peer_answers_pings<T>(
    mut receive: impl FnMut() -> io::Result<T>,
    answers_ping: impl Fn() -> bool,
) -> io::Result<T> {
    let mut last_heard = Instant::now();
    loop {
        match receive() {
            Err(error) if is_timeout(&error) => {
                if answers_ping() {
                    last_heard = Instant::now();
                } else if last_heard.elapsed() >= RESPONSE_TIMEOUT {
                    return Err(error);
                }
            }
            received => return received,
        }
    }
}

impl From<UnixStream> for RequestConnection {
    fn from(stream: UnixStream) -> Self {
        Self { stream, reconnect: None }
    }
}

impl RequestConnection {
    pub(crate) fn open(directory: &Path, name: &str) -> io::Result<Self> {
        // Pings go through the open socket file, so they reach the same process even after the file has been removed or
        // replaced.
        let flags = rustix::fs::OFlags::PATH | rustix::fs::OFlags::CLOEXEC;
        let file = rustix::fs::open(directory.join(name), flags, rustix::fs::Mode::empty())?;
        let reconnect = move || connect_to(Path::new(&format!("/proc/self/fd/{}", file.as_raw_fd())));
        Ok(Self::with_reconnect(connect(directory, name)?, reconnect))
    }

    pub(crate) fn with_reconnect(
        stream: UnixStream,
        reconnect: impl Fn() -> io::Result<UnixStream> + Send + Sync + 'static,
    ) -> Self {
        Self { stream, reconnect: Some(Box::new(reconnect)) }
    }

    /// Sends a request and returns the response. Without a `limit`, waits for as long as the process responds to pings.
    pub(crate) fn request<A: DeserializeOwned>(
        self,
        request: &impl Serialize,
        limit: Option<Duration>,
    ) -> Result<A> {
        let exchange = || -> io::Result<Result<A, RemoteError>> {
            self.stream.set_write_timeout(Some(RESPONSE_TIMEOUT))?;
            self.write(request)?;
            self.read(limit, u64::MAX)
        };
        exchange().map_err(|error| Error::request_failed("the server", &error))?.map_err(Error::from)
    }

    pub(crate) fn respond(self, answer: Result<impl Serialize>) {
        let _caller_has_gone = self.try_respond(answer);
    }

    /// Sends the response. Fails if the caller has disconnected.
    pub(crate) fn try_respond(self, answer: Result<impl Serialize>) -> io::Result<()> {
        self.write(&answer.map_err(RemoteError::from))
    }

    /// Sends a successful response, and returns the connection for further use.
    pub(crate) fn respond_and_keep(self, answer: impl Serialize) -> io::Result<UnixStream> {
        self.write(&Ok::<_, RemoteError>(answer)).map(|()| self.stream)
    }

    /// Returns whether the caller has disconnected without waiting for the response.
    pub(crate) fn has_caller_gone(&self) -> bool {
        let flags = rustix::net::RecvFlags::PEEK | rustix::net::RecvFlags::DONTWAIT;
        matches!(rustix::net::recv(&self.stream, &mut [0; 1], flags), Ok((0, _)))
    }

    pub(crate) fn respond_with_error(self, reason: Error) {
        self.respond(Err::<(), _>(reason));
    }

    fn write(&self, message: &impl Serialize) -> io::Result<()> {
        (&self.stream).write_all((serde_json::to_string(message)? + "\n").as_bytes())
    }

    fn read<T: DeserializeOwned>(&self, limit: Option<Duration>, max_bytes: u64) -> io::Result<T> {
        self.stream.set_read_timeout(Some(limit.unwrap_or(PING_INTERVAL)))?;
        let (mut reader, mut line) = (BufReader::new((&self.stream).take(max_bytes)), Vec::new());
        let mut receive = || reader.read_until(b'\n', &mut line);
        if limit.is_some() {
            receive()?;
        } else {
            receive_while_peer_answers_pings(receive, || self.responds_to_ping())?;
        }
        Ok(serde_json::from_slice(&line)?)
    }

    /// Returns whether the process responds to a ping. A ping is an empty request, to which servers of every release
    /// respond by closing the connection.
    fn responds_to_ping(&self) -> bool {
        let Some(reconnect) = &self.reconnect else { return false };
        let ping = |mut stream: UnixStream| {
            stream.set_read_timeout(Some(SOCKET_TIMEOUT))?;
            stream.write_all(b"\n")?;
            stream.read(&mut [0])
        };
        reconnect().and_then(ping).err().is_none_or(|error| !is_timeout(&error))
    }
}

/// Calls `act` with a short path to the socket, through the open directory in `/proc/self/fd`. A socket path is limited
/// to 107 bytes.
fn with_short_socket_path<T>(
    directory: &Path,
    name: &str,
    act: fn(String) -> io::Result<T>,
) -> io::Result<T> {
    let directory = File::open(directory)?;
    act(format!("/proc/self/fd/{}/{name}", directory.as_raw_fd()))
}
