//! The invariants that must always be true. They are checked independently, without consulting the state machines.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use redoubt_page::{Lsn, PgId, VolumeEpoch};

use super::world::{Disk, Node};
use crate::geometry::Membership;
use crate::history::TruncationHistory;
use crate::message::{AppendAck, ReadPage, TransferredPages};
use crate::recovery_decision::RecoveryDecision;
use crate::writer::WriterStart;

#[derive(Clone, Copy, Debug)]
struct WrittenRecord {
    epoch: VolumeEpoch,
    pg: PgId,
    prev_pg_lsn: Lsn,
}

/// The ground truth of a test run, against which invariants are checked.
#[derive(Debug)]
pub(crate) struct GroundTruth {
    /// For each recovery, the VDL of its first decision, which was based on the fewest segment reports.
    first_recovered_vdls: BTreeMap<VolumeEpoch, Lsn>,
    checks_each_node: bool,
    /// Every LSN ever allocated, and the writer that allocated it.
    written_records: BTreeMap<Lsn, WrittenRecord>,
    /// The last record of each group, as seen by each writer.
    group_tails: BTreeMap<(VolumeEpoch, PgId), Lsn>,
    cpls: BTreeSet<Lsn>,
    /// The highest LSN acknowledged by each writer.
    acknowledged_lsns: BTreeMap<VolumeEpoch, Lsn>,
    /// For each volume epoch whose recovery completed, the recovered VDL and the truncation history.
    completed_recoveries: BTreeMap<VolumeEpoch, (Lsn, Arc<TruncationHistory>)>,
    pub(crate) decision_count: usize,
    pub(crate) served_read_count: usize,
}

impl GroundTruth {
    pub(crate) fn new(checks_each_node: bool) -> GroundTruth {
        GroundTruth {
            checks_each_node,
            written_records: BTreeMap::new(),
            group_tails: BTreeMap::new(),
            cpls: BTreeSet::new(),
            acknowledged_lsns: BTreeMap::new(),
            completed_recoveries: BTreeMap::new(),
            decision_count: 0,
            first_recovered_vdls: BTreeMap::new(),
            served_read_count: 0,
        }
    }

    pub(crate) fn acknowledged_count(&self) -> usize {
        let upto = |(epoch, lsn): (&VolumeEpoch, &Lsn)| {
            self.written_records.iter().filter(|(l, w)| w.epoch == *epoch && *l <= lsn).count()
        };
        self.acknowledged_lsns.iter().map(upto).sum()
    }

    /// Records that a writer allocated LSNs, and checks that no LSN is ever allocated twice, by any writer.
    pub(crate) fn on_appended(
        &mut self,
        epoch: VolumeEpoch,
        cpl: Lsn,
        records: impl Iterator<Item = (Lsn, PgId)>,
    ) {
        for (lsn, pg) in records {
            let tail = self.group_tails.entry((epoch, pg)).or_default();
            let prev_pg_lsn = core::mem::replace(tail, lsn);
            let before = self.written_records.insert(lsn, WrittenRecord { epoch, pg, prev_pg_lsn });
            assert!(before.is_none(), "LSN {lsn} was given out by epoch {epoch} and by {before:?}");
        }
        self.cpls.insert(cpl);
    }

    /// Records that a writer acknowledged everything up to `vdl` to its clients, and checks that no later recovery has
    /// truncated any of it.
    pub(crate) fn on_acknowledged(&mut self, epoch: VolumeEpoch, vdl: Lsn) {
        assert!(self.cpls.contains(&vdl), "VDL {vdl} is inside a mini-transaction");
        for (later, (recovered, history)) in self.completed_recoveries.range(epoch.next()..) {
            assert!(
                vdl <= *recovered && !history.is_truncated(vdl),
                "epoch {epoch} acknowledged {vdl} after epoch {later} had opened at {recovered}"
            );
        }
        for (later, recovered) in self.first_recovered_vdls.range(epoch.next()..) {
            assert!(
                vdl <= *recovered,
                "epoch {epoch} acknowledged {vdl} after epoch {later} had found {recovered}"
            );
        }
        let known = self.acknowledged_lsns.entry(epoch).or_default();
        assert!(*known <= vdl, "VDL fell from {known} to {vdl}");
        *known = vdl;
    }

    /// Checks that a recovery's decision includes everything acknowledged, whether or not that recovery completes.
    pub(crate) fn on_recovery_decision(&mut self, epoch: VolumeEpoch, decision: &RecoveryDecision) {
        self.decision_count += 1;
        self.first_recovered_vdls.insert(epoch, decision.vdl);
        for (writer, acknowledged) in self.acknowledged_lsns.range(..epoch) {
            assert!(
                *acknowledged <= decision.vdl,
                "recovery {epoch} found VDL {}, but epoch {writer} had acknowledged {acknowledged}",
                decision.vdl
            );
            self.check_acknowledged_survive(epoch, *writer, *acknowledged, &decision.history);
        }
        let at_cpl = decision.vdl == Lsn::ZERO || self.cpls.contains(&decision.vdl);
        assert!(at_cpl, "recovery {epoch} found VDL {} inside a mini-transaction", decision.vdl);
        self.check_truncations_persist(epoch, decision);
    }

    fn check_acknowledged_survive(
        &self,
        by: VolumeEpoch,
        writer: VolumeEpoch,
        acknowledged: Lsn,
        history: &TruncationHistory,
    ) {
        let mine = self.written_records.range(..=acknowledged).filter(|(_, w)| w.epoch == writer);
        for (lsn, _) in mine {
            assert!(!history.is_truncated(*lsn), "recovery {by} voids {lsn}, acknowledged by {writer}");
        }
    }

    /// Checks that LSNs truncated by a completed recovery stay truncated.
    fn check_truncations_persist(&self, epoch: VolumeEpoch, decision: &RecoveryDecision) {
        let Some((opened, (_, before))) = self.completed_recoveries.range(..epoch).next_back() else {
            return;
        };
        for range in before.ranges() {
            let (first, last) = (range.start_lsn.next(), range.end_lsn);
            let still = decision.history.is_truncated(first) && decision.history.is_truncated(last);
            assert!(still, "recovery {epoch} revives {first}..{last}, voided by {opened}");
        }
    }

    pub(crate) fn on_volume_opened(&mut self, start: &WriterStart) {
        let epoch = start.volume_epoch;
        if let Some((_, (vdl, _))) = self.completed_recoveries.range(..epoch).next_back() {
            assert!(*vdl <= start.vdl, "VDL fell from {vdl} to {} across a recovery", start.vdl);
        }
        // A fenced writer may receive earlier acknowledgements after the decision, but no new ones.
        for (writer, acknowledged) in self.acknowledged_lsns.range(..epoch) {
            assert!(
                *acknowledged <= start.vdl,
                "epoch {epoch} opens at {}, but epoch {writer} had acknowledged {acknowledged}",
                start.vdl
            );
        }
        for (pg, group) in (0_u32..).map(PgId::new).zip(&start.groups) {
            let expected = self.group_tail_lsn(&start.history, pg, start.vdl);
            assert_eq!(group.tail_lsn, expected, "tail of {pg} at {} in epoch {epoch}", start.vdl);
            self.group_tails.insert((epoch, pg), group.tail_lsn);
        }
        self.completed_recoveries.insert(epoch, (start.vdl, Arc::clone(&start.history)));
    }

    /// A group's last record at or below `upto` that the history does not truncate.
    fn group_tail_lsn(&self, history: &TruncationHistory, pg: PgId, upto: Lsn) -> Lsn {
        let mut mine = self.written_records.range(..=upto).rev().filter(|(_, w)| w.pg == pg);
        mine.find(|(lsn, _)| !history.is_truncated(**lsn)).map_or(Lsn::ZERO, |(lsn, _)| *lsn)
    }

    /// Checks that a segment's disk has the complete record chain up to the SCL that it acknowledges.
    pub(crate) fn check_segment_ack(&self, node: &Node, ack: &AppendAck) {
        if self.checks_each_node {
            let held = lsns_on_disk(&node.disk);
            self.check_chain(&held, ack.scl, node);
        }
    }

    /// Checks that a segment that offers pages as of an LSN has all records up to it.
    pub(crate) fn check_image_offer(&self, node: &Node, offer: &TransferredPages) {
        // A recovery may never complete, so check the copies against the history of the last one that did.
        let history = self.completed_recoveries.range(..=offer.epochs.volume).next_back();
        let (_, (_, history)) = history.expect("the first volume was opened");
        let tail = self.group_tail_lsn(history, offer.to.pg, offer.read_point);
        assert_eq!(
            offer.last_group_record_lsn, tail,
            "{:?} gives images as of {} a wrong end",
            node.address, offer.read_point
        );
        self.check_chain(&lsns_on_disk(&node.disk), tail, node);
    }

    fn check_chain(&self, held: &BTreeSet<Lsn>, scl: Lsn, node: &Node) {
        let mut at = scl;
        while at > node.disk.coalesced_lsn {
            assert!(held.contains(&at), "{:?} counts {at} below SCL {scl}, not on its disk", node.address);
            at = self.written_records[&at].prev_pg_lsn;
        }
    }

    /// Checks that a segment that accepts a page read has every record of its group up to the read point.
    pub(crate) fn check_served_read(&mut self, node: &Node, read: &ReadPage) {
        self.served_read_count += 1;
        let Some((_, history)) = self.completed_recoveries.get(&read.epochs.volume) else {
            panic!("a read of epoch {}, which never opened, was admitted", read.epochs.volume);
        };
        let mut needed = self.group_tail_lsn(history, read.to.pg, read.read_point);
        let held = lsns_on_disk(&node.disk);
        while needed > node.disk.coalesced_lsn {
            assert!(
                held.contains(&needed),
                "{:?} serves a page at {} without record {needed}",
                node.address,
                read.read_point
            );
            needed = self.written_records[&needed].prev_pg_lsn;
        }
    }

    /// Checks that, once the faults have ended, every segment has exactly the records that no recovery truncated, and
    /// reports the matching SCL.
    pub(crate) fn check_converged(&self, nodes: &[Node], memberships: &[Arc<Membership>]) {
        let Some((epoch, (_, history))) = self.completed_recoveries.last_key_value() else { return };
        for node in nodes {
            let membership = &memberships[node.address.pg.get() as usize];
            let counts = membership.member(node.address.segment).is_some() && !node.has_log_failed;
            let Some(core) = node.core.as_ref().filter(|_| counts) else { continue };
            let last = self.group_tail_lsn(history, node.address.pg, Lsn::MAX);
            assert_eq!(core.scl(), last, "{:?} did not converge under epoch {epoch}", node.address);
            self.check_chain(&lsns_on_disk(&node.disk), last, node);
        }
    }

    /// Checks that everything that the newest writer appended has been acknowledged.
    pub(crate) fn check_all_acknowledged(&self, epoch: VolumeEpoch) {
        let mine: Vec<Lsn> =
            self.written_records.iter().filter(|(_, w)| w.epoch == epoch).map(|(lsn, _)| *lsn).collect();
        let acknowledged = self.acknowledged_lsns.get(&epoch).copied().unwrap_or_default();
        assert!(mine.iter().all(|l| *l <= acknowledged), "epoch {epoch} is stuck at {acknowledged}");
        assert!(!mine.is_empty(), "epoch {epoch} appended nothing after healing");
    }
}

/// The LSNs of the records in a disk's log.
fn lsns_on_disk(disk: &Disk) -> BTreeSet<Lsn> {
    let batches = disk.log.iter().filter_map(|(batch, _)| batch.as_ref());
    let runs = batches.flat_map(|b| b.summary().runs().to_vec());
    runs.flat_map(|r| (r.first.get()..=r.last.get()).map(Lsn::new)).collect()
}
