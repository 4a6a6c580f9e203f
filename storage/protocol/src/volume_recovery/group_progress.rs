//! What a volume recovery knows about the segments of one protection group: the state that each has reported, and which
//! records it has.

use super::*;

impl SegmentProgress {
    pub(super) fn new(segment: SegmentId) -> SegmentProgress {
        SegmentProgress {
            segment,
            scl: None,
            history_epoch: VolumeEpoch::ZERO,
            membership_epoch: MembershipEpoch::default(),
            is_undamaged: false,
            is_report_confirmed: false,
            can_serve_reads: false,
            copy_pacer: CopyPacer::new(),
            seal_sent_tick: None,
        }
    }

    /// Whether the segment is undamaged, and has all records up to `tail`.
    pub(super) fn has_lsn(&self, tail: Lsn) -> bool {
        self.is_undamaged && self.scl.is_some_and(|scl| scl >= tail)
    }
}

impl GroupRecoveryProgress {
    pub(super) fn segment_mut(&mut self, segment: SegmentId) -> Option<&mut SegmentProgress> {
        self.segments.iter_mut().find(|c| c.segment == segment)
    }

    /// Returns the segment for which `request` is fetching missing records.
    pub(super) fn segment_for_request(&mut self, request: RequestId) -> Option<&mut SegmentProgress> {
        self.segments.iter_mut().find(|c| c.copy_pacer.outstanding_request == Some(request))
    }

    pub(super) fn has_reported(&self, segment: SegmentId) -> bool {
        self.reports.reports.iter().any(|r| r.from.segment == segment)
    }

    /// Whether the recovery still wants a segment's report. Until sealing is complete it asks a damaged segment again,
    /// because that segment's peers may have refuted its loss (README, rule 31).
    pub(super) fn awaits_report(&self, segment: SegmentId, is_sealed: bool) -> bool {
        !self.reports.reports.iter().any(|r| r.from.segment == segment && (r.is_undamaged || is_sealed))
    }

    /// Recomputes each segment's SCL from the records that it reported, leaving out those truncated by the history that
    /// the recovery starts from.
    pub(super) fn apply_base_history(&mut self, decision: &RecoveryDecision) {
        for candidate in &mut self.segments {
            let report = self.reports.reports.iter().find(|r| r.from.segment == candidate.segment);
            candidate.scl = report.and_then(|r| reported_scl_after_truncation(r, &decision.base_history));
        }
    }

    /// Whether a write quorum has all records up to `tail`.
    pub(super) fn write_quorum_has_lsn(&self, tail: Lsn) -> bool {
        self.reports.membership.write_quorum().is_satisfied(|segment| self.segment_has_lsn(segment, tail))
    }

    pub(super) fn segment_has_lsn(&self, segment: SegmentId, tail: Lsn) -> bool {
        self.segments.iter().any(|c| c.segment == segment && c.has_lsn(tail))
    }

    pub(super) fn has_reported_damage(&self, segment: SegmentId) -> bool {
        self.reports.reports.iter().any(|r| r.from.segment == segment && !r.is_healthy())
    }

    /// Chooses a source segment that has all records up to `tail`. Each attempt picks a different segment.
    pub(super) fn choose_copy_source(
        &self,
        tail: Lsn,
        base: VolumeEpoch,
        attempt: usize,
    ) -> Option<SegmentId> {
        let holds = |c: &&SegmentProgress| c.has_lsn(tail) && c.history_epoch >= base;
        let mut holders: Vec<SegmentId> = self.segments.iter().filter(holds).map(|c| c.segment).collect();
        holders.sort_by_key(|segment| !self.reports.membership.is_full_segment(*segment));
        holders.get(attempt.checked_rem(holders.len())?).copied()
    }
}
