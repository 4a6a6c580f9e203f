//! Serves HTTP and HTTPS on one port, using the SQL port's certificate. Each request carries its [`ClientInfo`].

use crate::listener::configure_socket;
use crate::{AuthManager, AuthRules, ClientInfo, ConnectionHost, ForwardedClient};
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
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of HTTP connections on one port. When one more arrives, the oldest connection is closed after its
/// current request has been answered.
const MAX_CONNECTIONS: usize = 256;
const MAX_HEADER_BYTES: usize = 64 << 10;
const TLS_HANDSHAKE_BYTE: u8 = 0x16;

struct HttpService {
    routes: Router,
    allows_keep_alive: bool,
    auth_manager: Arc<AuthManager>,
    /// Limits this port's connections, separately from those of the SQL port.
    connection_limiter: Arc<AuthManager>,
}

impl ConnectionHost {
    /// Serves the connections accepted on `port` with these routes, on the current runtime.
    pub fn serve_http(&mut self, port: u16, routes: Router, allows_keep_alive: bool) {
        let site = Arc::new(HttpService {
            routes,
            allows_keep_alive,
            auth_manager: self.auth_manager.clone(),
            connection_limiter: AuthManager::new(AuthRules::default(), MAX_CONNECTIONS),
        });
        let runtime = tokio::runtime::Handle::current();
        self.set_port_handler(port, move |socket, forwarded| {
            let site = site.clone();
            runtime.spawn(async move {
                if let Err(error) = site.serve(socket, forwarded).await {
                    tracing::debug!(%error, "an HTTP connection ended");
                }
            });
        });
    }
}

trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

impl HttpService {
    async fn open_stream(
        &self,
        socket: OwnedFd,
        forwarded: ForwardedClient,
    ) -> io::Result<(ClientInfo, Box<dyn Stream>)> {
        let (client, is_tcp) = configure_socket(&socket, forwarded)?;
        let rules = self.auth_manager.rules();
        let socket: Box<dyn Stream> = match is_tcp {
            true => Box::new(TcpStream::from_std(socket.into())?),
            false => Box::new(UnixStream::from_std(socket.into())?),
        };
        let mut stream = BufReader::new(socket);
        let (Some(&TLS_HANDSHAKE_BYTE), Some(tls)) = (stream.fill_buf().await?.first(), &rules.tls) else {
            return Ok((client, Box::new(stream)));
        };
        let stream = tls.accept(stream).await?;
        Ok((client.with_tls(stream.get_ref().1), Box::new(stream)))
    }

    async fn serve(&self, socket: OwnedFd, forwarded: ForwardedClient) -> io::Result<()> {
        let visit = self.connection_limiter.register_client();
        let (visitor, stream) = tokio::select! {
            opened = timeout(READ_TIMEOUT, self.open_stream(socket, forwarded)) => opened??,
            () = visit.wait_for_eviction() => return Ok(()),
        };
        let service = TowerToHyperService::new(self.routes.clone().layer(Extension(visitor)));
        let mut http = hyper::server::conn::http1::Builder::new();
        http.timer(TokioTimer::new())
            .header_read_timeout(READ_TIMEOUT)
            .max_buf_size(MAX_HEADER_BYTES)
            .keep_alive(self.allows_keep_alive);
        let mut connection = std::pin::pin!(http.serve_connection(TokioIo::new(stream), service));
        tokio::select! {
            served = &mut connection => return served.map_err(io::Error::other),
            () = visit.wait_for_eviction() => connection.as_mut().graceful_shutdown(),
        }
        connection.await.map_err(io::Error::other)
    }
}
