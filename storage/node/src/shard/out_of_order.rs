//! Frees a full disk of records that wait above a gap. Closing the gap needs space too, for records or for a peer's pages.

use std::rc::Rc;

use redoubt_io::Storage;
use redoubt_protocol::SegmentCore;

use super::Shard;
use super::coalesce::{CoalesceBlocker, CoalesceLsnByGroup, OutOfOrderRecords};
use crate::error::ShardError;
use crate::log::ring::Chunk;

impl<S: Storage> Shard<S> {
    /// Like `coalescible_lsns_by_group` for a whole chunk, but gives up its records above a gap.
    pub(super) async fn coalescible_lsns_on_full_disk(
        &self,
        chunk: &Rc<Chunk>,
    ) -> Result<Result<CoalesceLsnByGroup, CoalesceBlocker>, ShardError> {
        let (mut ranges, mut waiting) = (chunk.lsn_ranges(), OutOfOrderRecords::Retained);
        if ranges.iter().any(|&(pg, _, high)| self.highest_scl(pg, high, waiting).is_err()) {
            self.drop_out_of_order_records();
            if Some(chunk.generation) < self.writes.partial_batch_generation() {
                waiting = OutOfOrderRecords::Dropped;
            }
        }
        let scl_below =
            |pg, high| self.highest_scl(pg, high, waiting).ok().flatten().filter(|scl| *scl < high);
        let limits = self.coalescible_lsns_by_group(&ranges, waiting);
        if !matches!(limits, Err(CoalesceBlocker::AwaitingVdlAndReadFloor(_)))
            || ranges.iter().all(|&(pg, _, high)| scl_below(pg, high).is_none())
        {
            return Ok(limits);
        }
        // The VDL may be unable to reach the SCL until this chunk is free. It only has to reach the chunk's last record
        // below the gap.
        let entries = self.log.index_entries(chunk).await?;
        for (pg, _, high) in &mut ranges {
            let Some(scl) = scl_below(*pg, *high) else { continue };
            let kept =
                entries.iter().filter(|entry| entry.lsn <= scl && self.pg_of_page(entry.page) == Some(*pg));
            *high = kept.map(|entry| entry.lsn).max().unwrap_or_default();
        }
        Ok(self.coalescible_lsns_by_group(&ranges, waiting))
    }

    /// Drops the records that arrived after a gap in their segment's log. They keep the log full, so the missing
    /// records cannot be written.
    fn drop_out_of_order_records(&self) {
        let mut any = false;
        for node in &self.nodes {
            node.segments.borrow_mut().values_mut().for_each(|core| any |= core.drop_records_above_gap());
        }
        self.coalesce_state
            .is_rejecting_out_of_order
            .set(self.coalesce_state.is_rejecting_out_of_order.get() || any);
    }

    /// Resumes accepting records that leave a gap in a segment's log, once half of the shard's log is free.
    pub(super) fn resume_out_of_order_records(&self) {
        if self.coalesce_state.is_rejecting_out_of_order.get()
            && self.log.available_chunk_count() >= self.log.full_chunks().len()
        {
            self.coalesce_state.is_rejecting_out_of_order.set(false);
            for node in &self.nodes {
                node.segments.borrow_mut().values_mut().for_each(SegmentCore::allow_gaps);
            }
        }
    }
}
