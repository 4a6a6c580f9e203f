//! Reclaims disk space from discarded pages, the pages of log-only segments, garbage in the page stores, and surplus log
//! files.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use redoubt_io::Storage;
use redoubt_page::{Lsn, PAGE_BYTES, PageId, PgId};
#[cfg(feature = "injected-bugs")]
use redoubt_protocol::InjectedBug;
use redoubt_protocol::{SegmentCore, SegmentId};

use super::materialise::MaterialiseError;
use super::{RESERVED_CHUNKS, Shard};
use crate::error::ShardError;
use crate::pages::error::StoreError;
use crate::pages::staging::{PageUpdate, StagedUpdates};
use crate::pages::store::{PageStore, key_for_trimmed_lsn};
use crate::signal::yield_now;

/// The maximum number of pages that one atomic update (commit) of a page store discards or removes.
const PAGES_PER_COMMIT: usize = 16 << 10;
/// The number of index entries looked up before yielding to the shard's other work.
const PAGES_PER_YIELD: usize = 256;
/// The maximum number of page-discarding log records that are queued to free disk space early. Any further ones take
/// effect only when their log chunk is coalesced, like other records.
const MAX_QUEUED_DISCARDS: usize = 4 << 20;
/// On a full disk, how long a page store may use the reserved disk space to commit changes that free space.
const DISK_RESERVE_USE_DURATION: Duration = Duration::from_secs(1);
/// A page store's garbage collection may use extra disk space, up to the free disk space divided by this. It may not
/// use all, because other stores may share the disk.
const GC_DISK_SPACE_DIVISOR: u64 = 16;
/// How many nodes of a store's usage table are read in each periodic tick after a start. They cover 16 GiB.
const USAGE_NODES_PER_TICK: usize = 1024;
/// After this many periodic ticks with hardly any records, page files keep no free space for further writes.
const TICKS_UNTIL_WRITES_HAVE_ENDED: u64 = 10;

#[derive(Default)]
pub(super) struct ReclaimState {
    /// The log records that discard a page and may not have been applied to the page stores yet, by protection group.
    pending_page_discards: RefCell<BTreeMap<PgId, VecDeque<(PageId, Lsn)>>>,
    /// The log-only segments whose pages have been removed.
    emptied_segments: RefCell<BTreeSet<SegmentId>>,
    /// The number of the shard's periodic timer tick at which the write loop last checked for disk space to reclaim.
    last_check_tick: Cell<u64>,
    /// The tick of the last such check that found records arriving.
    last_writing_tick: Cell<u64>,
    /// When space reclamation last started, as the periodic tick and the number of log chunks recycled by then. Failed
    /// work is retried only after one of the two has changed.
    last_start_tick_and_chunks: Cell<(u64, u64)>,
}

impl ReclaimState {
    /// Notes that a segment has received pages, which must be removed again if it is or becomes log-only.
    pub(super) fn on_pages_received(&self, segment: SegmentId) {
        self.emptied_segments.borrow_mut().remove(&segment);
    }
}

impl<S: Storage> Shard<S> {
    /// Whether the background loop has space to reclaim. Checks at most once per periodic tick.
    pub(super) fn is_reclaim_due(&self) -> bool {
        let ticks = self.handle.periodic_ticks();
        if self.reclaim_state.last_check_tick.replace(ticks) == ticks || !self.repairs.are_stores_checked() {
            return false;
        }
        if self.handle.has_recent_writes() {
            self.reclaim_state.last_writing_tick.set(ticks);
        }
        self.queue_page_discards();
        !self.reclaim_state.pending_page_discards.borrow().is_empty()
            || self.has_surplus_log_files()
            || self.disk_space.is_low() && !self.log.full_chunks().is_empty()
            || self.next_segment_with_unused_pages().is_some()
            || self.usable_stores().any(|(_, store)| {
                store.has_unread_usage()
                    || self.needs_holes_punched(&store)
                    || self.needs_garbage_collection(&store)
            })
    }

    /// Performs one step of each kind of space reclamation.
    pub(super) async fn reclaim_space(&self) -> Result<(), ShardError> {
        let now = (self.handle.periodic_ticks(), self.handle.counters().chunks_recycled);
        let before = self.reclaim_state.last_start_tick_and_chunks.replace(now);
        if now != before {
            self.apply_discards().await?;
            self.remove_unused_pages().await?;
        }
        if now.0 != before.0 {
            while self.has_surplus_log_files() && self.log.remove_free_file().await? {}
        }
        for (slot, store) in self.usable_stores() {
            if now.0 != before.0 {
                self.none_if_store_full_or_unusable(slot, store.read_more_usage(USAGE_NODES_PER_TICK).await)?;
            }
            if now.0 != before.0 && self.needs_holes_punched(&store) {
                self.none_if_store_full_or_unusable(slot, store.punch_holes().await)?;
            }
            let mut is_due =
                store.is_gc_pass_running() || now != before && self.needs_garbage_collection(&store);
            while is_due && !self.is_closed.get() {
                let free_bytes = self.storage.disk_reserve().and_then(|reserve| reserve.free_bytes());
                let swept =
                    store.run_gc_sweep_step(free_bytes.unwrap_or(u64::MAX) / GC_DISK_SPACE_DIVISOR).await;
                for page in self.none_if_store_full_or_unusable(slot, swept)?.unwrap_or_default() {
                    let note = |pg| self.record_damage(slot, pg, page, MaterialiseError::DamagedImage);
                    self.pg_of_page(page).into_iter().for_each(note);
                }
                self.seal_and_preallocate_chunks().await?;
                is_due = store.is_gc_urgent();
            }
            if store.is_gc_pass_running() {
                self.background_loop_wakeup.set();
            }
        }
        Ok(())
    }

    /// Queues the newly appended log records that discard a page. Call this before a log chunk's index is written to
    /// disk, because the log tracks such records only until then.
    pub(super) fn queue_page_discards(&self) {
        let mut discards = self.reclaim_state.pending_page_discards.borrow_mut();
        let room = MAX_QUEUED_DISCARDS - discards.values().map(VecDeque::len).sum::<usize>();
        for (pg, page, lsn) in self.log.take_page_discard_records().into_iter().take(room) {
            discards.entry(pg).or_default().push_back((page, lsn));
        }
    }

    /// Returns the page stores that are not damaged beyond use. Each comes with the shard's index of the storage node
    /// that updates it.
    pub(super) fn usable_stores(&self) -> impl Iterator<Item = (usize, Rc<PageStore<S::Pages>>)> {
        let whole = self
            .nodes
            .iter()
            .enumerate()
            .filter(|(slot, node)| node.store_owner_slot == *slot && !node.needs_rebuild.get());
        whole.map(|(slot, node)| (slot, Rc::clone(&node.store.borrow())))
    }

    /// Applies the queued page-discard records to the page stores. Such a record does not depend on the page's earlier
    /// contents, so it is applied as soon as stored page images are allowed to reach its LSN.
    async fn apply_discards(&self) -> Result<(), ShardError> {
        self.queue_page_discards();
        // Discards that arrive meanwhile wait until the other background work has run.
        let mut left: usize =
            self.reclaim_state.pending_page_discards.borrow().values().map(VecDeque::len).sum();
        while !self.is_closed.get()
            && left > 0
            && let Some((pg, pages)) = self.next_page_discard_records()
        {
            left = left.saturating_sub(pages.len());
            let mut is_stored = true;
            for (slot, store) in self.usable_stores() {
                let stored =
                    self.with_disk_reserve(async || self.discard_pages(&store, pg, &pages).await).await;
                is_stored &= self.none_if_store_full_or_unusable(slot, stored)?.is_some();
            }
            if !is_stored {
                break;
            }
            self.reclaim_state
                .pending_page_discards
                .borrow_mut()
                .entry(pg)
                .and_modify(|queue| drop(queue.drain(..pages.len())));
            self.seal_and_preallocate_chunks().await?;
        }
        Ok(())
    }

    /// Returns the next queued log records that discard a page, all from one protection group. Only records whose LSNs
    /// are low enough to be coalesced are returned.
    fn next_page_discard_records(&self) -> Option<(PgId, Vec<(PageId, Lsn)>)> {
        let mut discards = self.reclaim_state.pending_page_discards.borrow_mut();
        discards.retain(|pg, queue| {
            while queue.front().is_some_and(|(_, lsn)| self.is_discard_truncated(*pg, *lsn)) {
                queue.pop_front();
            }
            !queue.is_empty() && self.current_max_image_lsn(*pg).is_some()
        });
        discards.iter().find_map(|(pg, queue)| {
            let limit = self.current_max_image_lsn(*pg)?;
            #[cfg(feature = "injected-bugs")]
            let limit =
                if self.injected_bug.get() == InjectedBug::PageDiscardedEarly { Lsn::MAX } else { limit };
            let ready = queue.iter().take(PAGES_PER_COMMIT).take_while(|(_, lsn)| *lsn <= limit);
            let ready: Vec<_> = ready.copied().collect();
            if ready.is_empty() {
                self.handle.request_vdl_and_read_floor(queue.back()?.1);
            }
            (!ready.is_empty()).then_some((*pg, ready))
        })
    }

    fn is_discard_truncated(&self, pg: PgId, lsn: Lsn) -> bool {
        #[cfg(feature = "injected-bugs")]
        if self.injected_bug.get() == InjectedBug::TruncatedPageDiscardApplied {
            return false;
        }
        self.is_truncated_on_any_node(pg, lsn)
    }

    async fn discard_pages(
        &self,
        store: &PageStore<S::Pages>,
        pg: PgId,
        pages: &[(PageId, Lsn)],
    ) -> Result<(), StoreError> {
        // Discards have no blobs, so there is nothing to abandon after an error.
        let mut staged = StagedUpdates::default();
        for some in pages.chunks(PAGES_PER_YIELD) {
            for &(page, lsn) in some.iter().filter(|(_, lsn)| !self.is_discard_truncated(pg, *lsn)) {
                let entry = match store.entry(page).await {
                    // The log has all later records of an unknown page only if it still needs this one.
                    Err(StoreError::Corrupt(_))
                        if lsn > self.max_applied_lsn(pg).max(self.saved_transfer_lsn(pg)) =>
                    {
                        None
                    }
                    Err(StoreError::Corrupt(_)) => continue,
                    entry => entry?,
                };
                let stored = match entry.map_or(Some(Lsn::ZERO), |entry| entry.lsn()) {
                    Some(stored) => stored,
                    None => match store.read(page).await {
                        Err(StoreError::Corrupt(_)) => continue,
                        read => read?.map_or(Lsn::ZERO, |image| image.lsn()),
                    },
                };
                if stored < lsn {
                    store.stage_updates(&mut staged, &[PageUpdate::discard(page, lsn)]).await?;
                }
            }
            yield_now().await;
        }
        if staged.is_empty() { Ok(()) } else { store.commit_staged(staged, &[]).await }
    }

    /// Returns a segment whose pages can be removed, with its page range. That is a retired segment that has been
    /// released (`retired.rs`), or a log-only tail that is not fetching pages. Always `None` if several storage nodes share this shard,
    /// because they also share its page images.
    fn next_segment_with_unused_pages(&self) -> Option<(SegmentId, Range<u64>)> {
        let [node] = self.nodes.as_slice() else { return None };
        let (segments, emptied) = (node.segments.borrow(), self.reclaim_state.emptied_segments.borrow());
        let is_unused = |id: SegmentId, core: &SegmentCore| {
            core.is_removed_from_group() && !self.keeps_retired_pages(core)
                || core.is_tail_segment()
                    && core.is_log_only()
                    && !core.is_receiving_pages()
                    && node.store.borrow().saved_transfer(id).is_none()
        };
        let (id, core) = segments.iter().find(|(id, core)| !emptied.contains(id) && is_unused(**id, core))?;
        (!node.needs_rebuild.get()).then(|| (*id, core.control_state().page_range()))
    }

    async fn remove_unused_pages(&self) -> Result<(), ShardError> {
        let (store, begun) = (Rc::clone(&self.nodes[0].store.borrow()), self.handle.periodic_ticks());
        while self.handle.periodic_ticks() == begun
            && let Some((segment, range)) = self.next_segment_with_unused_pages()
        {
            let remove = async || {
                let pages = store.page_ids_in_range(range.clone(), PAGES_PER_COMMIT).await?;
                if pages.is_empty() {
                    self.reclaim_state.emptied_segments.borrow_mut().insert(segment);
                    return Ok(());
                }
                let (mut staged, updates) =
                    (StagedUpdates::default(), pages.iter().copied().map(PageUpdate::remove));
                store.stage_updates(&mut staged, &updates.collect::<Vec<_>>()).await?;
                // Record in the store itself that it lacks pages, in case log corruption loses the record of the
                // retirement.
                store
                    .commit_staged(staged, &[(key_for_trimmed_lsn(segment), store.applied_lsn(segment))])
                    .await?;
                self.update_counters(|counters| counters.pages_removed += pages.len() as u64);
                Ok(())
            };
            if self.none_if_store_full_or_unusable(0, self.with_disk_reserve(remove).await)?.is_none() {
                break;
            }
        }
        Ok(())
    }

    /// Whether the log has more free chunk files than it should keep. It keeps some because recreating a file costs an
    /// extra full write. A busy log keeps twice `coalesce_threshold_chunks`. An idle log keeps at most
    /// `coalesce_threshold_chunks`, and no more than the stored pages would fill.
    pub(super) fn has_surplus_log_files(&self) -> bool {
        let is_short = self.disk_space.is_store_full() || self.disk_space.is_low();
        let kept = if is_short || self.log.has_files_beyond_limit() {
            0
        } else if self.handle.is_idle() {
            let images = self.usable_stores().map(|(_, store)| store.page_counts().images).max().unwrap_or(0);
            self.options
                .coalesce_threshold_chunks
                .min(images as usize * PAGE_BYTES / self.identity.borrow().log_chunk_bytes)
        } else {
            2 * self.options.coalesce_threshold_chunks + RESERVED_CHUNKS
        };
        self.log.free_chunk_count() > RESERVED_CHUNKS + 1 + kept.saturating_sub(self.log.full_chunks().len())
    }

    fn needs_garbage_collection(&self, store: &PageStore<S::Pages>) -> bool {
        store.needs_garbage_collection(self.handle.is_idle() || self.disk_space.is_low())
    }

    fn needs_holes_punched(&self, store: &PageStore<S::Pages>) -> bool {
        let ReclaimState { last_check_tick, last_writing_tick, .. } = &self.reclaim_state;
        let have_writes_ended =
            last_check_tick.get() >= last_writing_tick.get() + TICKS_UNTIL_WRITES_HAVE_ENDED;
        store.has_surplus_free_extents(
            have_writes_ended || self.disk_space.is_low() || self.log.is_device_full(),
        )
    }

    /// Runs a page store change that frees space. If the disk is full, retries it with the use of the reserved disk
    /// space allowed.
    pub(super) async fn with_disk_reserve(
        &self,
        change: impl AsyncFn() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        match (change().await, self.storage.disk_reserve()) {
            (Err(StoreError::Full), Some(reserve)) => {
                reserve.unlock_temporarily(DISK_RESERVE_USE_DURATION);
                change().await
            }
            (done, _) => done,
        }
    }

    /// Converts the result of a page store operation to `None` if the store is full, damaged or unusable. An unusable
    /// store is marked for rebuilding.
    pub(super) fn none_if_store_full_or_unusable<T>(
        &self,
        slot: usize,
        result: Result<T, StoreError>,
    ) -> Result<Option<T>, ShardError> {
        match result {
            Ok(value) => return Ok(Some(value)),
            Err(StoreError::Full | StoreError::Corrupt(_)) => {}
            Err(StoreError::Lost(_)) => self.mark_page_store_lost(slot),
            Err(error) => return Err(error.into()),
        }
        Ok(None)
    }
}
