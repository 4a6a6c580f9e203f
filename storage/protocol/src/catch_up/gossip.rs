//! Gossip: requesting missing records from peers in other shards (SIGMOD 2017, figure 4, step 4).
//!
//! A segment with a known gap sends a request in every round. A segment whose SCL does not advance occasionally probes
//! a peer for newer records, because a node that was down cannot know what it missed. Idle groups take turns to probe,
//! a few at a time.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use redoubt_page::{Lsn, PgId};

use super::{
    CATCH_UP_TICK_MS, CatchUpAction, LocalSegments, MessageRoute, invite_transfer_donors, route_to_peer,
};
use crate::backoff::Backoff;
use crate::ids::{SegmentId, SenderId};
use crate::message::{Address, Message};
use crate::segment::SegmentCore;

/// The interval between probes, in which a segment without a known gap checks whether a peer has records that it
/// missed.
const PROBE_INTERVAL_MS: u64 = 1_600;
/// A group is idle when it has had no activity for this long.
const IDLE_AFTER_MS: u64 = 3 * PROBE_INTERVAL_MS;
/// The maximum interval between gossip probes: requests that check a peer for missed records but are not expected to
/// return any.
const MAX_PROBE_BACKOFF_MS: u64 = 1_000;
/// How many idle protection groups at a time have their segments ask peers for missed records.
const GROUPS_PER_PROBE: usize = 16;

#[derive(Debug)]
pub(super) struct Gossip {
    next_round_ms: u64,
    next_probe_ms: u64,
    round_count: u64,
    /// The active groups, each with the time at which it becomes idle.
    idle_at_ms_by_group: BTreeMap<PgId, u64>,
    /// The idle protection group at which the next round of probes starts. A probe asks a segment's peers for records
    /// that it has missed.
    next_probed_group: PgId,
    /// Each segment's SCL at the time of its last scheduled probe. A probe asks a peer whether it has records that the
    /// segment missed.
    probed_scls: BTreeMap<SegmentId, Lsn>,
    requests: BTreeMap<SegmentId, RecordRequest>,
}

/// A segment's last request for records.
#[derive(Debug, Default)]
struct RecordRequest {
    scl: Lsn,
    /// The retry timer, which counts in units of `CATCH_UP_TICK_MS`.
    backoff: Backoff,
    /// When the segment last had a reason to request records from its peers.
    records_last_needed_ms: u64,
    /// A round-robin index that selects the peer to ask for records. It increases with each retry.
    peer_index: u64,
}

impl Gossip {
    pub(super) fn new() -> Self {
        Self {
            next_round_ms: CATCH_UP_TICK_MS,
            next_probe_ms: 0,
            round_count: 0,
            idle_at_ms_by_group: BTreeMap::new(),
            next_probed_group: PgId::new(0),
            probed_scls: BTreeMap::new(),
            requests: BTreeMap::new(),
        }
    }

    pub(super) fn next_round_ms(&self) -> u64 {
        self.next_round_ms
    }

    pub(super) fn mark_group_active(&mut self, now_ms: u64, pg: PgId) {
        self.idle_at_ms_by_group.insert(pg, now_ms + CATCH_UP_TICK_MS + IDLE_AFTER_MS);
    }

    pub(super) fn run_round(
        &mut self,
        now_ms: u64,
        local: &dyn LocalSegments,
        actions: &mut Vec<CatchUpAction>,
    ) {
        actions.push(CatchUpAction::GossipRound(self.round_count));
        self.round_count += 1;
        self.next_round_ms = now_ms + CATCH_UP_TICK_MS;
        let is_probe_due = self.next_probe_ms <= now_ms;
        if is_probe_due {
            self.next_probe_ms = now_ms + PROBE_INTERVAL_MS;
            for pg in local.groups_starting_at(self.next_probed_group, GROUPS_PER_PROBE) {
                self.idle_at_ms_by_group.entry(pg).or_insert(now_ms);
                self.next_probed_group = pg;
            }
        }
        self.visit_active_segments(now_ms, local, |gossip, core| {
            invite_transfer_donors(core, local, actions);
            send_periodic_requests(now_ms, core, local, actions);
            if may_request_records(core) {
                let is_probe = is_probe_due && gossip.is_scl_unchanged(core);
                if is_probe || is_missing_records(core) {
                    gossip.request_records(now_ms, core, local, actions);
                }
            }
        });
        // Expire groups only after the visit, so that a clock jump does not make a lagging group idle.
        self.idle_at_ms_by_group.retain(|_, until_ms| *until_ms > now_ms);
    }

    /// Handles the arrival of records from a peer. Segments that still lag send their next request without waiting for
    /// the next gossip round.
    pub(super) fn continue_catch_up_after_response(
        &mut self,
        local: &dyn LocalSegments,
        actions: &mut Vec<CatchUpAction>,
    ) {
        // Count these requests as part of the next round, which might otherwise repeat them right away.
        let round_ms = self.next_round_ms;
        self.visit_active_segments(round_ms, local, |gossip, core| {
            invite_transfer_donors(core, local, actions);
            if may_request_records(core) && is_missing_records(core) {
                gossip.request_records(round_ms, core, local, actions);
            }
        });
    }

    /// Visits this shard's segments of the protection groups that are active in gossip. A group stays active while one
    /// of its segments needs records, pages or status from its peers.
    fn visit_active_segments(
        &mut self,
        now_ms: u64,
        local: &dyn LocalSegments,
        mut visit: impl FnMut(&mut Self, &mut SegmentCore),
    ) {
        let mut active = core::mem::take(&mut self.idle_at_ms_by_group);
        for (pg, until_ms) in &mut active {
            local.visit_group(*pg, &mut |core| {
                if !core.is_removed_from_group()
                    && (is_missing_records(core)
                        || core.is_receiving_pages()
                        || core.must_query_full_segments()
                        || core.must_ask_about_loss()
                        || core.has_substitution_offer()
                        || core.is_full_segment_without_pages())
                {
                    *until_ms = now_ms + IDLE_AFTER_MS;
                }
                visit(self, core);
            });
        }
        self.idle_at_ms_by_group = active;
    }

    /// Whether a segment's SCL is unchanged since the last call. A segment whose SCL advances is receiving appends, and
    /// need not check its peers for missed records.
    fn is_scl_unchanged(&mut self, core: &SegmentCore) -> bool {
        let before = self.probed_scls.insert(core.control_state().address.segment, core.scl());
        before.is_none_or(|before| before == core.scl())
    }

    fn request_records(
        &mut self,
        now_ms: u64,
        core: &SegmentCore,
        local: &dyn LocalSegments,
        actions: &mut Vec<CatchUpAction>,
    ) {
        let request = self.requests.entry(core.control_state().address.segment).or_default();
        let Some(turn) = request.next_peer_index(now_ms, core.first_missing_records().0) else { return };
        let suppliers = core.record_suppliers();
        let peer = select_among_peers(core, turn, local, |peer| suppliers.contains(&peer))
            .or_else(|| select_peer(core, turn, local));
        let for_gap = peer.and_then(|(_, peer)| core.gap_request(peer));
        if for_gap.is_none() || !is_missing_records(core) {
            request.backoff.cap_interval((MAX_PROBE_BACKOFF_MS / CATCH_UP_TICK_MS) as u32);
        }
        let Some((origin, peer)) = peer else { return };
        if let Some(question) = for_gap.or_else(|| core.membership_probe(peer)) {
            actions.push(CatchUpAction::Send(origin, Message::GapRequest(question)));
        }
    }
}

impl RecordRequest {
    /// If it is time to request the records after `scl`, returns the index of the peer to ask. A peer that has
    /// responded is asked again at once; after a timeout, the next peer gets its turn.
    fn next_peer_index(&mut self, now_ms: u64, scl: Lsn) -> Option<u64> {
        let elapsed_ms = now_ms.saturating_sub(core::mem::replace(&mut self.records_last_needed_ms, now_ms));
        let is_answered = core::mem::replace(&mut self.scl, scl) != scl;
        if elapsed_ms > IDLE_AFTER_MS {
            self.backoff = Backoff::default();
        }
        if is_answered {
            self.backoff.on_response();
        } else if (0..elapsed_ms / CATCH_UP_TICK_MS).any(|_| self.backoff.on_tick()) {
            self.peer_index += 1;
        } else {
            return None;
        }
        Some(self.peer_index)
    }
}

/// Selects one of the segment's connected peers in other shards. Successive values of `turn` cycle through them.
pub fn select_peer(core: &SegmentCore, turn: u64, local: &dyn LocalSegments) -> Option<(SenderId, Address)> {
    select_among_peers(core, turn, local, |_| true)
}

fn select_among_peers(
    core: &SegmentCore,
    turn: u64,
    local: &dyn LocalSegments,
    is_wanted: impl Fn(SegmentId) -> bool,
) -> Option<(SenderId, Address)> {
    let own = core.control_state().address;
    let mut connected = Vec::new();
    let members = core.control_state().membership.members().iter();
    for member in members.filter(|member| member.segment != own.segment && is_wanted(member.segment)) {
        if let Some(MessageRoute::Remote(origin)) = local.route(member.node, own.pg) {
            connected.push((origin, Address { pg: own.pg, segment: member.segment }));
        }
    }
    let index = turn.wrapping_add(own.segment.get()).checked_rem(connected.len() as u64)?;
    connected.get(index as usize).copied()
}

/// Sends a segment's requests for its peers' statuses, and a substitute's requests for all pages.
fn send_periodic_requests(
    now_ms: u64,
    core: &mut SegmentCore,
    local: &dyn LocalSegments,
    actions: &mut Vec<CatchUpAction>,
) {
    if core.is_tail_segment_stalled() {
        actions.push(CatchUpAction::TryTrimmingTail(core.control_state().address.pg));
    }
    for (by_way_of, question) in core.take_periodic_requests(now_ms) {
        let route =
            by_way_of.map(MessageRoute::Remote).or_else(|| route_to_peer(core, question.address(), local));
        if let Some(MessageRoute::Remote(origin)) = route {
            actions.push(CatchUpAction::Send(origin, question));
        }
    }
}

/// Whether a segment may request missing records from its peers. It may not while it is flushing records, because those
/// may close the gap.
fn may_request_records(core: &SegmentCore) -> bool {
    core.unflushed_write_count() == 0 && !core.is_removed_from_group()
}

/// Whether a segment is known to be missing records.
fn is_missing_records(core: &SegmentCore) -> bool {
    core.has_gap() || core.scl() < core.persisted_positions().pg_tail
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outstanding_request_is_retried_with_backoff() {
        let mut request = RecordRequest::default();
        let times_ms = (0..=4_000).step_by(CATCH_UP_TICK_MS as usize);
        let turns: Vec<_> =
            times_ms.filter_map(|ms| Some((ms, request.next_peer_index(ms, Lsn::new(7))?))).collect();
        assert_eq!(turns, [(0, 0), (200, 1), (600, 2), (1_200, 3), (2_000, 4), (3_200, 5)]);
        assert_eq!(
            request.next_peer_index(4_000, Lsn::new(7)),
            None,
            "records for another segment are no reason"
        );
        assert_eq!(
            request.next_peer_index(4_000, Lsn::new(8)),
            Some(5),
            "an answer is followed by the next request"
        );
    }
}
