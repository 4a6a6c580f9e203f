//! Tells writers how much of the log their records above VDL may take.

use std::cell::Cell;

use redoubt_io::Storage;
use redoubt_protocol::LogCredit;

use super::{RESERVED_CHUNKS, Shard};
use crate::log::position::LogGeneration;

/// The chunks that are neither free nor in the reserve when coalescing has caught up: the one being written, and the one
/// before it.
const ACTIVE_CHUNKS: usize = 2;

/// The newest chunk and the periodic tick at the time of the last notice.
#[derive(Default)]
pub(super) struct CreditReportTime(Cell<Option<(Option<LogGeneration>, u64)>>);

impl<S: Storage> Shard<S> {
    /// Reports the credit, at most once for every new chunk and every periodic tick.
    pub(super) fn report_credit(&self) {
        let now = Some((self.log.newest_generation(), self.handle.periodic_ticks()));
        if self.credit_reported_at.0.replace(now) != now {
            let credit = self.credit();
            self.broadcast_notice(|from| credit.to_message(from));
        }
    }

    fn credit(&self) -> LogCredit {
        let chunk_bytes = self.log.config().chunk_bytes as u64;
        // The shard takes records from the groups in turn, so a record can overtake all others above VDL. Its chunk
        // cannot be recycled until those are in the log too, and meanwhile the writer may add as many again.
        let usable_chunks = self.log.size_in_chunks().saturating_sub(RESERVED_CHUNKS + ACTIVE_CHUNKS);
        let mut disk_bytes = usable_chunks as u64 * chunk_bytes / 2;
        // A recovery may have to copy all those records to a node whose disk is full. Nodes that share a log get them
        // in the same write.
        if self.nodes.len() == 1 {
            disk_bytes = disk_bytes.min(RESERVED_CHUNKS as u64 * chunk_bytes);
        }
        // The last quarter is for the padding of writes, the nodes' states, and the records that free space.
        LogCredit { disk_bytes: disk_bytes / 4 * 3, copy_count: self.nodes.len() as u8 }
    }
}
