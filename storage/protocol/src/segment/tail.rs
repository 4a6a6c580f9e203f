//! Tail segments (SIGMOD 2018, section 4.2; rules 18 and 19).
//!
//! A tail segment *trims* the records that every full segment has, without making page images of them, and is
//! *log-only* from then on. If it is stuck because a full segment is down, it *substitutes* for that segment: it
//! fetches all pages from a peer, and keeps images until it can trim again.

use alloc::collections::BTreeMap;
use redoubt_page::PageId;

use super::*;
use crate::ids::SegmentId;

/// How long a stuck tail segment waits for the full segments before it substitutes for one.
const STAND_IN_AFTER_MS: u64 = 1_800;
/// The interval at which a substituting tail segment requests pages from the next peer.
const NEXT_PEER_MS: u64 = 400;

#[derive(Debug, Default)]
pub(super) struct Tail {
    is_bare: bool,
    /// For each full segment, the LSN up to which it has reported having records that no recovery can truncate.
    held: BTreeMap<SegmentId, Lsn>,
    /// A durable record that the full segments are expected to reach. Waiting for the newest record would not work,
    /// because it is always ahead of their responses.
    awaited: Lsn,
    /// A record up to which every full segment has all records.
    sheddable: Lsn,
    stuck: Option<Stuck>,
    /// The sender handle of the newest recovery. While it runs, peers send pages only through it.
    recovery: Option<Origin>,
}

/// A tail segment's positions at the time that it became stuck.
#[derive(Clone, Copy, Debug)]
struct Stuck {
    coalesced: Lsn,
    /// The SCL if the segment is missing records, or `None` if it lacks log space.
    scl: Option<Lsn>,
    stand_in: StandIn,
}

/// The progress of a stuck tail segment towards substituting for a full one.
#[derive(Clone, Copy, Debug)]
enum StandIn {
    /// The timer has not started. It starts with the next gossip round.
    Untimed,
    /// Waiting for the full segments.
    Waiting { until_ms: u64 },
    /// Requesting all pages from its peers, round-robin.
    Requesting { next_ms: u64, turn: usize },
}

impl StandIn {
    /// Advances the timer to `now_ms`. Returns the round-robin index of the peer to send a request to now, if any.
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
    /// Whether this is a tail segment, which need not store page images.
    pub fn is_tail(&self) -> bool {
        !self.durable.membership.is_full(self.durable.address.segment) && !self.is_retired()
    }

    /// Whether the segment cannot build pages, because it has trimmed records or is retired.
    pub fn is_bare(&self) -> bool {
        self.tail.is_bare || self.is_retired()
    }

    /// Sets whether the segment is log-only. Set this before trimming records and after a restart, and clear it once a
    /// peer's pages are committed.
    pub fn set_bare(&mut self, is_bare: bool) {
        self.tail.is_bare = is_bare && !self.bugs.has(Planted::ImagesUsedAfterShedding);
    }

    /// The record up to which the segment may trim, whether or not it has that record, if it is above the coalesced
    /// LSN. Call `on_coalesced` once the trim is durable.
    pub fn sheddable(&self) -> Option<Lsn> {
        Some(self.tail.sheddable).filter(|upto| *upto > self.coalesced)
    }

    /// Whether the segment cannot continue until it trims records or receives pages.
    pub fn is_stuck(&self) -> bool {
        let stands = |s: Stuck| s.coalesced == self.coalesced && s.scl.is_none_or(|scl| scl == self.scl());
        self.tail.stuck.is_some_and(stands)
    }

    /// Reports that the log needs space, but its records may not be trimmed yet.
    pub fn note_no_room(&mut self) {
        let stand_in =
            self.tail.stuck.filter(|_| self.is_stuck()).map_or(StandIn::Untimed, |stuck| stuck.stand_in);
        self.tail.stuck = Some(Stuck { coalesced: self.coalesced, scl: None, stand_in });
    }

    /// Handles a full segment's response to `tail_requests`.
    pub fn on_peer_status(&mut self, status: &Status) {
        if !self.is_tail() || !self.full_segments().any(|full| full == status.from.segment) {
            return;
        }
        let held = if status.clean { status.scl.min(status.persisted_vdl) } else { Lsn::ZERO };
        self.tail.held.insert(status.from.segment, held);
        let all = self.full_segments().map(|full| self.tail.held.get(&full).copied().unwrap_or_default());
        let held = if self.bugs.has(Planted::ShedForOne) { all.max() } else { all.min() }.unwrap_or_default();
        // A later writer's record must not be acknowledged to an earlier writer.
        let imaged = (status.history_epoch <= self.durable.history.epoch()).then_some(status.coalesced);
        let records = [self.tail.awaited, self.heard.pg_tail].into_iter().chain(imaged);
        self.tail.sheddable = records.filter(|lsn| *lsn <= held).fold(self.tail.sheddable, Lsn::max);
        if self.tail.awaited <= held {
            self.tail.awaited = self.heard.pg_tail;
        }
    }

    /// Whether this is a tail segment that needs to query the full segments.
    pub fn awaits_full_segments(&self) -> bool {
        self.is_tail() && (self.is_stuck() || self.tail.sheddable.max(self.coalesced) < self.heard.pg_tail)
    }

    /// The requests that a tail segment sends in each gossip round. Each goes to the accompanying sender handle, or
    /// else to the segment that it addresses.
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

    /// Marks the segment as stuck after it was offered pages, because the records that it lacks no longer exist.
    pub(super) fn note_left_behind(&mut self, from: Origin) {
        if !self.is_stuck() {
            self.tail.stuck =
                Some(Stuck { coalesced: self.coalesced, scl: Some(self.scl()), stand_in: StandIn::Untimed });
        }
        // A recovery may not know how far this segment has trimmed.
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
