//! Prefetching of pages that will be needed soon.
//!
//! Starting a prefetch sends the requests. The first thread that needs one of its pages completes it. If no thread
//! does, the pool's background thread completes it. Otherwise the fetch would forever hold back the read floor, the
//! lowest LSN at which the pool may still read pages.

use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, OnceLock};
use std::thread;

use redoubt_interrupts::memory::without_memory_accounting;
use redoubt_page::PageId;

use super::{AccessHint, BufferPool, FetchRegistrationGuard, InFlightFetch, ReadPoint};
use crate::latch::PinnedPage;
use crate::{WaitEvent, WaitForPagesFn};

/// The maximum number of pages in a batch. A thread that needs one page waits for its whole batch.
const MAX_BATCH_PAGES: usize = 64;

/// The channel to the background thread that completes prefetches, started on first use. `None` if the thread could not
/// be spawned.
pub(super) type CompletionThreadSender = OnceLock<Option<Sender<Arc<InFlightFetch>>>>;

/// A batch of pages that are registered as being fetched, and have been requested from storage.
pub(super) struct FetchBatch {
    /// The IDs of the pages being fetched, each with a flag. On a reader instance, the flag is set if replay holds back
    /// the page's records until the fetch ends.
    ids_with_buffering_flag: Vec<(PageId, bool)>,
    read_point: ReadPoint,
    access_strategy: AccessHint,
    pages: WaitForPagesFn,
}

impl BufferPool {
    /// Fetches pages in batches, skipping those that are cached or already being fetched. Errors are ignored here, and
    /// reported when the page is pinned. May block.
    pub fn fetch_ahead(&self, ids: &[PageId], access: AccessHint) {
        without_memory_accounting(|| {
            self.start_batched_fetches(ids, access).iter().for_each(|loading| self.wait_for_fetch(loading))
        });
    }

    /// Like [`BufferPool::fetch_ahead`], but returns once the requests are sent. No latch may be held.
    pub fn start_fetch(&self, ids: &[PageId], access: AccessHint) {
        without_memory_accounting(|| {
            for loading in self.start_batched_fetches(ids, access) {
                let finisher = self.inner.completion_thread.get_or_init(|| self.start_completion_thread());
                if finisher.as_ref().is_none_or(|finisher| finisher.send(loading.clone()).is_err()) {
                    self.wait_for_fetch(&loading);
                }
            }
        });
    }

    /// Pins a page that is cached or being fetched, in order to decide what to prefetch next. This does not count as a
    /// use of the page. May block.
    pub fn pin_without_marking_used(&self, id: PageId) -> Option<PinnedPage> {
        let loading = self.shard(id).table.read().fetches_in_flight.get(&id).cloned();
        loading.inspect(|loading| self.wait_for_fetch(loading));
        let table = self.shard(id).table.read();
        let found =
            table.slot_by_page.get(&id).map(|place| PinnedPage::new(id, table.slots[*place].frame.clone()));
        drop(table);
        found.or_else(|| self.is_cached_locally(id).then(|| self.pin(id).ok())?)
    }

    /// Waits until a fetch has finished.
    pub(super) fn wait_for_fetch(&self, loading: &InFlightFetch) {
        if !without_memory_accounting(|| self.finish_prefetch_batch(loading)) {
            loading.wait_event.report_while_blocking(|| loading.wait());
        }
    }

    fn start_batched_fetches(&self, ids: &[PageId], access: AccessHint) -> Vec<Arc<InFlightFetch>> {
        // The kernel reads ahead in the file of temporary relations.
        if self.is_temporary() {
            return Vec::new();
        }
        self.prefetch_from_file_cache(ids);
        let mut missing: Vec<PageId> =
            ids.iter().copied().filter(|id| !self.is_cached_locally(*id)).collect();
        // Sort the pages so that adjacent ones share a request.
        missing.sort_unstable();
        missing.dedup();
        let round_trip_number = self.next_round_trip_number();
        let start = |ids: &[PageId]| {
            let loading = InFlightFetch::new(WaitEvent::PageFetch);
            let claimed: Vec<PageId> =
                ids.iter().copied().filter(|id| self.try_register_fetch(*id, &loading)).collect();
            claimed.first()?;
            let ids_with_buffering_flag =
                claimed.iter().map(|id| (*id, self.start_buffering_replay_records(*id))).collect();
            let read_point = ReadPoint { round_trip_number, ..self.register_read_point() };
            let pages = self.inner.volume.clone().start_read(&claimed, read_point.lsn);
            *loading.batch.lock() =
                Some(FetchBatch { ids_with_buffering_flag, read_point, access_strategy: access, pages });
            Some(loading)
        };
        missing.chunks(MAX_BATCH_PAGES).filter_map(start).collect()
    }

    /// Registers a fetch of a page, unless the page is in the pool or already being fetched. Returns whether it did.
    fn try_register_fetch(&self, id: PageId, loading: &Arc<InFlightFetch>) -> bool {
        let mut table = self.shard(id).table.write();
        let is_new = !table.slot_by_page.contains_key(&id) && !table.fetches_in_flight.contains_key(&id);
        table.fetches_in_flight.extend(is_new.then(|| (id, loading.clone())));
        is_new
    }

    /// Waits for a batch of prefetched pages and adds them to the pool. Returns false if another thread is already
    /// completing this batch.
    fn finish_prefetch_batch(&self, loading: &InFlightFetch) -> bool {
        let Some(FetchBatch { ids_with_buffering_flag, read_point, access_strategy: access, pages }) =
            loading.batch.lock().take()
        else {
            return false;
        };
        let _ending = loading.completion_guard();
        let resume = |(id, is_buffering_records)| FetchRegistrationGuard {
            pool: self,
            id,
            is_buffering_records,
            is_prefetch: true,
        };
        let fetching: Vec<_> = ids_with_buffering_flag.into_iter().map(resume).collect();
        let pages = WaitEvent::PageFetch.report_while_blocking(pages);
        self.end_read(read_point, pages.iter().flatten().count());
        for (fetching, page) in fetching.into_iter().zip(pages) {
            let _ = page.and_then(|page| self.install_fetched_page(fetching, page, access));
        }
        true
    }

    fn start_completion_thread(&self) -> Option<Sender<Arc<InFlightFetch>>> {
        let ((sender, started), pool) = (channel::<Arc<InFlightFetch>>(), Arc::downgrade(&self.inner));
        let run = move || {
            while let Ok(loading) = started.recv()
                && let Some(inner) = pool.upgrade()
            {
                BufferPool { inner }.finish_prefetch_batch(&loading);
            }
        };
        thread::Builder::new().name("redoubt-ahead".into()).spawn(run).is_ok().then_some(sender)
    }
}
