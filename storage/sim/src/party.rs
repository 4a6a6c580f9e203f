//! The endpoints of simulated messages.

use std::fmt;

use redoubt_page::VolumeEpoch;
use redoubt_protocol::Origin;

/// A sender or receiver of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Party {
    /// The nodes on a host.
    Host(usize),
    /// A compute process, identified by its volume epoch.
    Compute(VolumeEpoch),
    /// The simulation itself, when it requests status directly from a host, bypassing the network.
    Status(usize),
    /// The simulation itself, when it requests a host's records to check them, bypassing the network.
    Probe(usize),
}

const KIND_STRIDE: u64 = 1 << 40;

impl Party {
    /// Returns the sender ID by which nodes identify this endpoint.
    pub fn origin(self) -> Origin {
        Origin::new(match self {
            Party::Compute(epoch) => epoch.get(),
            Party::Host(at) => KIND_STRIDE + at as u64,
            Party::Status(at) => 2 * KIND_STRIDE + at as u64,
            Party::Probe(at) => 3 * KIND_STRIDE + at as u64,
        })
    }

    /// Returns the endpoint that a sender ID identifies.
    pub fn from_origin(origin: Origin) -> Party {
        let (kind, at) = (origin.get() / KIND_STRIDE, origin.get() % KIND_STRIDE);
        match kind {
            0 => Party::Compute(VolumeEpoch::new(at)),
            1 => Party::Host(at as usize),
            2 => Party::Status(at as usize),
            _ => Party::Probe(at as usize),
        }
    }
}

impl fmt::Display for Party {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Party::Host(at) => write!(f, "host {at}"),
            Party::Compute(epoch) => write!(f, "writer e{epoch}"),
            Party::Status(at) => write!(f, "status {at}"),
            Party::Probe(at) => write!(f, "probe {at}"),
        }
    }
}
