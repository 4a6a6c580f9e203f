//! The leases under which a writer serves clients. Epochs fence a deposed writer's records, and these leases fence its
//! reads.
//!
//! The *writer's lease* is granted by the router on the writer's own machine (`election.rs`). If there are other
//! machines, their routers may be unable to reach that router, so the writer also needs the *read lease*, which the
//! storage nodes grant. The writer counts each lease from the time of its request, on its own clock. It therefore stops
//! serving before a successor has finished waiting for the lease to expire.

use alloc::collections::BTreeMap;
use redoubt_page::VolumeEpoch;

use crate::geometry::Membership;
use crate::ids::SegmentId;
use crate::injected_bugs::{BugInjection, InjectedBug};

/// The part of a lease during which the writer that holds it serves clients. The remainder is a margin for clock drift.
pub const fn usable_lease_ms(lease_ms: u64) -> u64 {
    lease_ms - lease_ms / 16
}

/// How often instances and routers send heartbeats.
pub fn heartbeat_interval_ms(lease_ms: u64) -> u64 {
    (lease_ms / 8).min(200)
}

/// A lease renewal: a router's response to its writer's heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaseRenewal {
    /// When the heartbeat was sent.
    pub heartbeat_sent_ms: u64,
    /// All writers up to and including this volume epoch are known to have stopped serving clients. It is the highest
    /// such epoch.
    pub fenced_epoch: u64,
}

/// A new writer's state between opening the volume and writing its first record, while it waits for earlier writers to
/// stop serving.
#[derive(Clone, Copy, Debug)]
pub struct WriterTakeover {
    epoch: VolumeEpoch,
    volume_opened_at_ms: u64,
    read_lease_ms: u64,
    bugs: BugInjection,
}

impl WriterTakeover {
    /// Starts this writer's takeover from earlier writers, right after the volume was opened. `read_lease_ms` is zero
    /// in a single-machine cluster.
    pub fn new(epoch: VolumeEpoch, now_ms: u64, read_lease_ms: u64) -> Self {
        Self { epoch, volume_opened_at_ms: now_ms, read_lease_ms, bugs: BugInjection::default() }
    }

    /// Injects a bug, for tests that must detect it.
    #[cfg(any(test, feature = "injected-bugs"))]
    pub fn inject_bug(&mut self, bug: InjectedBug) {
        self.bugs = BugInjection::with_bug(bug);
    }

    /// Whether the takeover is complete: this instance is still the elected writer, and all earlier writers have
    /// stopped serving. Earlier writers are identified by epoch, because the election record may have lost track of
    /// one.
    pub fn is_complete(&self, renewal: LeaseRenewal) -> bool {
        let follows_fenced = renewal.fenced_epoch.checked_add(1) == Some(self.epoch.get())
            || self.bugs.has(InjectedBug::ReadLeaseNotAwaited);
        renewal.heartbeat_sent_ms
            > self.volume_opened_at_ms + if follows_fenced { 0 } else { self.read_lease_ms }
    }
}

/// Tracks the latest time at which, according to the nodes, no other writer had opened the volume.
///
/// Recovery seals a write quorum of the first group. So if a read quorum responds to a request with this writer's
/// epoch, no write quorum had been sealed when the request was sent.
#[derive(Debug, Default)]
pub struct ReadLease {
    /// For each segment, the send time of the latest request that it has responded to.
    acked_request_ms: BTreeMap<SegmentId, u64>,
    confirmed_request_sent_ms: Option<u64>,
    bugs: BugInjection,
}

impl ReadLease {
    /// Injects a bug, for tests that must detect it.
    #[cfg(any(test, feature = "injected-bugs"))]
    pub fn inject_bug(&mut self, bug: InjectedBug) {
        self.bugs = BugInjection::with_bug(bug);
    }

    /// Records that a segment of protection group 0 reported `epoch`, in response to a request sent at `asked_ms`.
    /// `own_epoch` is this writer's epoch, and `membership` is the group's membership as this writer knows it.
    pub fn on_response(
        &mut self,
        segment: SegmentId,
        asked_ms: u64,
        epoch: VolumeEpoch,
        own_epoch: VolumeEpoch,
        membership: &Membership,
    ) {
        if epoch != own_epoch && !self.bugs.has(InjectedBug::LeaseRenewedBySealedSegments) {
            return;
        }
        let last = self.acked_request_ms.entry(segment).or_default();
        *last = asked_ms.max(*last);
        let oldest_ms = if self.bugs.has(InjectedBug::LeaseConfirmedByOldResponses) { 0 } else { asked_ms };
        let has_answered = |segment| self.acked_request_ms.get(&segment) >= Some(&oldest_ms);
        // During a membership change, the next writer may seal either alternative.
        if membership.quorum_alternatives().iter().all(|pair| pair.read.is_satisfied(has_answered)) {
            self.confirmed_request_sent_ms = self.confirmed_request_sent_ms.max(Some(asked_ms));
        }
    }

    /// The send time of the latest request that a quorum has responded to.
    pub fn confirmed_request_sent_ms(&self) -> Option<u64> {
        self.confirmed_request_sent_ms
    }
}
