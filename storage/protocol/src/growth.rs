//! Adds a protection group. The steps are: reserve segment IDs, create the segments, activate them, have group 0
//! confirm the writer's epoch, store the membership, and increment the group count.
//!
//! After group 0's confirmation, every later recovery finds the new group, whatever the metadata store contains
//! (README, rule 26). After a write with an unknown outcome, the state machine reads the store again. Such a write may
//! also take effect later, so the driver keeps the state machine until it has finished.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use redoubt_page::{Lsn, MembershipEpoch, PgId, VolumeEpoch};

use crate::geometry::{GroupMember, Membership};
use crate::history::TruncationHistory;
use crate::ids::{NodeId, RequestId, SegmentId, Zone};
use crate::injected_bugs::{BugInjection, InjectedBug};
use crate::membership::MembershipCore;
use crate::message::{Address, CreateSegment, Message, StatusRequest, WriteHistory};
use crate::quorum::QuorumError;
use crate::replacement::NewSegmentParams;
use crate::survey::VolumeLayout;
use crate::writer::WriterCore;

const RESEND_INTERVAL_MS: u64 = 1000;
/// How long to wait for the remaining nodes once a write quorum has created its segments.
const STRAGGLER_TIMEOUT_MS: u64 = 2000;
const REQUEST_ROUND_TIMEOUT_MS: u64 = 30_000;
/// How many segment IDs are skipped when stale counters in the metadata store are corrected. The gap avoids reusing the
/// IDs of unreported segments on nodes that are down.
const SEGMENT_IDS_SKIPPED_ON_REPAIR: u64 = 1 << 20;
/// The size of each volume epoch's range of segment IDs. Separate ranges give two writers different IDs even if the
/// metadata store was rolled back.
const SEGMENT_IDS_PER_EPOCH: u64 = 1_000_000_000;

/// The volume's counters in the metadata store. They only increase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeCounters {
    /// The newest writer's epoch.
    pub volume_epoch: VolumeEpoch,
    /// The next segment ID. No segment has this ID or a higher one.
    pub next_segment_id: u64,
    /// The number of protection groups.
    pub group_count: u32,
}

impl VolumeCounters {
    /// The counters of a metadata store that has no volume.
    pub const NO_VOLUME: Self = Self { volume_epoch: VolumeEpoch::ZERO, next_segment_id: 0, group_count: 0 };

    /// Whether any of these counters is lower than in `known`, which means that the metadata store has lost an update.
    pub fn is_behind(self, known: Self) -> bool {
        self.volume_epoch < known.volume_epoch
            || self.next_segment_id < known.next_segment_id
            || self.group_count < known.group_count
    }

    /// The counters that a recovering writer writes to the metadata store to acquire its volume epoch.
    pub fn for_next_writer(self) -> Self {
        let volume_epoch = self.volume_epoch.next();
        let next_segment_id =
            self.next_segment_id.max(volume_epoch.get().saturating_mul(SEGMENT_IDS_PER_EPOCH));
        Self { volume_epoch, next_segment_id, ..self }
    }

    /// Returns the volume counters to write to a metadata store whose counters (`self`) have fallen behind the `known`
    /// ones, as after a rollback.
    pub fn corrected_to_at_least(self, known: Self) -> Self {
        Self {
            volume_epoch: self.volume_epoch.max(known.volume_epoch),
            next_segment_id: self
                .next_segment_id
                .max(known.next_segment_id)
                .saturating_add(SEGMENT_IDS_SKIPPED_ON_REPAIR),
            group_count: (self.volume_epoch, self.group_count).max((known.volume_epoch, known.group_count)).1,
        }
    }
}

/// The next step that the caller must perform to add a protection group. Each write to the metadata store is
/// conditional on the revision at which its key was last read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AddGroupStep {
    /// Read the volume's record from the metadata store, then call [`AddGroupCore::on_volume_read`].
    ReadVolume,
    /// Read the group's key in the metadata store, then call [`AddGroupCore::on_group_read`].
    ReadGroup,
    /// Write these counters to the volume's record in the metadata store, then call [`AddGroupCore::on_write_result`].
    WriteVolume(VolumeCounters),
    /// Write this membership to the group's key in the metadata store, then call [`AddGroupCore::on_write_result`].
    WriteGroup(Arc<Membership>),
    /// Send these messages.
    Send(Vec<(NodeId, Message)>),
    /// Wait for messages until this time at most, and pass them to [`AddGroupCore::on_message`].
    Wait(u64),
    /// The metadata store is stale: overwrite it with the writer's layout.
    RestoreLayout,
    /// The state machine has finished, with the new group or an error.
    Done(Result<Arc<Membership>, AddGroupError>),
}

/// The reason why a protection group could not be added.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AddGroupError {
    /// There is a newer writer.
    Fenced(VolumeEpoch),
    /// Another process has already added a group with this number.
    Conflict,
    /// Too few nodes responded. The caller may try again with a new [`AddGroupCore`].
    TooFewNodes,
    /// The nodes do not form a valid membership.
    InvalidMembership(QuorumError),
}

/// The kind of request that is currently being sent to segments in order to add a protection group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PendingRequestKind {
    Create,
    Activate,
    ConfirmEpoch,
}

/// The state machine that adds one protection group to a volume.
#[derive(Debug)]
pub struct AddGroupCore {
    known_counters: VolumeCounters,
    new_segment_params: NewSegmentParams,
    history: Arc<TruncationHistory>,
    nodes: Vec<(NodeId, Zone)>,
    /// The nodes that already store segments of other groups.
    nodes_in_use: BTreeSet<NodeId>,
    /// The membership of group 0, or `None` in a new volume.
    first_group_membership: Option<Arc<Membership>>,
    has_tail_segments: bool,
    step: AddGroupStep,
    /// The volume record's counters as last read.
    stored_counters: VolumeCounters,
    membership: Option<Arc<Membership>>,
    pending_request_kind: PendingRequestKind,
    round_started_ms: Option<u64>,
    responding_segments: BTreeSet<SegmentId>,
    is_membership_published: bool,
    bugs: BugInjection,
}

impl AddGroupCore {
    /// Creates a state machine that adds a protection group on `nodes` to the writer's volume. The request ID `request`
    /// must not have been used by another state machine.
    pub fn new(
        layout: &VolumeLayout,
        history: Arc<TruncationHistory>,
        request: RequestId,
        nodes: Vec<(NodeId, Zone)>,
        has_tail_segments: bool,
    ) -> Self {
        let is_holder =
            |node: &NodeId| layout.groups.iter().flat_map(|group| group.members()).any(|m| m.node == *node);
        Self {
            known_counters: layout.counters,
            new_segment_params: NewSegmentParams {
                volume: layout.volume,
                segment_pages: layout.segment_pages,
                request,
            },
            history,
            nodes_in_use: nodes.iter().map(|(node, _)| *node).filter(is_holder).collect(),
            nodes,
            first_group_membership: layout.groups.first().cloned(),
            has_tail_segments,
            step: AddGroupStep::ReadVolume,
            stored_counters: layout.counters,
            membership: None,
            pending_request_kind: PendingRequestKind::Create,
            round_started_ms: None,
            responding_segments: BTreeSet::new(),
            is_membership_published: false,
            bugs: BugInjection::default(),
        }
    }

    /// Synchronizes this state machine with the running writer. In an open volume, call this before each step, because
    /// group 0's membership may change and `MembershipCore` also allocates segment IDs.
    pub fn sync_with_writer(&mut self, writer: &WriterCore, members: &mut MembershipCore) {
        self.first_group_membership = writer.membership(PgId::new(0)).cloned();
        // The store may have been rolled back, and given the same IDs to both state machines, while its response was in
        // flight.
        let is_just_planned =
            self.pending_request_kind == PendingRequestKind::Create && self.step == AddGroupStep::Wait(0);
        if is_just_planned && members.reserve_segment_ids(0) > self.stored_counters.next_segment_id {
            (self.membership, self.step) = (None, AddGroupStep::ReadVolume);
        }
        self.known_counters.next_segment_id =
            members.reserve_segment_ids(self.known_counters.next_segment_id);
    }

    /// Injects a bug, for tests that must detect it.
    #[cfg(any(test, feature = "injected-bugs"))]
    pub fn inject_bug(&mut self, bug: InjectedBug) {
        self.bugs = BugInjection::with_bug(bug);
    }

    /// Returns the minimum values that the volume's counters in the metadata store must have. They allow for the
    /// segment IDs that this state machine has reserved.
    pub fn known_counters(&self) -> VolumeCounters {
        self.known_counters
    }

    /// Returns the next step that the caller must perform to add the protection group. A step that reads the metadata
    /// store is returned repeatedly until its result is supplied.
    pub fn next_step(&mut self, now_ms: u64) -> AddGroupStep {
        match (&self.step, self.membership.clone()) {
            (&AddGroupStep::Wait(resend_ms), Some(membership)) => {
                let waited_ms = now_ms.saturating_sub(*self.round_started_ms.get_or_insert(now_ms));
                if self.try_end_request_round(&membership, waited_ms) {
                    (self.round_started_ms, self.responding_segments) = (None, BTreeSet::new());
                    return self.next_step(now_ms);
                } else if now_ms >= resend_ms {
                    self.step = AddGroupStep::Wait(now_ms + RESEND_INTERVAL_MS);
                    return AddGroupStep::Send(self.requests_for_current_round(&membership));
                }
            }
            (AddGroupStep::RestoreLayout, _) => {
                self.step = self.first_read_step();
                return AddGroupStep::RestoreLayout;
            }
            _ => {}
        }
        self.step.clone()
    }

    /// Handles the result of reading the volume record.
    pub fn on_volume_read(&mut self, stored: VolumeCounters) {
        self.stored_counters = stored;
        let is_fenced = stored.volume_epoch > self.known_counters.volume_epoch
            && !self.bugs.has(InjectedBug::DeposedWriterAddsGroup);
        let is_stale =
            stored.is_behind(self.known_counters) && !self.bugs.has(InjectedBug::AddGroupTrustsStaleStore);
        self.step = match self.membership.clone() {
            _ if is_fenced => AddGroupStep::Done(Err(AddGroupError::Fenced(stored.volume_epoch))),
            _ if is_stale => AddGroupStep::RestoreLayout,
            own if stored.group_count > self.known_counters.group_count => {
                let is_own =
                    self.is_membership_published && !self.bugs.has(InjectedBug::LostResponseTreatedAsFailure);
                AddGroupStep::Done(own.filter(|_| is_own).ok_or(AddGroupError::Conflict))
            }
            None => {
                let next_segment_id = stored.next_segment_id.saturating_add(self.nodes.len() as u64);
                AddGroupStep::WriteVolume(VolumeCounters { next_segment_id, ..stored })
            }
            Some(_) if self.is_membership_published => self.increment_group_count(),
            Some(membership) => AddGroupStep::WriteGroup(membership),
        };
    }

    /// Handles the result of reading the new group's key from the metadata store. The volume epoch is checked after
    /// this read, so that a deposed writer cannot overwrite a value that the next writer has stored.
    pub fn on_group_read(&mut self, stored: Option<&Membership>) {
        self.is_membership_published = stored == self.membership.as_deref();
        self.step = AddGroupStep::ReadVolume;
    }

    /// Handles the result of a write. `is_confirmed` is false for both a conflict and an unknown outcome.
    pub fn on_write_result(&mut self, is_confirmed: bool) {
        self.step = match (&self.step, self.membership.clone()) {
            _ if !is_confirmed => self.first_read_step(),
            (AddGroupStep::WriteGroup(_), _) => self.increment_group_count(),
            (_, Some(membership)) => AddGroupStep::Done(Ok(membership)),
            (_, None) => self.plan_new_group_members(),
        };
    }

    /// Handles a segment's response.
    pub fn on_message(&mut self, message: &Message) {
        let (from, request, epoch) = match (self.pending_request_kind, message) {
            (PendingRequestKind::Create | PendingRequestKind::ConfirmEpoch, Message::Status(m)) => {
                (m.from, m.request, m.volume_epoch)
            }
            (PendingRequestKind::Activate, Message::HistoryWritten(m)) => (m.from, m.request, m.volume_epoch),
            _ => return,
        };
        if request != self.new_segment_params.request
            || from.pg != self.target_group()
            || !matches!(self.step, AddGroupStep::Wait(_))
        {
            return;
        }
        if epoch > self.known_counters.volume_epoch {
            self.step = AddGroupStep::Done(Err(AddGroupError::Fenced(epoch)));
        }
        self.responding_segments.insert(from.segment);
    }

    fn target_group(&self) -> PgId {
        PgId::new(if self.pending_request_kind == PendingRequestKind::ConfirmEpoch {
            0
        } else {
            self.known_counters.group_count
        })
    }

    fn requests_for_current_round(&self, new_group: &Arc<Membership>) -> Vec<(NodeId, Message)> {
        let (NewSegmentParams { volume, segment_pages, request }, volume_epoch) =
            (self.new_segment_params, self.known_counters.volume_epoch);
        let question = |to| match self.pending_request_kind {
            PendingRequestKind::Create => {
                let history = match self.first_group_membership {
                    Some(_) => Arc::new(TruncationHistory::new(VolumeEpoch::ZERO)),
                    None => Arc::clone(&self.history),
                };
                let membership = Arc::clone(new_group);
                let create =
                    CreateSegment { to, request, volume, segment_pages, volume_epoch, history, membership };
                Message::CreateSegment(Box::new(create))
            }
            PendingRequestKind::Activate => Message::WriteHistory(WriteHistory {
                to,
                request,
                volume_epoch,
                history: Arc::clone(&self.history),
            }),
            PendingRequestKind::ConfirmEpoch => Message::StatusRequest(StatusRequest { to, request }),
        };
        let asked = self
            .first_group_membership
            .as_ref()
            .filter(|_| self.pending_request_kind == PendingRequestKind::ConfirmEpoch)
            .unwrap_or(new_group);
        let silent =
            asked.members().iter().filter(|member| !self.responding_segments.contains(&member.segment));
        silent.map(|m| (m.node, question(Address { pg: self.target_group(), segment: m.segment }))).collect()
    }

    /// Moves on to the next step if the current round of requests to the segments is complete or has timed out. Returns
    /// whether it did.
    fn try_end_request_round(&mut self, new_group: &Membership, waited_ms: u64) -> bool {
        let has_answered = |segment| self.responding_segments.contains(&segment);
        let is_complete = new_group.members().iter().all(|member| has_answered(member.segment));
        let is_holder = |m: &GroupMember| {
            self.nodes_in_use.contains(&m.node) || self.bugs.has(InjectedBug::AddGroupCountsSpareNodes)
        };
        let has_quorum = is_complete
            || new_group
                .write_quorum()
                .is_satisfied(|s| has_answered(s) && new_group.member(s).is_some_and(is_holder))
            || self.bugs.has(InjectedBug::GroupAddedWithoutQuorum);
        let (is_late, ask) = (waited_ms >= STRAGGLER_TIMEOUT_MS, AddGroupStep::Wait(0));
        (self.pending_request_kind, self.step) =
            match (self.pending_request_kind, &self.first_group_membership) {
                // A new volume starts with all its segments, and its first recovery activates them.
                (round, None) if is_complete => (round, AddGroupStep::ReadGroup),
                (PendingRequestKind::Create, Some(_)) if is_complete || has_quorum && is_late => {
                    (PendingRequestKind::Activate, ask)
                }
                (PendingRequestKind::Activate, _) if has_quorum => (PendingRequestKind::ConfirmEpoch, ask),
                (PendingRequestKind::ConfirmEpoch, Some(first))
                    if first.write_quorum().is_satisfied(has_answered)
                        || self.bugs.has(InjectedBug::AddGroupSkipsEpochCheck) =>
                {
                    (PendingRequestKind::ConfirmEpoch, AddGroupStep::ReadGroup)
                }
                // Unused nodes cannot substitute for unresponsive ones in the quorum. Place the group on group 0's
                // nodes, and rebalance later.
                (PendingRequestKind::Create | PendingRequestKind::Activate, Some(first))
                    if is_late && !new_group.members().iter().all(is_holder) =>
                {
                    let mut members = first.members().to_vec();
                    members.retain(|member| first.quorum_alternatives()[0].write.contains(member.segment));
                    members.sort_by_key(|member| !first.is_full_segment(member.segment));
                    self.nodes = members.iter().map(|member| (member.node, member.zone)).collect();
                    self.nodes_in_use.extend(members.iter().map(|member| member.node));
                    self.membership = None;
                    (PendingRequestKind::Create, AddGroupStep::ReadVolume)
                }
                (round, _) if waited_ms >= REQUEST_ROUND_TIMEOUT_MS => {
                    (round, AddGroupStep::Done(Err(AddGroupError::TooFewNodes)))
                }
                _ => return false,
            };
        true
    }

    fn first_read_step(&self) -> AddGroupStep {
        if self.membership.is_some() { AddGroupStep::ReadGroup } else { AddGroupStep::ReadVolume }
    }

    fn increment_group_count(&self) -> AddGroupStep {
        AddGroupStep::WriteVolume(VolumeCounters {
            group_count: self.known_counters.group_count + 1,
            ..self.stored_counters
        })
    }

    fn plan_new_group_members(&mut self) -> AddGroupStep {
        let first = self.stored_counters.next_segment_id;
        self.known_counters.next_segment_id = first.saturating_add(self.nodes.len() as u64);
        let members = self.nodes.iter().zip(first..u64::MAX).map(|(&(node, zone), segment)| GroupMember {
            segment: SegmentId::new(segment),
            node,
            zone,
            join_lsn: Lsn::ZERO,
        });
        let make = if self.has_tail_segments {
            Membership::with_tail_segments
        } else {
            Membership::with_default_quorums
        };
        match make(MembershipEpoch::new(1), members.collect()) {
            Ok(membership) => {
                self.membership = Some(Arc::new(membership));
                AddGroupStep::Wait(0)
            }
            Err(error) => AddGroupStep::Done(Err(AddGroupError::InvalidMembership(error))),
        }
    }
}
