//! A segment's part in substituting for an absent full segment (README, rule 19): which tail fetches the pages, and when
//! a segment offers to count as a full one. `membership/substitution.rs` has the writer's part.

use super::*;
use crate::ids::SegmentId;
use crate::membership::SUBSTITUTION_OFFER_ID;

/// A tail segment takes a peer to be absent once it has asked for its status in vain in this many gossip rounds.
const ROUNDS_UNTIL_ABSENT: u32 = 25;
/// The interval between a segment's offers to count as a full segment.
const OFFER_INTERVAL_MS: u64 = 1_000;

impl SegmentCore {
    /// Whether the segment counts as a full one although it is log-only. That happens if a tail trims while the writer
    /// records its offer. It must then fetch all pages again, and no tail relies on it meanwhile.
    pub fn is_full_segment_without_pages(&self) -> bool {
        self.tail_state.is_log_only && !self.is_tail_segment() && !self.is_removed_from_group()
    }

    /// Sets whether a stalled tail segment lacks the space to wait for another tail to substitute.
    pub fn set_must_substitute(&mut self, must_substitute: bool) {
        self.tail_state.must_substitute = must_substitute;
    }

    /// Sets whether a stalled tail segment has waited too long for the full segments that answer but lag.
    pub fn set_lag_excessive(&mut self, is_excessive: bool) {
        self.tail_state.is_lag_excessive = is_excessive;
    }

    /// Whether this tail is one of those that substitute, one for each absent full segment. All tails rank themselves
    /// alike: first those in the absent segments' zones. Nobody substitutes while a segment is being replaced.
    pub(super) fn is_chosen_as_substitute(&self) -> bool {
        let membership = &self.durable_control.membership;
        let own = self.durable_control.address.segment;
        let lags = |segment: SegmentId| {
            membership.counts_as_full_segment(segment)
                && self
                    .tail_state
                    .full_segment_lsns
                    .get(&segment)
                    .is_some_and(|held| *held < self.tail_state.lsn_awaited_from_full_segments)
        };
        let is_absent = |segment: SegmentId| {
            self.tail_state.is_lag_excessive && lags(segment)
                || self
                    .tail_state
                    .unanswered_rounds
                    .get(&segment)
                    .is_some_and(|rounds| *rounds >= ROUNDS_UNTIL_ABSENT)
        };
        let members = || membership.members().iter();
        let absent_zones: Vec<_> = members()
            .filter(|member| membership.counts_as_full_segment(member.segment) && is_absent(member.segment))
            .map(|member| member.zone)
            .collect();
        let mut tails: Vec<_> = members()
            .filter(|member| !membership.is_full_segment(member.segment) && !is_absent(member.segment))
            .collect();
        tails.sort_by_key(|tail| !absent_zones.contains(&tail.zone));
        let count =
            if self.bugs.has(InjectedBug::EveryTailSubstitutes) { tails.len() } else { absent_zones.len() };
        membership.quorum_alternatives().len() == 1
            && tails.iter().take(count).any(|tail| tail.segment == own)
    }

    /// Whether the segment has all pages, and should count as a full segment but does not. It is either a full segment
    /// that has returned, or a tail that has coalesced records that some full segment lacks.
    pub(crate) fn has_substitution_offer(&self) -> bool {
        let own = self.durable_control.address.segment;
        !self.durable_control.membership.counts_as_full_segment(own)
            && !self.is_log_only()
            && self.is_undamaged
            && (!self.is_tail_segment() || self.coalesced_lsn > self.lsn_held_by_full_segments())
    }

    /// Returns the segment's offer and the connection to the writer, if one is due.
    pub(super) fn take_substitution_offer(&mut self, now_ms: u64) -> Option<(Option<SenderId>, Message)> {
        let is_due = now_ms >= self.tail_state.next_offer_ms && self.has_substitution_offer();
        let writer = self.writer_connection.filter(|_| is_due)?;
        self.tail_state.next_offer_ms = now_ms + OFFER_INTERVAL_MS;
        Some((Some(writer), Message::Status(self.status(SUBSTITUTION_OFFER_ID))))
    }
}
