//! The layout survey that precedes a recovery. It determines the volume's layout from the nodes, regardless of the
//! metadata store.
//!
//! Every node is queried for every group that the store lists, and for further groups until one has no segments. Any
//! epoch, membership or group that ever accepted a write is on a write quorum, so the survey waits until the
//! unresponsive nodes are too few to form a write quorum.
//!
//! There may have been several attempts to add a group. An attempt that a writer may use is *activated* on a write
//! quorum, meaning that its segments have a truncation history (README, rule 26). No other attempt has a later
//! truncation history.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use redoubt_page::{PgId, VolumeEpoch};

use crate::geometry::{CopyCount, GroupMember, Membership};
use crate::growth::VolumeCounters;
use crate::ids::{NodeId, RequestId, SegmentId, VolumeId, Zone};
use crate::injected_bugs::{BugInjection, InjectedBug};
use crate::message::Address;
use crate::segment_lookup::{SegmentLayoutInfo, SegmentLookup, SegmentLookupReply};

/// A volume's layout (its protection groups and their memberships), according to the nodes or the running writer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeLayout {
    /// The volume's ID.
    pub volume: VolumeId,
    /// The number of pages in each segment.
    pub segment_pages: u64,
    /// The lowest values that the volume's counters in the metadata store (epoch, next segment ID and group count) may
    /// have.
    pub counters: VolumeCounters,
    /// Each group's membership.
    pub groups: Vec<Arc<Membership>>,
}

/// The volume's layout as read from the metadata store, before it is checked against the nodes.
#[derive(Clone, Debug)]
pub struct StoredLayout {
    /// The counters from the volume record.
    pub counters: VolumeCounters,
    /// The active nodes, which receive segments.
    pub active_nodes: Vec<(NodeId, Zone)>,
    /// The stored membership of each group, or `None` if the group's key is missing.
    pub groups: Vec<Option<Arc<Membership>>>,
}

/// The result of querying the nodes for the volume's layout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LayoutSurveyResult {
    /// The layout, or `None` if the nodes store no volume.
    pub layout: Option<VolumeLayout>,
    /// Whether the result may still change, because it is unexpected and some nodes have not responded. For example, a
    /// node that lost its disk reports having no segment. The caller should wait a little longer for the other nodes.
    pub is_tentative: bool,
}

impl Membership {
    /// The highest segment ID in the membership.
    pub fn max_segment_id(&self) -> u64 {
        self.members().iter().map(|member| member.segment.get()).max().unwrap_or(0)
    }

    /// Whether this membership is later than another of the same group. Two memberships with the same epoch are ordered
    /// by their segment IDs.
    pub fn supersedes(&self, other: &Membership) -> bool {
        (self.epoch(), self.max_segment_id()) > (other.epoch(), other.max_segment_id())
    }

    /// Whether this membership, as reported by segments, should overwrite the one in the metadata store. The store may
    /// legitimately be one membership change ahead of the segments.
    pub fn should_replace_stored(&self, stored: &Membership) -> bool {
        self != stored && !(self.shares_segment_with(stored) && stored.epoch() > self.epoch())
    }

    fn shares_segment_with(&self, other: &Membership) -> bool {
        self.members().iter().any(|member| other.member(member.segment).is_some())
    }
}

impl VolumeLayout {
    /// Returns the corrected counters to write to the metadata store's volume record, or `None` if the `stored` ones
    /// agree with this layout.
    pub fn corrected_counters(&self, stored: VolumeCounters) -> Option<VolumeCounters> {
        let group_count = self.counters.group_count;
        (stored.is_behind(self.counters) || stored.group_count > group_count)
            .then(|| VolumeCounters { group_count, ..stored.corrected_to_at_least(self.counters) })
    }
}

/// The state of a group according to the nodes' responses.
enum SurveyedGroupState {
    /// No writer uses this group or any later one.
    Absent,
    /// The metadata store's group count includes this protection group, but neither the store nor the nodes have its
    /// membership.
    Lost,
    InUse(Arc<Membership>),
}

/// The state machine that discovers a volume's layout by querying the nodes.
#[derive(Debug)]
pub struct LayoutSurveyCore {
    request_id: RequestId,
    stored_layout: StoredLayout,
    nodes: BTreeMap<NodeId, Zone>,
    /// The nodes that the metadata store lists as active or as storing segments. Any protection group added after the
    /// stored layout must have had a write quorum on these nodes, unless the store missed a membership change.
    nodes_in_use: BTreeSet<NodeId>,
    /// The first protection group that the nodes are asked about.
    first_group: usize,
    /// The nodes' responses, indexed by protection group. The last entry is for the group past the known ones, for
    /// which no node has reported a segment yet.
    responses: Vec<BTreeMap<NodeId, Option<SegmentLayoutInfo>>>,
    sent_lookups: BTreeSet<(usize, NodeId)>,
    bugs: BugInjection,
}

impl LayoutSurveyCore {
    /// Creates a survey that asks storage nodes which segments they store. It queries `nodes`, and every other node
    /// that the metadata store or a response mentions.
    pub fn new(request: RequestId, nodes: &[(NodeId, Zone)], stored_layout: StoredLayout) -> Self {
        let members = stored_layout.groups.iter().flatten().flat_map(|group| group.members());
        let members = members.map(|member| (member.node, member.zone));
        let holders: BTreeMap<NodeId, Zone> =
            stored_layout.active_nodes.iter().copied().chain(members).collect();
        let nodes = nodes.iter().copied().chain(holders.clone()).collect();
        let responses = alloc::vec![BTreeMap::new(); stored_layout.groups.len() + 1];
        let (nodes_in_use, sent_lookups) = (holders.into_keys().collect(), BTreeSet::new());
        Self {
            request_id: request,
            stored_layout,
            nodes,
            nodes_in_use,
            first_group: 0,
            responses,
            sent_lookups,
            bugs: BugInjection::default(),
        }
    }

    /// Creates a survey of the nodes' segments, for [`LayoutSurveyCore::is_stored_group_count_correct`]. It asks only
    /// about the last protection group that the metadata store lists, and any later ones.
    pub(crate) fn from_last_group(
        request: RequestId,
        nodes: &[(NodeId, Zone)],
        stored: StoredLayout,
        bugs: BugInjection,
    ) -> Self {
        Self { first_group: stored.groups.len().saturating_sub(1), bugs, ..Self::new(request, nodes, stored) }
    }

    /// Injects a bug, for tests that must detect it.
    #[cfg(any(test, feature = "injected-bugs"))]
    pub fn inject_bug(&mut self, bug: InjectedBug) {
        self.bugs = BugInjection::with_bug(bug);
    }

    /// Returns the lookups to send now; each asks a node for its segment of one protection group. A lookup is skipped
    /// if it has been answered, or has been sent since the last tick.
    pub fn take_unsent_lookups(&mut self) -> Vec<SegmentLookup> {
        let mut questions = Vec::new();
        for (pg, answers) in self.responses.iter().enumerate().skip(self.first_group) {
            let to = Address { pg: PgId::new(pg as u32), segment: SegmentId::new(0) };
            for &node in self.nodes.keys() {
                if !answers.contains_key(&node) && self.sent_lookups.insert((pg, node)) {
                    questions.push(SegmentLookup { to, request: self.request_id, node });
                }
            }
        }
        questions
    }

    /// Makes all lookups without a response due again, because messages may have been lost.
    pub fn on_tick(&mut self) {
        self.sent_lookups.clear();
    }

    /// Handles a node's response to a lookup.
    pub fn on_lookup_reply(&mut self, SegmentLookupReply { lookup, segment }: SegmentLookupReply) {
        let pg = lookup.to.pg.get() as usize;
        if lookup.request != self.request_id
            || pg >= self.responses.len()
            || !self.nodes.contains_key(&lookup.node)
        {
            return;
        }
        if let Some(segment) = &segment {
            self.nodes.extend(segment.membership.members().iter().map(|member| (member.node, member.zone)));
            self.responses.resize(self.responses.len().max(pg + 2), BTreeMap::new());
        }
        self.responses[pg].insert(lookup.node, segment);
    }

    /// The nodes that have not responded to every lookup.
    pub fn pending_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes
            .keys()
            .copied()
            .filter(|node| self.responses[self.first_group..].iter().any(|of| !of.contains_key(node)))
    }

    /// The result, once enough nodes have responded.
    pub fn outcome(&self) -> Option<LayoutSurveyResult> {
        let (groups, count) = self.surveyed_groups()?;
        Some(LayoutSurveyResult {
            is_tentative: self.is_tentative(&groups),
            layout: self.build_layout(groups, count),
        })
    }

    /// Whether the last protection group that the metadata store lists is really the volume's last, according to the
    /// storage nodes. `None` until enough nodes have responded.
    pub(crate) fn is_stored_group_count_correct(&self, accepts_tentative: bool) -> Option<bool> {
        let (groups, _) =
            self.surveyed_groups().filter(|(groups, _)| accepts_tentative || !self.is_tentative(groups))?;
        Some(
            matches!((&groups[..], self.stored_group(self.first_group)), ([last], Some(stored)) if last.shares_segment_with(stored)),
        )
    }

    /// Returns the protection group memberships that the nodes reported, starting at the first group queried, and the
    /// total number of groups in the volume.
    fn surveyed_groups(&self) -> Option<(Vec<Arc<Membership>>, usize)> {
        let (mut groups, mut has_changed) = (Vec::new(), self.stored_layout.groups.is_empty());
        for pg in self.first_group..self.responses.len() {
            let group = match self.classify_group(pg, has_changed)? {
                SurveyedGroupState::Absent => break,
                SurveyedGroupState::Lost => return Some((groups, self.stored_layout.groups.len())),
                SurveyedGroupState::InUse(group) => group,
            };
            let is_witnessed = self.have_all_nodes_responded(pg)
                || !group.write_quorum().is_satisfied(|segment| !self.has_reported(pg, segment));
            if !is_witnessed && !self.bugs.has(InjectedBug::SurveyEndsEarly) {
                return None;
            }
            has_changed |= group.epoch().get() > 1 && self.stored_group(pg) != Some(&group);
            groups.push(group);
        }
        let count = self.first_group + groups.len();
        Some((groups, count))
    }

    fn is_tentative(&self, groups: &[Arc<Membership>]) -> bool {
        let counted = self.stored_layout.groups.len();
        let has_lost_segment = |(pg, group): (usize, &Arc<Membership>)| {
            group.members().iter().any(|member| self.responses[pg].get(&member.node) == Some(&None))
        };
        let is_unusual = counted == 0
            || self.responses.len() > counted + 1
            || (self.first_group..).zip(groups).any(has_lost_segment);
        is_unusual && self.pending_nodes().next().is_some()
    }

    fn build_layout(&self, groups: Vec<Arc<Membership>>, count: usize) -> Option<VolumeLayout> {
        let first_group = groups.first()?;
        let first = self.reported_segments(0).find(|held| first_group.member(held.id).is_some())?;
        let all = || (0..self.responses.len()).flat_map(|pg| self.reported_segments(pg));
        let counters = VolumeCounters {
            volume_epoch: match self.bugs.has(InjectedBug::SurveyKeepsStoredEpoch) {
                true => self.stored_layout.counters.volume_epoch,
                false => all().map(|held| held.volume_epoch).max()?,
            },
            next_segment_id: all().map(|held| held.membership.max_segment_id()).max()?.saturating_add(1),
            group_count: count as u32,
        };
        Some(VolumeLayout { volume: first.volume, segment_pages: first.segment_pages, counters, groups })
    }

    fn reported_segments(&self, pg: usize) -> impl Iterator<Item = &SegmentLayoutInfo> {
        self.responses[pg].values().flatten()
    }

    fn has_reported(&self, pg: usize, segment: SegmentId) -> bool {
        self.reported_segments(pg).any(|held| held.id == segment)
    }

    fn have_all_nodes_responded(&self, pg: usize) -> bool {
        self.responses[pg].len() == self.nodes.len()
    }

    fn stored_group(&self, pg: usize) -> Option<&Arc<Membership>> {
        self.stored_layout.groups.get(pg)?.as_ref()
    }

    /// Determines a protection group's state from the nodes' responses, or returns `None` while they are inconclusive.
    /// `has_changed` means that a lower-numbered group had a membership change that the metadata store does not record.
    fn classify_group(&self, pg: usize, has_changed: bool) -> Option<SurveyedGroupState> {
        let counted = self.stored_layout.groups.len();
        if pg >= counted && self.bugs.has(InjectedBug::SurveyIgnoresUnrecordedGroups) {
            return Some(SurveyedGroupState::Absent);
        }
        let has_records = self.reported_segments(pg).any(|held| held.has_records);
        if !has_records && self.could_exist_on_unresponsive_nodes(pg, has_changed) {
            return None;
        }
        let Some(group) = self.newest_membership(pg) else {
            return match pg < counted || has_records {
                true => self.have_all_nodes_responded(pg).then_some(SurveyedGroupState::Lost),
                false => Some(SurveyedGroupState::Absent),
            };
        };
        let has_successor = pg + 1 < counted || pg + 2 < self.responses.len();
        let may_exist = |segment| {
            let is_silent = |member: &GroupMember| !self.responses[pg].contains_key(&member.node);
            self.has_reported(pg, segment) || group.member(segment).is_some_and(is_silent)
        };
        // Only a later attempt proves that a counted group was abandoned. Otherwise its segments may simply have been
        // lost.
        let is_displaced = |stored: &Arc<Membership>| {
            self.reported_segments(pg)
                .any(|held| held.membership.epoch().get() == 1 && held.id.get() > stored.max_segment_id())
        };
        let is_counted = pg < counted && !self.stored_group(pg).is_some_and(is_displaced);
        let is_used =
            has_records || has_successor || is_counted || group.read_quorum().is_satisfied(may_exist);
        Some(if is_used { SurveyedGroupState::InUse(group) } else { SurveyedGroupState::Absent })
    }

    fn newest_membership(&self, pg: usize) -> Option<Arc<Membership>> {
        let stored = self.stored_group(pg).map(|stored| self.follow_membership_changes(pg, stored));
        // Ignore new segments: a segment is created with a membership that may never take effect.
        let is_witness = |held: &&SegmentLayoutInfo| {
            let own = &held.membership;
            let is_settled =
                own.member(held.id).is_none() || own.quorum_alternatives()[0].write.contains(held.id);
            held.has_caught_up_once && is_settled && held.history_epoch > VolumeEpoch::ZERO
        };
        let witness = self.reported_segments(pg).filter(is_witness).max_by_key(|held| {
            (held.has_records, held.history_epoch, held.membership.epoch(), held.membership.max_segment_id())
        });
        let Some(witness) = witness else { return stored };
        let found = self.follow_membership_changes(pg, &witness.membership);
        let is_ahead = |stored: &Arc<Membership>| match stored.shares_segment_with(&found) {
            true => stored.epoch() > found.epoch(),
            false if self.bugs.has(InjectedBug::AbandonedGroupMembershipKept) => true,
            // Every segment has moved since the witness was last updated.
            false => {
                witness.has_records
                    && stored.epoch() > found.epoch()
                    && stored.max_segment_id() > found.max_segment_id()
            }
        };
        stored.filter(is_ahead).or(Some(found))
    }

    /// Returns a group's newest membership. The search starts at `newest`, and repeatedly moves on to any newer
    /// membership that a member of the current one has reported.
    fn follow_membership_changes<'a>(
        &'a self,
        pg: usize,
        mut newest: &'a Arc<Membership>,
    ) -> Arc<Membership> {
        while let Some(held) = self.reported_segments(pg).find(|held| {
            held.has_caught_up_once && newest.member(held.id).is_some() && held.membership.supersedes(newest)
        }) {
            newest = &held.membership;
        }
        Arc::clone(newest)
    }

    /// Whether a protection group could exist although no responding node has a segment of it. That is so if the
    /// unresponsive nodes alone could have let it be added. Adding a group requires creating all its segments, or a
    /// write quorum of them on nodes that store other groups (`storage/protocol/README.md`, rule 26).
    fn could_exist_on_unresponsive_nodes(&self, pg: usize, has_changed: bool) -> bool {
        let could_hold =
            |copies: CopyCount| self.could_fit_on_pending_nodes(pg, has_changed, copies.copies_per_zone());
        match self.stored_group(0).or_else(|| self.reported_segments(0).next().map(|held| &held.membership)) {
            _ if self.have_all_nodes_responded(pg) => false,
            Some(first) => could_hold(first.copies()),
            None => could_hold(CopyCount::Six) || could_hold(CopyCount::Three),
        }
    }

    fn could_fit_on_pending_nodes(&self, pg: usize, has_changed: bool, per_zone: usize) -> bool {
        let places = |counts: &dyn Fn(&NodeId) -> bool| {
            let mut zones = BTreeMap::<Zone, usize>::new();
            for (_, zone) in self.nodes.iter().filter(|(node, _)| counts(node)) {
                *zones.entry(*zone).or_default() += 1;
            }
            zones.values().map(|count| per_zone.min(*count)).sum::<usize>()
        };
        let is_silent = |node: &NodeId| !self.responses[pg].contains_key(node);
        // Nodes with segments of groups beyond the store's count are in use too.
        let is_holder = |node: &NodeId| {
            let mut uncounted = (self.stored_layout.groups.len().saturating_sub(1)..pg)
                .flat_map(|pg| self.reported_segments(pg));
            has_changed
                || self.nodes_in_use.contains(node)
                || uncounted.any(|held| held.membership.members().iter().any(|member| member.node == *node))
        };
        let copies = places(&is_holder);
        (places(&|node| is_silent(node) && is_holder(node)) > copies / 2
            || places(&is_silent) >= copies.max(1))
            && !self.bugs.has(InjectedBug::SurveyEndsEarly)
    }
}
