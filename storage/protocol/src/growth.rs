//! Adding a protection group: reserve segment numbers, create the segments, store the membership, count the group.
//!
//! The group exists once the volume's record counts it. After a write whose outcome is unknown the machine reads the store
//! again. Such a write may also land later, so the driver keeps the machine until it has ended.

use alloc::sync::Arc;
use alloc::vec::Vec;
use redoubt_page::{Lsn, MembershipEpoch, VolumeEpoch};

use crate::geometry::{Member, Membership};
use crate::ids::{NodeId, SegmentId, Zone};
use crate::planted::{Bugs, Planted};
use crate::quorum::QuorumError;

const RESEND_MS: u64 = 1000;
/// How long the remaining nodes are waited for once a write quorum has its segments.
const STRAGGLERS_MS: u64 = 2000;
const GIVE_UP_MS: u64 = 30_000;
/// Segment numbers skipped when a stale record is corrected: nodes that are down may hold some that nobody has reported.
const SKIPPED_SEGMENTS: u64 = 1 << 20;

/// The numbers in the volume's record that only rise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeCounters {
    /// The newest writer's epoch.
    pub volume_epoch: VolumeEpoch,
    /// No segment has this number or a higher one.
    pub next_segment: u64,
    /// How many protection groups there are.
    pub groups: u32,
}

impl VolumeCounters {
    /// Those of a store without a volume.
    pub const NONE: Self = Self { volume_epoch: VolumeEpoch::ZERO, next_segment: 0, groups: 0 };

    /// Whether a store with these numbers has forgotten something that is known to have happened.
    pub fn is_behind(self, known: Self) -> bool {
        self.volume_epoch < known.volume_epoch
            || self.next_segment < known.next_segment
            || self.groups < known.groups
    }

    /// What a store that is behind is corrected to.
    pub fn raised_to(self, known: Self) -> Self {
        Self {
            volume_epoch: self.volume_epoch.max(known.volume_epoch),
            next_segment: self.next_segment.max(known.next_segment).saturating_add(SKIPPED_SEGMENTS),
            groups: self.groups.max(known.groups),
        }
    }
}

/// What the driver does next. Writes are conditional on the revision at which their key was last read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GrowthStep {
    /// Read the volume's record, for [`GrowthCore::on_volume`].
    ReadVolume,
    /// Read the group's key, for [`GrowthCore::on_group`].
    ReadGroup,
    /// Write the volume's record, then call [`GrowthCore::on_written`].
    WriteVolume(VolumeCounters),
    /// Write the group's key, then call [`GrowthCore::on_written`].
    WriteGroup(Arc<Membership>),
    /// Ask every member's node to create its segment.
    Create(Arc<Membership>),
    /// Wait for [`GrowthCore::on_created`], at most until this time.
    Wait(u64),
    /// The store is stale: write the writer's own layout back.
    RestoreLayout,
    /// The machine has ended, with the new group or without.
    Done(Result<Arc<Membership>, GrowthError>),
}

/// Why no group was added.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GrowthError {
    /// There is a newer writer.
    Fenced(VolumeEpoch),
    /// Another process has counted a group of this number.
    Overtaken,
    /// Too few nodes created their segments. Another machine may try again.
    TooFewNodes,
    /// The nodes do not make a membership.
    Nodes(QuorumError),
}

/// See the module.
#[derive(Debug)]
pub struct GrowthCore {
    known: VolumeCounters,
    nodes: Vec<(NodeId, Zone)>,
    has_tails: bool,
    step: GrowthStep,
    /// The record as last read.
    stored: VolumeCounters,
    membership: Option<Arc<Membership>>,
    created: Vec<SegmentId>,
    creating_since_ms: Option<u64>,
    is_named: bool,
    bugs: Bugs,
}

impl GrowthCore {
    /// Adds group number `known.groups` on these nodes. `known` is what the writer knows without asking the store.
    pub fn new(known: VolumeCounters, nodes: Vec<(NodeId, Zone)>, has_tails: bool) -> Self {
        Self {
            known,
            nodes,
            has_tails,
            step: GrowthStep::ReadVolume,
            stored: known,
            membership: None,
            created: Vec::new(),
            creating_since_ms: None,
            is_named: false,
            bugs: Bugs::default(),
        }
    }

    /// Switches a wrong variant on.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub fn plant(&mut self, planted: Planted) {
        self.bugs = Bugs::planted(planted);
    }

    /// What the store must not be behind. It includes the numbers that this machine has reserved.
    pub fn known(&self) -> VolumeCounters {
        self.known
    }

    /// A read is repeated until its result is handed in.
    pub fn next_step(&mut self, now_ms: u64) -> GrowthStep {
        match (&self.step, self.membership.clone()) {
            (&GrowthStep::Wait(resend_ms), Some(membership)) => {
                let waited_ms = now_ms.saturating_sub(*self.creating_since_ms.get_or_insert(now_ms));
                // A new volume starts with all its copies.
                let has_quorum = self.known.groups > 0
                    && (membership.write().is_met(|segment| self.created.contains(&segment))
                        || self.bugs.has(Planted::GroupCountedWithoutQuorum));
                if self.created.len() == self.nodes.len() || has_quorum && waited_ms >= STRAGGLERS_MS {
                    self.step = GrowthStep::ReadGroup;
                } else if waited_ms >= GIVE_UP_MS {
                    self.step = GrowthStep::Done(Err(GrowthError::TooFewNodes));
                } else if now_ms >= resend_ms {
                    self.step = GrowthStep::Wait(now_ms + RESEND_MS);
                    return GrowthStep::Create(membership);
                }
            }
            (GrowthStep::RestoreLayout, _) => {
                self.step = self.first_read();
                return GrowthStep::RestoreLayout;
            }
            _ => {}
        }
        self.step.clone()
    }

    /// The volume's record was read.
    pub fn on_volume(&mut self, stored: VolumeCounters) {
        self.stored = stored;
        let is_fenced =
            stored.volume_epoch > self.known.volume_epoch && !self.bugs.has(Planted::DeposedWriterGrows);
        let is_stale = stored.is_behind(self.known) && !self.bugs.has(Planted::GrowthTrustsStaleStore);
        self.step = match self.membership.clone() {
            _ if is_fenced => GrowthStep::Done(Err(GrowthError::Fenced(stored.volume_epoch))),
            _ if is_stale => GrowthStep::RestoreLayout,
            own if stored.groups > self.known.groups => {
                let is_own = self.is_named && !self.bugs.has(Planted::LostAnswerTakenForFailure);
                GrowthStep::Done(own.filter(|_| is_own).ok_or(GrowthError::Overtaken))
            }
            None => {
                let next_segment = stored.next_segment.saturating_add(self.nodes.len() as u64);
                GrowthStep::WriteVolume(VolumeCounters { next_segment, ..stored })
            }
            Some(_) if self.is_named => self.count(),
            Some(membership) => GrowthStep::WriteGroup(membership),
        };
    }

    /// The group's key was read. The epoch is checked after this read, so a deposed writer's write of the key cannot
    /// replace that of the next writer.
    pub fn on_group(&mut self, stored: Option<&Membership>) {
        self.is_named = stored == self.membership.as_deref();
        self.step = GrowthStep::ReadVolume;
    }

    /// A write has ended. A conflict and an unknown outcome are both unconfirmed.
    pub fn on_written(&mut self, is_confirmed: bool) {
        self.step = match (&self.step, self.membership.clone()) {
            _ if !is_confirmed => self.first_read(),
            (GrowthStep::WriteGroup(_), _) => self.count(),
            (_, Some(membership)) => GrowthStep::Done(Ok(membership)),
            (_, None) => self.plan(),
        };
    }

    /// A node has durably created a segment.
    pub fn on_created(&mut self, segment: SegmentId) {
        let is_member = self.membership.as_ref().is_some_and(|own| own.member(segment).is_some());
        if is_member && !self.created.contains(&segment) {
            self.created.push(segment);
        }
    }

    fn first_read(&self) -> GrowthStep {
        if self.membership.is_some() { GrowthStep::ReadGroup } else { GrowthStep::ReadVolume }
    }

    fn count(&self) -> GrowthStep {
        GrowthStep::WriteVolume(VolumeCounters { groups: self.known.groups + 1, ..self.stored })
    }

    fn plan(&mut self) -> GrowthStep {
        let first = self.stored.next_segment;
        self.known.next_segment = first.saturating_add(self.nodes.len() as u64);
        let members = self.nodes.iter().zip(first..u64::MAX).map(|(&(node, zone), segment)| Member {
            segment: SegmentId::new(segment),
            node,
            zone,
            join_point: Lsn::ZERO,
        });
        let make = if self.has_tails { Membership::full_and_tail } else { Membership::uniform };
        match make(MembershipEpoch::new(1), members.collect()) {
            Ok(membership) => {
                self.membership = Some(Arc::new(membership));
                GrowthStep::Wait(0)
            }
            Err(error) => GrowthStep::Done(Err(GrowthError::Nodes(error))),
        }
    }
}
