//! A TLS socket that can be handed over to another process. rustls performs the handshake, and [`MovableRecordLayer`]
//! handles the connection after that.

use super::cipher::{HEADER_BYTES, record_bytes};
use super::keys::{TrafficKeys, TrafficSecrets};
use super::records::{MovableRecordLayer, SerializedTlsState};
use crate::socket::Socket;
use rustls::{AlertDescription, ServerConfig, ServerConnection};
use std::io;
use std::mem::take;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};

/// The most data that is encrypted before it is written to the socket.
const MAX_WRITE_BYTES: usize = 64 * 1024;
/// After this many reads without application data, the task yields so that timers and interrupts can run.
const READS_PER_POLL: usize = 8;

/// A completed handshake. No byte after its last record has been read.
pub(super) struct Handshake {
    pub(super) connection: ServerConnection,
    secrets: Arc<TrafficSecrets>,
}

pub(super) struct MovableSocket {
    pub(super) socket: Socket,
    pub(super) record_layer: MovableRecordLayer,
}

impl Handshake {
    /// Performs the TLS handshake. It reads one record at a time, because data that rustls has buffered beyond the
    /// handshake could not be taken back from it.
    pub(super) async fn run<S>(mut config: ServerConfig, stream: &mut S) -> io::Result<Self>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let secrets = Arc::new(TrafficSecrets::default());
        config.key_log = secrets.clone();
        config.enable_secret_extraction = true;
        let connection = ServerConnection::new(config.into()).map_err(io::Error::other)?;
        let mut handshake = Self { connection, secrets };
        while handshake.connection.is_handshaking() {
            let mut header = [0; HEADER_BYTES];
            stream.read_exact(&mut header).await?;
            // Pass the header first, so that rustls rejects a bad one without waiting for the body.
            handshake.process_input(&header, stream).await?;
            let mut body = vec![0; record_bytes(&header) - HEADER_BYTES];
            stream.read_exact(&mut body).await?;
            handshake.process_input(&body, stream).await?;
        }
        Ok(handshake)
    }

    async fn process_input(
        &mut self,
        mut bytes: &[u8],
        stream: &mut (impl AsyncWrite + Unpin),
    ) -> io::Result<()> {
        while !bytes.is_empty() {
            if self.connection.read_tls(&mut bytes)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let (processed, mut answer) = (self.connection.process_new_packets(), Vec::new());
            while self.connection.wants_write() {
                self.connection.write_tls(&mut answer)?;
            }
            let sent = stream.write_all(&answer).await;
            processed.map_err(io::Error::other).and(sent)?;
        }
        Ok(())
    }

    pub(super) fn into_socket(self, socket: Socket) -> io::Result<MovableSocket> {
        let suite = self.connection.negotiated_cipher_suite();
        let keys = self.connection.dangerous_extract_secrets().map_err(io::Error::other)?;
        let receiving = TrafficKeys::new(keys.rx, take(&mut self.secrets.client.lock()));
        let sending = TrafficKeys::new(keys.tx, take(&mut self.secrets.server.lock()));
        let ((suite, receiving), sending) =
            suite.zip(receiving).zip(sending).ok_or(io::ErrorKind::Unsupported)?;
        MovableSocket::resume(socket, SerializedTlsState::new(suite, receiving, sending))
    }
}

impl MovableSocket {
    pub(super) fn resume(socket: Socket, moved: SerializedTlsState) -> io::Result<Self> {
        Ok(Self { socket, record_layer: MovableRecordLayer::resume(moved)? })
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let unsent = &mut self.record_layer.unsent_ciphertext;
        while !unsent.is_empty() {
            let sent = ready!(Pin::new(&mut self.socket).poll_write(context, unsent))?;
            *unsent = unsent.split_off(sent);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for MovableSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        output: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        for _ in 0..READS_PER_POLL {
            if this.record_layer.read(output)? {
                return Poll::Ready(Ok(()));
            }
            if ready!(pin!(this.socket.read_buf(this.record_layer.receive_buffer())).poll(context))? == 0 {
                return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
            }
        }
        context.waker().wake_by_ref();
        Poll::Pending
    }
}

impl AsyncWrite for MovableSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut taken = 0;
        while self.poll_send(context)?.is_ready() && taken < bytes.len() {
            let piece = &bytes[taken..bytes.len().min(taken + MAX_WRITE_BYTES)];
            self.record_layer.write(piece)?;
            taken += piece.len();
        }
        if taken == 0 && !bytes.is_empty() { Poll::Pending } else { Poll::Ready(Ok(taken)) }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_send(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.record_layer.close_with_alert(AlertDescription::CloseNotify);
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
