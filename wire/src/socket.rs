//! A client's socket, which another thread can look at while a statement runs.

use crate::workers::Lookout;
use futures_util::FutureExt;
use parking_lot::Mutex;
use redoubt_session::settings::{Parameter, Settings};
use redoubt_session::{Lifeline, Session};
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::pin::Pin;
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf, Ready};
use tokio::net::{TcpStream, UnixStream};

/// TCP or a Unix-domain socket.
pub(crate) trait Transport: AsyncRead + AsyncWrite + AsFd + Unpin + Send {
    /// What the reactor has last heard of the way in. Reads nothing.
    fn readiness(&self) -> Option<io::Result<Ready>>;

    /// Has the kernel find out when the client's machine or the network is gone.
    fn keep_alive(&self, _settings: &Settings) -> io::Result<()> {
        Ok(())
    }
}

/// The values of `tcp_keepalives_idle`, `tcp_keepalives_interval`, `tcp_keepalives_count` and `tcp_user_timeout`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Keepalive(pub [u32; 4]);

impl Keepalive {
    /// Reads them.
    pub fn of(settings: &Settings) -> Self {
        use Parameter::{TcpKeepalivesCount, TcpKeepalivesIdle, TcpKeepalivesInterval, TcpUserTimeout};
        let parameters = [TcpKeepalivesIdle, TcpKeepalivesInterval, TcpKeepalivesCount, TcpUserTimeout];
        Self(parameters.map(|parameter| u32::try_from(settings.int(parameter)).unwrap_or(0)))
    }

    /// Sets them on a TCP socket.
    pub fn apply(self, socket: &impl AsFd) -> io::Result<()> {
        // 0 leaves the system's value.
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

impl Transport for TcpStream {
    fn keep_alive(&self, settings: &Settings) -> io::Result<()> {
        Keepalive::of(settings).apply(self)
    }

    fn readiness(&self) -> Option<io::Result<Ready>> {
        self.ready(Interest::READABLE).now_or_never()
    }
}

impl Transport for UnixStream {
    fn readiness(&self) -> Option<io::Result<Ready>> {
        self.ready(Interest::READABLE).now_or_never()
    }
}

/// A socket, which is closed with its last clone.
#[derive(Clone)]
pub(crate) struct Socket(Arc<Shared<dyn Transport>>);

struct Shared<T: ?Sized> {
    session: OnceLock<Lifeline>,
    transport: Mutex<T>,
}

impl Socket {
    pub(crate) fn new(transport: impl Transport + 'static) -> Socket {
        Socket(Arc::new(Shared { session: OnceLock::new(), transport: Mutex::new(transport) }))
    }

    /// Another descriptor of it, which keeps the connection open.
    pub(crate) fn duplicate(&self) -> io::Result<OwnedFd> {
        self.0.transport.lock().as_fd().try_clone_to_owned()
    }

    /// Names the session that is to end when the client goes.
    pub(crate) fn serves(&self, session: &Session) {
        self.0.session.get_or_init(|| session.lifeline());
        if let Err(error) = self.0.transport.lock().keep_alive(&session.settings()) {
            tracing::warn!(%error, "TCP keepalives were refused");
        }
    }

    /// For the watcher of its statements.
    pub(crate) fn lookout(&self) -> impl Lookout + use<> {
        Arc::downgrade(&self.0)
    }
}

impl Lookout for Weak<Shared<dyn Transport>> {
    /// Tells the session if its client has gone.
    fn look_after(&self, running_for: Duration) {
        let Some(shared) = self.upgrade() else { return };
        let readiness = shared.transport.try_lock().and_then(|transport| transport.readiness());
        if let (Some(session), Some(Ok(ready))) = (shared.session.get(), readiness)
            && ready.is_read_closed()
        {
            session.client_has_gone(running_for);
        }
    }

    fn session(&self) -> Option<Lifeline> {
        self.upgrade()?.session.get().cloned()
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.transport.lock()).poll_read(context, buffer)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.transport.lock()).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.transport.lock()).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Neither kind of socket buffers anything.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.transport.lock()).poll_shutdown(context)
    }
}
