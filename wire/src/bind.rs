//! The listening sockets of one port.

use parking_lot::Mutex;
use socket2::{Domain, SockAddr, Socket, Type};
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

/// The listen backlog: how many connections the kernel queues until they are accepted.
const LISTEN_BACKLOG: i32 = 1024;

/// The listening sockets that this process has inherited, and uses instead of binding their addresses. See
/// [`crate::Listeners::inherit_sockets`].
pub(crate) static INHERITED_SOCKETS: Mutex<Vec<Socket>> = Mutex::new(Vec::new());

/// The path of a Unix-domain socket, which is removed when this is dropped.
pub struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_file(&self.0) {
            tracing::warn!(path = %self.0.display(), %error, "the socket file could not be removed");
        }
    }
}

type ListeningSockets = (Vec<TcpListener>, Vec<(UnixListener, SocketFile)>);

/// Binds every address, and `.s.PGSQL.<port>` in every directory. The sockets are non-blocking.
pub fn bind_sockets(
    addresses: &[IpAddr],
    directories: &[PathBuf],
    port: u16,
) -> io::Result<ListeningSockets> {
    let refused = |place: &dyn std::fmt::Display, error: io::Error| {
        io::Error::new(error.kind(), format!("cannot listen on {place}: {error}"))
    };
    let has_ipv4 = addresses.iter().any(IpAddr::is_ipv4);
    let tcp = addresses.iter().map(|address| SocketAddr::new(*address, port));
    let tcp = tcp.map(|address| bind_tcp(address, has_ipv4).map_err(|error| refused(&address, error)));
    let unix = directories.iter().map(|directory| {
        let path = directory.join(format!(".s.PGSQL.{port}"));
        Ok((bind_unix(&path).map_err(|error| refused(&path.display(), error))?, SocketFile(path)))
    });
    Ok((tcp.collect::<io::Result<_>>()?, unix.collect::<io::Result<_>>()?))
}

fn take_inherited_socket(is_at: impl Fn(SockAddr) -> bool) -> Option<Socket> {
    INHERITED_SOCKETS.lock().extract_if(.., |socket| socket.local_addr().is_ok_and(&is_at)).next()
}

fn bind_tcp(address: SocketAddr, has_ipv4: bool) -> io::Result<TcpListener> {
    if let Some(socket) = take_inherited_socket(|bound| bound.as_socket() == Some(address)) {
        return Ok(socket.into());
    }
    let socket = Socket::new(Domain::for_address(address), Type::STREAM.nonblocking(), None)?;
    // Otherwise `::` would also bind the IPv4 port.
    if address.is_ipv6() && has_ipv4 {
        socket.set_only_v6(true)?;
    }
    socket.set_reuse_address(true)?;
    socket.bind(&address.into())?;
    socket.listen(LISTEN_BACKLOG)?;
    Ok(socket.into())
}

fn bind_unix(path: &Path) -> io::Result<UnixListener> {
    if let Some(socket) = take_inherited_socket(|bound| bound.as_pathname() == Some(path)) {
        return Ok(socket.into());
    }
    if UnixStream::connect(path).is_ok() {
        return Err(io::Error::new(io::ErrorKind::AddrInUse, "another server is listening there"));
    }
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(path)?;
    // This is PostgreSQL's default unix_socket_permissions. pg_hba.conf controls access.
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o777))?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}
