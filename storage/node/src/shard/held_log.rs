//! Tells writers how much of the log the read floor holds, so that they can release it before the log is full.

use std::cell::Cell;

use redoubt_io::Storage;
use redoubt_page::{Lsn, PgId};
use redoubt_protocol::{HELD_LOG_MARKS_PERMILLE, HeldLogMark, RequestId};

use super::{Node, Shard};
use crate::log::position::LogGeneration;

/// The newest chunk and the periodic tick at the time of the last report.
#[derive(Default)]
pub(super) struct HeldLogReportTime(Cell<Option<(Option<LogGeneration>, u64)>>);

impl<S: Storage> Shard<S> {
    /// Reports each mark that the read floor is below, once for every new chunk and every periodic tick.
    pub(super) fn report_held_log(&self) {
        let now = Some((self.log.newest_generation(), self.handle.periodic_ticks()));
        if self.held_log_reported_at.0.replace(now) == now {
            return;
        }
        let chunks = self.log.full_chunks();
        let log_chunks = self.options.log_bytes / self.identity.borrow().log_chunk_bytes as u64;
        for permille in HELD_LOG_MARKS_PERMILLE {
            let held_chunks = (log_chunks * u64::from(permille) / 1000).max(1) as usize;
            // Chunks are freed oldest first, so a record holds its own chunk and all later ones.
            let Some(newest) = chunks.len().checked_sub(held_chunks) else { break };
            // A log that has outgrown its size reported its older chunks earlier.
            let recent = chunks[..=newest].iter().rev().take(log_chunks as usize);
            let ranges = recent.flat_map(|chunk| chunk.lsn_ranges());
            let held = ranges.filter(|(pg, _, high)| self.is_above_read_floor(*pg, *high));
            let Some(lsn) = held.map(|(_, _, high)| high).max() else { break };
            self.broadcast_notice(|from| HeldLogMark { permille, lsn }.to_message(from));
        }
    }

    fn is_above_read_floor(&self, pg: PgId, lsn: Lsn) -> bool {
        let received_floor = |node: &Node<S>| {
            let segment = *node.segment_by_group.borrow().get(&pg)?;
            let segments = node.segments.borrow();
            let core = segments.get(&segment).filter(|core| !core.is_removed_from_group())?;
            Some(core.status(RequestId::new(0)).read_floor)
        };
        lsn > self.handle.read_floor()
            && self.nodes.iter().filter_map(received_floor).any(|floor| floor < lsn)
    }
}
