//! Tail segments (SIGMOD 2018, section 4.2; rules 18 and 19).
//!
//! A tail segment *trims* the records that every full segment has, without making page images of them, and is
//! *log-only* from then on. If it is stuck because a full segment is down, one tail *substitutes* for that segment: it
//! fetches all pages from a peer, and keeps images until it can trim again (`substitution.rs`).

use alloc::collections::BTreeMap;
use redoubt_page::PageId;

use super::*;
use crate::ids::SegmentId;

/// How long a stalled tail (log-only) segment waits for the full segments to catch up. It then fetches all pages, and
/// temporarily acts as a full segment itself.
const FULL_SEGMENT_SUBSTITUTION_DELAY_MS: u64 = 1_800;
/// How long a tail segment that is fetching all pages waits for a response before it tries the next peer.
const PEER_RESPONSE_TIMEOUT_MS: u64 = 400;

#[derive(Debug, Default)]
pub(super) struct TailState {
    pub(super) is_log_only: bool,
    /// For each peer, the number of status requests that were sent since its last response.
    pub(super) unanswered_rounds: BTreeMap<SegmentId, u32>,
    pub(super) must_substitute: bool,
    /// Whether a full segment that answers, but has not reached the awaited LSN, counts as absent.
    pub(super) is_lag_excessive: bool,
    pub(super) next_offer_ms: u64,
    /// For each full (page-storing) segment, the LSN that it last reported. It has all records up to that LSN, and no
    /// recovery can truncate them.
    pub(super) full_segment_lsns: BTreeMap<SegmentId, Lsn>,
    /// The LSN of a durable record that this tail (log-only) segment is waiting for all full segments to reach. It
    /// stays fixed until they do. If it moved with the newest record, it would always be ahead of the LSNs that they
    /// report.
    pub(super) lsn_awaited_from_full_segments: Lsn,
    /// The LSN up to which every full segment has all records, so that this tail segment may drop them.
    trimmable_lsn: Lsn,
    stall: Option<TailSegmentStall>,
    /// Identifies the connection to the newest recovery. While a recovery runs, all pages from peers reach this segment
    /// through it.
    recovery_connection: Option<SenderId>,
}

/// A tail segment's LSNs at the time that it stalled. A tail segment stalls when its log is full, or when it lacks
/// records that its peers no longer have.
#[derive(Clone, Copy, Debug)]
struct TailSegmentStall {
    coalesced_lsn: Lsn,
    /// The segment's SCL if it stalled because of missing records, or `None` if it stalled for lack of log space.
    scl: Option<Lsn>,
    substitution: SubstitutionState,
}

/// The progress of a stalled tail segment towards temporarily acting as a full segment.
#[derive(Clone, Copy, Debug)]
enum SubstitutionState {
    /// The timer after which a stalled tail (log-only) segment stands in for a full segment has not started. It starts
    /// with the next gossip round.
    TimerNotStarted,
    /// The tail segment (one that stores only records) is waiting for the full segments to catch up.
    WaitingForFullSegments { until_ms: u64 },
    /// The tail (log-only) segment is asking its peers, round-robin, for all pages, so that it can stand in for a full
    /// segment.
    RequestingPages { next_ms: u64, peer_index: usize },
}

impl SubstitutionState {
    /// Advances the stalled tail segment's timer to `now_ms`. If it is time to ask a peer for pages, returns that
    /// peer's round-robin index.
    fn poll_next_peer_to_ask(&mut self, now_ms: u64) -> Option<usize> {
        let turn = match *self {
            SubstitutionState::TimerNotStarted => {
                *self = SubstitutionState::WaitingForFullSegments {
                    until_ms: now_ms + FULL_SEGMENT_SUBSTITUTION_DELAY_MS,
                };
                return None;
            }
            SubstitutionState::WaitingForFullSegments { until_ms } if until_ms <= now_ms => 0,
            SubstitutionState::RequestingPages { next_ms, peer_index } if next_ms <= now_ms => peer_index + 1,
            SubstitutionState::WaitingForFullSegments { .. } | SubstitutionState::RequestingPages { .. } => {
                return None;
            }
        };
        *self = SubstitutionState::RequestingPages {
            next_ms: now_ms + PEER_RESPONSE_TIMEOUT_MS,
            peer_index: turn,
        };
        Some(turn)
    }
}

impl SegmentCore {
    /// Whether this is a tail segment, which need not store page images.
    pub fn is_tail_segment(&self) -> bool {
        !self.durable_control.membership.is_full_segment(self.durable_control.address.segment)
            && !self.is_removed_from_group()
    }

    /// Whether a transfer must bring the segment all pages, because it cannot build on its own.
    pub(super) fn needs_all_pages(&self) -> bool {
        self.is_tail_segment() || self.is_full_segment_without_pages()
    }

    /// Whether the segment stores only log records and cannot build pages. This is so once it has dropped records or
    /// was removed from its protection group.
    pub fn is_log_only(&self) -> bool {
        self.tail_state.is_log_only || self.is_removed_from_group()
    }

    /// Sets whether the segment has only a log and cannot build pages. Set this before dropping records and after a
    /// restart, and clear it once a peer's pages are committed.
    pub fn set_log_only(&mut self, is_log_only: bool) {
        self.tail_state.is_log_only = is_log_only && !self.bugs.has(InjectedBug::ImagesUsedAfterTrimming);
    }

    /// Returns the LSN up to which this tail (log-only) segment may drop its records, or `None` if that is not above
    /// the coalesced LSN. The LSN need not belong to one of the segment's records. Call `on_coalesced` once the records
    /// are durably dropped.
    pub fn trimmable_lsn(&self) -> Option<Lsn> {
        Some(self.tail_state.trimmable_lsn)
            .filter(|upto| *upto > self.coalesced_lsn && self.is_tail_segment())
    }

    /// Whether this tail (log-only) segment is stalled. It then cannot continue until it is allowed to drop old
    /// records, or receives pages from a peer.
    pub fn is_tail_segment_stalled(&self) -> bool {
        let stands = |s: TailSegmentStall| {
            s.coalesced_lsn == self.coalesced_lsn && s.scl.is_none_or(|scl| scl == self.scl())
        };
        self.tail_state.stall.is_some_and(stands)
    }

    /// Reports that the log of this tail (log-only) segment is out of space, and that its records may not be dropped
    /// yet.
    pub fn on_log_full(&mut self) {
        if !self.is_tail_segment_stalled() {
            let substitution = SubstitutionState::TimerNotStarted;
            self.tail_state.stall =
                Some(TailSegmentStall { coalesced_lsn: self.coalesced_lsn, scl: None, substitution });
        }
    }

    /// Returns the LSN up to which all full segments have reported that they have the records.
    pub(super) fn lsn_held_by_full_segments(&self) -> Lsn {
        let all = self
            .full_segments()
            .map(|full| self.tail_state.full_segment_lsns.get(&full).copied().unwrap_or_default());
        if self.bugs.has(InjectedBug::TailDropsRecordsOnOneFullSegment) { all.max() } else { all.min() }
            .unwrap_or_default()
    }

    /// Updates what this tail segment may trim, and which peers it takes to be absent.
    pub(super) fn note_progress_of_peer(&mut self, status: &Status) {
        let (membership, peer) = (&self.durable_control.membership, status.from.segment);
        self.tail_state.unanswered_rounds.remove(&peer);
        if !self.is_tail_segment() {
            return;
        }
        if membership.counts_as_full_segment(peer) {
            // A substitute may still trim until it has learnt that it counts as a full segment.
            if status.membership_epoch < membership.epoch() && !membership.is_first_in_zone(peer) {
                return;
            }
            let held = if status.is_undamaged { status.scl.min(status.persisted_vdl) } else { Lsn::ZERO };
            self.tail_state.full_segment_lsns.insert(peer, held);
        }
        let held = self.lsn_held_by_full_segments();
        // A later writer's record must not be acknowledged to an earlier writer.
        let imaged =
            (status.history_epoch <= self.durable_control.history.epoch()).then_some(status.coalesced_lsn);
        let records = [self.tail_state.lsn_awaited_from_full_segments, self.received_positions.pg_tail]
            .into_iter()
            .chain(imaged);
        self.tail_state.trimmable_lsn =
            records.filter(|lsn| *lsn <= held).fold(self.tail_state.trimmable_lsn, Lsn::max);
        if self.tail_state.lsn_awaited_from_full_segments <= held {
            self.tail_state.lsn_awaited_from_full_segments = self.received_positions.pg_tail;
        }
    }

    /// Whether this is a tail segment that needs to query the full segments' progress, because it is stalled or has
    /// records that it may not drop yet.
    pub fn must_query_full_segments(&self) -> bool {
        self.needs_all_pages()
            && (self.is_tail_segment_stalled()
                || self.tail_state.trimmable_lsn.max(self.coalesced_lsn) < self.received_positions.pg_tail)
    }

    /// Returns the requests, other than those for records, that a segment sends in each gossip round. If a request comes
    /// with a connection, send it there, and a recovery will relay it. Send the others directly to the segment that they
    /// address.
    pub(crate) fn take_periodic_requests(&mut self, now_ms: u64) -> Vec<(Option<SenderId>, Message)> {
        if self.is_full_segment_without_pages() {
            self.on_log_full();
        }
        let is_stalled = self.is_tail_segment_stalled() && self.needs_all_pages();
        self.tail_state.stall = self.tail_state.stall.filter(|_| is_stalled);
        // A stalled tail also needs to know which other tails could substitute.
        let asks_all = self.advance_supplier_search() || self.must_ask_about_loss() || is_stalled;
        let turn = self.poll_substitution(now_ms);
        let mut requests = Vec::from_iter(self.take_substitution_offer(now_ms));
        let asks_full = self.must_query_full_segments();
        if !asks_all && !asks_full {
            return requests;
        }
        let own = self.durable_control.address;
        let before = core::mem::take(&mut self.tail_state.unanswered_rounds);
        let is_asked =
            |peer: &SegmentId| asks_all || self.durable_control.membership.counts_as_full_segment(*peer);
        for segment in Vec::from_iter(self.peers().filter(is_asked)) {
            if asks_full {
                let rounds = before.get(&segment).map_or(1, |n| n.saturating_add(1));
                self.tail_state.unanswered_rounds.insert(segment, rounds);
            }
            let ask = StatusRequest { to: Address { segment, ..own }, request: RequestId::new(0) };
            requests.push((None, Message::StatusRequest(ask)));
        }
        requests.extend(turn.and_then(|turn| self.request_full_page_transfer(turn)));
        requests
    }

    /// Advances a stalled tail's timer, unless it can do without the pages: it can close its gap with a peer's records or
    /// by trimming, or leave the substitution to another tail. If it is time to ask a peer for pages, returns that peer's
    /// round-robin index.
    fn poll_substitution(&mut self, now_ms: u64) -> Option<usize> {
        let has_other_way = match self.tail_state.stall?.scl {
            // A tail that has pages may have to keep them.
            Some(scl) => {
                self.tail_state.trimmable_lsn > scl && !self.has_stored_pages()
                    || !self.record_suppliers().is_empty()
            }
            None => !self.tail_state.must_substitute && !self.is_chosen_as_substitute(),
        };
        let may_wait = has_other_way
            && !self.must_replace_full_segment()
            && !self.wants_saved_transfer()
            && !self.is_full_segment_without_pages();
        let stall = self.tail_state.stall.as_mut()?;
        if may_wait {
            stall.substitution = SubstitutionState::TimerNotStarted;
            return None;
        }
        stall.substitution.poll_next_peer_to_ask(now_ms)
    }

    /// Marks this tail (log-only) segment as stalled because the records that it lacks no longer exist. It learns this
    /// when a peer offers page images instead of records.
    pub(super) fn mark_tail_stalled(&mut self, from: SenderId) {
        let stall = self.tail_state.stall.filter(|_| self.is_tail_segment_stalled());
        self.tail_state.stall = Some(TailSegmentStall {
            coalesced_lsn: self.coalesced_lsn,
            scl: Some(self.scl()),
            substitution: stall.map_or(SubstitutionState::TimerNotStarted, |stall| stall.substitution),
        });
        self.begin_supplier_search();
        // A recovery may not know how far this segment has trimmed.
        self.send_ack(from);
    }

    pub(super) fn must_replace_full_segment(&self) -> bool {
        self.is_tail_segment_stalled()
            && self
                .tail_state
                .stall
                .is_some_and(|stuck| matches!(stuck.substitution, SubstitutionState::RequestingPages { .. }))
    }

    pub(super) fn record_recovery_connection(&mut self, from: SenderId, message: &Message) {
        let epoch = match message {
            Message::Seal(seal) => seal.volume_epoch,
            Message::GapFill(GapFill { source: GapFillSender::Recovery, epochs, .. })
            | Message::TransferredPages(TransferredPages {
                source: GapFillSender::Recovery, epochs, ..
            }) => epochs.volume,
            _ => return,
        };
        if epoch >= self.newest_control.volume_epoch {
            self.tail_state.recovery_connection = Some(from);
        }
    }

    fn full_segments(&self) -> impl Iterator<Item = SegmentId> {
        let membership = &self.durable_control.membership;
        membership
            .members()
            .iter()
            .map(|m| m.segment)
            .filter(|segment| membership.counts_as_full_segment(*segment))
    }

    fn request_full_page_transfer(&self, turn: usize) -> Option<(Option<SenderId>, Message)> {
        if self.is_receiving_pages() {
            return None;
        }
        let (own, epochs) = (self.durable_control.address, self.durable_control.epochs());
        let mut peers = Vec::from_iter(self.peers());
        peers.sort_by_key(|peer| core::cmp::Reverse(self.tail_state.full_segment_lsns.get(peer)));
        let by_way_of = self
            .tail_state
            .recovery_connection
            .filter(|_| self.durable_control.history.epoch() < epochs.volume);
        let ask = ImageRequest {
            to: Address { segment: peers[turn.checked_rem(peers.len())?], ..own },
            from: own.segment,
            epochs,
            source: by_way_of.map_or(GapFillSender::Peer, |_| GapFillSender::Recovery),
            read_point: Lsn::ZERO,
            pg_tail: Lsn::ZERO,
            changed_after_lsn: Lsn::ZERO,
            first_page: PageId::new(0),
        };
        Some((by_way_of, Message::ImageRequest(ask)))
    }
}
