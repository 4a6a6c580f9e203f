//! A client's socket, which another thread can check for disconnection while a statement runs.

use crate::reactor::{Reactor, SocketRegistration};
use crate::workers::TaskMonitor;
use redoubt_session::settings::{Parameter, Settings};
use redoubt_session::{Session, SessionHandle};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, Shutdown, recv, send, shutdown};
use socket2::{SockRef, TcpKeepalive};
use std::cell::RefCell;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const RECEIVE_BUFFER_BYTES: usize = 64 * 1024;

thread_local! {
    /// This thread's buffer for receiving from a socket. Safe code cannot receive into the caller's uninitialised
    /// buffer, and copying the received bytes from here costs less than zeroing that whole buffer.
    static RECEIVE_BUFFER: RefCell<Vec<u8>> = RefCell::new(Vec::with_capacity(RECEIVE_BUFFER_BYTES));
}

/// The values of `tcp_keepalives_idle`, `tcp_keepalives_interval`, `tcp_keepalives_count` and `tcp_user_timeout`.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeepaliveSettings(pub [u32; 4]);

impl KeepaliveSettings {
    /// Reads the keepalive parameters from the settings.
    pub fn from_settings(settings: &Settings) -> Self {
        use Parameter::{TcpKeepalivesCount, TcpKeepalivesIdle, TcpKeepalivesInterval, TcpUserTimeout};
        let parameters = [TcpKeepalivesIdle, TcpKeepalivesInterval, TcpKeepalivesCount, TcpUserTimeout];
        Self(parameters.map(|parameter| u32::try_from(settings.int(parameter)).unwrap_or(0)))
    }

    /// Applies the keepalive parameters to a TCP socket.
    pub fn apply(self, socket: &impl AsFd) -> io::Result<()> {
        // A value of 0 keeps the system default.
        let [idle_s, interval_s, count, timeout_ms] = self.0.map(|value| (value > 0).then_some(value));
        let mut probes = TcpKeepalive::new();
        if let Some(idle_s) = idle_s {
            probes = probes.with_time(Duration::from_secs(idle_s.into()));
        }
        if let Some(interval_s) = interval_s {
            probes = probes.with_interval(Duration::from_secs(interval_s.into()));
        }
        if let Some(count) = count {
            probes = probes.with_retries(count);
        }
        let socket = SockRef::from(socket);
        socket.set_tcp_keepalive(&probes)?;
        socket.set_tcp_user_timeout(timeout_ms.map(|ms| Duration::from_millis(ms.into())))
    }
}

/// A TCP or Unix-domain socket. It is closed when the last clone of this handle is dropped.
#[derive(Clone)]
pub(crate) struct Socket(Arc<SocketState>);

struct SocketState {
    session: OnceLock<SessionHandle>,
    registration: SocketRegistration,
    is_tcp: bool,
}

impl Socket {
    /// Registers a non-blocking socket with the reactor.
    pub(crate) fn new(reactor: &Arc<Reactor>, socket: OwnedFd, is_tcp: bool) -> io::Result<Socket> {
        Ok(Socket(Arc::new(SocketState {
            session: OnceLock::new(),
            registration: reactor.register(socket)?,
            is_tcp,
        })))
    }

    /// Registers a non-blocking Unix-domain socket with this socket's reactor.
    pub(crate) fn register_sibling(&self, socket: OwnedFd) -> io::Result<Socket> {
        Socket::new(self.0.registration.reactor(), socket, false)
    }

    /// Returns a duplicate of the descriptor, which keeps the connection open.
    pub(crate) fn duplicate_fd(&self) -> io::Result<OwnedFd> {
        self.0.registration.as_fd().try_clone_to_owned()
    }

    /// Sets the session that must end when the client disconnects, and applies its keepalive settings.
    pub(crate) fn attach_session(&self, session: &Session) {
        self.0.session.get_or_init(|| session.handle());
        self.apply_keepalives(&session.settings());
    }

    /// Applies the keepalive settings, if this is a TCP socket.
    pub(crate) fn apply_keepalives(&self, settings: &Settings) {
        if self.0.is_tcp
            && let Err(error) = KeepaliveSettings::from_settings(settings).apply(&self.0.registration)
        {
            tracing::warn!(%error, "could not enable TCP keepalives");
        }
    }

    /// Returns the handle through which the worker pool's monitoring thread checks this socket for disconnection while
    /// a statement runs.
    pub(crate) fn client_monitor(&self) -> impl TaskMonitor + use<> {
        Arc::downgrade(&self.0)
    }

    /// Reads from the socket once. Returns whether that emptied the socket, in which case further data will trigger a
    /// readiness event.
    fn receive(&self, buffer: &mut ReadBuf<'_>) -> Result<bool, Errno> {
        let (socket, room) = (&self.0.registration, buffer.remaining());
        if buffer.initialized().len() == buffer.capacity() {
            let (count, _) = recv(socket, buffer.initialize_unfilled(), RecvFlags::empty())?;
            buffer.advance(count);
            return Ok((1..room).contains(&count));
        }
        RECEIVE_BUFFER.with_borrow_mut(|scratch| {
            let scratch = &mut scratch.spare_capacity_mut()[..room.min(RECEIVE_BUFFER_BYTES)];
            let ((bytes, unused), _) = recv(socket, scratch, RecvFlags::empty())?;
            buffer.put_slice(bytes);
            Ok(!bytes.is_empty() && !unused.is_empty())
        })
    }

    #[inline]
    fn handle_write_result(
        &self,
        context: &Context<'_>,
        written: Result<usize, Errno>,
    ) -> Poll<io::Result<usize>> {
        if written == Err(Errno::AGAIN) {
            self.0.registration.wake_when_writable(context)?;
            return Poll::Pending;
        }
        Poll::Ready(Ok(written?))
    }
}

impl TaskMonitor for Weak<SocketState> {
    /// Called while a statement has been running for a long time. Notifies the session if its client has disconnected.
    fn on_long_poll(&self, running_for: Duration) {
        let Some(shared) = self.upgrade() else { return };
        if let Some(session) = shared.session.get()
            && shared.registration.is_read_closed()
        {
            session.report_client_disconnect(running_for);
        }
    }

    fn session(&self) -> Option<SessionHandle> {
        self.upgrade()?.session.get().cloned()
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            ready!(self.0.registration.poll_take_readable(context));
            match self.receive(buffer) {
                Ok(true) => return Poll::Ready(Ok(())),
                Err(Errno::AGAIN) => {}
                other => {
                    self.0.registration.mark_readable();
                    return Poll::Ready(other.map(drop).map_err(Into::into));
                }
            }
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.handle_write_result(context, send(&self.0.registration, bytes, SendFlags::NOSIGNAL))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.handle_write_result(context, rustix::io::writev(&self.0.registration, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Does nothing, because neither TCP nor Unix-domain sockets are buffered here.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(shutdown(&self.0.registration, Shutdown::Write)?))
    }
}
