//! Stores the page images that a peer sends to a lagging segment in place of the log records that it missed.
//!
//! The background loop verifies and stages them, one message at a time. Staged pages are invisible until a commit of the
//! page store. The transfer's last commit also has the segment's new applied LSN. `saved_transfers.rs` makes the earlier
//! ones.

use futures_util::stream::{self, StreamExt};
use redoubt_io::Storage;
use redoubt_page::Lsn;
use redoubt_protocol::{
    Address, CatchUpEvent, ControlToken, ReceivedPages, RequestId, SavedTransfer, SegmentId, StoredPage,
    TransferStart,
};
use std::ops::Range;
use std::rc::Rc;

use super::Shard;
use crate::error::ShardError;
use crate::page_work::PageJobPool;
use crate::pages::error::StoreError;
use crate::pages::staging::{PageUpdate, StagedUpdates};
use crate::signal::yield_now;

/// The number of pages verified before yielding to the shard's other work.
const PAGES_PER_YIELD: usize = 16;

/// An operation on received pages, requested by a segment's state machine. Jobs run in order.
pub(super) enum StagingJob {
    /// Write page images received from a peer to the page store, without committing them.
    Stage {
        /// The receiving node's slot (index in the shard).
        node_slot: usize,
        /// The receiving segment.
        segment: SegmentId,
        /// The pages that the peer sent.
        received: ReceivedPages,
    },
    /// Commit to the page store the pages that an incoming page transfer has written so far.
    Commit {
        /// The receiving node's slot (index in the shard).
        node_slot: usize,
        /// The receiving segment.
        segment: SegmentId,
        /// The token to report to the segment once the received pages are durably committed.
        completion_token: ControlToken,
        /// The received pages include every record of the segment up to this LSN.
        complete_lsn: Lsn,
    },
}

/// The pages that a transfer from a peer has written so far, and that are not committed yet.
pub(super) struct StagedPages {
    /// The ID of the page store that holds the pages received from a peer, which are written but not committed yet.
    pub(super) page_store_id: u64,
    pub(super) updates: StagedUpdates,
    /// The transfer's progress, if pages have been staged since it was last saved.
    pub(super) unsaved_progress: Option<SavedTransfer>,
}

impl<S: Storage> Shard<S> {
    pub(super) fn queue_staging(&self, job: StagingJob) {
        self.transfer_buffers.staging_jobs.borrow_mut().push_back(job);
        self.background_loop_wakeup.set();
    }

    /// Runs the queued jobs that store pages received from a peer. Jobs that arrive meanwhile wait until the other
    /// background work has run.
    pub(super) async fn run_staging_jobs(&self) -> Result<(), ShardError> {
        let count = self.transfer_buffers.staging_jobs.borrow().len();
        for _ in 0..count {
            let Some(job) = self.transfer_buffers.staging_jobs.borrow_mut().pop_front() else { break };
            match job {
                StagingJob::Stage { node_slot, segment, received } => {
                    let ReceivedPages { start, pages, max_lsn, images, progress } = received;
                    if let Some(start) = start {
                        self.begin_staging(node_slot, segment, start);
                    }
                    let updates =
                        verify_received_pages(&self.handle.page_job_pool, images, pages, max_lsn).await;
                    self.stage_received_pages(node_slot, segment, updates, progress).await?;
                }
                StagingJob::Commit { node_slot, segment, completion_token, complete_lsn } => {
                    self.commit_staged_pages(node_slot, segment, completion_token, complete_lsn).await?;
                }
            }
        }
        self.save_transfers().await?;
        self.drop_orphaned_staged_pages();
        Ok(())
    }

    /// Replaces a segment's staged pages with those of a new transfer. If that transfer builds on pages that the store no
    /// longer vouches for, nothing can be staged, and it fails.
    fn begin_staging(&self, slot: usize, segment: SegmentId, start: TransferStart) {
        self.drop_staged_pages(slot, segment);
        let store = Rc::clone(&self.nodes[slot].store.borrow());
        if matches!(start, TransferStart::Resumed(saved) if store.saved_transfer(segment).as_ref() != Some(&saved))
        {
            return self.load_saved_transfer(slot, segment);
        }
        let updates = StagedUpdates::default();
        let staged = StagedPages { page_store_id: store.store_id(), updates, unsaved_progress: None };
        self.transfer_buffers.staged_pages.borrow_mut().insert((slot, segment), staged);
    }

    /// Removes and returns the uncommitted pages that a segment has received. Returns `None` if its page store has been
    /// replaced since they were written.
    fn take_staged_pages(&self, slot: usize, segment: SegmentId) -> Option<StagedUpdates> {
        let StagedPages { page_store_id: store_id, updates, .. } =
            self.transfer_buffers.staged_pages.borrow_mut().remove(&(slot, segment))?;
        let node = &self.nodes[slot];
        let is_usable = !node.needs_rebuild.get() && node.is_free_space_known.get();
        (is_usable && node.store.borrow().store_id() == store_id).then_some(updates)
    }

    pub(super) fn drop_staged_pages(&self, slot: usize, segment: SegmentId) {
        if let Some(staged) = self.take_staged_pages(slot, segment) {
            self.nodes[slot].store.borrow().discard_staged_updates(staged);
        }
    }

    /// Writes pages received from a peer to the page store, without committing them yet. `updates` is `None` if the
    /// pages were damaged, which aborts the transfer.
    async fn stage_received_pages(
        &self,
        slot: usize,
        segment: SegmentId,
        updates: Option<Vec<PageUpdate>>,
        progress: SavedTransfer,
    ) -> Result<(), ShardError> {
        let Some(mut staged) = self.take_staged_pages(slot, segment) else {
            return self.abort_transfer(slot, segment, None);
        };
        let Some(updates) = updates else {
            self.update_counters(|counters| counters.damage_found_count += 1);
            return self.abort_transfer(slot, segment, Some(staged));
        };
        let store = Rc::clone(&self.nodes[slot].store.borrow());
        let count = updates.len() as u64;
        match store.stage_updates(&mut staged, &updates).await {
            Ok(()) => self.disk_space.set_store_full(false),
            Err(StoreError::Full) => {
                self.disk_space.set_store_full(true);
                return self.abort_transfer(slot, segment, Some(staged));
            }
            Err(error) => return Err(error.into()),
        }
        self.update_counters(|counters| counters.peer_images_received += count);
        let staged = StagedPages {
            page_store_id: store.store_id(),
            updates: staged,
            unsaved_progress: Some(progress),
        };
        self.transfer_buffers.staged_pages.borrow_mut().insert((slot, segment), staged);
        self.report_segment_event(slot, segment, CatchUpEvent::PagesStaged);
        self.deliver_outgoing();
        Ok(())
    }

    /// Returns the LSN up to which the page store includes a segment's records. A peer that sends pages to the segment
    /// omits those unchanged since then. Returns `None` if omitting pages is unsafe: the segment has left its
    /// protection group, or the store was rebuilt from one that was behind.
    pub(super) fn transfer_base_lsn(&self, slot: usize, segment: SegmentId) -> Option<Lsn> {
        let segments = self.nodes[slot].segments.borrow();
        let status =
            segments.get(&segment).filter(|core| !core.is_removed_from_group())?.status(RequestId::new(0));
        Some(self.store_applied_lsn(slot, status.from.pg))
            .filter(|stored_to| *stored_to >= status.coalesced_lsn)
    }

    /// Commits the pages that were received from a peer and staged on disk, together with the LSN up to which they
    /// include the segment's records.
    async fn commit_staged_pages(
        &self,
        slot: usize,
        segment: SegmentId,
        token: ControlToken,
        linked: Lsn,
    ) -> Result<(), ShardError> {
        let Some(mut staged) = self.take_staged_pages(slot, segment) else {
            return self.abort_transfer(slot, segment, None);
        };
        let store = Rc::clone(&self.nodes[slot].store.borrow());
        let Some(stored_to) = self.transfer_base_lsn(slot, segment) else {
            return self.abort_transfer(slot, segment, Some(staged));
        };
        if stored_to > linked {
            // A node that shares the store has advanced it further, and the log may have dropped the records in
            // between.
            store.discard_staged_updates(std::mem::take(&mut staged));
        }
        let mut rows = store.rows_to_save_transfer(segment, None);
        rows.push((segment, linked.max(store.applied_lsn(segment))));
        match store.commit_staged(staged, &rows).await {
            Ok(()) => self.load_saved_transfer(slot, segment),
            Err(StoreError::Full) => {
                self.disk_space.set_store_full(true);
                return self.abort_transfer(slot, segment, None);
            }
            Err(StoreError::Lost(_)) => {
                self.mark_page_store_lost(slot);
                return self.abort_transfer(slot, segment, None);
            }
            Err(error) => return Err(error.into()),
        }
        // Log the commit first, so that the segment never reports a position that a lost commit would undo (rule 11).
        self.log_page_store_commit_numbers().await;
        if let Some(core) = self.nodes[slot].segments.borrow_mut().get_mut(&segment) {
            core.set_log_only(store.is_log_only(segment));
        }
        self.report_segment_event(slot, segment, |address| CatchUpEvent::PagesCommitted(address, token));
        self.writes.wake();
        self.background_loop_wakeup.set();
        self.deliver_outgoing();
        Ok(())
    }

    fn abort_transfer(
        &self,
        slot: usize,
        segment: SegmentId,
        staged: Option<StagedUpdates>,
    ) -> Result<(), ShardError> {
        if let Some(staged) = staged {
            self.nodes[slot].store.borrow().discard_staged_updates(staged);
        }
        self.report_segment_event(slot, segment, CatchUpEvent::StagingFailed);
        Ok(())
    }

    /// Reports a catch-up event for a segment, unless the segment has been replaced meanwhile.
    pub(super) fn report_segment_event(
        &self,
        slot: usize,
        segment: SegmentId,
        event: impl FnOnce(Address) -> CatchUpEvent,
    ) {
        let address =
            self.nodes[slot].segments.borrow().get(&segment).map(|core| core.control_state().address);
        if let Some(address) = address {
            self.handle_catch_up_event(event(address));
        }
    }

    /// Drops the uncommitted pages of incoming page transfers whose sender stopped responding, or whose receiving
    /// segment was removed.
    pub(super) fn drop_orphaned_staged_pages(&self) {
        self.orphaned_staged_pages()
            .into_iter()
            .for_each(|(slot, segment)| self.drop_staged_pages(slot, segment));
    }

    /// Returns the segments that have staged pages but no transfer, each with its node's slot.
    pub(super) fn orphaned_staged_pages(&self) -> Vec<(usize, SegmentId)> {
        let is_wanted = |(slot, segment): &(usize, SegmentId)| {
            let segments = self.nodes[*slot].segments.borrow();
            segments.get(segment).is_some_and(|core| core.is_receiving_pages())
        };
        let staged = self.transfer_buffers.staged_pages.borrow();
        staged.keys().filter(|place| !is_wanted(place)).copied().collect()
    }
}

/// Verifies the pages in a message from a peer, and returns updates for those in the range `pages`. Returns `None` if
/// any page is invalid, out of ascending order, below that range, or newer than `upto`.
async fn verify_received_pages(
    work: &PageJobPool,
    images: Vec<StoredPage>,
    pages: Range<u64>,
    upto: Lsn,
) -> Option<Vec<PageUpdate>> {
    let is_in_place = |image: &StoredPage| image.page.get() >= pages.start && image.lsn <= upto;
    if !images.is_sorted_by(|a, b| a.page < b.page) || !images.iter().all(is_in_place) {
        return None;
    }
    // Pages beyond the range are verified too, because only that confirms their page numbers.
    let wanted = images.partition_point(|image| image.page.get() < pages.end);
    let mut updates = Vec::with_capacity(images.len());
    let check = |image: StoredPage| work.run(move || PageUpdate::from_peer(&image));
    let mut checked = stream::iter(images).map(check).buffered(work.concurrency());
    while let Some(update) = checked.next().await {
        updates.push(update?);
        if updates.len().is_multiple_of(PAGES_PER_YIELD) {
            yield_now().await;
        }
    }
    updates.truncate(wanted);
    Some(updates)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pages::transfer::{to_checksummed_page, to_stored_page};
    use redoubt_page::{Op, Page, PageId, PageKind, apply_op, set_lsn_after_record};
    use redoubt_protocol::StoredBlob;

    fn page(number: u64, lsn: u64) -> StoredPage {
        let mut page = Page::never_written(PageId::new(number));
        apply_op(&mut page, &Op::Initialise { kind: PageKind::new(7), special: &[] }).expect("a new page");
        set_lsn_after_record(&mut page, Lsn::new(lsn));
        to_stored_page(page)
    }

    #[test]
    fn received_pages_must_be_valid_ascending_and_in_range() {
        let whole = *to_checksummed_page(&page(4, 9)).expect("sound").bytes();
        let mut damaged = whole;
        damaged[5000] ^= 1;
        let blob =
            |bytes: &[u8], is_compressed| Some(StoredBlob { bytes: bytes.to_vec().into(), is_compressed });
        let with = |image, delta| [StoredPage { image, delta, ..page(4, 9) }];
        let check = |images: &[StoredPage], taken: Option<usize>, why: &str| {
            let found = redoubt_io::block_on(verify_received_pages(
                PageJobPool::RUN_INLINE,
                images.to_vec(),
                3..6,
                Lsn::new(10),
            ));
            assert_eq!(found.map(|pages| pages.len()), taken, "{why}");
        };
        check(&[], Some(0), "none at all");
        check(&[page(3, 9), page(5, 10)], Some(2), "as they should be");
        check(&with(blob(&whole, false), None), Some(1), "not compressed");
        check(&with(None, None), Some(1), "discarded");
        check(&[page(5, 9), page(6, 9)], Some(1), "another source's");
        check(&[page(5, 9), page(3, 9)], None, "falling");
        check(&[page(3, 9), page(3, 9)], None, "twice the same");
        check(&[page(2, 9)], None, "below the range");
        check(&[page(3, 11)], None, "newer than the point");
        check(&[StoredPage { lsn: Lsn::new(9), ..page(3, 11) }], None, "newer than it says");
        check(&[StoredPage { page: PageId::new(6), ..page(3, 9) }], None, "under another number");
        check(&with(blob(&damaged, false), None), None, "not what was sent");
        check(&with(blob(&whole[..4000], false), None), None, "half a page");
        check(&with(blob(&whole, true), None), None, "no zstd");
        check(&with(page(4, 9).image, blob(b"nonsense", false)), None, "a damaged delta");
        check(&with(None, blob(b"nonsense", false)), None, "a delta alone");
    }
}
