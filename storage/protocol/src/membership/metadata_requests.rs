//! The metadata store requests of a membership change. Any request may fail and still take effect, even much later.
//!
//! A membership is published (written to the store) in four steps (README, rule 22): read the group's revision, check
//! the volume epoch, compare-and-set, and check the epoch again. The first check prevents a deposed writer from
//! overwriting its successor's membership. The second proves that every later recovery will read this membership,
//! because a recovery acquires its epoch before it reads any membership.

use super::*;
use crate::ids::Zone;

/// The number of groups whose membership is compared with the metadata store during each period of `timeout_ms`.
const GROUPS_CHECKED_PER_TIMEOUT: u64 = 10;

/// A request to the metadata store from the state machine that changes protection groups' memberships.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LayoutRequest {
    /// Allocate segment IDs. The response is `SegmentIds`.
    AllocateSegmentIds {
        /// The number of segment IDs to allocate.
        count: u64,
        /// The lowest acceptable segment ID. Without this minimum, a metadata store that was rolled back would allocate
        /// some IDs twice.
        min_id: u64,
    },
    /// Read a group's membership. The response is `Group`.
    ReadGroup(PgId),
    /// Read the newest volume epoch. The response is `Epoch`.
    ReadEpoch,
    /// Replace the group's membership if it is at this revision. The response is `Written`.
    WriteGroup(PgId, u64, Arc<Membership>),
    /// Make a spare node active. The response is `Written`.
    ActivateNode(NodeId, Zone),
    /// Make an active node a spare. The response is `Written`.
    DeactivateNode(NodeId),
}

/// The result of a [`LayoutRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LayoutResponse {
    /// Segment IDs that were allocated exclusively to this requester.
    SegmentIds(Range<u64>),
    /// A protection group's membership, preceded by its revision in the metadata store.
    Group(u64, Arc<Membership>),
    /// The newest volume epoch that any writer has acquired.
    Epoch(VolumeEpoch),
    /// The write succeeded.
    Written,
    /// The request failed with a conflict, an error or a timeout.
    Failed,
}

#[derive(Debug)]
pub(super) enum MetadataStoreJob {
    SingleRequest(LayoutRequest),
    PublishMembership(PgId, Arc<Membership>, PublishStage),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum PublishStage {
    ReadRevision,
    CheckEpochBeforeWrite { revision: u64 },
    Write { revision: u64 },
    CheckEpochAfterWrite,
}

impl MembershipCore {
    /// The next request to the metadata store. Returns `None` until the previous result was passed to `on_response`.
    pub fn poll_request(&mut self) -> Option<LayoutRequest> {
        let job = self.store_jobs.front().filter(|_| !self.is_request_outstanding && !self.is_fenced)?;
        self.is_request_outstanding = true;
        Some(match job {
            MetadataStoreJob::SingleRequest(request) => request.clone(),
            MetadataStoreJob::PublishMembership(pg, _, PublishStage::ReadRevision) => {
                LayoutRequest::ReadGroup(*pg)
            }
            MetadataStoreJob::PublishMembership(
                _,
                _,
                PublishStage::CheckEpochBeforeWrite { .. } | PublishStage::CheckEpochAfterWrite,
            ) => LayoutRequest::ReadEpoch,
            MetadataStoreJob::PublishMembership(pg, next, PublishStage::Write { revision }) => {
                LayoutRequest::WriteGroup(*pg, *revision, Arc::clone(next))
            }
        })
    }

    /// Handles the metadata store's response to this state machine's last request.
    pub fn on_response(&mut self, answer: LayoutResponse) {
        self.is_request_outstanding = false;
        match (self.store_jobs.pop_front(), answer) {
            (Some(MetadataStoreJob::PublishMembership(pg, next, stage)), answer) => {
                self.continue_publishing(pg, next, stage, answer)
            }
            // A store that was rolled back may meanwhile have given the same IDs to `AddGroupCore`.
            (_, LayoutResponse::SegmentIds(identities))
                if identities.start >= self.lowest_unreserved_id() =>
            {
                self.reserve_segment_ids(identities.end);
                self.allocated_segment_ids = identities;
            }
            (
                Some(MetadataStoreJob::SingleRequest(LayoutRequest::ActivateNode(node, zone))),
                LayoutResponse::Written,
            ) => {
                self.node_pool.iter_mut().for_each(|pool| _ = pool.active_nodes.insert(node, zone));
                self.activated_spares.insert(node);
            }
            (
                Some(MetadataStoreJob::SingleRequest(LayoutRequest::DeactivateNode(node))),
                LayoutResponse::Written,
            ) => {
                self.node_pool.iter_mut().for_each(|pool| _ = pool.active_nodes.remove(&node));
                self.activated_spares.remove(&node);
            }
            // Retry the activation, or the segment would be moved off the inactive node again. Ticks retry the other
            // requests.
            (Some(job @ MetadataStoreJob::SingleRequest(LayoutRequest::ActivateNode(..))), _) => {
                self.store_jobs.push_front(job)
            }
            _ => {}
        }
    }

    fn continue_publishing(
        &mut self,
        pg: PgId,
        next: Arc<Membership>,
        stage: PublishStage,
        answer: LayoutResponse,
    ) {
        let stage = match (stage, answer) {
            (_, LayoutResponse::Epoch(newest))
                if newest > self.epoch && !self.bugs.has(InjectedBug::DeposedWriterPublishesMembership) =>
            {
                self.is_fenced = true;
                return;
            }
            (PublishStage::ReadRevision, LayoutResponse::Group(_, stored)) if stored == next => {
                PublishStage::CheckEpochAfterWrite
            }
            (PublishStage::ReadRevision, LayoutResponse::Group(revision, _)) => {
                PublishStage::CheckEpochBeforeWrite { revision }
            }
            (PublishStage::CheckEpochBeforeWrite { revision }, LayoutResponse::Epoch(_)) => {
                PublishStage::Write { revision }
            }
            (PublishStage::Write { .. }, LayoutResponse::Written) => PublishStage::CheckEpochAfterWrite,
            (PublishStage::Write { .. }, _) if self.bugs.has(InjectedBug::TimeoutTreatedAsPublished) => {
                PublishStage::CheckEpochAfterWrite
            }
            (PublishStage::CheckEpochAfterWrite, LayoutResponse::Epoch(_)) => {
                return self.on_membership_published(pg);
            }
            _ => PublishStage::ReadRevision,
        };
        self.store_jobs.push_front(MetadataStoreJob::PublishMembership(pg, next, stage));
    }

    fn on_membership_published(&mut self, pg: PgId) {
        // A change waits for the group's last job. An earlier job may have been an audit.
        let is_last = !self
            .store_jobs
            .iter()
            .any(|job| matches!(job, MetadataStoreJob::PublishMembership(other, ..) if *other == pg));
        let waiting =
            self.changes.get_mut(&pg).filter(|change| is_last && change.step == ChangeStep::Publishing);
        match waiting.map(|change| &mut change.kind) {
            Some(ChangeKind::Replacement(core)) => core.on_published(),
            Some(ChangeKind::Repair(repair)) => repair.is_published = true,
            Some(ChangeKind::Substitution { is_published, .. }) => *is_published = true,
            None => {}
        }
    }

    pub(super) fn queue_membership_store_write(&mut self, pg: PgId, membership: Arc<Membership>) {
        self.store_jobs.push_back(MetadataStoreJob::PublishMembership(
            pg,
            membership,
            PublishStage::ReadRevision,
        ));
    }

    /// Starts writing `next`, the next membership of a membership change, to the metadata store, unless that write is
    /// in progress. If the change created a segment on a spare node, also requests that the node be marked active.
    pub(super) fn start_publishing(&mut self, pg: PgId, change: &MembershipChange, next: Arc<Membership>) {
        for (_, GroupMember { node, zone, .. }) in
            change.replacements.iter().filter(|_| change.step == ChangeStep::Creating)
        {
            if self
                .node_pool
                .as_ref()
                .is_some_and(|pool| pool.spares.contains_key(node) && !pool.active_nodes.contains_key(node))
            {
                self.queue_request(LayoutRequest::ActivateNode(*node, *zone));
            }
        }
        if change.step != ChangeStep::Publishing {
            self.queue_membership_store_write(pg, next);
        }
    }

    pub(super) fn queue_request(&mut self, request: LayoutRequest) {
        if !self
            .store_jobs
            .iter()
            .any(|job| matches!(job, MetadataStoreJob::SingleRequest(queued) if *queued == request))
        {
            self.store_jobs.push_back(MetadataStoreJob::SingleRequest(request));
        }
    }

    /// The IDs that the next tick may assign to new segments.
    pub fn assignable_segment_ids(&self) -> Range<u64> {
        self.allocated_segment_ids.clone()
    }

    fn lowest_unreserved_id(&self) -> u64 {
        if self.bugs.has(InjectedBug::RepairReusesSegmentIds) { 0 } else { self.min_segment_id }
    }

    /// Takes `count` segment IDs and returns the first, or `None` until the metadata store has allocated them.
    pub(super) fn take_segment_ids(&mut self, count: u64) -> Option<u64> {
        let first = self.allocated_segment_ids.start;
        if first + count > self.allocated_segment_ids.end {
            self.segment_ids_needed += count;
            return None;
        }
        self.allocated_segment_ids.start += count;
        Some(first)
    }

    /// Asks the metadata store for the new segment IDs that the current tick lacked. Unused IDs from earlier requests
    /// are discarded, because IDs must be used in order: a node takes the higher of two IDs to be the newer segment.
    pub(super) fn request_segment_ids(&mut self, groups: &[Arc<Membership>]) {
        self.allocated_segment_ids = 0..0;
        let count = core::mem::take(&mut self.segment_ids_needed);
        let is_ordered = self.store_jobs.iter().any(|job| {
            matches!(job, MetadataStoreJob::SingleRequest(LayoutRequest::AllocateSegmentIds { .. }))
        });
        if count > 0 && !is_ordered {
            let joining =
                self.changes.values().flat_map(|change| &change.replacements).map(|(_, member)| member);
            let highest =
                groups.iter().flat_map(|group| group.members()).chain(joining).map(|m| m.segment.get()).max();
            self.queue_request(LayoutRequest::AllocateSegmentIds {
                count,
                min_id: highest.unwrap_or(0).saturating_add(1).max(self.lowest_unreserved_id()),
            });
        }
    }

    /// Checks one group's membership in the metadata store, in round-robin order, and rewrites it if it is wrong. This
    /// matters because readers rely on the stored value. That value can only be wrong if a deposed writer's request
    /// took effect late or the store was rolled back.
    pub(super) fn check_stored_memberships(&mut self, writer: &WriterCore) {
        let (last, at_ms) = self.last_checked_group_and_time;
        let is_due = self.now_ms >= at_ms + self.timeout_ms / GROUPS_CHECKED_PER_TIMEOUT;
        if is_due && self.node_pool.is_some() && self.store_jobs.is_empty() {
            let next = (last + 1) % writer.group_count().max(1) as u32;
            self.last_checked_group_and_time = (next, self.now_ms);
            let pg = PgId::new(next);
            if let Some(membership) = writer.newest_membership(pg).filter(|_| !self.changes.contains_key(&pg))
            {
                self.queue_membership_store_write(pg, Arc::clone(membership));
            }
        }
    }
}
