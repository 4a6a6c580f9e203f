//! The leases under which a writer answers clients. Epochs fence a deposed writer's records; these fence its reads.
//!
//! The *writer's lease* is granted by the router of its own machine (`election.rs`). Where there are other machines, whose
//! routers may not reach that one, it also needs the *read lease*, which the storage nodes grant. The holder counts each from when
//! it asked, on its own clock, so it falls silent before whoever waits for the lease goes on.

use alloc::collections::BTreeMap;
use redoubt_page::VolumeEpoch;

use crate::geometry::Membership;
use crate::ids::SegmentId;
use crate::planted::{Bugs, Planted};

/// For how much of a lease its holder answers. The rest allows for clocks that run at different rates.
pub const fn usable_lease_ms(lease_ms: u64) -> u64 {
    lease_ms - lease_ms / 16
}

/// How often instances and routers show that they are alive.
pub fn heartbeat_interval_ms(lease_ms: u64) -> u64 {
    (lease_ms / 8).min(200)
}

/// A router's answer to its writer's heartbeat.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Renewal {
    /// When that heartbeat was sent.
    pub sent_ms: u64,
    /// No writer of this volume epoch or an earlier one answers any more.
    pub fenced_epoch: u64,
}

/// A writer between opening the volume and its first record.
#[derive(Clone, Copy, Debug)]
pub struct Takeover {
    epoch: VolumeEpoch,
    opened_ms: u64,
    read_lease_ms: u64,
    bugs: Bugs,
}

impl Takeover {
    /// The volume has just been opened. `read_lease_ms` is zero in a cluster of one machine.
    pub fn new(epoch: VolumeEpoch, now_ms: u64, read_lease_ms: u64) -> Self {
        Self { epoch, opened_ms: now_ms, read_lease_ms, bugs: Bugs::default() }
    }

    /// Plants a wrong variant, for the tests that must notice it.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub fn plant(&mut self, planted: Planted) {
        self.bugs = Bugs::planted(planted);
    }

    /// Whether it is still appointed, and every writer before it is silent. Epochs tell who those were: the record of the
    /// election may have forgotten one.
    pub fn is_complete(&self, renewal: Renewal) -> bool {
        let follows_fenced = renewal.fenced_epoch.checked_add(1) == Some(self.epoch.get())
            || self.bugs.has(Planted::ReadLeaseNotAwaited);
        renewal.sent_ms > self.opened_ms + if follows_fenced { 0 } else { self.read_lease_ms }
    }
}

/// Up to when the nodes vouch that no other writer had opened the volume.
///
/// An opening seals a write quorum of the first group. So a quorum that answers a question under this writer's epoch shows
/// that none had been sealed when the question was sent.
#[derive(Debug, Default)]
pub struct ReadLease {
    /// When the last question was sent that each segment has answered.
    answered: BTreeMap<SegmentId, u64>,
    confirmed_ms: Option<u64>,
    bugs: Bugs,
}

impl ReadLease {
    /// Plants a wrong variant, for the tests that must notice it.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub fn plant(&mut self, planted: Planted) {
        self.bugs = Bugs::planted(planted);
    }

    /// A segment of the first group, asked at `asked_ms`, is at `epoch`. The writer has `own_epoch` and `membership`.
    pub fn on_answer(
        &mut self,
        segment: SegmentId,
        asked_ms: u64,
        epoch: VolumeEpoch,
        own_epoch: VolumeEpoch,
        membership: &Membership,
    ) {
        if epoch != own_epoch && !self.bugs.has(Planted::ConfirmedUnderAnyEpoch) {
            return;
        }
        let last = self.answered.entry(segment).or_default();
        *last = asked_ms.max(*last);
        let oldest_ms = if self.bugs.has(Planted::ConfirmedByOldAnswers) { 0 } else { asked_ms };
        let has_answered = |segment| self.answered.get(&segment) >= Some(&oldest_ms);
        // During a change the next writer may seal either alternative.
        if membership.alternatives().iter().all(|pair| pair.read.is_met(has_answered)) {
            self.confirmed_ms = self.confirmed_ms.max(Some(asked_ms));
        }
    }

    /// When the last question was sent that a quorum has answered.
    pub fn confirmed_ms(&self) -> Option<u64> {
        self.confirmed_ms
    }
}
