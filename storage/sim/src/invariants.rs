//! The checker of the invariants that must always hold. It is independent of the state machines and nodes, and only
//! observes: the records that writers append and acknowledge, the decisions of recoveries, and the messages that
//! segments send.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use redoubt_page::{Lsn, Page, PageId, PgId, VolumeEpoch};
use redoubt_protocol::{
    Address, Message, RecordBatch, RecoveryDecision, SegmentId, TruncationHistory, WriterStart,
};

/// A record to which a writer has assigned an LSN.
#[derive(Clone, Debug)]
struct WrittenRecord {
    epoch: VolumeEpoch,
    pg: PgId,
    page: PageId,
    prev_pg_lsn: Lsn,
    /// The page after this record is applied.
    page_after: Page,
}

/// The state that a segment has reported. Its later reports must be consistent with it.
#[derive(Clone, Debug, Default)]
struct ReportedSegmentState {
    promised_epoch: VolumeEpoch,
    /// The lowest and highest SCL that the segment reported under each truncation history, keyed by the history's
    /// epoch. Each pair comes from the latest batch of messages that had an SCL under that history.
    scl_range_by_epoch: BTreeMap<VolumeEpoch, (Lsn, Lsn)>,
    counts_in_quorums: bool,
}

impl ReportedSegmentState {
    /// Checks that the state that a segment reported in one batch of messages is consistent with what it reported
    /// earlier, and merges the two.
    ///
    /// A segment may revert from a later truncation history to an earlier one. This happens if the later history's
    /// writer never opened the volume, and the next recovery overwrites it (`storage/protocol/README.md`, rule 6).
    /// Records that the later history truncated do not come back. The SCL may then be lower than it first was under the
    /// earlier history, but not lower than under the later one.
    fn check_and_merge(&mut self, segment: SegmentId, new: ReportedSegmentState) {
        for (history, (scl, _)) in &new.scl_range_by_epoch {
            let later = (Bound::Excluded(*history), Bound::Unbounded);
            let taken_back = self
                .scl_range_by_epoch
                .range(later)
                .chain(new.scl_range_by_epoch.range(later))
                .map(|(_, (low, _))| *low)
                .min();
            let known = self.scl_range_by_epoch.get(history).map_or(Lsn::ZERO, |(_, high)| *high);
            let known = taken_back.map_or(known, |told| told.min(known));
            assert!(known <= *scl, "SCL of {segment:?} fell from {known} to {scl} under history {history}");
        }
        self.promised_epoch = self.promised_epoch.max(new.promised_epoch);
        self.counts_in_quorums |= new.counts_in_quorums;
        if let Some((earliest, _)) = new.scl_range_by_epoch.first_key_value() {
            self.scl_range_by_epoch.retain(|history, _| history < earliest);
            self.scl_range_by_epoch.extend(new.scl_range_by_epoch);
        }
    }
}

/// The ground truth of a run, against which all invariants are checked.
#[derive(Debug, Default)]
pub struct GroundTruth {
    /// The VDL that each recovery chose at first, before further segment reports arrived.
    first_recovery_vdls: BTreeMap<VolumeEpoch, Lsn>,
    /// Every record that was ever assigned an LSN.
    written_records: BTreeMap<Lsn, WrittenRecord>,
    /// The LSNs of each page's records.
    lsns_by_page: BTreeMap<PageId, BTreeSet<Lsn>>,
    lsns_by_group: BTreeMap<PgId, BTreeSet<Lsn>>,
    /// The LSN of each group's last record, as each writer sees it.
    tail_lsns: BTreeMap<(VolumeEpoch, PgId), Lsn>,
    /// The LSN of each MTR's last record, with the number of groups that the MTR spans.
    group_count_by_mtr_end_lsn: BTreeMap<Lsn, usize>,
    /// The highest LSN that each writer has reported to its clients as durable.
    acknowledged_lsns: BTreeMap<VolumeEpoch, Lsn>,
    vcl_by_epoch: BTreeMap<VolumeEpoch, Lsn>,
    /// The VDL and truncation history with which each epoch opened the volume.
    opening_vdl_and_history_by_epoch: BTreeMap<VolumeEpoch, (Lsn, Arc<TruncationHistory>)>,
    reported_states: BTreeMap<SegmentId, ReportedSegmentState>,
    /// Segments whose disk was damaged. They may have lost records that they reported earlier.
    damaged_segments: BTreeSet<SegmentId>,
    /// Segments that have left their protection groups. They may have dropped records that they reported earlier.
    retired_segments: BTreeSet<SegmentId>,
}

impl GroundTruth {
    /// Records an MTR that a writer appended, with each record's LSN, group and resulting page. Asserts that no LSN is
    /// ever assigned twice, by any writer.
    pub fn on_appended(&mut self, epoch: VolumeEpoch, records: Vec<(Lsn, PgId, Page)>) {
        let groups: BTreeSet<PgId> = records.iter().map(|(_, pg, _)| *pg).collect();
        let cpl = records.last().map(|(lsn, ..)| *lsn).expect("a mini-transaction has records");
        for (lsn, pg, page_after) in records {
            let page = page_after.page_id();
            let prev_pg_lsn = self.tail_lsns.insert((epoch, pg), lsn).unwrap_or(Lsn::ZERO);
            let before =
                self.written_records.insert(lsn, WrittenRecord { epoch, pg, page, prev_pg_lsn, page_after });
            if let Some(before) = before {
                panic!("LSN {lsn} was given out by epoch {epoch} and by epoch {}", before.epoch);
            }
            self.lsns_by_page.entry(page).or_default().insert(lsn);
            self.lsns_by_group.entry(pg).or_default().insert(lsn);
        }
        self.group_count_by_mtr_end_lsn.insert(cpl, groups.len());
    }

    /// Records that a writer reported everything up to `vdl` as durable. Asserts that no later recovery has truncated
    /// any of it. Returns how many of the newly durable MTRs span several groups.
    pub fn on_acknowledged(&mut self, epoch: VolumeEpoch, vdl: Lsn) -> u64 {
        for (later, recovered) in self.first_recovery_vdls.range(epoch.next()..) {
            assert!(
                vdl <= *recovered,
                "epoch {epoch} acknowledged {vdl} after epoch {later} had found {recovered}"
            );
        }
        assert!(self.group_count_by_mtr_end_lsn.contains_key(&vdl), "VDL {vdl} is inside a mini-transaction");
        for (later, (recovered, history)) in self.opening_vdl_and_history_by_epoch.range(epoch.next()..) {
            assert!(
                vdl <= *recovered && !history.is_truncated(vdl),
                "epoch {epoch} acknowledged {vdl} although epoch {later} had opened at {recovered}"
            );
        }
        let known = self.acknowledged_lsns.entry(epoch).or_default();
        assert!(*known <= vdl, "VDL of epoch {epoch} fell from {known} to {vdl}");
        let before = std::mem::replace(known, vdl);
        self.group_count_by_mtr_end_lsn.range(before.next()..=vdl).filter(|(_, groups)| **groups > 1).count()
            as u64
    }

    /// Asserts that a writer's VCL never decreases and is never below its VDL.
    pub fn check_vcl(&mut self, epoch: VolumeEpoch, vdl: Lsn, vcl: Lsn) {
        let known = self.vcl_by_epoch.entry(epoch).or_default();
        assert!(vdl <= vcl, "VDL {vdl} is above VCL {vcl}");
        assert!(*known <= vcl, "VCL of epoch {epoch} fell from {known} to {vcl}");
        *known = vcl;
    }

    /// Records a recovery's decision, even if that recovery never opens the volume. Asserts that the decision includes
    /// all acknowledged records.
    pub fn on_recovery_decided(&mut self, epoch: VolumeEpoch, decision: &RecoveryDecision) {
        self.first_recovery_vdls.insert(epoch, decision.vdl);
        for (writer, acknowledged) in self.acknowledged_lsns.range(..epoch) {
            assert!(
                *acknowledged <= decision.vdl,
                "recovery {epoch} found VDL {}, but epoch {writer} had acknowledged {acknowledged}",
                decision.vdl
            );
            for (lsn, written) in self.written_records.range(..=*acknowledged) {
                let is_dead = written.epoch == *writer && decision.history.is_truncated(*lsn);
                assert!(!is_dead, "recovery {epoch} voids {lsn}, acknowledged by epoch {writer}");
            }
        }
        for (pg, tail) in (0_u32..).map(PgId::new).zip(&decision.last_lsn_by_group) {
            let expected = self.tail_lsn_at(&decision.history, pg, decision.vdl);
            assert_eq!(*tail, expected, "recovery {epoch}: tail of group {pg} at {}", decision.vdl);
        }
        let at_cpl = decision.vdl == Lsn::ZERO || self.group_count_by_mtr_end_lsn.contains_key(&decision.vdl);
        assert!(at_cpl, "recovery {epoch} found VDL {} inside a mini-transaction", decision.vdl);
        let Some((opened, (_, before))) = self.opening_vdl_and_history_by_epoch.range(..epoch).next_back()
        else {
            return;
        };
        for range in before.ranges() {
            let (first, last) = (range.start_lsn.next(), range.end_lsn);
            let still = decision.history.is_truncated(first) && decision.history.is_truncated(last);
            assert!(still, "recovery {epoch} revives {first}..{last}, void since epoch {opened}");
        }
    }

    /// Records and checks the state with which a recovery opened the volume.
    pub fn on_volume_opened(&mut self, start: &WriterStart) {
        let epoch = start.volume_epoch;
        if let Some((_, (vdl, _))) = self.opening_vdl_and_history_by_epoch.range(..epoch).next_back() {
            assert!(*vdl <= start.vdl, "VDL fell from {vdl} to {} across a recovery", start.vdl);
        }
        // A writer that is being fenced may receive old acknowledgements after the decision, but no new ones.
        for (writer, acknowledged) in self.acknowledged_lsns.range(..epoch) {
            assert!(
                *acknowledged <= start.vdl,
                "epoch {epoch} opens at {}, but epoch {writer} had acknowledged {acknowledged}",
                start.vdl
            );
        }
        for (pg, group) in (0_u32..).map(PgId::new).zip(&start.groups) {
            let expected = self.tail_lsn_at(&start.history, pg, start.vdl);
            assert_eq!(group.tail_lsn, expected, "tail of group {pg} at {} in epoch {epoch}", start.vdl);
            self.tail_lsns.insert((epoch, pg), group.tail_lsn);
        }
        self.opening_vdl_and_history_by_epoch.insert(epoch, (start.vdl, Arc::clone(&start.history)));
    }

    /// Returns the LSN of a group's last record at or below `upto` that survives in `history`.
    pub fn tail_lsn_at(&self, history: &TruncationHistory, pg: PgId, upto: Lsn) -> Lsn {
        let mut mine = self.lsns_by_group.get(&pg).into_iter().flat_map(|of| of.range(..=upto).rev());
        mine.find(|lsn| self.survives_truncation(history, **lsn)).copied().unwrap_or(Lsn::ZERO)
    }

    /// Whether a record belongs to the volume under the given truncation history, that is, whether no recovery has
    /// truncated it.
    fn survives_truncation(&self, history: &TruncationHistory, lsn: Lsn) -> bool {
        !history.is_truncated(lsn) && self.written_records[&lsn].epoch <= history.epoch()
    }

    /// Returns a page as of a read point, in the volume that has this truncation history.
    pub fn page_at(&self, history: &TruncationHistory, page: PageId, at: Lsn) -> Page {
        let mut of_page = self.lsns_by_page.get(&page).into_iter().flat_map(|of| of.range(..=at).rev());
        let newest = of_page.find(|lsn| self.survives_truncation(history, **lsn));
        newest.map_or_else(|| Page::never_written(page), |lsn| self.written_records[lsn].page_after.clone())
    }

    /// Records that a segment's disk was damaged.
    pub fn mark_damaged(&mut self, segment: SegmentId) {
        self.damaged_segments.insert(segment);
    }

    /// Records that this segment has left its protection group: a membership without it is now in use.
    pub fn mark_retired(&mut self, segment: SegmentId) {
        self.retired_segments.insert(segment);
    }

    /// Whether a segment's disk was damaged.
    pub fn is_damaged(&self, segment: SegmentId) -> bool {
        self.damaged_segments.contains(&segment)
    }

    /// Checks one batch of messages from the segments of a host. Their relative order is unknown, because nodes sort
    /// their output by receiver. Asserts that:
    /// - Promised epochs never decrease, even across restarts.
    /// - A segment's SCL never decreases under one truncation history.
    /// - A segment that counts in quorums never stops counting.
    /// - An SCL is the LSN of a record of the segment's group.
    pub fn check_segment_messages<'a>(&mut self, messages: impl Iterator<Item = &'a Message>) {
        let mut news: BTreeMap<SegmentId, ReportedSegmentState> = BTreeMap::new();
        for message in messages {
            let from = message.address();
            if self.damaged_segments.contains(&from.segment) || self.retired_segments.contains(&from.segment)
            {
                continue;
            }
            let (promised, history, scl, joined) = match message {
                // An acknowledgement carries the newest epoch that the segment has seen, which may not be durable yet.
                Message::AppendAck(m) => (VolumeEpoch::ZERO, None, m.scl, None),
                Message::SealReport(m) => {
                    (m.volume_epoch, Some(m.history.epoch()), m.scl, Some(m.has_caught_up_once))
                }
                Message::HistoryWritten(m) => (m.volume_epoch, Some(m.history_epoch), m.scl, None),
                Message::Status(m) => {
                    (m.volume_epoch, Some(m.history_epoch), m.scl, Some(m.has_caught_up_once))
                }
                _ => continue,
            };
            let is_record =
                scl == Lsn::ZERO || self.written_records.get(&scl).is_some_and(|w| w.pg == from.pg);
            assert!(is_record, "{from:?} counts up to {scl}, which is no record of its group");
            let before = self.reported_states.entry(from.segment).or_default();
            let new = news.entry(from.segment).or_default();
            if promised > VolumeEpoch::ZERO {
                let known = before.promised_epoch;
                assert!(known <= promised, "{from:?} promised epoch {known} and then {promised}");
                new.promised_epoch = new.promised_epoch.max(promised);
            }
            if let Some(joined) = joined {
                assert!(joined || !before.counts_in_quorums, "{from:?} counted in quorums and now does not");
                new.counts_in_quorums |= joined;
            }
            if let Some(history) = history {
                // If the batch reports two SCLs, the lower one came first.
                let (low, high) = new.scl_range_by_epoch.entry(history).or_insert((scl, scl));
                (*low, *high) = (scl.min(*low), scl.max(*high));
            }
        }
        for (segment, new) in news {
            self.reported_states.entry(segment).or_default().check_and_merge(segment, new);
        }
    }

    /// Checks the first batch that a segment returns when asked for all its records above `after`. Each record must
    /// really have been written, and must not be truncated as of `epoch`.
    pub fn check_record_chain(&self, from: Address, epoch: VolumeEpoch, after: Lsn, batch: &RecordBatch) {
        let Some((_, (_, history))) = self.opening_vdl_and_history_by_epoch.range(..=epoch).next_back()
        else {
            return;
        };
        let mut at = batch.summary().prev_pg_lsn();
        assert!(at <= after, "{from:?} leaves out what follows {after}: the first follows {at}");
        for record in redoubt_page::records(batch.bytes()) {
            let header = *record.expect("a batch was decoded").header();
            let written = self.written_records.get(&header.lsn);
            let Some(written) = written.filter(|w| (w.pg, w.page) == (header.pg, header.page_id)) else {
                panic!("{from:?} has a record {} that nobody wrote", header.lsn);
            };
            let is_next = header.prev_pg_lsn == at && written.prev_pg_lsn == at;
            assert!(is_next, "{from:?} counts {} after {at}; it follows {}", header.lsn, written.prev_pg_lsn);
            let is_voided = history.is_truncated(header.lsn);
            assert!(!is_voided, "{from:?} holds {}, void since epoch {epoch}", header.lsn);
            at = header.lsn;
        }
    }

    /// Asserts that the writer of `epoch` appended records and that all of them were acknowledged.
    pub fn check_all_acknowledged(&self, epoch: VolumeEpoch) {
        let acknowledged = self.acknowledged_lsns.get(&epoch).copied().unwrap_or_default();
        let mut mine = self.written_records.iter().filter(|(_, w)| w.epoch == epoch).map(|(lsn, _)| *lsn);
        assert!(mine.all(|l| l <= acknowledged), "epoch {epoch} is stuck at {acknowledged}");
        assert!(acknowledged > Lsn::ZERO, "epoch {epoch} had nothing acknowledged after everything healed");
    }

    /// Asserts that no MTR that any writer acknowledged is truncated by this history. Returns the number of records
    /// that it does truncate.
    pub fn assert_no_acknowledged_mtr_truncated(&self, history: &TruncationHistory) -> u64 {
        for (writer, acknowledged) in &self.acknowledged_lsns {
            for (lsn, written) in self.written_records.range(..=*acknowledged) {
                let is_lost = written.epoch == *writer && !self.survives_truncation(history, *lsn);
                assert!(!is_lost, "record {lsn}, acknowledged by epoch {writer}, is lost");
            }
        }
        self.written_records.keys().filter(|lsn| !self.survives_truncation(history, **lsn)).count() as u64
    }

    /// Returns the LSNs of a page's records that their writer has acknowledged.
    pub fn acknowledged_lsns_of(&self, page: PageId) -> impl Iterator<Item = Lsn> {
        let is_acknowledged = |lsn: &Lsn| {
            self.acknowledged_lsns.get(&self.written_records[lsn].epoch).is_some_and(|upto| lsn <= upto)
        };
        self.lsns_by_page.get(&page).into_iter().flatten().copied().filter(is_acknowledged)
    }

    /// Returns all pages that were ever written.
    pub fn pages(&self) -> impl Iterator<Item = PageId> {
        self.lsns_by_page.keys().copied()
    }

    /// Returns the epoch and truncation history with which the volume was last opened.
    pub fn newest_history(&self) -> Option<(VolumeEpoch, Arc<TruncationHistory>)> {
        self.opening_vdl_and_history_by_epoch
            .last_key_value()
            .map(|(epoch, (_, history))| (*epoch, Arc::clone(history)))
    }
}
