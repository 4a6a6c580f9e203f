//! The metadata store requests of a membership change. Any request may fail and still take effect, even much later.
//!
//! A membership is published in four steps (rule 22): read the group's revision, check the volume epoch,
//! compare-and-set, and check the epoch again. The first check prevents a deposed writer from overwriting its
//! successor's membership. The second proves that every later recovery will read this membership, because a recovery
//! acquires its epoch first.

use super::*;
use crate::ids::Zone;

/// How many groups are compared with the store per `timeout_ms`.
const AUDITS_PER_PATIENCE: u64 = 10;

/// A request to the metadata store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LayoutRequest {
    /// Allocate segment IDs. The response is `SegmentIds`.
    TakeIdentities {
        /// The number of IDs to allocate.
        count: u64,
        /// The lowest acceptable ID. A store that was rolled back would otherwise hand out some IDs again.
        at_least: u64,
    },
    /// Read a group's membership. The response is `Group`.
    ReadGroup(PgId),
    /// Read the newest volume epoch. The response is `Epoch`.
    ReadEpoch,
    /// Replace the group's membership if it is at this revision. The response is `Written`.
    WriteGroup(PgId, u64, Arc<Membership>),
    /// Make a spare node active. The response is `Written`.
    Activate(NodeId, Zone),
    /// Make an active node a spare. The response is `Written`.
    Deactivate(NodeId),
}

/// The result of a [`LayoutRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LayoutAnswer {
    /// Segment IDs that were allocated exclusively to this requester.
    Identities(Range<u64>),
    /// A group's revision and membership.
    Group(u64, Arc<Membership>),
    /// The newest volume epoch that any writer has acquired.
    Epoch(VolumeEpoch),
    /// The write succeeded.
    Written,
    /// A conflict, an error or a timeout.
    Failed,
}

#[derive(Debug)]
pub(super) enum Job {
    Single(LayoutRequest),
    Name(PgId, Arc<Membership>, Stage),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Stage {
    Read,
    CheckBefore { revision: u64 },
    Write { revision: u64 },
    CheckAfter,
}

impl MembershipCore {
    /// The next request to the metadata store. Returns `None` until the previous result was passed to `on_response`.
    pub fn poll_request(&mut self) -> Option<LayoutRequest> {
        let job = self.jobs.front().filter(|_| !self.is_asking && !self.is_deposed)?;
        self.is_asking = true;
        Some(match job {
            Job::Single(request) => request.clone(),
            Job::Name(pg, _, Stage::Read) => LayoutRequest::ReadGroup(*pg),
            Job::Name(_, _, Stage::CheckBefore { .. } | Stage::CheckAfter) => LayoutRequest::ReadEpoch,
            Job::Name(pg, next, Stage::Write { revision }) => {
                LayoutRequest::WriteGroup(*pg, *revision, Arc::clone(next))
            }
        })
    }

    /// Handles the result of the last request.
    pub fn on_answer(&mut self, answer: LayoutAnswer) {
        self.is_asking = false;
        match (self.jobs.pop_front(), answer) {
            (Some(Job::Name(pg, next, stage)), answer) => self.go_on_naming(pg, next, stage, answer),
            // A store that was rolled back may meanwhile have given the same IDs to `GrowthCore`.
            (_, LayoutAnswer::Identities(identities)) if identities.start >= self.lowest_unreserved() => {
                self.reserve_segments_below(identities.end);
                self.identities = identities;
            }
            (Some(Job::Single(LayoutRequest::Activate(node, zone))), LayoutAnswer::Written) => {
                self.pool.iter_mut().for_each(|pool| _ = pool.active.insert(node, zone));
                self.activated.insert(node);
            }
            (Some(Job::Single(LayoutRequest::Deactivate(node))), LayoutAnswer::Written) => {
                self.pool.iter_mut().for_each(|pool| _ = pool.active.remove(&node));
                self.activated.remove(&node);
            }
            // Retry the activation, or the segment would be moved off the inactive node again. Ticks retry the other
            // requests.
            (Some(job @ Job::Single(LayoutRequest::Activate(..))), _) => self.jobs.push_front(job),
            _ => {}
        }
    }

    fn go_on_naming(&mut self, pg: PgId, next: Arc<Membership>, stage: Stage, answer: LayoutAnswer) {
        let stage = match (stage, answer) {
            (_, LayoutAnswer::Epoch(newest))
                if newest > self.epoch && !self.bugs.has(Planted::DeposedNames) =>
            {
                self.is_deposed = true;
                return;
            }
            (Stage::Read, LayoutAnswer::Group(_, stored)) if stored == next => Stage::CheckAfter,
            (Stage::Read, LayoutAnswer::Group(revision, _)) => Stage::CheckBefore { revision },
            (Stage::CheckBefore { revision }, LayoutAnswer::Epoch(_)) => Stage::Write { revision },
            (Stage::Write { .. }, LayoutAnswer::Written) => Stage::CheckAfter,
            (Stage::Write { .. }, _) if self.bugs.has(Planted::TimeoutTakenForNamed) => Stage::CheckAfter,
            (Stage::CheckAfter, LayoutAnswer::Epoch(_)) => return self.on_named(pg),
            _ => Stage::Read,
        };
        self.jobs.push_front(Job::Name(pg, next, stage));
    }

    fn on_named(&mut self, pg: PgId) {
        // A change waits for the group's last job. An earlier job may have been an audit.
        let is_last = !self.jobs.iter().any(|job| matches!(job, Job::Name(other, ..) if *other == pg));
        let waiting = self.changes.get_mut(&pg).filter(|change| is_last && change.step == ChangeStep::Naming);
        match waiting.map(|change| &mut change.kind) {
            Some(Kind::Replacement(core)) => core.on_named(),
            Some(Kind::Repair(repair)) => repair.is_named = true,
            None => {}
        }
    }

    pub(super) fn name(&mut self, pg: PgId, membership: Arc<Membership>) {
        self.jobs.push_back(Job::Name(pg, membership, Stage::Read));
    }

    /// Publishes a change's next membership, unless that is in progress. A spare node is activated once it has created
    /// its segment.
    pub(super) fn name_once(&mut self, pg: PgId, change: &Change, next: Arc<Membership>) {
        for (_, Member { node, zone, .. }) in
            change.swaps.iter().filter(|_| change.step == ChangeStep::Creating)
        {
            if self
                .pool
                .as_ref()
                .is_some_and(|pool| pool.spares.contains_key(node) && !pool.active.contains_key(node))
            {
                self.request(LayoutRequest::Activate(*node, *zone));
            }
        }
        if change.step != ChangeStep::Naming {
            self.name(pg, next);
        }
    }

    pub(super) fn request(&mut self, request: LayoutRequest) {
        if !self.jobs.iter().any(|job| matches!(job, Job::Single(queued) if *queued == request)) {
            self.jobs.push_back(Job::Single(request));
        }
    }

    /// The IDs that the next tick may assign to new segments.
    pub fn identities(&self) -> Range<u64> {
        self.identities.clone()
    }

    fn lowest_unreserved(&self) -> u64 {
        if self.bugs.has(Planted::RepairReusesNumbers) { 0 } else { self.next_segment }
    }

    /// Takes `count` segment IDs and returns the first, or `None` until the store has allocated them.
    pub(super) fn take_identities(&mut self, count: u64) -> Option<u64> {
        let first = self.identities.start;
        if first + count > self.identities.end {
            self.identities_wanted += count;
            return None;
        }
        self.identities.start += count;
        Some(first)
    }

    /// Requests the segment IDs that this tick lacked. Unused IDs are discarded, because a node treats the higher of
    /// two IDs as the later segment.
    pub(super) fn order_identities(&mut self, groups: &[Arc<Membership>]) {
        self.identities = 0..0;
        let count = core::mem::take(&mut self.identities_wanted);
        let is_ordered =
            self.jobs.iter().any(|job| matches!(job, Job::Single(LayoutRequest::TakeIdentities { .. })));
        if count > 0 && !is_ordered {
            let joining = self.changes.values().flat_map(|change| &change.swaps).map(|(_, member)| member);
            let highest =
                groups.iter().flat_map(|group| group.members()).chain(joining).map(|m| m.segment.get()).max();
            self.request(LayoutRequest::TakeIdentities {
                count,
                at_least: highest.unwrap_or(0).saturating_add(1).max(self.lowest_unreserved()),
            });
        }
    }

    /// Republishes the groups' memberships round-robin, because readers rely on the store. This only reads, unless a
    /// deposed writer's request took effect late or the store was rolled back.
    pub(super) fn audit(&mut self, writer: &WriterCore) {
        let (last, at_ms) = self.audited;
        let is_due = self.now_ms >= at_ms + self.patience_ms / AUDITS_PER_PATIENCE;
        if is_due && self.pool.is_some() && self.jobs.is_empty() {
            let next = (last + 1) % writer.group_count().max(1) as u32;
            self.audited = (next, self.now_ms);
            let pg = PgId::new(next);
            if let Some(membership) = writer.newest_membership(pg).filter(|_| !self.changes.contains_key(&pg))
            {
                self.name(pg, Arc::clone(membership));
            }
        }
    }
}
