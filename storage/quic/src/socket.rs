//! A UDP socket that never blocks, with segmentation and receive offload where the kernel has them.

use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use quinn_proto::Transmit;
use quinn_udp::{EcnCodepoint, RecvMeta, UdpSocketState};

use crate::error::QuicError;
use crate::frame_counts::FrameCounter;

/// The most bytes that one system call sends or receives for one peer, however they are split into datagrams.
pub(crate) const MAX_SYSCALL_BYTES: usize = 65_000;
const RECEIVE_SLOT_BYTES: usize = 1 << 16;
/// The number of datagrams, or offloaded groups of datagrams, that one system call receives.
const RECEIVE_SLOT_COUNT: usize = 16;
/// The socket buffer size requested for each direction. The kernel grants up to `net.core.rmem_max` and `wmem_max`.
const SOCKET_BUFFER_BYTES: usize = 4 << 20;
/// How long to retry binding a port that is in use. The kernel tears down a killed process's io_uring, and with it the
/// socket, shortly after the process has exited.
const BIND_TIMEOUT: Duration = Duration::from_millis(500);

pub(crate) struct Socket {
    pub(crate) udp: UdpSocket,
    state: UdpSocketState,
    /// Counts the frames of all connections on the socket.
    pub(crate) frames: FrameCounter,
}

/// Datagrams queued for sending, and spare buffers for further ones.
#[derive(Default)]
pub(crate) struct OutgoingDatagrams {
    /// The datagrams, each with the index of the socket that sends it.
    queued: Vec<(usize, Transmit, Vec<u8>)>,
    /// That index for the datagrams that are added next.
    socket_index: usize,
    spare_buffers: Vec<Vec<u8>>,
}

/// A received datagram, with its source address.
pub(crate) type Datagram = (RecvMeta, BytesMut);

/// Received datagrams, and the buffer for further ones.
pub(crate) struct IncomingDatagrams {
    pub(crate) datagrams: Vec<Datagram>,
    receive_buffer: Vec<u8>,
}

impl Default for IncomingDatagrams {
    fn default() -> Self {
        Self { datagrams: Vec::new(), receive_buffer: vec![0; RECEIVE_SLOT_COUNT * RECEIVE_SLOT_BYTES] }
    }
}

impl OutgoingDatagrams {
    pub(crate) fn len_bytes(&self) -> usize {
        self.queued.iter().map(|(_, transmit, _)| transmit.size).sum()
    }

    /// Queues the datagram that `make` writes, if any. Returns whether it wrote one.
    pub(crate) fn add(&mut self, make: impl FnOnce(&mut Vec<u8>) -> Option<Transmit>) -> bool {
        let mut bytes = self.spare_buffers.pop().unwrap_or_default();
        bytes.clear();
        let Some(transmit) = make(&mut bytes) else {
            self.spare_buffers.push(bytes);
            return false;
        };
        self.queued.push((self.socket_index, transmit, bytes));
        true
    }

    /// Chooses the socket for the datagrams that are added from now on. It is the first by default.
    pub(crate) fn select_socket(&mut self, index: usize) {
        self.socket_index = index;
    }

    /// Sends all queued datagrams. One that the kernel rejects counts as lost, and QUIC retransmits its content.
    pub(crate) fn send(&mut self, sockets: &[Socket]) {
        for (index, transmit, bytes) in self.queued.drain(..) {
            let datagrams = quinn_udp::Transmit {
                destination: transmit.destination,
                ecn: transmit.ecn.and_then(|ecn| EcnCodepoint::from_bits(ecn as u8)),
                contents: &bytes[..transmit.size],
                segment_size: transmit.segment_size,
                src_ip: transmit.src_ip,
            };
            let _ = sockets[index].state.try_send((&sockets[index].udp).into(), &datagrams);
            self.spare_buffers.push(bytes);
        }
        self.spare_buffers.truncate(RECEIVE_SLOT_COUNT);
    }
}

impl Socket {
    pub(crate) fn bind(address: SocketAddr) -> Result<Self, QuicError> {
        let begun = Instant::now();
        let udp = loop {
            match UdpSocket::bind(address) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && begun.elapsed() < BIND_TIMEOUT => {
                    std::thread::park_timeout(BIND_TIMEOUT / 50);
                }
                bound => break bound.map_err(|source| QuicError::Listen { address, source })?,
            }
        };
        let state = UdpSocketState::new((&udp).into())?;
        state.set_recv_buffer_size((&udp).into(), SOCKET_BUFFER_BYTES)?;
        state.set_send_buffer_size((&udp).into(), SOCKET_BUFFER_BYTES)?;
        Ok(Self { udp, state, frames: FrameCounter::default() })
    }

    /// Whether oversized datagrams are dropped rather than fragmented, which MTU discovery requires.
    pub(crate) fn can_probe_mtu(&self) -> bool {
        !self.state.may_fragment()
    }

    /// How many datagrams one call may send.
    pub(crate) fn max_datagrams_per_send(&self) -> usize {
        self.state.max_gso_segments()
    }

    /// Like [`OutgoingDatagrams::send`], for the owner of a single socket.
    pub(crate) fn send(&self, outgoing: &mut OutgoingDatagrams) {
        outgoing.send(std::slice::from_ref(self));
    }

    /// Receives the datagrams that one system call returns. Errors are ignored, because they refer to earlier datagrams
    /// whose loss QUIC detects itself.
    pub(crate) fn receive(&self, incoming: &mut IncomingDatagrams) {
        let mut slots = incoming.receive_buffer.chunks_mut(RECEIVE_SLOT_BYTES).map(IoSliceMut::new);
        let mut slots: [IoSliceMut<'_>; RECEIVE_SLOT_COUNT] =
            std::array::from_fn(|_| slots.next().expect("there are so many"));
        let mut metas = [RecvMeta::default(); RECEIVE_SLOT_COUNT];
        let count = self.state.recv((&self.udp).into(), &mut slots, &mut metas).unwrap_or(0);
        for (meta, slot) in metas.iter().zip(&slots).take(count) {
            let datagrams = slot[..meta.len].chunks(meta.stride.max(1));
            incoming.datagrams.extend(datagrams.map(|datagram| (*meta, BytesMut::from(datagram))));
        }
    }
}
