//! Sockets: TCP and Unix-domain, accepted until the server is told to stop.

use crate::door::Door;
use crate::entry::serve;
use crate::hba::Origin;
use crate::socket::Socket;
use crate::workers::{Spawner, Workers};
use redoubt_session::Instance;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

/// The sockets of one server, bound but not served yet.
pub struct Listeners {
    tcp: Vec<TcpListener>,
    unix: Vec<(UnixListener, PathBuf)>,
    workers: Workers,
}

impl Listeners {
    /// Binds every address and a socket file `.s.PGSQL.<port>` in every directory. A socket file
    /// that a dead server left behind is replaced; one that answers is an error.
    pub async fn bind(addresses: &[IpAddr], directories: &[PathBuf], port: u16) -> io::Result<Listeners> {
        let workers = Workers::start(std::thread::available_parallelism().map_or(1, usize::from))?;
        let mut listeners = Listeners { tcp: Vec::new(), unix: Vec::new(), workers };
        for address in addresses {
            let socket = SocketAddr::new(*address, port);
            let listener = TcpListener::bind(socket).await.map_err(|error| {
                io::Error::new(error.kind(), format!("cannot listen on {socket}: {error}"))
            })?;
            listeners.tcp.push(listener);
        }
        for directory in directories {
            let path = directory.join(format!(".s.PGSQL.{port}"));
            let listener = bind_unix(&path).map_err(|error| {
                io::Error::new(error.kind(), format!("cannot listen on {}: {error}", path.display()))
            })?;
            listeners.unix.push((listener, path));
        }
        Ok(listeners)
    }

    /// Accepts connections, each served by a task of its own, until `stop` completes. The socket
    /// files are removed then. Connections go on until what is returned is dropped.
    pub async fn serve(
        self,
        instance: Arc<Instance>,
        door: Arc<Door>,
        stop: impl Future<Output = ()>,
    ) -> Workers {
        let host = Host { instance, door, spawner: self.workers.spawner() };
        let mut tasks = tokio::task::JoinSet::new();
        for listener in self.tcp {
            tasks.spawn(accept_tcp(listener, host.clone()));
        }
        let mut paths = Vec::new();
        for (listener, path) in self.unix {
            paths.push(path);
            tasks.spawn(accept_unix(listener, host.clone()));
        }
        stop.await;
        tasks.shutdown().await;
        for path in paths {
            if let Err(error) = std::fs::remove_file(&path) {
                tracing::warn!(path = %path.display(), %error, "the socket file could not be removed");
            }
        }
        self.workers
    }
}

/// Takes accepted sockets over.
#[derive(Clone)]
struct Host {
    instance: Arc<Instance>,
    door: Arc<Door>,
    spawner: Spawner,
}

impl Host {
    /// Serves a socket on the workers; `register` makes it anew, for their reactor.
    fn receive(&self, origin: Origin, register: impl FnOnce() -> io::Result<Socket>) {
        let _context = self.spawner.enter();
        match register() {
            Ok(socket) => {
                let lookout = socket.lookout();
                self.spawner.spawn(serve(socket, origin, self.instance.clone(), self.door.clone()), lookout);
            }
            Err(error) => tracing::warn!(%error, "a connection could not be served"),
        }
    }
}

fn bind_unix(path: &Path) -> io::Result<UnixListener> {
    if std::os::unix::net::UnixStream::connect(path).is_ok() {
        return Err(io::Error::new(io::ErrorKind::AddrInUse, "another server answers there"));
    }
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(path)?;
    // As PostgreSQL's default unix_socket_permissions; pg_hba.conf decides who gets in.
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o777))?;
    Ok(listener)
}

async fn accept_tcp(listener: TcpListener, host: Host) {
    loop {
        match listener.accept().await {
            Ok((stream, peer)) => {
                if let Err(error) = stream.set_nodelay(true) {
                    tracing::debug!(%error, "TCP_NODELAY was refused");
                }
                let accepted_on = stream.local_addr().ok();
                let origin = Origin::Host { address: peer.ip(), port: peer.port(), tls: false, accepted_on };
                host.receive(origin, || TcpStream::from_std(stream.into_std()?).map(Socket::new));
            }
            Err(error) => pause_after(error).await,
        }
    }
}

async fn accept_unix(listener: UnixListener, host: Host) {
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                host.receive(Origin::Local, || UnixStream::from_std(stream.into_std()?).map(Socket::new));
            }
            Err(error) => pause_after(error).await,
        }
    }
}

/// Out of file descriptors, most likely: accepting again at once would spin.
async fn pause_after(error: io::Error) {
    tracing::warn!(%error, "a connection could not be accepted");
    tokio::time::sleep(std::time::Duration::from_millis(50)).await;
}
