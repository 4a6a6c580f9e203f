//! How much space on a node's disk the records above VDL may take. No node can free those records, and a recovery may
//! have to copy them all.

use crate::ids::RequestId;
use crate::message::{Address, Message, Rejected};
use crate::rejection::RejectReason;
use crate::writer::MIN_UNACKED_LIMIT_BYTES;

/// The request ID that marks a `Rejected` message as a [`LogCredit`]. Bits 63 and 60 are set so that release 0.6.0
/// mistakes it for an unexpected page read response and drops it.
const CREDIT_NOTICE_ID: u64 = 1 << 63 | 1 << 60 | 1 << 53;
/// The low bits of the request ID have the number of copies, and the bits above them the space.
const COPY_COUNT_BITS: u32 = 8;
const SPACE_BITS: u32 = 40;
/// A block's header and the padding of its last sector add at most its records' length divided by this.
const BLOCK_OVERHEAD_DIVISOR: u64 = 16;
/// The space that a record takes in a log's index.
const INDEX_BYTES_PER_RECORD: u64 = 34;

/// A node's notice of the space that the writer's records above VDL may take in its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogCredit {
    /// The space, in bytes on disk.
    pub disk_bytes: u64,
    /// How many copies of each record the log stores; at least one.
    pub copy_count: u8,
}

impl LogCredit {
    /// Returns the notice as a message from any segment of the shard.
    pub fn to_message(self, from: Address) -> Message {
        let disk_bytes = self.disk_bytes.min((1 << SPACE_BITS) - 1);
        let request =
            RequestId::new(CREDIT_NOTICE_ID | disk_bytes << COPY_COUNT_BITS | u64::from(self.copy_count));
        Message::Rejected(Rejected { from, request, reason: RejectReason::OutOfSpace })
    }

    /// Returns the notice that a message carries, if it is one.
    pub fn from_message(message: &Message) -> Option<Self> {
        let Message::Rejected(refused) = message else { return None };
        let fields = refused.request.get() ^ CREDIT_NOTICE_ID;
        let credit = Self { disk_bytes: fields >> COPY_COUNT_BITS, copy_count: fields as u8 };
        (credit.disk_bytes >> SPACE_BITS == 0 && credit.copy_count > 0).then_some(credit)
    }

    /// Returns how many bytes `record_count` records may have in total. That is never less than the writer needs to make
    /// progress.
    #[inline]
    pub fn max_record_bytes(self, record_count: u64) -> u64 {
        let block_bytes = self.disk_bytes.saturating_sub(record_count.saturating_mul(INDEX_BYTES_PER_RECORD));
        let bytes_per_copy = block_bytes / u64::from(self.copy_count);
        (bytes_per_copy / (BLOCK_OVERHEAD_DIVISOR + 1) * BLOCK_OVERHEAD_DIVISOR).max(MIN_UNACKED_LIMIT_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::SegmentId;
    use redoubt_page::{Lsn, PgId};

    #[test]
    fn a_credit_is_no_other_notice() {
        let from = Address { pg: PgId::new(0), segment: SegmentId::new(1) };
        let credit = LogCredit { disk_bytes: 24 << 20, copy_count: 6 };
        let message = credit.to_message(from);
        assert_eq!(LogCredit::from_message(&message), Some(credit));
        assert_eq!(crate::reported_log_usage(&message), None);
        let mark = crate::HeldLogMark { permille: 375, lsn: Lsn::new(7) };
        for other in [
            crate::log_usage_notice(from, 375),
            crate::missing_data_notice(from),
            mark.to_message(from),
            LogCredit { copy_count: 0, ..credit }.to_message(from),
        ] {
            assert_eq!(LogCredit::from_message(&other), None);
        }
    }
}
