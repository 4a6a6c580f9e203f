//! The invariants that must always be true. They are checked independently, without consulting the state machines.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use redoubt_page::{Lsn, PgId, VolumeEpoch};

use super::world::{Disk, Node};
use crate::geometry::Membership;
use crate::history::TruncationHistory;
use crate::message::{AppendAck, Images, ReadPage};
use crate::recovery_decision::RecoveryDecision;
use crate::writer::WriterStart;

#[derive(Clone, Copy, Debug)]
struct WrittenRecord {
    epoch: VolumeEpoch,
    pg: PgId,
    prev_pg: Lsn,
}

/// The ground truth of a test run, against which invariants are checked.
#[derive(Debug)]
pub(crate) struct GroundTruth {
    /// The VDL of each recovery's first decision, which used the fewest reports.
    first_decisions: BTreeMap<VolumeEpoch, Lsn>,
    per_node_checks: bool,
    /// Every LSN ever allocated, and the writer that allocated it.
    written: BTreeMap<Lsn, WrittenRecord>,
    /// The last record of each group, as seen by each writer.
    tails: BTreeMap<(VolumeEpoch, PgId), Lsn>,
    cpls: BTreeSet<Lsn>,
    /// The highest LSN acknowledged by each writer.
    acknowledged: BTreeMap<VolumeEpoch, Lsn>,
    /// The VDL and history of each epoch that opened the volume.
    opened: BTreeMap<VolumeEpoch, (Lsn, Arc<TruncationHistory>)>,
    pub(crate) decisions: usize,
    pub(crate) served: usize,
}

impl GroundTruth {
    pub(crate) fn new(per_node_checks: bool) -> GroundTruth {
        GroundTruth {
            per_node_checks,
            written: BTreeMap::new(),
            tails: BTreeMap::new(),
            cpls: BTreeSet::new(),
            acknowledged: BTreeMap::new(),
            opened: BTreeMap::new(),
            decisions: 0,
            first_decisions: BTreeMap::new(),
            served: 0,
        }
    }

    pub(crate) fn acknowledged_count(&self) -> usize {
        let upto = |(epoch, lsn): (&VolumeEpoch, &Lsn)| {
            self.written.iter().filter(|(l, w)| w.epoch == *epoch && *l <= lsn).count()
        };
        self.acknowledged.iter().map(upto).sum()
    }

    /// Records that a writer allocated LSNs, and checks that no LSN is ever allocated twice, by any writer.
    pub(crate) fn on_appended(
        &mut self,
        epoch: VolumeEpoch,
        cpl: Lsn,
        records: impl Iterator<Item = (Lsn, PgId)>,
    ) {
        for (lsn, pg) in records {
            let tail = self.tails.entry((epoch, pg)).or_default();
            let prev_pg = core::mem::replace(tail, lsn);
            let before = self.written.insert(lsn, WrittenRecord { epoch, pg, prev_pg });
            assert!(before.is_none(), "LSN {lsn} was given out by epoch {epoch} and by {before:?}");
        }
        self.cpls.insert(cpl);
    }

    /// Records that a writer acknowledged everything up to `vdl` to its clients, and checks that no later recovery has
    /// truncated any of it.
    pub(crate) fn on_acknowledged(&mut self, epoch: VolumeEpoch, vdl: Lsn) {
        assert!(self.cpls.contains(&vdl), "VDL {vdl} is inside a mini-transaction");
        for (later, (recovered, history)) in self.opened.range(epoch.next()..) {
            assert!(
                vdl <= *recovered && !history.is_truncated(vdl),
                "epoch {epoch} acknowledged {vdl} after epoch {later} had opened at {recovered}"
            );
        }
        for (later, recovered) in self.first_decisions.range(epoch.next()..) {
            assert!(
                vdl <= *recovered,
                "epoch {epoch} acknowledged {vdl} after epoch {later} had found {recovered}"
            );
        }
        let known = self.acknowledged.entry(epoch).or_default();
        assert!(*known <= vdl, "VDL fell from {known} to {vdl}");
        *known = vdl;
    }

    /// Checks that a recovery's decision includes everything acknowledged, whether or not that recovery completes.
    pub(crate) fn on_decided(&mut self, epoch: VolumeEpoch, decision: &RecoveryDecision) {
        self.decisions += 1;
        self.first_decisions.insert(epoch, decision.vdl);
        for (writer, acknowledged) in self.acknowledged.range(..epoch) {
            assert!(
                *acknowledged <= decision.vdl,
                "recovery {epoch} found VDL {}, but epoch {writer} had acknowledged {acknowledged}",
                decision.vdl
            );
            self.check_survives(epoch, *writer, *acknowledged, &decision.history);
        }
        let at_cpl = decision.vdl == Lsn::ZERO || self.cpls.contains(&decision.vdl);
        assert!(at_cpl, "recovery {epoch} found VDL {} inside a mini-transaction", decision.vdl);
        self.check_nothing_revived(epoch, decision);
    }

    fn check_survives(
        &self,
        by: VolumeEpoch,
        writer: VolumeEpoch,
        acknowledged: Lsn,
        history: &TruncationHistory,
    ) {
        let mine = self.written.range(..=acknowledged).filter(|(_, w)| w.epoch == writer);
        for (lsn, _) in mine {
            assert!(!history.is_truncated(*lsn), "recovery {by} voids {lsn}, acknowledged by {writer}");
        }
    }

    /// Checks that LSNs truncated by a completed recovery stay truncated.
    fn check_nothing_revived(&self, epoch: VolumeEpoch, decision: &RecoveryDecision) {
        let Some((opened, (_, before))) = self.opened.range(..epoch).next_back() else { return };
        for range in before.ranges() {
            let (first, last) = (range.after.next(), range.upto);
            let still = decision.history.is_truncated(first) && decision.history.is_truncated(last);
            assert!(still, "recovery {epoch} revives {first}..{last}, voided by {opened}");
        }
    }

    pub(crate) fn on_opened(&mut self, start: &WriterStart) {
        let epoch = start.volume_epoch;
        if let Some((_, (vdl, _))) = self.opened.range(..epoch).next_back() {
            assert!(*vdl <= start.vdl, "VDL fell from {vdl} to {} across a recovery", start.vdl);
        }
        // A fenced writer may receive earlier acknowledgements after the decision, but no new ones.
        for (writer, acknowledged) in self.acknowledged.range(..epoch) {
            assert!(
                *acknowledged <= start.vdl,
                "epoch {epoch} opens at {}, but epoch {writer} had acknowledged {acknowledged}",
                start.vdl
            );
        }
        for (pg, group) in (0_u32..).map(PgId::new).zip(&start.groups) {
            let expected = self.tail_at(&start.history, pg, start.vdl);
            assert_eq!(group.tail, expected, "tail of {pg} at {} in epoch {epoch}", start.vdl);
            self.tails.insert((epoch, pg), group.tail);
        }
        self.opened.insert(epoch, (start.vdl, Arc::clone(&start.history)));
    }

    /// A group's last record at or below `upto` that the history does not truncate.
    fn tail_at(&self, history: &TruncationHistory, pg: PgId, upto: Lsn) -> Lsn {
        let mut mine = self.written.range(..=upto).rev().filter(|(_, w)| w.pg == pg);
        mine.find(|(lsn, _)| !history.is_truncated(**lsn)).map_or(Lsn::ZERO, |(lsn, _)| *lsn)
    }

    /// Checks that a segment's disk has the complete record chain up to the SCL that it acknowledges.
    pub(crate) fn check_segment_ack(&self, node: &Node, ack: &AppendAck) {
        if self.per_node_checks {
            let held = lsns_on_disk(&node.disk);
            self.check_chain(&held, ack.scl, node);
        }
    }

    /// Checks that a segment that offers pages as of an LSN has all records up to it.
    pub(crate) fn check_image_offer(&self, node: &Node, offer: &Images) {
        // A recovery may never complete, so check the copies against the history of the last one that did.
        let history = self.opened.range(..=offer.epochs.volume).next_back();
        let (_, (_, history)) = history.expect("the first volume was opened");
        let tail = self.tail_at(history, offer.to.pg, offer.at);
        assert_eq!(offer.pg_tail, tail, "{:?} gives images as of {} a wrong end", node.address, offer.at);
        self.check_chain(&lsns_on_disk(&node.disk), tail, node);
    }

    fn check_chain(&self, held: &BTreeSet<Lsn>, scl: Lsn, node: &Node) {
        let mut at = scl;
        while at > node.disk.images_up_to {
            assert!(held.contains(&at), "{:?} counts {at} below SCL {scl}, not on its disk", node.address);
            at = self.written[&at].prev_pg;
        }
    }

    /// Checks that a segment that accepts a page read has every record of its group up to the read point.
    pub(crate) fn check_served_read(&mut self, node: &Node, read: &ReadPage) {
        self.served += 1;
        let Some((_, history)) = self.opened.get(&read.epochs.volume) else {
            panic!("a read of epoch {}, which never opened, was admitted", read.epochs.volume);
        };
        let mut needed = self.tail_at(history, read.to.pg, read.read_point);
        let held = lsns_on_disk(&node.disk);
        while needed > node.disk.images_up_to {
            assert!(
                held.contains(&needed),
                "{:?} serves a page at {} without record {needed}",
                node.address,
                read.read_point
            );
            needed = self.written[&needed].prev_pg;
        }
    }

    /// Checks that, after healing, every segment has and reports exactly the surviving records.
    pub(crate) fn check_converged(&self, nodes: &[Node], memberships: &[Arc<Membership>]) {
        let Some((epoch, (_, history))) = self.opened.last_key_value() else { return };
        for node in nodes {
            let membership = &memberships[node.address.pg.get() as usize];
            let counts = membership.member(node.address.segment).is_some() && !node.log_dead;
            let Some(core) = node.core.as_ref().filter(|_| counts) else { continue };
            let last = self.tail_at(history, node.address.pg, Lsn::MAX);
            assert_eq!(core.scl(), last, "{:?} did not converge under epoch {epoch}", node.address);
            self.check_chain(&lsns_on_disk(&node.disk), last, node);
        }
    }

    /// Checks that everything that the newest writer appended has been acknowledged.
    pub(crate) fn check_all_acknowledged(&self, epoch: VolumeEpoch) {
        let mine: Vec<Lsn> =
            self.written.iter().filter(|(_, w)| w.epoch == epoch).map(|(lsn, _)| *lsn).collect();
        let acknowledged = self.acknowledged.get(&epoch).copied().unwrap_or_default();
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
