//! Commits the pages of unfinished transfers together with their progress, so that a transfer resumes after a restart
//! or a change of donors (`storage/protocol/CATCH_UP.md`).
//!
//! Only a node that is alone in its shard does this. Nodes that share a shard keep the same pages in all their stores.

use std::rc::Rc;

use redoubt_io::Storage;
use redoubt_page::{Lsn, PgId};
use redoubt_protocol::{CatchUpEvent, SegmentCore, SegmentId};

use super::Shard;
use crate::error::ShardError;
use crate::pages::error::StoreError;
use crate::pages::saved_transfer::MAX_SAVED_RANGES;
use crate::pages::staging::StagedUpdates;

impl<S: Storage> Shard<S> {
    /// Commits the staged pages of all transfers, once per periodic tick and whenever a transfer has been interrupted.
    /// Also removes the saved transfers that are of no use any more.
    pub(super) async fn save_transfers(&self) -> Result<(), ShardError> {
        let [node] = self.nodes.as_slice() else { return Ok(()) };
        let tick = self.handle.periodic_ticks();
        let is_new_tick = self.transfer_buffers.last_save_tick.replace(tick) != tick;
        if node.needs_rebuild.get() || !is_new_tick && self.orphaned_staged_pages().is_empty() {
            return Ok(());
        }
        let store = Rc::clone(&node.store.borrow());
        let mut updates = StagedUpdates::default();
        let mut rows = Vec::new();
        let mut saved_segments = Vec::new();
        for (segment, staged) in self.transfer_buffers.staged_pages.borrow_mut().iter_mut() {
            let (_, segment) = *segment;
            let Some(progress) = staged.unsaved_progress.take() else { continue };
            // The segment's own images may have overtaken the transfer.
            let is_ahead = self.transfer_base_lsn(0, segment).is_some_and(|base| base < progress.pg_tail);
            let is_unfinished = (1..=MAX_SAVED_RANGES).contains(&progress.missing_pages.len());
            if is_ahead && is_unfinished && staged.page_store_id == store.store_id() {
                updates.append(&mut staged.updates);
                rows.extend(store.rows_to_save_transfer(segment, Some(&progress)));
                saved_segments.push(segment);
            }
        }
        let mut obsolete = store.segments_with_saved_transfers();
        obsolete.retain(|segment| {
            let is_wanted =
                node.segments.borrow().get(segment).is_some_and(SegmentCore::wants_saved_transfer);
            !is_wanted && !saved_segments.contains(segment)
        });
        rows.extend(obsolete.iter().flat_map(|segment| store.rows_to_save_transfer(*segment, None)));
        if rows.is_empty() && updates.is_empty() {
            return Ok(());
        }
        let committed = store.commit_staged(updates, &rows).await;
        saved_segments.iter().chain(&obsolete).for_each(|segment| self.load_saved_transfer(0, *segment));
        match committed {
            Ok(()) => return Ok(()),
            Err(StoreError::Full) => self.disk_space.set_store_full(true),
            Err(StoreError::Lost(_)) => self.mark_page_store_lost(0),
            Err(error) => return Err(error.into()),
        }
        for segment in saved_segments {
            self.drop_staged_pages(0, segment);
            self.report_segment_event(0, segment, CatchUpEvent::StagingFailed);
        }
        Ok(())
    }

    /// Tells a segment which transfer its page store has saved, after a commit of received pages.
    pub(super) fn load_saved_transfer(&self, slot: usize, segment: SegmentId) {
        let node = &self.nodes[slot];
        self.reclaim_state.on_pages_received(segment);
        if let Some(core) = node.segments.borrow_mut().get_mut(&segment) {
            core.set_saved_transfer(node.store.borrow().saved_transfer(segment));
        }
    }

    /// Returns the LSN up to which a page must be complete in order to replace one of a lone node's stored pages.
    pub(super) fn min_replacement_lsn(&self, pg: PgId) -> Lsn {
        self.applied_lsn(0, pg).max(self.saved_transfer_lsn(pg))
    }

    /// Returns the LSN that a group's saved transfer will reach, or zero if there is none. The transfer does not send the
    /// pages again that it has saved, so no repair may return them to an older version.
    pub(super) fn saved_transfer_lsn(&self, pg: PgId) -> Lsn {
        let node = &self.nodes[0];
        let segment = node.segment_by_group.borrow().get(&pg).copied();
        let saved = segment.and_then(|segment| node.store.borrow().saved_transfer(segment));
        saved.map_or(Lsn::ZERO, |saved| saved.pg_tail)
    }
}
