//! Proxies a socket's bytes over a connection to another router. The bytes are framed, so that both routers can stop at
//! an exact byte and continue over another connection.
//!
//! A frame is a 32-bit length followed by that many bytes. The last frame in each direction is [`END_FRAME`] or
//! [`SUSPEND_FRAME_HEADER`].

use std::io;
use std::pin::pin;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::sync::Notify;

const END_FRAME: u32 = 0;
/// The header of the frame that suspends proxying. It is followed by the ID with which the sender will resume the
/// connection, or by zero if the frame acknowledges a suspension.
const SUSPEND_FRAME_HEADER: u32 = u32::MAX;
const HEADER_BYTES: usize = 4;
/// The maximum frame size, which fits in one TLS record.
const MAX_FRAME_BYTES: usize = 16 << 10;

/// Why proxying stopped. If it was suspended, every byte read from one socket has been written to the other.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RelayOutcome {
    Ended,
    SuspendedLocally(u64),
    SuspendedByPeer(u64),
}

/// Proxies bytes between `socket` and `connection` until both directions have ended, `suspend` completes, or the other
/// router suspends. Each direction calls `on_end` after writing its last byte.
pub(super) async fn relay_bytes(
    socket: &mut UnixStream,
    connection: impl AsyncRead + AsyncWrite,
    suspend: impl Future<Output = ()>,
    on_end: impl Fn(),
) -> io::Result<RelayOutcome> {
    let ((from_socket, to_socket), (from_peer, to_peer)) = (socket.split(), tokio::io::split(connection));
    let asked = Notify::new();
    let stop = async {
        tokio::select! {
            () = asked.notified() => Ok(0),
            () = suspend => getrandom::u64().map(|number| number | 1).map_err(io::Error::other),
        }
    };
    let received = async {
        let number = forward_from_peer(from_peer, to_socket).await?;
        on_end();
        number.inspect(|_| asked.notify_one());
        Ok(number)
    };
    let sent = async { send(from_socket, to_peer, stop).await.inspect(|_| on_end()) };
    Ok(match tokio::try_join!(sent, received)? {
        (Some(0), Some(number)) => RelayOutcome::SuspendedByPeer(number),
        (Some(number), Some(0)) => RelayOutcome::SuspendedLocally(number),
        _ => RelayOutcome::Ended,
    })
}

async fn send(
    mut socket: impl AsyncRead + Unpin,
    mut peer: impl AsyncWrite + Unpin,
    stop: impl Future<Output = io::Result<u64>>,
) -> io::Result<Option<u64>> {
    let (mut frame, mut stop) = (vec![0; MAX_FRAME_BYTES], pin!(stop));
    loop {
        let length = tokio::select! {
            biased;
            number = &mut stop => {
                let number = number?;
                peer.write_all(&[&SUSPEND_FRAME_HEADER.to_le_bytes()[..], &number.to_le_bytes()].concat()).await?;
                return peer.flush().await.map(|()| Some(number));
            }
            length = socket.read(&mut frame[HEADER_BYTES..]) => length?,
        };
        frame[..HEADER_BYTES].copy_from_slice(&(length as u32).to_le_bytes());
        peer.write_all(&frame[..HEADER_BYTES + length]).await?;
        peer.flush().await?;
        if length == 0 {
            return Ok(None);
        }
    }
}

async fn forward_from_peer(
    mut peer: impl AsyncRead + Unpin,
    mut socket: impl AsyncWrite + Unpin,
) -> io::Result<Option<u64>> {
    let mut frame = vec![0; MAX_FRAME_BYTES];
    loop {
        match peer.read_u32_le().await? {
            END_FRAME => return socket.shutdown().await.map(|()| None),
            SUSPEND_FRAME_HEADER => return peer.read_u64_le().await.map(Some),
            length => {
                let bytes = frame.get_mut(..length as usize).ok_or(io::ErrorKind::InvalidData)?;
                peer.read_exact(bytes).await?;
                socket.write_all(bytes).await?;
            }
        }
    }
}
