//! The survey that precedes an opening: the volume's layout as the nodes have it, whatever the metadata store says.
//!
//! Every node is asked about every group that the store counts, and about further ones until a group has no segments.
//! An epoch, a membership or a group that ever took a write is on a write quorum, so the survey waits until the silent
//! nodes cannot hold one.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use redoubt_page::{PgId, VolumeEpoch};

use crate::SEGMENTS_PER_ZONE;
use crate::geometry::Membership;
use crate::growth::VolumeCounters;
use crate::held::{AskHeld, Held, HeldSegment};
use crate::ids::{NodeId, RequestId, SegmentId, VolumeId, Zone};
use crate::message::Address;
use crate::planted::{Bugs, Planted};

/// A volume as the nodes, or its running writer, know it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeLayout {
    /// Its identity.
    pub volume: VolumeId,
    /// Pages in each segment.
    pub segment_pages: u64,
    /// The least that its record must say.
    pub counters: VolumeCounters,
    /// Each group's membership.
    pub groups: Vec<Arc<Membership>>,
}

/// What the metadata store says when a survey begins.
#[derive(Clone, Debug)]
pub struct StoredLayout {
    /// From the volume's record.
    pub counters: VolumeCounters,
    /// The nodes that get segments.
    pub active: Vec<(NodeId, Zone)>,
    /// The membership of each counted group, unless its key is missing.
    pub groups: Vec<Option<Arc<Membership>>>,
}

/// The result of a survey.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Surveyed {
    /// Nothing if the nodes hold no volume.
    pub layout: Option<VolumeLayout>,
    /// Something is unusual and not all nodes have answered. A node that lost its disk denies having a group, so the
    /// driver gives the others a little longer.
    pub is_tentative: bool,
}

impl Membership {
    /// The highest number among its segments.
    pub fn last_segment(&self) -> u64 {
        self.members().iter().map(|member| member.segment.get()).max().unwrap_or(0)
    }

    /// Whether it came after another one of the same group. Attempts at one epoch differ in their segment numbers.
    pub fn supersedes(&self, other: &Membership) -> bool {
        (self.epoch(), self.last_segment()) > (other.epoch(), other.last_segment())
    }
}

/// What the answers say of a group.
enum Group {
    /// No writer uses it, or any later group.
    Absent,
    /// It has no records. It is part of the volume if a later group is.
    Empty(Arc<Membership>),
    InUse(Arc<Membership>),
}

/// See the module.
#[derive(Debug)]
pub struct SurveyCore {
    request: RequestId,
    stored: StoredLayout,
    nodes: BTreeMap<NodeId, Zone>,
    /// By group. Nobody has reported a segment of the last one.
    answers: Vec<BTreeMap<NodeId, Option<HeldSegment>>>,
    asked: BTreeSet<(usize, NodeId)>,
    bugs: Bugs,
}

impl SurveyCore {
    /// Asks `nodes`, and every other node that the store or an answer names.
    pub fn new(request: RequestId, nodes: &[(NodeId, Zone)], stored: StoredLayout) -> Self {
        let members = stored.groups.iter().flatten().flat_map(|group| group.members());
        let members = members.map(|member| (member.node, member.zone));
        let nodes = nodes.iter().chain(&stored.active).copied().chain(members).collect();
        let answers = alloc::vec![BTreeMap::new(); stored.groups.len() + 1];
        Self { request, stored, nodes, answers, asked: BTreeSet::new(), bugs: Bugs::default() }
    }

    /// Switches a wrong variant on.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub fn plant(&mut self, planted: Planted) {
        self.bugs = Bugs::planted(planted);
    }

    /// The unanswered questions that have not been sent since the last tick.
    pub fn questions(&mut self) -> Vec<AskHeld> {
        let mut questions = Vec::new();
        for (pg, answers) in self.answers.iter().enumerate() {
            let to = Address { pg: PgId::new(pg as u32), segment: SegmentId::new(0) };
            for &node in self.nodes.keys() {
                if !answers.contains_key(&node) && self.asked.insert((pg, node)) {
                    questions.push(AskHeld { to, request: self.request, node });
                }
            }
        }
        questions
    }

    /// Questions and answers may have been lost.
    pub fn on_tick(&mut self) {
        self.asked.clear();
    }

    /// Takes an answer.
    pub fn on_held(&mut self, Held { ask, segment }: Held) {
        let pg = ask.to.pg.get() as usize;
        if ask.request != self.request || pg >= self.answers.len() || !self.nodes.contains_key(&ask.node) {
            return;
        }
        if let Some(segment) = &segment {
            self.nodes.extend(segment.membership.members().iter().map(|member| (member.node, member.zone)));
            self.answers.resize(self.answers.len().max(pg + 2), BTreeMap::new());
        }
        self.answers[pg].insert(ask.node, segment);
    }

    /// The nodes that owe an answer.
    pub fn silent(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.keys().copied().filter(|node| self.answers.iter().any(|of| !of.contains_key(node)))
    }

    /// The result, once enough nodes have answered.
    pub fn outcome(&self) -> Option<Surveyed> {
        let counted = self.stored.groups.len();
        let (mut groups, mut in_use) = (Vec::new(), counted);
        for pg in 0..self.answers.len() {
            let found = match pg < counted {
                true => self.newest_membership(pg).map(Group::InUse),
                false => Some(self.uncounted(pg)?),
            };
            match found {
                None if !self.is_complete(pg) => return None,
                None | Some(Group::Absent) => break,
                Some(Group::Empty(membership)) => groups.push(membership),
                Some(Group::InUse(membership)) => {
                    groups.push(membership);
                    in_use = groups.len();
                }
            }
        }
        groups.truncate(in_use);
        let is_witnessed = |(pg, group): (usize, &Arc<Membership>)| {
            self.is_complete(pg) || !group.write().is_met(|segment| !self.has_reported(pg, segment))
        };
        if !groups.iter().enumerate().all(is_witnessed) && !self.bugs.has(Planted::SurveyEndsEarly) {
            return None;
        }
        let has_lost_segment = |(pg, group): (usize, &Arc<Membership>)| {
            group.members().iter().any(|member| self.answers[pg].get(&member.node) == Some(&None))
        };
        let is_unusual = counted == 0
            || self.answers.len() > counted + 1
            || groups.iter().enumerate().any(has_lost_segment);
        Some(Surveyed {
            is_tentative: is_unusual && self.silent().next().is_some(),
            layout: self.layout(groups),
        })
    }

    fn layout(&self, groups: Vec<Arc<Membership>>) -> Option<VolumeLayout> {
        let first_group = groups.first()?;
        let first = self.held(0).find(|held| first_group.member(held.id).is_some())?;
        let all = || (0..self.answers.len()).flat_map(|pg| self.held(pg));
        let counters = VolumeCounters {
            volume_epoch: match self.bugs.has(Planted::SurveyKeepsStoredEpoch) {
                true => self.stored.counters.volume_epoch,
                false => all().map(|held| held.volume_epoch).max()?,
            },
            next_segment: all().map(|held| held.membership.last_segment()).max()?.saturating_add(1),
            groups: groups.len() as u32,
        };
        Some(VolumeLayout { volume: first.volume, segment_pages: first.segment_pages, counters, groups })
    }

    fn held(&self, pg: usize) -> impl Iterator<Item = &HeldSegment> {
        self.answers[pg].values().flatten()
    }

    fn has_reported(&self, pg: usize, segment: SegmentId) -> bool {
        self.held(pg).any(|held| held.id == segment)
    }

    fn is_complete(&self, pg: usize) -> bool {
        self.answers[pg].len() == self.nodes.len()
    }

    /// A segment is created with a membership that may never come into force, so a newcomer's word does not count.
    fn newest_membership(&self, pg: usize) -> Option<Arc<Membership>> {
        let mut newest = self.stored.groups.get(pg).cloned().flatten();
        loop {
            let is_newer = |held: &&HeldSegment| {
                let own = &held.membership;
                let is_settled = own.alternatives().iter().all(|pair| pair.write.names(held.id));
                let Some(newest) = &newest else { return is_settled };
                let is_unknown_to_store = own.last_segment() >= self.stored.counters.next_segment
                    || held.has_records && own.epoch().get() == 1
                    || pg >= self.stored.groups.len();
                own.supersedes(newest)
                    && (newest.member(held.id).is_some() || is_settled && is_unknown_to_store)
            };
            match self.held(pg).filter(|held| held.joined && !self.is_leftover(pg, held)).find(is_newer) {
                Some(held) => newest = Some(Arc::clone(&held.membership)),
                None => return newest,
            }
        }
    }

    /// Whether a segment remains from a failed attempt, while a later writer used another.
    fn is_leftover(&self, pg: usize, held: &HeldSegment) -> bool {
        !held.has_records
            && held.membership.epoch().get() == 1
            && self.held(pg).any(|other| {
                other.volume_epoch > held.volume_epoch
                    && other.membership.member(held.id).is_none()
                    && other.joined
            })
    }

    /// Nothing while the answers leave it open.
    fn uncounted(&self, pg: usize) -> Option<Group> {
        if self.bugs.has(Planted::SurveyStopsAtStoredCount) {
            return Some(Group::Absent);
        }
        let unless_hidden = |found| (!self.silent_could_hold(pg)).then_some(found);
        let Some(membership) = self.newest_membership(pg) else { return unless_hidden(Group::Absent) };
        let members = || self.held(pg).filter(|held| membership.member(held.id).is_some());
        let promised = members().map(|held| held.volume_epoch).max().unwrap_or(VolumeEpoch::ZERO);
        let has_quorum = membership.write().is_met(|segment| self.has_reported(pg, segment));
        let has_records = members().any(|held| held.has_records);
        // A group that a later writer has left out must stay out: its old history would undo that writer's recovery.
        if !self.bugs.has(Planted::AbandonedGroupAdopted) {
            if promised < self.stored.counters.volume_epoch {
                return unless_hidden(Group::Absent);
            }
            if self.held(0).any(|held| held.history_epoch > promised) {
                // A recovery seals a read quorum of each of its groups, which only a write quorum is sure to meet.
                let is_certain = has_quorum || self.is_complete(pg) || !self.has_records_from(pg);
                return unless_hidden(Group::Absent).filter(|_| is_certain);
            }
        }
        if has_records {
            return Some(Group::InUse(membership));
        }
        // A writer may have pages allocated in an empty group, and be about to write them.
        let is_silent = |segment| {
            membership.member(segment).is_some_and(|member| !self.answers[pg].contains_key(&member.node))
        };
        let is_current = |segment| members().any(|held| held.id == segment && held.volume_epoch == promised);
        let may_have_been_counted = pg > 0
            && membership.last_segment() >= self.stored.counters.next_segment
            && membership.write().is_met(|segment| is_current(segment) || is_silent(segment))
            && (self.held(0).all(|held| held.volume_epoch <= promised)
                || self.bugs.has(Planted::AbandonedGroupAdopted));
        match may_have_been_counted {
            true => membership.read().is_met(is_current).then_some(Group::InUse(membership)),
            false => unless_hidden(Group::Empty(membership)),
        }
    }

    fn has_records_from(&self, pg: usize) -> bool {
        (pg..self.answers.len()).flat_map(|pg| self.held(pg)).any(|held| held.has_records)
    }

    /// Whether a write quorum of a new group fits on the nodes that have not answered. Drained nodes get no new groups.
    /// Those that joined after the active ones may have become active since.
    fn silent_could_hold(&self, pg: usize) -> bool {
        let active = &self.stored.active;
        let last_active = active.iter().map(|(node, _)| *node).max();
        let places = |only_silent: bool| {
            let mut zones = BTreeMap::<Zone, usize>::new();
            for (&node, &zone) in &self.nodes {
                let is_eligible = active.contains(&(node, zone)) || Some(node) > last_active;
                if is_eligible && !(only_silent && self.answers[pg].contains_key(&node)) {
                    *zones.entry(zone).or_default() += 1;
                }
            }
            zones.values().map(|count| SEGMENTS_PER_ZONE.min(*count)).sum::<usize>()
        };
        places(true) > places(false) / 2 && !self.bugs.has(Planted::SurveyEndsEarly)
    }
}
