//! Replaces one segment of a protection group with another, step by step (SIGMOD 2018, section 4.1).
//!
//! The driver calls `next_step` whenever something may have changed, performs the step, and reports the result. Until
//! then `next_step` returns the same step, so a lost message or response does no harm. I/O continues throughout. Every
//! step is in the metadata store before it takes effect, so if a writer stops halfway, the next one can `resume` from
//! the stored membership.

use alloc::boxed::Box;
use alloc::sync::Arc;
use redoubt_page::{Lsn, PgId};

use crate::geometry::{GroupMember, Membership};
use crate::ids::{RequestId, SegmentId, VolumeId};
use crate::message::{Address, CreateSegment, Status};
use crate::quorum::QuorumError;
use crate::writer::WriterCore;

/// The parameters for creating a segment, other than its membership.
#[derive(Clone, Copy, Debug)]
pub struct NewSegmentParams {
    /// The volume that the segment belongs to.
    pub volume: VolumeId,
    /// The number of pages in each segment of the volume.
    pub segment_pages: u64,
    /// The ID of the creation request.
    pub request: RequestId,
}

/// The state of replacing one segment with another, which says what the caller must do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplacementState {
    /// Send this to the joining segment's node until it responds, then call `on_created` (README, rule 13).
    CreateNewSegment(Box<CreateSegment>),
    /// Replace the previous membership in the metadata store with this one, by compare-and-set, then call
    /// `on_published` or `on_superseded`. After a crash, the stored value shows whether this step was already done.
    PublishMembership(Arc<Membership>),
    /// Pass this membership to `WriterCore::change_membership`, and connect to its new segments.
    InstallMembership(Arc<Membership>),
    /// Wait until the new membership is stored on a write quorum, both when counting the leaving segment and when
    /// counting the joining one instead.
    WaitingForQuorum,
    /// Wait until the joining segment has everything that was durable when it joined. Its peers send it the data.
    CatchingUp,
    /// The replacement is complete, with this membership.
    Done(Arc<Membership>),
    /// The segment replacement is obsolete; reread the metadata store and start again. Either the stored membership has
    /// changed since the replacement began, or the replacement was abandoned before it was stored.
    Superseded,
}

/// The internal phase of a replacement.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    Creating(Box<CreateSegment>),
    Publishing,
    Installing,
    CatchingUp,
    Superseded,
}

/// The state machine that replaces one segment of a protection group with another.
#[derive(Clone, Debug)]
pub struct ReplacementCore {
    pg: PgId,
    leaving_segment: SegmentId,
    joining_segment: SegmentId,
    /// The membership for the replacement's current phase. Depending on the phase, it is being written to the metadata
    /// store, being sent to the segments, or already in effect.
    target_membership: Arc<Membership>,
    phase: Phase,
    is_abandoned: bool,
}

impl ReplacementCore {
    /// Starts replacing `failed` with a brand-new segment on any node, such as the same node with an empty disk. The
    /// new segment's ID comes from the metadata store and is never reused.
    ///
    /// The new segment's join LSN (the SCL that it must reach to count in quorums) is set here, to the group's current
    /// PGCL. From now on the writer counts a record as durable only if it also meets the next membership's write
    /// quorum. Otherwise a record above the join LSN could reach only the old quorum before the change is installed. A
    /// later read quorum that includes the joining segment could then miss that record.
    ///
    /// # Errors
    /// Fails if the group is already being changed or does not contain `failed`, or if the quorums would not overlap.
    pub fn begin(
        writer: &mut WriterCore,
        pg: PgId,
        failed: SegmentId,
        joining: GroupMember,
        new: NewSegmentParams,
    ) -> Result<ReplacementCore, QuorumError> {
        let known = writer.membership(pg).ok_or(QuorumError::NotReplaceable)?;
        let join_point = writer.pgcl(pg).ok_or(QuorumError::NotReplaceable)?;
        if known.quorum_alternatives().len() != 1 {
            return Err(QuorumError::NotReplaceable);
        }
        // A join point of zero would mark an original member, which counts from the start. That is safe for a new,
        // empty group, but here records may be durable by the time that the change takes effect.
        let join_lsn = join_point.max(Lsn::ZERO.next());
        let joining = GroupMember { join_lsn, ..joining };
        let target_membership = Arc::new(known.with_replacement(failed, joining)?);
        let create = CreateSegment {
            to: Address { pg, segment: joining.segment },
            request: new.request,
            volume: new.volume,
            segment_pages: new.segment_pages,
            volume_epoch: writer.volume_epoch(),
            history: Arc::clone(writer.history()),
            membership: Arc::clone(&target_membership),
        };
        writer.set_expected_membership(pg, Some(Arc::clone(&target_membership)));
        let phase = Phase::Creating(Box::new(create));
        Ok(ReplacementCore {
            pg,
            leaving_segment: failed,
            joining_segment: joining.segment,
            target_membership,
            phase,
            is_abandoned: false,
        })
    }

    /// Resumes a change that is in the metadata store but that an earlier writer did not finish. Returns `None` if the
    /// membership has no change in progress. Of nested changes, the newest is resumed first.
    pub fn resume(pg: PgId, known: &Arc<Membership>) -> Option<ReplacementCore> {
        let joining_segment =
            known.members().last().filter(|_| known.quorum_alternatives().len() > 1)?.segment;
        let with = known.quorum_alternatives().iter().find(|p| p.write.contains(joining_segment))?;
        let without = known.quorum_alternatives().iter().find(|p| !p.write.contains(joining_segment))?;
        let leaving_segment = without.write.segments().into_iter().find(|s| !with.write.contains(*s))?;
        let target_membership = Arc::clone(known);
        Some(ReplacementCore {
            pg,
            leaving_segment,
            joining_segment,
            target_membership,
            phase: Phase::Installing,
            is_abandoned: false,
        })
    }

    /// The protection group.
    pub fn pg(&self) -> PgId {
        self.pg
    }

    /// The segment that is leaving, unless the change is reverted.
    pub fn leaving_segment(&self) -> SegmentId {
        self.leaving_segment
    }

    /// The segment that is joining.
    pub fn joining_segment(&self) -> SegmentId {
        self.joining_segment
    }

    /// The group's durable LSN when the change began. The joining segment counts in quorums once it has caught up to
    /// this LSN.
    pub fn join_lsn(&self) -> Lsn {
        self.target_membership.member(self.joining_segment).map_or(Lsn::ZERO, |member| member.join_lsn)
    }

    /// Reverts the change, unless it completes first.
    pub fn abandon(&mut self) {
        self.is_abandoned = true;
    }

    /// Handles the `Status` response to `CreateNewSegment`, which shows that the joining segment durably exists.
    pub fn on_created(&mut self, status: &Status) {
        let is_it = status.from == Address { pg: self.pg, segment: self.joining_segment };
        if is_it && matches!(self.phase, Phase::Creating(_)) {
            self.phase = Phase::Publishing;
        }
    }

    /// Reports that the metadata store now has the membership from `PublishMembership`.
    pub fn on_published(&mut self) {
        if self.phase == Phase::Publishing {
            self.phase = Phase::Installing;
        }
    }

    /// Reports that the metadata store has a different membership, or that there is a newer writer.
    pub fn on_superseded(&mut self) {
        self.phase = Phase::Superseded;
    }

    /// Returns the next step, given the writer's progress.
    ///
    /// # Errors
    /// Fails if the next membership's quorums would not overlap. That is a permanent fault in the memberships, not a
    /// transient one.
    pub fn next_step(&mut self, writer: &mut WriterCore) -> Result<ReplacementState, QuorumError> {
        loop {
            let in_force = writer.membership(self.pg).map(|m| m.epoch());
            match &self.phase {
                Phase::Creating(_) if self.is_abandoned => self.phase = Phase::Superseded,
                Phase::Creating(create) => return Ok(ReplacementState::CreateNewSegment(create.clone())),
                Phase::Publishing => {
                    return Ok(ReplacementState::PublishMembership(Arc::clone(&self.target_membership)));
                }
                Phase::Superseded => {
                    writer.set_expected_membership(self.pg, None);
                    return Ok(ReplacementState::Superseded);
                }
                Phase::Installing if in_force < Some(self.target_membership.epoch()) => {
                    let known = writer.newest_membership(self.pg).map(|m| m.epoch());
                    let is_known = known >= Some(self.target_membership.epoch());
                    let install = || ReplacementState::InstallMembership(Arc::clone(&self.target_membership));
                    return Ok(if is_known { ReplacementState::WaitingForQuorum } else { install() });
                }
                Phase::Installing => self.phase = Phase::CatchingUp,
                Phase::CatchingUp
                    if self.target_membership.member(self.joining_segment).is_none()
                        || !self.has_leaving_and_joining_members() =>
                {
                    return Ok(ReplacementState::Done(Arc::clone(&self.target_membership)));
                }
                Phase::CatchingUp => {
                    let leaving = if self.is_complete(writer) {
                        self.leaving_segment
                    } else if self.is_abandoned {
                        self.joining_segment
                    } else {
                        return Ok(ReplacementState::CatchingUp);
                    };
                    self.target_membership = Arc::new(self.target_membership.without_segment(leaving)?);
                    self.phase = Phase::Publishing;
                }
            }
        }
    }

    /// Whether both the leaving and the joining segment are still members.
    fn has_leaving_and_joining_members(&self) -> bool {
        self.target_membership.member(self.leaving_segment).is_some()
            && self.target_membership.member(self.joining_segment).is_some()
    }

    /// Whether the joining segment has all records that were durable when it joined (README, rule 8).
    fn is_complete(&self, writer: &WriterCore) -> bool {
        self.target_membership
            .member(self.joining_segment)
            .is_some_and(|member| writer.has_caught_up_since_joining(self.pg, member))
    }
}
