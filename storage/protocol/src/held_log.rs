//! How much of the nodes' logs a reader or the archiver holds by keeping the read floor low.
//!
//! Only a node knows what records take on its disk, with copies, padding and indexes, and how large its log may be. So
//! each node reports the LSNs that the read floor must reach to free certain shares of its log, the *marks*.

use redoubt_page::Lsn;

use crate::ids::RequestId;
use crate::message::{Address, Message, Rejected};
use crate::rejection::RejectReason;

/// The shares of a node's log for which it reports an LSN, in thousandths and in ascending order.
pub const HELD_LOG_MARKS_PERMILLE: [u16; 3] = [250, 375, MAX_HELD_LOG_PERMILLE];
/// The share of a node's log that nobody may hold. The rest takes new records while the node frees this part.
pub(crate) const MAX_HELD_LOG_PERMILLE: u16 = 500;

/// The request ID that marks a `Rejected` message as a [`HeldLogMark`]. The share goes in the low 16 bits. Bits 63 and
/// 60 are set so that releases up to 0.6.0 mistake it for an unexpected page read response and drop it.
const HELD_LOG_NOTICE_ID: u64 = 1 << 63 | 1 << 60 | 1 << 55 | 1 << 16;

/// A node's notice that a read floor below `lsn` holds at least `permille` thousandths of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldLogMark {
    /// The share of the node's log, in thousandths.
    pub permille: u16,
    /// The LSN that the read floor must reach to hold less than that share.
    pub lsn: Lsn,
}

impl HeldLogMark {
    /// Returns the notice as a message from any segment of the shard.
    pub fn to_message(self, from: Address) -> Message {
        let request = RequestId::new(HELD_LOG_NOTICE_ID | u64::from(self.permille));
        let reason = RejectReason::BelowReadFloor { read_floor: self.lsn };
        Message::Rejected(Rejected { from, request, reason })
    }

    /// Returns the notice that a message carries, if it is one.
    pub fn from_message(message: &Message) -> Option<Self> {
        let Message::Rejected(refused) = message else { return None };
        let RejectReason::BelowReadFloor { read_floor } = refused.reason else { return None };
        let permille = u16::try_from(refused.request.get() ^ HELD_LOG_NOTICE_ID).ok()?;
        Some(Self { permille, lsn: read_floor })
    }
}

/// The highest LSN that any node has reported for each mark. A report never expires, because a log only grows after
/// the records that it names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HeldLog([Lsn; HELD_LOG_MARKS_PERMILLE.len()]);

impl HeldLog {
    /// Handles a node's notice. Nobody can release records above `vdl`, so those are not held by anybody.
    pub fn on_mark(&mut self, mark: HeldLogMark, vdl: Lsn) {
        for (lsn, permille) in self.0.iter_mut().zip(HELD_LOG_MARKS_PERMILLE) {
            if permille <= mark.permille {
                *lsn = mark.lsn.min(vdl).max(*lsn);
            }
        }
    }

    /// The share of the fullest node's log that is held by keeping the read floor at `floor`, rounded down to a mark.
    pub fn permille(&self, floor: Lsn) -> u16 {
        let marks = self.0.iter().zip(HELD_LOG_MARKS_PERMILLE);
        marks.filter(|(lsn, _)| floor < **lsn).map(|(_, permille)| permille).max().unwrap_or(0)
    }

    /// Whether whoever keeps the read floor at `floor` must give it up, so that the nodes' logs do not fill.
    pub fn must_release(&self, floor: Lsn) -> bool {
        self.permille(floor) >= MAX_HELD_LOG_PERMILLE
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::SegmentId;
    use redoubt_page::PgId;

    #[test]
    fn the_fullest_node_decides_and_records_above_vdl_do_not_count() {
        let mut held = HeldLog::default();
        for (permille, lsn) in [(500, 10), (375, 20), (500, 5), (250, 90)] {
            held.on_mark(HeldLogMark { permille, lsn: Lsn::new(lsn) }, Lsn::new(30));
        }
        let floors = [9, 10, 19, 20, 29, 30].map(Lsn::new);
        assert_eq!(floors.map(|floor| held.permille(floor)), [500, 375, 375, 250, 250, 0]);
        assert_eq!(floors.map(|floor| held.must_release(floor)), [true, false, false, false, false, false]);
    }

    #[test]
    fn a_mark_is_no_other_notice() {
        let from = Address { pg: PgId::new(0), segment: SegmentId::new(1) };
        let mark = HeldLogMark { permille: 375, lsn: Lsn::new(7) };
        assert_eq!(HeldLogMark::from_message(&mark.to_message(from)), Some(mark));
        assert_eq!(crate::reported_log_usage(&mark.to_message(from)), None);
        assert_eq!(HeldLogMark::from_message(&crate::log_usage_notice(from, 375)), None);
    }
}
