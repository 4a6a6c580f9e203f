//! When a segment begins to count in its group, and when it has left it.

use super::*;

impl WriteMembership {
    /// Whether this is a peer's answer to gossip, the only membership that a peer may send. It is not answered.
    pub fn is_notice_of_retirement(&self) -> bool {
        self.request == RequestId::new(0) && self.membership.member(self.to.segment).is_none()
    }
}

impl SegmentCore {
    /// Whether the group has gone on without this segment. It then serves nothing, for good, and its node need not keep its
    /// records. It still reports the membership that it left (rule 24).
    pub fn is_retired(&self) -> bool {
        self.durable.join_point().is_none()
    }

    /// What a segment that waits for a recovery asks a peer in the place of `gap_question`: the group may have gone on without it.
    pub fn membership_question(&self, peer: Address) -> Option<AskGaps> {
        let (from, epochs) = (self.durable.address.segment, self.durable.epochs());
        let is_waiting = self.durable.history.epoch() < epochs.volume && !self.is_retired();
        is_waiting.then_some(AskGaps { to: peer, from, epochs, scl: self.scl(), upto: self.scl() })
    }

    /// The answer to a peer that does not know that it has been replaced.
    pub(super) fn notice_of_retirement(&self, ask: &AskGaps) -> Option<Message> {
        let membership = &self.durable.membership;
        (ask.epochs.membership < membership.epoch() && membership.member(ask.from).is_none()).then(|| {
            Message::WriteMembership(WriteMembership {
                to: Address { segment: ask.from, ..self.durable.address },
                request: RequestId::new(0),
                volume_epoch: ask.epochs.volume,
                membership: Arc::clone(membership),
            })
        })
    }

    /// A segment that replaces another counts once it holds all that was durable when it joined (rule 8). Not during a recovery:
    /// more may have become durable without it, which is on a write quorum of its membership only when the history comes.
    #[inline]
    pub(super) fn join_if_reached(&mut self) {
        if !self.promised.joined {
            self.try_to_join();
        }
    }

    #[cold]
    fn try_to_join(&mut self) {
        let control = &self.promised;
        if self.health == Health::LogDead || self.durable.history.epoch() < control.volume_epoch {
            return;
        }
        let durable = self.writer.map(|_| (self.heard.vdl, self.heard.pg_tail));
        let own = control.membership.member(control.address.segment);
        if own.is_some_and(|own| own.is_filled(self.links.scl(), &self.durable.history, durable)) {
            self.promised.joined = true;
            self.persist_control(None);
        }
    }
}
