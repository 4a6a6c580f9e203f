//! Garbage collection of the page store: the cleaner empties sparse extents, and surplus free extents are punched out
//! as holes.
//!
//! A *sweep* chooses the emptiest extents as victims and walks the index once, copying every blob that is in a victim.
//! Because blobs are found through the index, they need no headers, and the copies end up in page order. Each step of a
//! sweep is an ordinary commit.

use futures_util::stream::{self, StreamExt};
use redoubt_io::PageDevice;
use redoubt_page::PageId;

use super::blob::BlobRef;
use super::entry::PageEntry;
use super::error::StoreError;
use super::extents::RESERVED_FREE_EXTENTS;
use super::injected_bugs::StoreBug;
use super::staging::{PageUpdate, StagedUpdates, UpdateAction};
use super::store::{IndexScan, MAX_CONCURRENT_READS, PageStore};
use crate::signal::yield_now;

/// The maximum number of index scans, of `ENTRIES_PER_SCAN` entries each, in one step of garbage collection.
const INDEX_SCANS_PER_STEP: usize = 256;
const ENTRIES_PER_SCAN: usize = 256;
/// One step of garbage collection ends once it has found enough live data to copy to fill this many extents.
const EXTENTS_PER_GC_STEP: u64 = 16;
/// The maximum number of runs of free extents that one call to `punch_holes` returns to the file system.
const MAX_HOLES_PUNCHED_PER_CALL: usize = 64;
/// The number of surplus free extents that a busy store keeps. It would soon need again what a sweep or a vacuum has
/// freed, so without them the size of a small file would swing by a large fraction.
const SURPLUS_EXTENTS_KEPT_WHILE_BUSY: usize = 128;

impl<D: PageDevice> PageStore<D> {
    /// Whether there is enough garbage to justify the writes of a sweep (a garbage collection pass). Normally the
    /// garbage must exceed half the size of the live data. With `is_eager`, an eighth is enough. On a full disk, a
    /// small fixed amount is enough.
    pub fn needs_garbage_collection(&self, is_eager: bool) -> bool {
        self.release_retired_blobs();
        let extents = self.file.extents.borrow();
        let least = 4 * extents.extent_bytes;
        let tolerated = match self.file.is_disk_full.get() {
            true => least,
            false => least.max(extents.live_bytes / if is_eager { 8 } else { 2 }),
        };
        // Do not retry for garbage that the last sweep could not free, until the store has changed.
        let is_news = self.last_no_op_gc_sequence.get() != Some(self.commit_sequence());
        is_news
            && !self.has_unread_usage()
            && (self.has_version_1_pages() || extents.garbage_bytes() > tolerated)
    }

    /// Whether a sweep (a garbage collection pass) is under way.
    pub fn is_gc_pass_running(&self) -> bool {
        self.sweep.get().is_some()
    }

    /// Whether garbage collection takes priority over writing new pages, because there is more garbage than live data
    /// or the disk is full.
    pub fn is_gc_urgent(&self) -> bool {
        let extents = self.file.extents.borrow();
        self.is_gc_pass_running()
            && (self.file.is_disk_full.get() || extents.garbage_bytes() > extents.live_bytes)
    }

    /// Performs one step of a garbage collection pass over the page file. If no pass is running, starts one that copies
    /// at most about `max_copy_bytes`. Returns the damaged pages that it found, which are not moved.
    ///
    /// # Errors
    /// As [`PageStore::commit_staged`]. The sweep is then abandoned.
    pub async fn run_gc_sweep_step(&self, max_copy_bytes: u64) -> Result<Vec<PageId>, StoreError> {
        self.read_more_usage(usize::MAX).await?;
        self.file.ensure_spare_extents().await?;
        self.migrate_index().await?;
        let mut sweep = match self.sweep.take() {
            Some(sweep) => sweep,
            None => self.begin_gc_pass(max_copy_bytes).await?,
        };
        let mut staged =
            StagedUpdates { usage_nodes_to_move: self.usage_nodes_in_victim_extents(), ..Default::default() };
        let stepped = match self.copy_next_batch(&mut sweep, &mut staged).await {
            Ok(damaged) if staged.is_empty() && !self.has_metadata_in_victim_extent() => Ok(damaged),
            Ok(damaged) => self.commit_staged(staged, &[]).await.map(|()| damaged),
            Err(error) => {
                self.discard_staged_updates(staged);
                Err(error)
            }
        };
        if stepped.is_ok() && sweep.next_page.is_some() {
            self.sweep.set(Some(sweep));
        } else {
            self.file.extents.borrow_mut().clear_gc_victims();
            let is_fruitless = stepped.is_ok() && sweep.start_commit_sequence == self.commit_sequence();
            self.last_no_op_gc_sequence.set(is_fruitless.then_some(sweep.start_commit_sequence));
        }
        stepped
    }

    /// Whether there are enough surplus free extents to justify [`PageStore::punch_holes`]. With `is_eager`, or on a
    /// full disk, one is enough.
    pub fn has_surplus_free_extents(&self, is_eager: bool) -> bool {
        self.release_retired_blobs();
        let kept = if is_eager || self.file.is_disk_full.get() { 0 } else { SURPLUS_EXTENTS_KEPT_WHILE_BUSY };
        self.can_punch_holes.get()
            && !self.is_gc_pass_running()
            && self.file.extents.borrow().surplus_free_extent_count() > kept
    }

    /// Gives some of the surplus free extents back to the file system.
    ///
    /// # Errors
    /// When the device fails.
    pub async fn punch_holes(&self) -> Result<(), StoreError> {
        for _ in (0..MAX_HOLES_PUNCHED_PER_CALL).take_while(|_| self.has_surplus_free_extents(true)) {
            let Some(run) = self.file.extents.borrow_mut().take_surplus_extents() else { break };
            let [start, end] = [run.start, run.end].map(|at| at as u64 * self.extent_bytes());
            let len = end.min(self.file.device.len_bytes()) - start;
            if !self.file.device.punch_hole(start, len).await? {
                self.can_punch_holes.set(false);
                self.file.extents.borrow_mut().mark_allocated(run);
            }
        }
        Ok(())
    }

    pub(super) fn is_in_victim_extent(&self, blob: BlobRef) -> bool {
        self.file.extents.borrow().is_in_victim_extent(blob)
    }

    fn has_metadata_in_victim_extent(&self) -> bool {
        self.current_superblock.borrow().table_and_journal_blobs().any(|blob| self.is_in_victim_extent(blob))
    }

    fn extent_bytes(&self) -> u64 {
        self.file.extents.borrow().extent_bytes
    }

    /// Starts a garbage collection pass by choosing the extents to empty. Those extents might not become free until the
    /// pass ends, so all their live data must fit in the space that is free now.
    async fn begin_gc_pass(&self, max_copy_bytes: u64) -> Result<GcPassProgress, StoreError> {
        let extents = &self.file.extents;
        let budget_bytes =
            (self.live_bytes() / 8).min(max_copy_bytes).max(4 * EXTENTS_PER_GC_STEP * self.extent_bytes());
        let mut moving_bytes = extents.borrow_mut().choose_gc_victims(budget_bytes);
        let wanted = (moving_bytes / self.extent_bytes()) as usize + RESERVED_FREE_EXTENTS;
        self.file.is_disk_full.set(false);
        while extents.borrow().free_extent_count() < wanted && !self.file.is_disk_full.get() {
            match self.file.allocate_extents().await {
                Err(StoreError::Full) => {
                    let room_bytes = extents.borrow().free_extent_count().max(1) as u64 * self.extent_bytes();
                    moving_bytes = extents.borrow_mut().choose_gc_victims(room_bytes / 2);
                }
                other => other?,
            }
        }
        Ok(GcPassProgress {
            next_page: (moving_bytes > 0).then_some(0),
            start_commit_sequence: self.commit_sequence(),
        })
    }

    async fn copy_next_batch(
        &self,
        sweep: &mut GcPassProgress,
        staged: &mut StagedUpdates,
    ) -> Result<Vec<PageId>, StoreError> {
        let moving = self.find_pages_to_move(sweep, staged).await?;
        let copy = async |(page, entry)| self.copy_page(page, entry).await;
        let mut copies = stream::iter(moving).map(copy).buffered(MAX_CONCURRENT_READS);
        let (mut updates, mut damaged, mut bytes) = (Vec::new(), Vec::new(), 0);
        while let Some(copy) = copies.next().await {
            match copy {
                Ok(update) => {
                    bytes += update.stored_bytes() as u64;
                    if update.action == UpdateAction::ReplaceEntry
                        || updates.len().is_multiple_of(MAX_CONCURRENT_READS)
                    {
                        yield_now().await;
                    }
                    updates.push(update);
                }
                Err(StoreError::Corrupt(page)) if self.has_bug(StoreBug::CleanerDropsCorruptPage) => {
                    updates.push(PageUpdate::remove(page));
                }
                Err(StoreError::Corrupt(page)) => damaged.push(page),
                Err(error) => return Err(error),
            }
            if bytes >= self.extent_bytes() {
                self.stage_with_spare_extents(0, staged, &std::mem::take(&mut updates)).await?;
                bytes = 0;
            }
        }
        self.stage_with_spare_extents(0, staged, &updates).await?;
        Ok(damaged)
    }

    /// Returns the next pages that have data in an extent of the page file that garbage collection is emptying. Nodes
    /// of the index tree in such extents are added to `staged`.
    async fn find_pages_to_move(
        &self,
        sweep: &mut GcPassProgress,
        staged: &mut StagedUpdates,
    ) -> Result<Vec<(PageId, PageEntry)>, StoreError> {
        let (mut moving, mut bytes) = (Vec::new(), 0);
        for _ in 0..INDEX_SCANS_PER_STEP {
            let Some(first) = sweep.next_page.filter(|_| bytes < EXTENTS_PER_GC_STEP * self.extent_bytes())
            else {
                break;
            };
            let IndexScan { entries, nodes, .. } = self.scan(first..u64::MAX, ENTRIES_PER_SCAN).await?;
            sweep.next_page = entries.get(ENTRIES_PER_SCAN - 1).map(|(last, _)| last.get() + 1);
            let nodes = nodes.iter().filter(|at| self.is_in_victim_extent(at.blob));
            staged.nodes_to_move.extend(nodes.map(|at| (at.level, at.number)));
            // The outdated image of an unknown page stays where it is. Moving it could make it current.
            for (page, entry) in entries.into_iter().filter(|(page, _)| !self.is_unknown(*page)) {
                let blobs = entry.blobs().filter(|blob| self.is_in_victim_extent(*blob));
                let len: u64 = blobs.map(|blob| u64::from(blob.len)).sum();
                moving.extend((len > 0).then_some((page, entry)));
                bytes += len;
            }
        }
        Ok(moving)
    }

    async fn copy_page(&self, page: PageId, entry: PageEntry) -> Result<PageUpdate, StoreError> {
        let Some(lsn) = entry.lsn() else {
            let mut image = self.read_entry(crate::PageJobPool::RUN_INLINE, page, entry).await?;
            image.set_checksum(page);
            return Ok(PageUpdate::from_full_image(&image));
        };
        let image = self.read_blob(page, entry.image.filter(|blob| self.is_in_victim_extent(*blob))).await?;
        let delta = self.read_blob(page, entry.delta.filter(|blob| self.is_in_victim_extent(*blob))).await?;
        Ok(PageUpdate { page, action: UpdateAction::UpdateExisting(lsn), lsn, image, delta })
    }
}

/// The progress of a garbage collection pass over a page store.
#[derive(Clone, Copy)]
pub(super) struct GcPassProgress {
    /// The next page to examine, or `None` when the garbage collection pass has finished.
    next_page: Option<u64>,
    /// The store's commit sequence number when the garbage collection pass started.
    start_commit_sequence: u64,
}
