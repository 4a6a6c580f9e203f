//! A session's TLS socket. It uses either rustls, or this crate's own TLS record layer, whose state can be handed over
//! to another process.

use super::SerializedTlsState;
use super::movable::MovableSocket;
use crate::handover::Transport;
use crate::socket::Socket;
use std::io;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadBuf};
use tokio_rustls::server::TlsStream;

/// A session's TLS socket. It sends the `close_notify` alert when it is dropped, so the alert is sent however the
/// connection ends.
pub(crate) struct TlsSocket {
    /// The record layer, or `None` once the connection has been handed over to another process.
    layer: Option<RecordLayer>,
    has_logged_error: bool,
}

enum RecordLayer {
    Movable(Box<MovableSocket>),
    Rustls(Box<TlsStream<BufReader<Socket>>>),
}

trait Stream: AsyncRead + AsyncWrite + Unpin {}
impl<S: AsyncRead + AsyncWrite + Unpin> Stream for S {}

impl TlsSocket {
    pub(super) fn from_movable(socket: MovableSocket) -> Self {
        Self { layer: Some(RecordLayer::Movable(socket.into())), has_logged_error: false }
    }

    pub(super) fn from_rustls(stream: TlsStream<BufReader<Socket>>) -> Self {
        Self { layer: Some(RecordLayer::Rustls(stream.into())), has_logged_error: false }
    }

    /// Resumes a connection handed over by another process, regardless of this process's `redoubt.movable_tls`.
    pub(crate) fn resume(socket: Socket, moved: SerializedTlsState) -> io::Result<Self> {
        MovableSocket::resume(socket, moved).map(Self::from_movable)
    }

    fn stream(&mut self) -> Pin<&mut dyn Stream> {
        let stream: &mut dyn Stream = match self.layer.as_mut().expect("the connection has not moved") {
            RecordLayer::Movable(socket) => &mut **socket,
            RecordLayer::Rustls(stream) => &mut **stream,
        };
        Pin::new(stream)
    }

    /// Logs the connection's first TLS error. Both TLS implementations report such errors as `InvalidData`. Socket
    /// errors are not logged.
    fn log_error<T>(&mut self, result: &Poll<io::Result<T>>) {
        if let Poll::Ready(Err(error)) = result
            && error.kind() == io::ErrorKind::InvalidData
            && !std::mem::replace(&mut self.has_logged_error, true)
        {
            tracing::warn!(%error, "SSL error on a client's connection");
        }
    }
}

impl Transport for TlsSocket {
    fn check_movable(&self) -> Result<(), &'static str> {
        match self.layer {
            Some(RecordLayer::Movable(_)) => Ok(()),
            _ => Err("TLS with redoubt.movable_tls off"),
        }
    }

    fn detach(mut self) -> io::Result<(OwnedFd, Option<SerializedTlsState>)> {
        match self.layer.take() {
            Some(RecordLayer::Movable(movable)) if movable.record_layer.can_suspend() => {
                match movable.socket.duplicate_fd() {
                    Ok(socket) => Ok((socket, Some(movable.record_layer.suspend()))),
                    Err(error) => {
                        self.layer = Some(RecordLayer::Movable(movable));
                        Err(error)
                    }
                }
            }
            layer => {
                self.layer = layer;
                Err(io::ErrorKind::BrokenPipe.into())
            }
        }
    }
}

impl Drop for TlsSocket {
    /// Sends `close_notify` without waiting for a client whose socket buffer is full.
    fn drop(&mut self) {
        if self.layer.is_some() {
            let _client_may_be_gone = self.stream().poll_shutdown(&mut Context::from_waker(Waker::noop()));
        }
    }
}

impl AsyncRead for TlsSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        output: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = self.stream().poll_read(context, output);
        self.log_error(&read);
        // Reading can generate an alert that the client may be waiting for, so flush it.
        let _next_write_fails_too = self.stream().poll_flush(context);
        read
    }
}

impl AsyncWrite for TlsSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = self.stream().poll_write(context, bytes);
        self.log_error(&written);
        written
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.stream().poll_shutdown(context)
    }
}
