//! The endpoints of simulated messages.

use std::fmt;

use redoubt_page::VolumeEpoch;
use redoubt_protocol::SenderId;

/// A sender or receiver of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Endpoint {
    /// The nodes on a host.
    Host(usize),
    /// A compute process, identified by its volume epoch.
    Compute(VolumeEpoch),
    /// The simulation itself, when it requests status directly from a host, bypassing the network.
    StatusPoller(usize),
    /// The simulation itself, when it requests a host's records to check them, bypassing the network.
    RecordChecker(usize),
}

const IDS_PER_ENDPOINT_KIND: u64 = 1 << 40;

impl Endpoint {
    /// Returns the sender ID by which nodes identify this endpoint.
    pub fn to_sender_id(self) -> SenderId {
        SenderId::new(match self {
            Endpoint::Compute(epoch) => epoch.get(),
            Endpoint::Host(at) => IDS_PER_ENDPOINT_KIND + at as u64,
            Endpoint::StatusPoller(at) => 2 * IDS_PER_ENDPOINT_KIND + at as u64,
            Endpoint::RecordChecker(at) => 3 * IDS_PER_ENDPOINT_KIND + at as u64,
        })
    }

    /// Returns the endpoint that a sender ID identifies.
    pub fn from_sender_id(origin: SenderId) -> Endpoint {
        let (kind, at) = (origin.get() / IDS_PER_ENDPOINT_KIND, origin.get() % IDS_PER_ENDPOINT_KIND);
        match kind {
            0 => Endpoint::Compute(VolumeEpoch::new(at)),
            1 => Endpoint::Host(at as usize),
            2 => Endpoint::StatusPoller(at as usize),
            _ => Endpoint::RecordChecker(at as usize),
        }
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Endpoint::Host(at) => write!(f, "host {at}"),
            Endpoint::Compute(epoch) => write!(f, "writer e{epoch}"),
            Endpoint::StatusPoller(at) => write!(f, "status {at}"),
            Endpoint::RecordChecker(at) => write!(f, "probe {at}"),
        }
    }
}
