//! Opens a socket to another server. If the attempt is abandoned, its socket and thread are released soon afterwards.

use super::transport::{Address, INTERRUPT_CHECK_INTERVAL, retry_io};
use super::{check_deadline, connection_failure_error};
use redoubt_error::PgResult;
use socket2::{SockAddr, Socket, Type};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;
use std::time::Instant;

/// The maximum number of concurrent host name lookups. The C library's resolver cannot be interrupted, so each lookup
/// occupies a thread until it finishes.
const MAX_CONCURRENT_LOOKUPS: usize = 8;
/// Linux's error code for the first `connect` call that does not complete within the socket's timeout. Later calls fail
/// with `EALREADY`.
const EINPROGRESS: i32 = 115;
const EALREADY: i32 = 114;

static ACTIVE_LOOKUPS: AtomicUsize = AtomicUsize::new(0);

/// Connects to the first of the server's addresses that accepts the connection.
pub(super) fn connect(address: &Address, deadline: Option<Instant>) -> PgResult<Socket> {
    let candidates = match address {
        Address::Unix(path) => vec![SockAddr::unix(path).map_err(connection_failure_error)?],
        Address::Tcp(host, port) => {
            resolve_host(host, *port, deadline)?.into_iter().map(SockAddr::from).collect()
        }
    };
    let mut last_error = io::Error::other("the host has no address");
    for candidate in &candidates {
        match connect_to_address(candidate, deadline)? {
            Ok(socket) => return Ok(socket),
            Err(error) => last_error = error,
        }
    }
    Err(connection_failure_error(last_error))
}

/// Connects to one address. An error in the outer `Result` is an interrupt or an expired deadline, after which no other
/// address should be tried.
fn connect_to_address(server: &SockAddr, deadline: Option<Instant>) -> PgResult<io::Result<Socket>> {
    let opened = Socket::new(server.domain(), Type::STREAM, None);
    // The write timeout also applies to connecting.
    let socket = match opened
        .and_then(|socket| socket.set_write_timeout(Some(INTERRUPT_CHECK_INTERVAL)).map(|()| socket))
    {
        Ok(socket) => socket,
        failed => return Ok(failed),
    };
    let is_pending = |error: &io::Error| {
        matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted)
            || matches!(error.raw_os_error(), Some(EINPROGRESS | EALREADY))
    };
    loop {
        match redoubt_buffer::run_blocking(|| socket.connect(server)) {
            Err(error) if is_pending(&error) => check_deadline(deadline)?,
            result => return Ok(result.map(|()| socket)),
        }
    }
}

fn resolve_host(host: &str, port: u16, deadline: Option<Instant>) -> PgResult<Vec<SocketAddr>> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(address, port)]);
    }
    let (sender, resolved) = mpsc::channel();
    let resolver = retry_io(deadline, || {
        HostLookupPermit::try_acquire().ok_or_else(|| {
            let _nothing_is_sent = resolved.recv_timeout(INTERRUPT_CHECK_INTERVAL / 10);
            ErrorKind::WouldBlock.into()
        })
    })?;
    let name = (host.to_owned(), port);
    let look_up = move || {
        let _resolver = resolver;
        sender.send(name.to_socket_addrs().map(Vec::from_iter)).is_ok()
    };
    std::thread::Builder::new().name("resolve".into()).spawn(look_up).map_err(connection_failure_error)?;
    retry_io(deadline, || {
        resolved.recv_timeout(INTERRUPT_CHECK_INTERVAL).unwrap_or(Err(ErrorKind::WouldBlock.into()))
    })
}

/// A permit for one of the [`MAX_CONCURRENT_LOOKUPS`] host name lookups.
struct HostLookupPermit;

impl HostLookupPermit {
    fn try_acquire() -> Option<HostLookupPermit> {
        let one_more = |taken| (taken < MAX_CONCURRENT_LOOKUPS).then_some(taken + 1);
        ACTIVE_LOOKUPS
            .try_update(Ordering::Relaxed, Ordering::Relaxed, one_more)
            .ok()
            .map(|_| HostLookupPermit)
    }
}

impl Drop for HostLookupPermit {
    fn drop(&mut self) {
        ACTIVE_LOOKUPS.fetch_sub(1, Ordering::Relaxed);
    }
}
