//! Serves HTTP and HTTPS on one port, using the SQL port's certificate. Each request carries its [`ClientInfo`].

use crate::listener::prepare;
use crate::{Door, Ends, Host, Rules, Visitor};
use axum::{Extension, Router};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, BufReader};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

/// The timeout for the first byte, the TLS handshake, and the headers of each request.
const PATIENCE: Duration = Duration::from_secs(30);
/// The maximum number of connections on one port. A further one closes the oldest, once its current request has been
/// answered.
const MAX_CONNECTIONS: usize = 256;
const MAX_HEAD_BYTES: usize = 64 << 10;
const TLS_HANDSHAKE: u8 = 0x16;

struct Site {
    routes: Router,
    keep_alive: bool,
    door: Arc<Door>,
    /// Limits this port's connections, separately from those of the SQL port.
    lobby: Arc<Door>,
}

impl Host {
    /// Serves the connections accepted on `port` with these routes, on the current runtime.
    pub fn serve_http(&mut self, port: u16, routes: Router, keep_alive: bool) {
        let site = Arc::new(Site {
            routes,
            keep_alive,
            door: self.door.clone(),
            lobby: Door::new(Rules::default(), MAX_CONNECTIONS),
        });
        let runtime = tokio::runtime::Handle::current();
        self.divert(port, move |socket, ends| {
            let site = site.clone();
            runtime.spawn(async move {
                if let Err(error) = site.serve(socket, ends).await {
                    tracing::debug!(%error, "an HTTP connection ended");
                }
            });
        });
    }
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

impl Site {
    async fn open(&self, socket: OwnedFd, ends: Ends) -> io::Result<(Visitor, Box<dyn Stream>)> {
        let ((Visitor { origin, .. }, is_tcp), rules) = (prepare(&socket, Some(ends))?, self.door.rules());
        let socket: Box<dyn Stream> = match is_tcp {
            true => Box::new(TcpStream::from_std(socket.into())?),
            false => Box::new(UnixStream::from_std(socket.into())?),
        };
        let mut stream = BufReader::new(socket);
        let (Some(&TLS_HANDSHAKE), Some(tls)) = (stream.fill_buf().await?.first(), &rules.tls) else {
            return Ok((Visitor::plain(origin), Box::new(stream)));
        };
        let stream = tls.accept(stream).await?;
        Ok((Visitor::encrypted(origin, stream.get_ref().1), Box::new(stream)))
    }

    async fn serve(&self, socket: OwnedFd, ends: Ends) -> io::Result<()> {
        let visit = self.lobby.visit();
        let (visitor, stream) = tokio::select! {
            opened = timeout(PATIENCE, self.open(socket, ends)) => opened??,
            () = visit.shown_out() => return Ok(()),
        };
        let service = TowerToHyperService::new(self.routes.clone().layer(Extension(visitor)));
        let mut http = hyper::server::conn::http1::Builder::new();
        http.timer(TokioTimer::new())
            .header_read_timeout(PATIENCE)
            .max_buf_size(MAX_HEAD_BYTES)
            .keep_alive(self.keep_alive);
        let mut connection = std::pin::pin!(http.serve_connection(TokioIo::new(stream), service));
        tokio::select! {
            served = &mut connection => return served.map_err(io::Error::other),
            () = visit.shown_out() => connection.as_mut().graceful_shutdown(),
        }
        connection.await.map_err(io::Error::other)
    }
}
