//! Trims tail (log-only) segments, which drop old records without coalescing them into images. The segment's state
//! machine decides which records to drop (`storage/protocol`, `segment/tail.rs`).
//!
//! Only a node that is alone in its shard does this, because nodes that share a shard write their images together.

use std::rc::Rc;

use redoubt_io::Storage;
use redoubt_page::{Lsn, PageId, PgId};
use redoubt_protocol::{CatchUpEvent, LocalSegments, SegmentCore, SegmentId, Status};

use super::Shard;
use crate::error::ShardError;
use crate::pages::error::StoreError;
use crate::pages::staging::StagedUpdates;
use crate::pages::store::key_for_trimmed_lsn;

impl<S: Storage> Shard<S> {
    /// If the shard has only one storage node, runs `act` on that node's segment of a protection group.
    pub(super) fn with_single_node_segment<T>(
        &self,
        pg: PgId,
        act: impl FnOnce(&mut SegmentCore) -> T,
    ) -> Option<T> {
        let [node] = self.nodes.as_slice() else { return None };
        let mut segments = node.segments.borrow_mut();
        let core = segments.get_mut(node.segment_by_group.borrow().get(&pg)?)?;
        let done = act(core);
        if core.is_tail_segment_stalled() {
            self.handle_catch_up_event(CatchUpEvent::GroupChanged(pg));
        }
        Some(done)
    }

    pub(super) fn is_log_only(&self, pg: PgId) -> bool {
        self.with_single_node_segment(pg, |core| core.is_log_only() && !self.keeps_retired_pages(core))
            == Some(true)
    }

    pub(super) fn is_in_log_only_segment(&self, page: PageId) -> bool {
        let geometry =
            self.nodes[0].segments.borrow().values().next().map(|core| core.control_state().geometry);
        geometry.is_some_and(|geometry| self.is_log_only(geometry.pg_of(page)))
    }

    pub(super) fn on_peer_status(&self, status: &Status) {
        self.visit_group(status.from.pg, &mut |core| core.on_peer_status(status));
        self.with_single_node_segment(status.from.pg, |core| self.schedule_trim_if_useful(core));
    }

    /// Tells a stalled tail segment whether the disk lets it wait any longer for another tail to substitute.
    pub(super) fn on_tail_stalled(&self, core: &mut SegmentCore) {
        let free_bytes = self.storage.disk_reserve().and_then(|reserve| reserve.free_bytes());
        let is_short = free_bytes.is_some_and(|free_bytes| free_bytes < self.log.bytes_beyond_size() / 2);
        core.set_must_substitute(is_short || self.is_log_full());
        core.set_lag_excessive(self.is_lag_excessive());
        self.schedule_trim_if_useful(core);
    }

    fn schedule_trim_if_useful(&self, core: &SegmentCore) {
        if self.trim_target_lsn(core).is_some() {
            self.coalesce_state.request_tail_segment_trim();
            self.background_loop_wakeup.set();
        }
    }

    /// Drops the old records of tail (log-only) segments, by durably marking them as applied. The log chunks with those
    /// records are then recycled as if they had been coalesced.
    pub(super) async fn trim_tail_segments(&self) -> Result<(), ShardError> {
        let [node] = self.nodes.as_slice() else { return Ok(()) };
        if !self.coalesce_state.take_trim_request() {
            return Ok(());
        }
        let shed: Vec<(SegmentId, Lsn)> = node
            .segments
            .borrow()
            .iter()
            .filter_map(|(id, core)| Some((*id, self.trim_target_lsn(core)?)))
            .collect();
        if shed.is_empty() || node.needs_rebuild.get() {
            return Ok(());
        }
        let set_bare = |is_bare: &dyn Fn(SegmentId) -> bool| {
            for (id, _) in &shed {
                node.segments.borrow_mut().entry(*id).and_modify(|core| core.set_log_only(is_bare(*id)));
            }
        };
        set_bare(&|_| true);
        let entries: Vec<_> =
            shed.iter().flat_map(|&(id, upto)| [(id, upto), (key_for_trimmed_lsn(id), upto)]).collect();
        let store = Rc::clone(&node.store.borrow());
        match store.commit_staged(StagedUpdates::default(), &entries).await {
            Ok(()) => {
                self.disk_space.set_store_full(false);
                self.log_page_store_commit_numbers().await;
                self.notify_applied_lsns(shed);
                self.drop_orphaned_staged_pages();
                self.deliver_outgoing();
            }
            Err(StoreError::Full) => {
                self.disk_space.set_store_full(true);
                self.coalesce_state.request_tail_segment_trim();
                set_bare(&|id| store.is_log_only(id));
            }
            Err(StoreError::Lost(_)) => self.mark_page_store_lost(0),
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Returns the LSN up to which a tail (log-only) segment should drop its old records now, if any. Dropping records
    /// costs flushes, so it is put off until a log chunk is full or the segment is stalled.
    fn trim_target_lsn(&self, core: &SegmentCore) -> Option<Lsn> {
        let (upto, pg) = (core.trimmable_lsn()?, core.control_state().address.pg);
        let contained = self.applied_lsn(0, pg);
        let highest = self.log.full_chunks().iter().filter_map(|chunk| Some(chunk.lsn_range(pg)?.1)).max();
        let is_due = upto > contained && (core.is_tail_segment_stalled() || highest > Some(contained));
        (is_due && self.may_become_log_only(core)).then_some(upto)
    }
}
