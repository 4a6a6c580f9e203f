//! A segment that restarts after damage and cannot tell what it has lost (README, rule 31).
//!
//! What is left on its disk is consistent in itself, so only others can show that it is outdated. Whatever a quorum relied
//! on is also on one of any set of members that overlaps every write quorum.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;

use super::*;
use crate::ids::SegmentId;

/// What a segment may have lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SuspectedLoss {
    /// Records that it has acknowledged.
    Records,
    /// Promises and memberships, and perhaps records too.
    Promises,
}

/// What a segment has learnt about its loss since it restarted.
#[derive(Debug)]
pub(super) struct LossInquiry {
    loss: SuspectedLoss,
    /// The segment's promise when it restarted. It has acknowledged no record under a later epoch.
    epoch_at_restart: VolumeEpoch,
    answers: BTreeMap<SegmentId, Status>,
    /// The newest writer from which the segment has accepted an append, and the last record that this writer may
    /// believe it to have.
    writer_tail: Option<(VolumeEpoch, Lsn)>,
}

impl LossInquiry {
    /// Notes an accepted append. A writer sends only batches that end above what the segment has acknowledged. It sends a
    /// damaged segment no positions whose `pg_tail` is below that.
    #[cold]
    pub(super) fn note_append(&mut self, append: &Append) {
        if self.writer_tail.is_none_or(|(epoch, _)| epoch < append.epochs.volume) {
            let last_lsn = append.batch.as_ref().map_or(Lsn::ZERO, |batch| batch.summary().last_lsn());
            self.writer_tail = Some((append.epochs.volume, last_lsn.max(append.pg_tail)));
        }
    }

    /// Whether the answer of a peer with this promise counts. A lost record may still be on its way to a peer that has not
    /// fenced the record's sender, and would then complete a quorum with the acknowledgement from before the restart.
    fn counts_answers_under(&self, promise: VolumeEpoch) -> bool {
        self.loss == SuspectedLoss::Promises || promise > self.epoch_at_restart
    }
}

impl SegmentCore {
    /// Marks a segment that has just been restored as damaged, until its peers or a writer show what it has lost.
    pub fn suspect_loss(&mut self, loss: SuspectedLoss) {
        self.is_undamaged = false;
        self.loss_inquiry = Some(Box::new(LossInquiry {
            loss,
            epoch_at_restart: self.durable_control.volume_epoch,
            answers: BTreeMap::new(),
            writer_tail: None,
        }));
    }

    /// Whether a loss is suspected, and the segment does not yet have the records that a writer may rely on.
    pub fn suspects_loss(&self) -> bool {
        self.loss_inquiry
            .as_ref()
            .is_some_and(|inquiry| inquiry.writer_tail.is_none_or(|(_, tail)| self.scl() < tail))
    }

    /// Whether the peers' answers show that the segment lacks no record that it may have acknowledged. This happens
    /// during a recovery, so it lets a volume open that has too few undamaged segments otherwise.
    pub fn is_loss_refuted_by_peers(&self) -> bool {
        let Some(inquiry) = self.open_inquiry() else { return false };
        let history_epoch = self.durable_control.history.epoch();
        inquiry.loss == SuspectedLoss::Records
            && (self.has_enough_answers(inquiry)
                || self.peers().all(|peer| inquiry.answers.contains_key(&peer)))
            && inquiry
                .answers
                .values()
                .all(|peer| peer.scl <= self.scl() && peer.history_epoch <= history_epoch)
            && self.scl() >= self.persisted_positions.pg_tail
    }

    /// Checks that no promise which the segment may have lost rules out these epochs.
    #[cold]
    pub(super) fn check_lost_promises(&self, epochs: Epochs) -> Result<(), RejectReason> {
        let Some(inquiry) = self.open_inquiry().filter(|inquiry| inquiry.loss == SuspectedLoss::Promises)
        else {
            return Ok(());
        };
        let current = inquiry.answers.values().map(|peer| peer.volume_epoch).fold(epochs.volume, Ord::max);
        if current > epochs.volume {
            return Err(RejectReason::Fenced { current });
        }
        let is_outdated = inquiry.answers.values().any(|peer| peer.membership_epoch > epochs.membership);
        if is_outdated || !self.has_enough_answers(inquiry) {
            return Err(RejectReason::Behind { scl: self.scl() });
        }
        Ok(())
    }

    /// Whether the segment needs more answers about its loss.
    pub(crate) fn must_ask_about_loss(&self) -> bool {
        self.open_inquiry().is_some_and(|inquiry| {
            inquiry.counts_answers_under(self.newest_control.volume_epoch)
                && !self.has_enough_answers(inquiry)
        }) && !self.is_removed_from_group()
    }

    pub(super) fn note_answer_about_loss(&mut self, status: &Status) {
        if let Some(inquiry) = &mut self.loss_inquiry
            && inquiry.counts_answers_under(status.volume_epoch)
        {
            inquiry.answers.insert(status.from.segment, *status);
        }
    }

    /// Returns the inquiry, unless it is about promises and an accepted append has settled those.
    fn open_inquiry(&self) -> Option<&LossInquiry> {
        let is_open =
            |inquiry: &&LossInquiry| inquiry.loss == SuspectedLoss::Records || inquiry.writer_tail.is_none();
        self.loss_inquiry.as_deref().filter(is_open)
    }

    /// Whether every write quorum has an undamaged member that has answered.
    fn has_enough_answers(&self, inquiry: &LossInquiry) -> bool {
        let is_in_doubt = |segment| !inquiry.answers.get(&segment).is_some_and(|peer| peer.is_undamaged);
        let alternatives = self.durable_control.membership.quorum_alternatives();
        !alternatives.iter().any(|quorums| quorums.write.is_satisfied(is_in_doubt))
    }
}
