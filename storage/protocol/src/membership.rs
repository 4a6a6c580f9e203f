//! Keeps every protection group at its full number of segments. Decides which segments to replace and on which nodes,
//! and coordinates each change among the nodes, the metadata store, and the writer or volume recovery.
//!
//! A group with a write quorum changes by *replacement* (`replacement.rs`), and one without by *repair* (`repair.rs`).
//! The driver forwards the segments' messages, calls `assist_stalled_recovery` or `advance_membership_changes` periodically, and
//! executes what `poll_output` and `poll_request` return.

mod metadata_requests;
mod placement;
mod repair;
mod substitution;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;
use redoubt_page::{Lsn, MembershipEpoch, PgId, VolumeEpoch};

use crate::geometry::{GroupMember, Membership};
use crate::ids::{NodeId, SegmentId};
use crate::injected_bugs::{BugInjection, InjectedBug};
use crate::message::{Address, CreateSegment, Message};
use crate::rejection::RejectReason;
use crate::replacement::{NewSegmentParams, ReplacementCore, ReplacementState};
use crate::writer::WriterCore;

use metadata_requests::MetadataStoreJob;
pub use metadata_requests::{LayoutRequest, LayoutResponse};
pub use placement::NodePool;
use placement::SegmentCountsByNode;
use repair::GroupRepair;
pub(crate) use substitution::SUBSTITUTION_OFFER_ID;

/// The limit on concurrent membership changes that move healthy segments. At this limit, no further move starts to
/// empty a node or to rebalance.
const MAX_CONCURRENT_MOVES: usize = 4;
/// Reduces the cost of scanning a large volume for needed membership changes. After a scan that found no work, the next
/// scan is delayed by (number of groups / this value) ticks, unless something changes.
const GROUPS_PER_TICK_OF_SCAN_DELAY: usize = 64;
/// Like `GROUPS_PER_TICK_OF_SCAN_DELAY`, but used while some node is unreachable. The next scan for needed membership
/// changes is delayed by one tick per this many protection groups.
const GROUPS_PER_SKIPPED_TICK_IN_OUTAGE: usize = 1024;
/// The limit on concurrent membership changes for replacing the segments of unreachable nodes. The limit is low because
/// a node may come back, and its remaining segments then need no replacement.
const MAX_UNREACHABLE_SEGMENT_REPLACEMENTS: usize = 16;
/// The limit on concurrent membership changes that replace lost segments. The metadata store is updated one membership
/// at a time, so any further changes would time out while they wait their turn.
const MAX_LOST_SEGMENT_REPLACEMENTS: usize = 256;

/// A node that is refilling its own lost segment may be unreachable for this many timeouts, so that a restart does not cost
/// the pages that it has. Its absence makes no quorum harder to reach, but holds up the group's other changes.
const TIMEOUTS_FOR_REFILLING_NODE: u64 = 10;
/// A move that has stopped commits for `timeout_ms` divided by this value is reverted. A mere reconnection takes less.
const BLOCKING_MOVE_TIMEOUT_DIVISOR: u64 = 20;
/// After such a move, no other begins for this many timeouts. A node that is merely slow would make each one stop commits.
const TIMEOUTS_AFTER_BLOCKING_MOVE: u64 = 4;

/// Why a segment leaves its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangeReason {
    /// The node reports that it does not have the segment.
    SegmentLost,
    /// The node has been unreachable for `NodePool::replace_after_ms`.
    Unreachable,
    /// The operator has drained the node.
    Drained,
    /// Another node in the zone has less than its share of segments.
    Rebalanced,
}

/// The current step of a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeStep {
    /// Waiting for the node to create the new segment.
    Creating,
    /// The change is waiting for the new membership to be written to the metadata store. Status output calls this step
    /// `naming`.
    Publishing,
    /// The change is waiting for enough segments to store the new membership. Status output calls this step `settling`.
    Installing,
    /// The change is waiting for the new segment to receive all records that were durable when the segment joined.
    /// Status output calls this step `filling`.
    CatchingUp,
}

/// The status of a group's membership change. For a repair, it describes the first new segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeStatus {
    /// The segment that is leaving.
    pub leaving_segment: SegmentId,
    /// The segment that is joining. It counts in no read quorum until it has all records that were durable when the
    /// change began.
    pub joining_segment: SegmentId,
    /// The LSN up to which the group was durable when the change began.
    pub durable_lsn_at_start: Lsn,
    /// The step that the change is waiting on.
    pub step: ChangeStep,
}

/// An action for the driver to perform, or an event for it to log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipOutput {
    /// Send this creation request to the node.
    CreateSegment(NodeId, Box<CreateSegment>),
    /// Send the messages that the writer or recovery has pending for this membership's segments. Some of those segments
    /// may be new.
    SendPendingMessages(PgId, Arc<Membership>),
    /// The replacement of one segment of a protection group has begun. The first `GroupMember` is the old segment and
    /// the second is the new one.
    ReplacementStarted(PgId, GroupMember, GroupMember, ChangeReason),
    /// A repair has begun, with these new members.
    RepairStarted(PgId, Vec<GroupMember>),
    /// The second member is about to count as a full segment instead of the first.
    SubstitutionStarted(PgId, GroupMember, GroupMember),
    /// A change has finished, and this membership is in effect.
    ChangeFinished(PgId, Arc<Membership>),
}

#[derive(Debug)]
enum ChangeKind {
    Replacement(ReplacementCore),
    Repair(GroupRepair),
    Substitution { target: Arc<Membership>, is_published: bool },
}

#[derive(Debug)]
struct MembershipChange {
    kind: ChangeKind,
    /// Each leaving segment, with the member that replaces it.
    replacements: Vec<(SegmentId, GroupMember)>,
    step: ChangeStep,
    started_ms: u64,
    /// The segment that is being replaced because its node was unreachable. `None` if the membership change has any
    /// other reason.
    unreachable_member: Option<GroupMember>,
    /// Since when the change has stopped commits that would continue without it.
    blocking_since_ms: Option<u64>,
}

/// The state machine that replaces, repairs and rebalances segments. One instance serves one volume epoch: first its
/// recovery, then its writer.
#[derive(Debug)]
pub struct MembershipCore {
    epoch: VolumeEpoch,
    new_segment_params: NewSegmentParams,
    timeout_ms: u64,
    /// The timeout for creating a segment. It doubles whenever a creation succeeds after it had already timed out
    /// (README, rule 30).
    creation_timeout_ms: u64,
    /// For each node, the last segment whose creation timed out.
    timed_out_creations: BTreeMap<NodeId, SegmentId>,
    now_ms: u64,
    /// The nodes that may store segments, or `None` before `set_node_pool`. Until then, segments stay on their nodes.
    node_pool: Option<NodePool>,
    unreachable_since_ms: BTreeMap<NodeId, u64>,
    /// When each node last failed to create a segment.
    creation_failed_at_ms: BTreeMap<NodeId, u64>,
    /// Until when no move begins, because one has stopped commits.
    moves_paused_until_ms: u64,
    lost_segments: BTreeSet<Address>,
    /// Segments that were considered lost but have responded since the last tick.
    reappeared_segments: Vec<Address>,
    /// The highest membership epoch that each member has reported.
    reported_epochs: BTreeMap<Address, MembershipEpoch>,
    /// The segments that have offered to count as full ones since the last scan, each with its membership epoch.
    substitution_offers: BTreeMap<Address, MembershipEpoch>,
    /// For each group in which a tail has made an offer: a PGCL that its full segments must reach, and since when.
    lag_marks: BTreeMap<PgId, (Lsn, u64)>,
    /// The segments whose last status said that they are damaged.
    damaged_segments: BTreeSet<Address>,
    changes: BTreeMap<PgId, MembershipChange>,
    /// The unused segment IDs that were allocated from the metadata store. The next tick assigns them to new segments.
    allocated_segment_ids: Range<u64>,
    segment_ids_needed: u64,
    /// The lowest segment ID that may be used, even if the metadata store allocates a lower one.
    min_segment_id: u64,
    /// The spare nodes that this state machine has activated.
    activated_spares: BTreeSet<NodeId>,
    /// The queue of work for the metadata store, which gets one request at a time.
    store_jobs: VecDeque<MetadataStoreJob>,
    is_request_outstanding: bool,
    is_fenced: bool,
    /// The number of the group whose membership was last compared with the metadata store, and the time of that
    /// comparison.
    last_checked_group_and_time: (u32, u64),
    /// How many more ticks pass before the protection groups are next checked for needed membership changes.
    ticks_until_next_scan: usize,
    outputs: VecDeque<MembershipOutput>,
    bugs: BugInjection,
}

impl MembershipCore {
    /// Creates the state machine for the writer that has acquired `epoch`. Its clock starts at zero. The node of a new
    /// segment may be unresponsive for `timeout_ms` before another is chosen.
    pub fn new(epoch: VolumeEpoch, new_segment_params: NewSegmentParams, timeout_ms: u64) -> Self {
        Self {
            epoch,
            new_segment_params,
            timeout_ms,
            creation_timeout_ms: timeout_ms,
            timed_out_creations: BTreeMap::new(),
            now_ms: 0,
            node_pool: None,
            unreachable_since_ms: BTreeMap::new(),
            creation_failed_at_ms: BTreeMap::new(),
            moves_paused_until_ms: 0,
            lost_segments: BTreeSet::new(),
            reappeared_segments: Vec::new(),
            reported_epochs: BTreeMap::new(),
            substitution_offers: BTreeMap::new(),
            lag_marks: BTreeMap::new(),
            damaged_segments: BTreeSet::new(),
            changes: BTreeMap::new(),
            allocated_segment_ids: 0..0,
            segment_ids_needed: 0,
            min_segment_id: 0,
            activated_spares: BTreeSet::new(),
            store_jobs: VecDeque::new(),
            is_request_outstanding: false,
            is_fenced: false,
            last_checked_group_and_time: (0, 0),
            ticks_until_next_scan: 0,
            outputs: VecDeque::new(),
            bugs: BugInjection::default(),
        }
    }

    /// Injects a bug, for tests that must detect it.
    #[cfg(any(test, feature = "injected-bugs"))]
    pub fn inject_bug(&mut self, bug: InjectedBug) {
        self.bugs = BugInjection::with_bug(bug);
    }

    /// Sets the nodes that may store segments. `pool` must have been read from the metadata store after the last call
    /// to `on_response`.
    pub fn set_node_pool(&mut self, pool: Option<NodePool>) {
        // A newly added node gets the full timeout to come up.
        if let Some((before, now)) = self.node_pool.as_ref().zip(pool.as_ref()) {
            self.unreachable_since_ms.retain(|node, _| {
                before.active_nodes.contains_key(node) || !now.active_nodes.contains_key(node)
            });
        }
        if self.node_pool != pool {
            (self.node_pool, self.ticks_until_next_scan) = (pool, 0);
        }
    }

    /// Records that all segment IDs below `next_segment` are in use. Returns the lowest ID not known to be in use.
    pub fn reserve_segment_ids(&mut self, next_segment: u64) -> u64 {
        self.min_segment_id = self.min_segment_id.max(next_segment);
        self.min_segment_id
    }

    /// Supplies the current time and the unreachable nodes. Call this before each tick.
    pub fn update_reachability(&mut self, now_ms: u64, unreachable: impl Iterator<Item = NodeId>) {
        let since = |node| (node, self.unreachable_since_ms.get(&node).copied().unwrap_or(now_ms));
        let away: BTreeMap<_, _> = unreachable.map(since).collect();
        if away != self.unreachable_since_ms {
            self.ticks_until_next_scan = 0;
        }
        (self.unreachable_since_ms, self.now_ms) = (away, now_ms);
    }

    /// Whether a segment's message must be passed to `on_message`. Append acknowledgements and page replies need not
    /// be.
    pub fn needs_message(message: &Message) -> bool {
        matches!(message, Message::Status(_) | Message::Rejected(_) | Message::SealReport(_))
    }

    /// Handles a message from a segment.
    pub fn on_message(&mut self, message: &Message) {
        let from = message.address();
        match message {
            Message::Rejected(refused) if refused.reason == RejectReason::UnknownSegment => {
                self.lost_segments.insert(from);
                self.ticks_until_next_scan = 0;
            }
            Message::SealReport(_) => _ = self.lost_segments.remove(&from),
            Message::Status(status) => {
                if self.timed_out_creations.values().any(|segment| *segment == from.segment) {
                    self.timed_out_creations.clear();
                    self.creation_timeout_ms = self.creation_timeout_ms.saturating_mul(2);
                }
                self.reappeared_segments.extend(self.lost_segments.take(&from));
                let before = self.reported_epochs.insert(from, status.membership_epoch);
                if before.unwrap_or(MembershipEpoch::new(1)) != status.membership_epoch {
                    self.ticks_until_next_scan = 0;
                }
                self.damaged_segments.remove(&from);
                self.damaged_segments.extend((!status.is_undamaged).then_some(from));
                if status.request == SUBSTITUTION_OFFER_ID {
                    self.substitution_offers.insert(from, status.membership_epoch);
                }
                match self.changes.get_mut(&from.pg).map(|change| &mut change.kind) {
                    Some(ChangeKind::Replacement(core)) => core.on_created(status),
                    Some(ChangeKind::Repair(repair)) => {
                        repair.members_to_create.retain(|new| new.segment != from.segment)
                    }
                    Some(ChangeKind::Substitution { .. }) | None => {}
                }
            }
            _ => {}
        }
    }

    /// Returns the next action for the code that runs this state machine to perform.
    pub fn poll_output(&mut self) -> Option<MembershipOutput> {
        self.outputs.pop_front()
    }

    /// The status of a group's membership change, if one is in progress.
    pub fn change_status(&self, pg: PgId) -> Option<ChangeStatus> {
        let MembershipChange { replacements, step, .. } = self.changes.get(&pg)?;
        let (leaving_segment, GroupMember { segment: joining_segment, join_lsn, .. }) =
            *replacements.first()?;
        Some(ChangeStatus { leaving_segment, joining_segment, durable_lsn_at_start: join_lsn, step: *step })
    }

    /// Advances every membership change in an open volume by one step, and starts new changes where they are needed.
    pub fn advance_membership_changes(&mut self, writer: &mut WriterCore) {
        if self.is_fenced || writer.fencing_epoch().is_some() {
            return;
        }
        for address in core::mem::take(&mut self.reappeared_segments) {
            writer.on_connected(address);
            self.request_send_of_pending_messages(writer, address.pg);
        }
        if self.ticks_until_next_scan > 0 {
            self.ticks_until_next_scan -= 1;
            return self.check_stored_memberships(writer);
        }
        let groups = || (0_u32..).map(PgId::new).map_while(|pg| writer.newest_membership(pg).cloned());
        let groups: Vec<Arc<Membership>> = groups().collect();
        if !groups.iter().any(|group| self.can_reach_read_quorum(group)) {
            // The writer itself is partitioned. Its connections return one by one, so restart the timers to give the
            // later ones the full timeout.
            self.unreachable_since_ms.values_mut().for_each(|since_ms| *since_ms = self.now_ms);
        }
        let mut loads = self.node_loads(&groups);
        for (pg, membership) in (0_u32..).map(PgId::new).zip(&groups) {
            self.begin_membership_change_if_needed(writer, pg, membership, &mut loads);
        }
        self.substitution_offers.clear();
        self.rebalance_segments(writer, &groups, &mut loads);
        self.deactivate_unneeded_nodes(
            &loads,
            groups.first().map_or(0, |first| first.copies().copies_per_zone()),
        );
        if self.changes.is_empty() && self.segment_ids_needed == 0 && self.store_jobs.is_empty() {
            self.ticks_until_next_scan = groups.len()
                / if self.unreachable_since_ms.is_empty() {
                    GROUPS_PER_TICK_OF_SCAN_DELAY
                } else {
                    GROUPS_PER_SKIPPED_TICK_IN_OUTAGE
                };
        }
        self.request_segment_ids(&groups);
        self.check_stored_memberships(writer);
        let mut changes = core::mem::take(&mut self.changes);
        changes.retain(|pg, change| self.advance_change(writer, *pg, change));
        self.changes = changes;
    }

    fn begin_membership_change_if_needed(
        &mut self,
        writer: &mut WriterCore,
        pg: PgId,
        newest: &Arc<Membership>,
        loads: &mut SegmentCountsByNode,
    ) {
        let is_writable = |membership: &Arc<Membership>| {
            membership
                .write_quorum()
                .is_satisfied(|segment| membership.member(segment).is_some_and(|m| self.is_available(pg, m)))
        };
        if !is_writable(newest) || !writer.membership(pg).is_some_and(is_writable) {
            return self.begin_writer_repair(writer, pg, newest, loads);
        }
        if self.changes.contains_key(&pg) {
            return;
        }
        if self.highest_membership_epoch(pg, newest) > newest.epoch() {
            // The store has lost a change that reached a few segments. A higher epoch lets them serve again.
            return self.begin_writer_repair(writer, pg, newest, loads);
        }
        if let Some(core) = ReplacementCore::resume(pg, newest) {
            let swaps = Vec::from_iter(
                newest.member(core.joining_segment()).map(|joining| (core.leaving_segment(), *joining)),
            );
            return self.add_change(pg, ChangeKind::Replacement(core), swaps, ChangeStep::Installing);
        }
        let movable = newest.members().iter().filter_map(|member| {
            let reason = self.reason_to_replace_member(pg, member).filter(|reason| {
                self.may_begin_change(*reason) && !self.must_postpone_move(writer, pg, newest, member)
            })?;
            Some((reason, *member, self.choose_destination(pg, newest, member, &[], loads)?))
        });
        if let Some((reason, leaving, node)) = movable.min_by_key(|(reason, ..)| *reason) {
            loads.move_segment(leaving.node, node, newest.is_full_segment(leaving.segment));
            self.begin_replacement(writer, pg, leaving, node, reason);
        } else {
            self.begin_substitution(writer, pg, newest);
        }
    }

    fn may_begin_change(&self, reason: ChangeReason) -> bool {
        let under_way = self.changes.len() + self.segment_ids_needed as usize;
        match reason {
            ChangeReason::SegmentLost => under_way < MAX_LOST_SEGMENT_REPLACEMENTS,
            ChangeReason::Unreachable => under_way < MAX_UNREACHABLE_SEGMENT_REPLACEMENTS,
            ChangeReason::Drained | ChangeReason::Rebalanced => under_way < MAX_CONCURRENT_MOVES,
        }
    }

    fn begin_replacement(
        &mut self,
        writer: &mut WriterCore,
        pg: PgId,
        leaving: GroupMember,
        node: NodeId,
        reason: ChangeReason,
    ) {
        let Some(first) = self.take_segment_ids(1) else { return };
        let joining = GroupMember { segment: SegmentId::new(first), node, ..leaving };
        let Ok(core) = ReplacementCore::begin(writer, pg, leaving.segment, joining, self.new_segment_params)
        else {
            return;
        };
        let swaps = alloc::vec![(leaving.segment, GroupMember { join_lsn: core.join_lsn(), ..joining })];
        self.outputs.push_back(MembershipOutput::ReplacementStarted(pg, leaving, joining, reason));
        self.add_change(pg, ChangeKind::Replacement(core), swaps, ChangeStep::Creating);
        self.changes.entry(pg).and_modify(|change| {
            change.unreachable_member = (reason == ChangeReason::Unreachable).then_some(leaving)
        });
    }

    fn add_change(
        &mut self,
        pg: PgId,
        kind: ChangeKind,
        replacements: Vec<(SegmentId, GroupMember)>,
        step: ChangeStep,
    ) {
        self.changes.insert(
            pg,
            MembershipChange {
                kind,
                replacements,
                step,
                started_ms: self.now_ms,
                unreachable_member: None,
                blocking_since_ms: None,
            },
        );
    }

    /// Advances a change by one step. Returns whether it is still in progress.
    fn advance_change(&mut self, writer: &mut WriterCore, pg: PgId, change: &mut MembershipChange) -> bool {
        let core = match &mut change.kind {
            ChangeKind::Replacement(core) => core,
            ChangeKind::Repair(_) => return self.step_repair_with_writer(writer, pg, change),
            ChangeKind::Substitution { .. } => return self.step_substitution(writer, pg, change),
        };
        let Some(&(leaving, joining)) = change.replacements.first() else { return false };
        let is_late = change.step == ChangeStep::Creating
            && self.now_ms >= change.started_ms.saturating_add(self.creation_timeout_ms);
        self.timed_out_creations.extend(is_late.then_some((joining.node, joining.segment)));
        let is_lost = change.step != ChangeStep::Creating && self.is_lost(pg, &joining);
        let is_drained = change.step == ChangeStep::CatchingUp && self.is_node_inactive(joining.node);
        let leaving_node = writer.membership(pg).and_then(|members| Some(members.member(leaving)?.node));
        let is_refilling = change.step == ChangeStep::CatchingUp
            && leaving_node == Some(joining.node)
            && self.reason_to_replace_member(pg, &joining).is_none();
        let patience_ms =
            self.timeout_ms.saturating_mul(if is_refilling { TIMEOUTS_FOR_REFILLING_NODE } else { 1 });
        if is_late || is_lost || is_drained || self.has_been_unreachable(joining.node, patience_ms) {
            self.creation_failed_at_ms.insert(joining.node, self.now_ms);
            core.abandon();
        }
        let is_back = |old: GroupMember| {
            self.reason_to_replace_member(pg, &old).is_none() && writer.has_caught_up_since_joining(pg, &old)
        };
        if change.unreachable_member.is_some_and(is_back) {
            core.abandon();
        }
        let is_blocking = writer.newest_membership(pg).is_some_and(|group| {
            group.member(leaving).is_some_and(|old| self.does_move_stop_commits(writer, pg, group, old))
        });
        change.blocking_since_ms = is_blocking.then(|| change.blocking_since_ms.unwrap_or(self.now_ms));
        let grace_ms = self.timeout_ms / BLOCKING_MOVE_TIMEOUT_DIVISOR;
        if change.blocking_since_ms.is_some_and(|since_ms| self.now_ms.saturating_sub(since_ms) >= grace_ms) {
            self.moves_paused_until_ms =
                self.now_ms.saturating_add(self.timeout_ms.saturating_mul(TIMEOUTS_AFTER_BLOCKING_MOVE));
            core.abandon();
        }
        change.step = match core.next_step(writer) {
            Ok(ReplacementState::CreateNewSegment(create)) => {
                self.queue_segment_creation(joining.node, create);
                ChangeStep::Creating
            }
            Ok(ReplacementState::PublishMembership(next)) => {
                self.start_publishing(pg, change, next);
                ChangeStep::Publishing
            }
            Ok(ReplacementState::InstallMembership(next)) => {
                let is_new = writer.segments(pg).all(|view| view.segment != joining.segment);
                writer.change_membership(pg, next);
                if is_new {
                    writer.on_connected(Address { pg, segment: joining.segment });
                }
                self.request_send_of_pending_messages(writer, pg);
                ChangeStep::Installing
            }
            Ok(ReplacementState::WaitingForQuorum) => ChangeStep::Installing,
            Ok(ReplacementState::CatchingUp) => ChangeStep::CatchingUp,
            Ok(ReplacementState::Done(membership)) => {
                self.finish_change(pg, membership);
                return false;
            }
            Ok(ReplacementState::Superseded) | Err(_) => return false,
        };
        true
    }

    fn queue_segment_creation(&mut self, node: NodeId, create: Box<CreateSegment>) {
        if !self.has_been_unreachable(node, 0) {
            self.outputs.push_back(MembershipOutput::CreateSegment(node, create));
        }
    }

    fn request_send_of_pending_messages(&mut self, writer: &WriterCore, pg: PgId) {
        self.outputs.extend(
            writer.newest_membership(pg).map(|m| MembershipOutput::SendPendingMessages(pg, Arc::clone(m))),
        );
    }

    fn finish_change(&mut self, pg: PgId, membership: Arc<Membership>) {
        let has_left = |address: &Address| membership.member(address.segment).is_none();
        self.lost_segments.extract_if(Address::all_in_group(pg), has_left).for_each(drop);
        self.damaged_segments.extract_if(Address::all_in_group(pg), has_left).for_each(drop);
        self.lag_marks.remove(&pg);
        self.reported_epochs
            .extract_if(Address::all_in_group(pg), |address, _| has_left(address))
            .for_each(drop);
        self.outputs.push_back(MembershipOutput::ChangeFinished(pg, membership));
    }

    fn highest_membership_epoch(&self, pg: PgId, membership: &Membership) -> MembershipEpoch {
        let reported =
            |m: &GroupMember| self.reported_epochs.get(&Address { pg, segment: m.segment }).copied();
        let usable =
            membership.members().iter().filter_map(reported).filter(|epoch| epoch.get() < u64::MAX / 2);
        usable.fold(membership.epoch(), MembershipEpoch::max)
    }

    fn is_lost(&self, pg: PgId, member: &GroupMember) -> bool {
        self.lost_segments.contains(&Address { pg, segment: member.segment })
    }

    fn has_been_unreachable(&self, node: NodeId, for_ms: u64) -> bool {
        self.unreachable_since_ms
            .get(&node)
            .is_some_and(|since_ms| self.now_ms.saturating_sub(*since_ms) >= for_ms)
    }

    fn can_reach_read_quorum(&self, group: &Membership) -> bool {
        let is_reachable =
            |segment| group.member(segment).is_some_and(|m| !self.has_been_unreachable(m.node, 0));
        group.quorum_alternatives().iter().any(|pair| pair.read.is_satisfied(is_reachable))
    }

    fn is_available(&self, pg: PgId, member: &GroupMember) -> bool {
        !self.is_lost(pg, member) && !self.has_been_unreachable(member.node, 0)
    }
}
