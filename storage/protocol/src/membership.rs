//! Keeps every protection group at full strength. Decides which segments to replace and on which nodes, and takes each
//! change through the nodes, the metadata store, and the writer or recovery.
//!
//! A group with a write quorum changes by *replacement* (`replacement.rs`), and one without by *repair* (`repair.rs`).
//! The driver forwards the segments' messages, calls `tick_recovery` or `tick_writer` periodically, and executes what
//! `poll_output` and `poll_request` return.

mod metadata_requests;
mod placement;
mod repair;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::ops::Range;
use redoubt_page::{Lsn, MembershipEpoch, PgId, VolumeEpoch};

use crate::geometry::{Member, Membership};
use crate::ids::{NodeId, SegmentId};
use crate::injected_bugs::{BugInjection, InjectedBug};
use crate::message::{Address, CreateSegment, Message};
use crate::rejection::RejectReason;
use crate::replacement::{NewSegmentParams, ReplacementCore, ReplacementState};
use crate::writer::WriterCore;

use metadata_requests::StoreJob;
pub use metadata_requests::{LayoutRequest, LayoutResponse};
use placement::NodeLoads;
pub use placement::NodePool;
use repair::Repair;

/// The limit on concurrent membership changes for moves of healthy segments. At this limit, no further drain or
/// rebalancing move starts.
const MAX_CONCURRENT_MOVES: usize = 4;
/// Reduces the cost of scanning large volumes. After a tick that found no work, the scan skips one tick for every this
/// many groups, unless something changes.
const GROUPS_PER_SKIPPED_TICK: usize = 64;
/// Like `GROUPS_PER_SKIPPED_TICK`, but used while some node is unreachable.
const GROUPS_PER_SKIPPED_TICK_IN_OUTAGE: usize = 1024;
/// The limit on concurrent membership changes for replacing the segments of unreachable nodes. It is low because the
/// node may return before the rest are started.
const MAX_CONCURRENT_REBUILDS: usize = 16;
/// The limit on concurrent membership changes for replacing lost segments. The metadata store is updated one membership
/// at a time, so more changes would time out.
const MAX_CONCURRENT_REFILLS: usize = 256;

/// Why a segment leaves its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChangeReason {
    /// The node reports that it does not have the segment.
    Lost,
    /// The node has been unreachable for `NodePool::replace_after_ms`.
    Away,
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
    Settling,
    /// The change is waiting for the new segment to receive everything that was durable when it joined. Status output
    /// calls this step `filling`.
    Filling,
}

/// The status of a group's membership change. For a repair, it describes the first new segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeStatus {
    /// The segment that is leaving.
    pub leaving: SegmentId,
    /// The segment that is joining. It counts in no read quorum until it has everything that was durable when the
    /// change began.
    pub joining: SegmentId,
    /// The LSN up to which the group was durable when the change began.
    pub join_point: Lsn,
    /// The step that the change is waiting on.
    pub step: ChangeStep,
}

/// An action for the driver to perform, or an event for it to log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipOutput {
    /// Send this creation request to the node.
    Create(NodeId, Box<CreateSegment>),
    /// Send the messages that the writer or recovery now has for this membership's segments. Some of those segments may
    /// be new.
    Wake(PgId, Arc<Membership>),
    /// The replacement of the first member by the second has begun.
    Replacing(PgId, Member, Member, ChangeReason),
    /// A repair has begun, with these new members.
    Repairing(PgId, Vec<Member>),
    /// A change has finished, and this membership is in effect.
    Done(PgId, Arc<Membership>),
}

#[derive(Debug)]
enum ChangeKind {
    Replacement(ReplacementCore),
    Repair(Repair),
}

#[derive(Debug)]
struct Change {
    kind: ChangeKind,
    /// Each leaving segment, with the member that replaces it.
    swaps: Vec<(SegmentId, Member)>,
    step: ChangeStep,
    started_ms: u64,
    /// The member whose node was unreachable, if that is the only reason for the change.
    absent: Option<Member>,
}

/// The state machine that replaces, repairs and rebalances segments. One instance serves one volume epoch: first its
/// recovery, then its writer.
#[derive(Debug)]
pub struct MembershipCore {
    epoch: VolumeEpoch,
    new_segment: NewSegmentParams,
    timeout_ms: u64,
    /// The timeout for creating a segment. It doubles when a segment is created after it had timed out (rule 30).
    creation_timeout_ms: u64,
    /// For each node, the last segment whose creation timed out.
    overdue: BTreeMap<NodeId, SegmentId>,
    now_ms: u64,
    /// The nodes that may store segments, or `None` before `set_node_pool`. Until then, segments stay on their nodes.
    pool: Option<NodePool>,
    unreachable_since_ms: BTreeMap<NodeId, u64>,
    /// When each node last failed to create a segment.
    failed_at_ms: BTreeMap<NodeId, u64>,
    lost: BTreeSet<Address>,
    /// Segments that were considered lost but have responded since the last tick.
    reappeared: Vec<Address>,
    /// The highest membership epoch that each member has reported.
    reported_epochs: BTreeMap<Address, MembershipEpoch>,
    changes: BTreeMap<PgId, Change>,
    /// The segment IDs that were allocated from the metadata store for the next tick.
    segment_ids: Range<u64>,
    segment_ids_needed: u64,
    /// The lowest segment ID that may be used, even if the metadata store hands out a lower one.
    next_segment: u64,
    /// The spare nodes that this state machine has activated.
    activated: BTreeSet<NodeId>,
    /// The queue of work for the metadata store, which gets one request at a time.
    jobs: VecDeque<StoreJob>,
    is_request_outstanding: bool,
    is_deposed: bool,
    /// The number of the group whose membership was last compared with the metadata store, and the time of that
    /// comparison.
    last_audit: (u32, u64),
    /// The number of upcoming ticks that skip the scan of the groups.
    ticks_to_skip: usize,
    outputs: VecDeque<MembershipOutput>,
    bugs: BugInjection,
}

impl MembershipCore {
    /// Creates the state machine for the writer that has acquired `epoch`. Its clock starts at zero. The node of a new
    /// segment may be unresponsive for `timeout_ms` before another is chosen.
    pub fn new(epoch: VolumeEpoch, new_segment: NewSegmentParams, timeout_ms: u64) -> Self {
        Self {
            epoch,
            new_segment,
            timeout_ms,
            creation_timeout_ms: timeout_ms,
            overdue: BTreeMap::new(),
            now_ms: 0,
            pool: None,
            unreachable_since_ms: BTreeMap::new(),
            failed_at_ms: BTreeMap::new(),
            lost: BTreeSet::new(),
            reappeared: Vec::new(),
            reported_epochs: BTreeMap::new(),
            changes: BTreeMap::new(),
            segment_ids: 0..0,
            segment_ids_needed: 0,
            next_segment: 0,
            activated: BTreeSet::new(),
            jobs: VecDeque::new(),
            is_request_outstanding: false,
            is_deposed: false,
            last_audit: (0, 0),
            ticks_to_skip: 0,
            outputs: VecDeque::new(),
            bugs: BugInjection::default(),
        }
    }

    /// Injects a bug, for tests that must detect it.
    #[cfg(any(test, feature = "injected-bugs"))]
    pub fn inject_bug(&mut self, bug: InjectedBug) {
        self.bugs = BugInjection::with_bug(bug);
    }

    /// Sets the nodes that may store segments. The pool must have been read after the last `on_response`.
    pub fn set_pool(&mut self, pool: Option<NodePool>) {
        // A newly added node gets the full timeout to come up.
        if let Some((before, now)) = self.pool.as_ref().zip(pool.as_ref()) {
            self.unreachable_since_ms
                .retain(|node, _| before.active.contains_key(node) || !now.active.contains_key(node));
        }
        if self.pool != pool {
            (self.pool, self.ticks_to_skip) = (pool, 0);
        }
    }

    /// Records that all segment IDs below `next_segment` are in use. Returns the lowest ID not known to be in use.
    pub fn reserve_segments_below(&mut self, next_segment: u64) -> u64 {
        self.next_segment = self.next_segment.max(next_segment);
        self.next_segment
    }

    /// Supplies the current time and the unreachable nodes. Call this before each tick.
    pub fn observe(&mut self, now_ms: u64, unreachable: impl Iterator<Item = NodeId>) {
        let since = |node| (node, self.unreachable_since_ms.get(&node).copied().unwrap_or(now_ms));
        let away: BTreeMap<_, _> = unreachable.map(since).collect();
        if away != self.unreachable_since_ms {
            self.ticks_to_skip = 0;
        }
        (self.unreachable_since_ms, self.now_ms) = (away, now_ms);
    }

    /// Whether `on_message` needs this message. Acknowledgements and pages need not be forwarded.
    pub fn is_relevant(message: &Message) -> bool {
        matches!(message, Message::Status(_) | Message::Rejected(_) | Message::SealReport(_))
    }

    /// Handles a message from a segment.
    pub fn on_message(&mut self, message: &Message) {
        let from = message.address();
        match message {
            Message::Rejected(refused) if refused.reason == RejectReason::UnknownSegment => {
                self.lost.insert(from);
                self.ticks_to_skip = 0;
            }
            Message::SealReport(_) => _ = self.lost.remove(&from),
            Message::Status(status) => {
                if self.overdue.values().any(|segment| *segment == from.segment) {
                    self.overdue.clear();
                    self.creation_timeout_ms = self.creation_timeout_ms.saturating_mul(2);
                }
                self.reappeared.extend(self.lost.take(&from));
                let before = self.reported_epochs.insert(from, status.membership_epoch);
                if before.unwrap_or(MembershipEpoch::new(1)) != status.membership_epoch {
                    self.ticks_to_skip = 0;
                }
                match self.changes.get_mut(&from.pg).map(|change| &mut change.kind) {
                    Some(ChangeKind::Replacement(core)) => core.on_created(status),
                    Some(ChangeKind::Repair(repair)) => {
                        repair.uncreated.retain(|new| new.segment != from.segment)
                    }
                    None => {}
                }
            }
            _ => {}
        }
    }

    /// The next action for the driver.
    pub fn poll_output(&mut self) -> Option<MembershipOutput> {
        self.outputs.pop_front()
    }

    /// The status of a group's membership change, if one is in progress.
    pub fn change_status(&self, pg: PgId) -> Option<ChangeStatus> {
        let Change { swaps, step, .. } = self.changes.get(&pg)?;
        let (leaving, Member { segment: joining, join_point, .. }) = *swaps.first()?;
        Some(ChangeStatus { leaving, joining, join_point, step: *step })
    }

    /// Advances every change in an open volume by one step, and starts any that are needed.
    pub fn tick_writer(&mut self, writer: &mut WriterCore) {
        if self.is_deposed || writer.fenced_by().is_some() {
            return;
        }
        for address in core::mem::take(&mut self.reappeared) {
            writer.on_connected(address);
            self.wake(writer, address.pg);
        }
        if self.ticks_to_skip > 0 {
            self.ticks_to_skip -= 1;
            return self.audit(writer);
        }
        let groups = || (0_u32..).map(PgId::new).map_while(|pg| writer.newest_membership(pg).cloned());
        let groups: Vec<Arc<Membership>> = groups().collect();
        if !groups.iter().any(|group| self.reaches_read_quorum(group)) {
            // The writer itself is partitioned. Its connections return one by one, so restart the timers to give the
            // later ones the full timeout.
            self.unreachable_since_ms.values_mut().for_each(|since_ms| *since_ms = self.now_ms);
        }
        let mut loads = self.loads(&groups);
        for (pg, membership) in (0_u32..).map(PgId::new).zip(&groups) {
            self.begin_for_writer(writer, pg, membership, &mut loads);
        }
        self.rebalance(writer, &groups, &mut loads);
        self.release_absent_nodes(&loads, groups.first().map_or(0, |first| first.copies().per_zone()));
        if self.changes.is_empty() && self.segment_ids_needed == 0 && self.jobs.is_empty() {
            self.ticks_to_skip = groups.len()
                / if self.unreachable_since_ms.is_empty() {
                    GROUPS_PER_SKIPPED_TICK
                } else {
                    GROUPS_PER_SKIPPED_TICK_IN_OUTAGE
                };
        }
        self.request_segment_ids(&groups);
        self.audit(writer);
        let mut changes = core::mem::take(&mut self.changes);
        changes.retain(|pg, change| self.advance_change(writer, *pg, change));
        self.changes = changes;
    }

    fn begin_for_writer(
        &mut self,
        writer: &mut WriterCore,
        pg: PgId,
        newest: &Arc<Membership>,
        loads: &mut NodeLoads,
    ) {
        let is_writable = |membership: &Arc<Membership>| {
            membership
                .write()
                .is_met(|segment| membership.member(segment).is_some_and(|m| self.is_available(pg, m)))
        };
        if !is_writable(newest) || !writer.membership(pg).is_some_and(is_writable) {
            return self.begin_writer_repair(writer, pg, newest, loads);
        }
        if self.changes.contains_key(&pg) {
            return;
        }
        if self.highest_epoch(pg, newest) > newest.epoch() {
            // The store has lost a change that reached a few segments. A higher epoch lets them serve again.
            return self.begin_writer_repair(writer, pg, newest, loads);
        }
        if let Some(core) = ReplacementCore::resume(pg, newest) {
            let swaps =
                Vec::from_iter(newest.member(core.joining()).map(|joining| (core.leaving(), *joining)));
            return self.add_change(pg, ChangeKind::Replacement(core), swaps, ChangeStep::Settling);
        }
        let movable = newest.members().iter().filter_map(|member| {
            let reason = self.reason_to_leave(pg, member).filter(|reason| self.may_begin(*reason))?;
            Some((reason, *member, self.choose_destination(pg, newest, member, &[], loads)?))
        });
        if let Some((reason, leaving, node)) = movable.min_by_key(|(reason, ..)| *reason) {
            loads.move_segment(leaving.node, node, newest.is_full(leaving.segment));
            self.begin_replacement(writer, pg, leaving, node, reason);
        }
    }

    fn may_begin(&self, reason: ChangeReason) -> bool {
        let under_way = self.changes.len() + self.segment_ids_needed as usize;
        match reason {
            ChangeReason::Lost => under_way < MAX_CONCURRENT_REFILLS,
            ChangeReason::Away => under_way < MAX_CONCURRENT_REBUILDS,
            ChangeReason::Drained | ChangeReason::Rebalanced => under_way < MAX_CONCURRENT_MOVES,
        }
    }

    fn begin_replacement(
        &mut self,
        writer: &mut WriterCore,
        pg: PgId,
        leaving: Member,
        node: NodeId,
        reason: ChangeReason,
    ) {
        let Some(first) = self.take_segment_ids(1) else { return };
        let joining = Member { segment: SegmentId::new(first), node, ..leaving };
        let Ok(core) = ReplacementCore::begin(writer, pg, leaving.segment, joining, self.new_segment) else {
            return;
        };
        let swaps = alloc::vec![(leaving.segment, Member { join_point: core.join_point(), ..joining })];
        self.outputs.push_back(MembershipOutput::Replacing(pg, leaving, joining, reason));
        self.add_change(pg, ChangeKind::Replacement(core), swaps, ChangeStep::Creating);
        self.changes
            .entry(pg)
            .and_modify(|change| change.absent = (reason == ChangeReason::Away).then_some(leaving));
    }

    fn add_change(&mut self, pg: PgId, kind: ChangeKind, swaps: Vec<(SegmentId, Member)>, step: ChangeStep) {
        self.changes.insert(pg, Change { kind, swaps, step, started_ms: self.now_ms, absent: None });
    }

    /// Advances a change by one step. Returns whether it is still in progress.
    fn advance_change(&mut self, writer: &mut WriterCore, pg: PgId, change: &mut Change) -> bool {
        let ChangeKind::Replacement(core) = &mut change.kind else {
            return self.step_writer_repair(writer, pg, change);
        };
        let Some(&(_, joining)) = change.swaps.first() else { return false };
        let is_late = change.step == ChangeStep::Creating
            && self.now_ms >= change.started_ms.saturating_add(self.creation_timeout_ms);
        self.overdue.extend(is_late.then_some((joining.node, joining.segment)));
        let is_lost = change.step != ChangeStep::Creating && self.is_lost(pg, &joining);
        let is_drained = change.step == ChangeStep::Filling && self.is_drained(joining.node);
        if is_late || is_lost || is_drained || self.is_unreachable_for(joining.node, self.timeout_ms) {
            self.failed_at_ms.insert(joining.node, self.now_ms);
            core.abandon();
        }
        let is_back = |old: Member| self.reason_to_leave(pg, &old).is_none() && writer.has_joined(pg, &old);
        if change.absent.is_some_and(is_back) {
            core.abandon();
        }
        change.step = match core.next_step(writer) {
            Ok(ReplacementState::Create(create)) => {
                self.create(joining.node, create);
                ChangeStep::Creating
            }
            Ok(ReplacementState::Publish(next)) => {
                self.publish_once(pg, change, next);
                ChangeStep::Publishing
            }
            Ok(ReplacementState::Install(next)) => {
                let is_new = writer.segments(pg).all(|view| view.segment != joining.segment);
                writer.change_membership(pg, next);
                if is_new {
                    writer.on_connected(Address { pg, segment: joining.segment });
                }
                self.wake(writer, pg);
                ChangeStep::Settling
            }
            Ok(ReplacementState::Settling) => ChangeStep::Settling,
            Ok(ReplacementState::Filling) => ChangeStep::Filling,
            Ok(ReplacementState::Done(membership)) => {
                self.finish(pg, membership);
                return false;
            }
            Ok(ReplacementState::Superseded) | Err(_) => return false,
        };
        true
    }

    fn create(&mut self, node: NodeId, create: Box<CreateSegment>) {
        if !self.is_unreachable_for(node, 0) {
            self.outputs.push_back(MembershipOutput::Create(node, create));
        }
    }

    fn wake(&mut self, writer: &WriterCore, pg: PgId) {
        self.outputs.extend(writer.newest_membership(pg).map(|m| MembershipOutput::Wake(pg, Arc::clone(m))));
    }

    fn finish(&mut self, pg: PgId, membership: Arc<Membership>) {
        let has_left = |address: &Address| membership.member(address.segment).is_none();
        self.lost.extract_if(Address::group_range(pg), has_left).for_each(drop);
        self.reported_epochs
            .extract_if(Address::group_range(pg), |address, _| has_left(address))
            .for_each(drop);
        self.outputs.push_back(MembershipOutput::Done(pg, membership));
    }

    fn highest_epoch(&self, pg: PgId, membership: &Membership) -> MembershipEpoch {
        let reported = |m: &Member| self.reported_epochs.get(&Address { pg, segment: m.segment }).copied();
        let usable =
            membership.members().iter().filter_map(reported).filter(|epoch| epoch.get() < u64::MAX / 2);
        usable.fold(membership.epoch(), MembershipEpoch::max)
    }

    fn is_lost(&self, pg: PgId, member: &Member) -> bool {
        self.lost.contains(&Address { pg, segment: member.segment })
    }

    fn is_unreachable_for(&self, node: NodeId, for_ms: u64) -> bool {
        self.unreachable_since_ms
            .get(&node)
            .is_some_and(|since_ms| self.now_ms.saturating_sub(*since_ms) >= for_ms)
    }

    fn reaches_read_quorum(&self, group: &Membership) -> bool {
        let is_reachable =
            |segment| group.member(segment).is_some_and(|m| !self.is_unreachable_for(m.node, 0));
        group.alternatives().iter().any(|pair| pair.read.is_met(is_reachable))
    }

    fn is_available(&self, pg: PgId, member: &Member) -> bool {
        !self.is_lost(pg, member) && !self.is_unreachable_for(member.node, 0)
    }
}
