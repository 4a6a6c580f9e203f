//! A UDP socket that never blocks, with segmentation and receive offload where the kernel has them.

use std::io::{self, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use quinn_proto::Transmit;
use quinn_udp::{EcnCodepoint, RecvMeta, UdpSocketState};

use crate::error::QuicError;

/// The most bytes that one call sends or receives for one peer, however they are cut into datagrams.
pub(crate) const MAX_CALL_BYTES: usize = 65_000;
const SLOT_BYTES: usize = 1 << 16;
/// Datagrams, or runs of them, that one call receives.
const SLOTS: usize = 16;
/// Asked of the kernel for each direction; it grants up to `net.core.rmem_max` and `wmem_max`.
const BUFFER_BYTES: usize = 4 << 20;
/// The kernel takes a killed process's ring down, and with it its socket, a moment after the process has gone.
const PORT_PATIENCE: Duration = Duration::from_millis(500);

pub(crate) struct Socket {
    pub(crate) udp: UdpSocket,
    state: UdpSocketState,
}

/// Datagrams that wait to be sent, and memory for the next ones.
#[derive(Default)]
pub(crate) struct Outgoing {
    ready: Vec<(Transmit, Vec<u8>)>,
    spare: Vec<Vec<u8>>,
}

/// Datagrams that were received, and memory for the next ones.
pub(crate) struct Incoming {
    pub(crate) datagrams: Vec<(RecvMeta, BytesMut)>,
    slots: Vec<u8>,
}

impl Default for Incoming {
    fn default() -> Self {
        Self { datagrams: Vec::new(), slots: vec![0; SLOTS * SLOT_BYTES] }
    }
}

impl Outgoing {
    /// Adds what `make` writes, if anything; returns whether it did.
    pub(crate) fn add(&mut self, make: impl FnOnce(&mut Vec<u8>) -> Option<Transmit>) -> bool {
        let mut bytes = self.spare.pop().unwrap_or_default();
        bytes.clear();
        let Some(transmit) = make(&mut bytes) else {
            self.spare.push(bytes);
            return false;
        };
        self.ready.push((transmit, bytes));
        true
    }
}

impl Socket {
    pub(crate) fn bind(address: SocketAddr) -> Result<Self, QuicError> {
        let begun = Instant::now();
        let udp = loop {
            match UdpSocket::bind(address) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && begun.elapsed() < PORT_PATIENCE => {
                    std::thread::park_timeout(PORT_PATIENCE / 50);
                }
                bound => break bound.map_err(|source| QuicError::Listen { address, source })?,
            }
        };
        let state = UdpSocketState::new((&udp).into())?;
        state.set_recv_buffer_size((&udp).into(), BUFFER_BYTES)?;
        state.set_send_buffer_size((&udp).into(), BUFFER_BYTES)?;
        Ok(Self { udp, state })
    }

    /// Whether a datagram that is too long is lost rather than fragmented: the search for the MTU needs that.
    pub(crate) fn can_probe_mtu(&self) -> bool {
        !self.state.may_fragment()
    }

    /// How many datagrams one call may send.
    pub(crate) fn max_segments(&self) -> usize {
        self.state.max_gso_segments()
    }

    /// Sends everything. What the kernel refuses is lost like any datagram, and QUIC sends it again.
    pub(crate) fn send(&self, outgoing: &mut Outgoing) {
        for (transmit, bytes) in outgoing.ready.drain(..) {
            let datagrams = quinn_udp::Transmit {
                destination: transmit.destination,
                ecn: transmit.ecn.and_then(|ecn| EcnCodepoint::from_bits(ecn as u8)),
                contents: &bytes[..transmit.size],
                segment_size: transmit.segment_size,
                src_ip: transmit.src_ip,
            };
            let _ = self.state.try_send((&self.udp).into(), &datagrams);
            outgoing.spare.push(bytes);
        }
        outgoing.spare.truncate(SLOTS);
    }

    /// Receives what one call gives. Errors tell of earlier datagrams, whose loss QUIC finds by itself.
    pub(crate) fn receive(&self, incoming: &mut Incoming) {
        let mut slots = incoming.slots.chunks_mut(SLOT_BYTES).map(IoSliceMut::new);
        let mut slots: [IoSliceMut<'_>; SLOTS] =
            std::array::from_fn(|_| slots.next().expect("there are so many"));
        let mut metas = [RecvMeta::default(); SLOTS];
        let count = self.state.recv((&self.udp).into(), &mut slots, &mut metas).unwrap_or(0);
        for (meta, slot) in metas.iter().zip(&slots).take(count) {
            let datagrams = slot[..meta.len].chunks(meta.stride.max(1));
            incoming.datagrams.extend(datagrams.map(|datagram| (*meta, BytesMut::from(datagram))));
        }
    }
}
