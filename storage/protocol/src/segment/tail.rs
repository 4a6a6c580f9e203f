//! Tail segments (SIGMOD 2018, section 4.2; rules 18 and 19).
//!
//! A tail *sheds* the records that every full segment holds, without making images of them, and is *bare* from then on. When
//! it cannot go on because a full segment is away, it *stands in*: it takes all pages from a peer, and keeps images until it
//! can shed again.

use alloc::collections::BTreeMap;
use redoubt_page::PageId;

use super::*;
use crate::ids::SegmentId;

/// How long a tail that cannot go on waits for the full segments before it stands in.
const STAND_IN_AFTER_MS: u64 = 1_800;
/// From then on it asks another peer for pages at this interval.
const NEXT_PEER_MS: u64 = 400;

#[derive(Debug, Default)]
pub(super) struct Tail {
    is_bare: bool,
    /// How far each full segment said that it holds what no recovery can void.
    held: BTreeMap<SegmentId, Lsn>,
    /// A durable record that the full segments are expected to reach. The newest one would always be ahead of their answers.
    awaited: Lsn,
    /// A record up to which they all hold everything.
    sheddable: Lsn,
    stuck: Option<Stuck>,
    /// The newest recovery. While it runs, peers give pages only by way of it.
    recovery: Option<Origin>,
}

/// Where a tail stood when it could not go on.
#[derive(Clone, Copy, Debug)]
struct Stuck {
    coalesced: Lsn,
    /// Nothing when it lacks room, not records.
    scl: Option<Lsn>,
    stand_in: StandIn,
}

/// How near a stuck tail is to standing in.
#[derive(Clone, Copy, Debug)]
enum StandIn {
    /// The timer starts with the next round of gossip.
    Untimed,
    /// It waits for the full segments.
    Waiting { until_ms: u64 },
    /// It asks its peers for all pages, in turn.
    Requesting { next_ms: u64, turn: usize },
}

impl StandIn {
    /// Advances to this time. Returns the turn of the peer to ask now, if any.
    fn advance(&mut self, now_ms: u64) -> Option<usize> {
        let turn = match *self {
            StandIn::Untimed => {
                *self = StandIn::Waiting { until_ms: now_ms + STAND_IN_AFTER_MS };
                return None;
            }
            StandIn::Waiting { until_ms } if until_ms <= now_ms => 0,
            StandIn::Requesting { next_ms, turn } if next_ms <= now_ms => turn + 1,
            StandIn::Waiting { .. } | StandIn::Requesting { .. } => return None,
        };
        *self = StandIn::Requesting { next_ms: now_ms + NEXT_PEER_MS, turn };
        Some(turn)
    }
}

impl SegmentCore {
    /// Whether this segment need not keep page images.
    pub fn is_tail(&self) -> bool {
        !self.durable.membership.is_full(self.durable.address.segment) && !self.is_retired()
    }

    /// Whether it has shed records or is retired, so that it can make no page.
    pub fn is_bare(&self) -> bool {
        self.tail.is_bare || self.is_retired()
    }

    /// To be set before records are shed, and after a restart; to be cleared once a peer's pages are current.
    pub fn set_bare(&mut self, is_bare: bool) {
        self.tail.is_bare = is_bare && !self.bugs.has(Planted::ImagesUsedAfterShedding);
    }

    /// The record up to which it may shed, held here or not, if that is news. Once that is durable: `on_coalesced`.
    pub fn sheddable(&self) -> Option<Lsn> {
        Some(self.tail.sheddable).filter(|upto| *upto > self.coalesced)
    }

    /// Whether it needs to shed, or else pages, to go on.
    pub fn is_stuck(&self) -> bool {
        let stands = |s: Stuck| s.coalesced == self.coalesced && s.scl.is_none_or(|scl| scl == self.scl());
        self.tail.stuck.is_some_and(stands)
    }

    /// The log has to give up records that may not be shed.
    pub fn note_no_room(&mut self) {
        let stand_in =
            self.tail.stuck.filter(|_| self.is_stuck()).map_or(StandIn::Untimed, |stuck| stuck.stand_in);
        self.tail.stuck = Some(Stuck { coalesced: self.coalesced, scl: None, stand_in });
    }

    /// Takes a full segment's answer to `tail_questions`.
    pub fn on_peer_status(&mut self, status: &Status) {
        if !self.is_tail() || !self.full_segments().any(|full| full == status.from.segment) {
            return;
        }
        let held = if status.clean { status.scl.min(status.persisted_vdl) } else { Lsn::ZERO };
        self.tail.held.insert(status.from.segment, held);
        let all = self.full_segments().map(|full| self.tail.held.get(&full).copied().unwrap_or_default());
        let held = if self.bugs.has(Planted::ShedForOne) { all.max() } else { all.min() }.unwrap_or_default();
        // A record of a later writer must not be acknowledged to an earlier one.
        let imaged = (status.history_epoch <= self.durable.history.epoch()).then_some(status.coalesced);
        let records = [self.tail.awaited, self.heard.pg_tail].into_iter().chain(imaged);
        self.tail.sheddable = records.filter(|lsn| *lsn <= held).fold(self.tail.sheddable, Lsn::max);
        if self.tail.awaited <= held {
            self.tail.awaited = self.heard.pg_tail;
        }
    }

    /// Whether this is a tail with questions to ask.
    pub fn awaits_full_segments(&self) -> bool {
        self.is_tail() && (self.is_stuck() || self.tail.sheddable.max(self.coalesced) < self.heard.pg_tail)
    }

    /// What a tail asks at the interval of gossip. Each question goes to the origin given with it, or else to its segment.
    pub(crate) fn tail_questions(&mut self, now_ms: u64) -> Vec<(Option<Origin>, Message)> {
        self.tail.stuck = self.tail.stuck.filter(|_| self.is_stuck());
        let turn = self.tail.stuck.as_mut().and_then(|stuck| stuck.stand_in.advance(now_ms));
        if !self.awaits_full_segments() {
            return Vec::new();
        }
        let ask = |segment| AskStatus {
            to: Address { segment, ..self.durable.address },
            request: RequestId::new(0),
        };
        self.full_segments()
            .map(|full| (None, Message::AskStatus(ask(full))))
            .chain(turn.and_then(|turn| self.ask_for_all_pages(turn)))
            .collect()
    }

    /// It was offered pages because the records that it lacks are gone.
    pub(super) fn note_left_behind(&mut self, from: Origin) {
        if !self.is_stuck() {
            self.tail.stuck =
                Some(Stuck { coalesced: self.coalesced, scl: Some(self.scl()), stand_in: StandIn::Untimed });
        }
        // A recovery may not know how far it has shed.
        self.send_ack(from);
    }

    pub(super) fn must_stand_in(&self) -> bool {
        self.is_stuck()
            && self.tail.stuck.is_some_and(|stuck| matches!(stuck.stand_in, StandIn::Requesting { .. }))
    }

    pub(super) fn note_recovery(&mut self, from: Origin, message: &Message) {
        let epoch = match message {
            Message::Seal(seal) => seal.volume_epoch,
            Message::Fill(Fill { source: FillSource::Recovery, epochs, .. })
            | Message::Images(Images { source: FillSource::Recovery, epochs, .. }) => epochs.volume,
            _ => return,
        };
        if epoch >= self.promised.volume_epoch {
            self.tail.recovery = Some(from);
        }
    }

    fn full_segments(&self) -> impl Iterator<Item = SegmentId> {
        let membership = &self.durable.membership;
        membership.members().iter().map(|m| m.segment).filter(|segment| membership.is_full(*segment))
    }

    fn ask_for_all_pages(&self, turn: usize) -> Option<(Option<Origin>, Message)> {
        if self.is_receiving() {
            return None;
        }
        let (own, epochs) = (self.durable.address, self.durable.epochs());
        let members = self.durable.membership.members().iter();
        let mut peers: Vec<SegmentId> =
            members.map(|m| m.segment).filter(|peer| *peer != own.segment).collect();
        peers.sort_by_key(|peer| core::cmp::Reverse(self.tail.held.get(peer)));
        let by_way_of = self.tail.recovery.filter(|_| self.durable.history.epoch() < epochs.volume);
        let ask = AskImages {
            to: Address { segment: peers[turn.checked_rem(peers.len())?], ..own },
            from: own.segment,
            epochs,
            source: by_way_of.map_or(FillSource::Peer, |_| FillSource::Recovery),
            at: Lsn::ZERO,
            pg_tail: Lsn::ZERO,
            above: Lsn::ZERO,
            first_page: PageId::new(0),
        };
        Some((by_way_of, Message::AskImages(ask)))
    }
}
