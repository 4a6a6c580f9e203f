//! Fetches of pages that will be wanted soon.
//!
//! Starting one sends the requests. It is finished by the first who wants one of its pages, or by the pool's own thread: a
//! fetch that nobody finished would hold the read floor for ever.

use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, OnceLock};
use std::thread;

use redoubt_interrupts::memory::uncharged;
use redoubt_page::PageId;

use super::{Access, BufferPool, Fetching, Loading, ReadPoint};
use crate::latch::PinnedPage;
use crate::{PendingPages, Wait};

/// Whoever wants one page waits for at most so many.
const BATCH_PAGES: usize = 64;

/// The way to the thread, once it was needed. Nothing if the system had no thread to give.
pub(super) type Finisher = OnceLock<Option<Sender<Arc<Loading>>>>;

/// Pages that have `loading` entries, and have been asked for.
pub(super) struct Batch {
    /// Each with whether replay keeps its records meanwhile.
    ids: Vec<(PageId, bool)>,
    point: ReadPoint,
    access: Access,
    pages: PendingPages,
}

impl BufferPool {
    /// Fetches pages together, but for those that are here or on their way. Whoever pins a page that could not be fetched
    /// learns why. May block.
    pub fn fetch_ahead(&self, ids: &[PageId], access: Access) {
        uncharged(|| self.start_batches(ids, access).iter().for_each(|loading| self.await_loading(loading)));
    }

    /// The same, but it returns once they are asked for. No latch may be held.
    pub fn start_fetch(&self, ids: &[PageId], access: Access) {
        uncharged(|| {
            for loading in self.start_batches(ids, access) {
                let finisher = self.inner.finisher.get_or_init(|| self.start_finisher());
                if finisher.as_ref().is_none_or(|finisher| finisher.send(loading.clone()).is_err()) {
                    self.await_loading(&loading);
                }
            }
        });
    }

    /// Pins a page that is cached or on its way, to see what to fetch next. That does not count as a use. May block.
    pub fn peek(&self, id: PageId) -> Option<PinnedPage> {
        let loading = self.shard(id).table.read().loading.get(&id).cloned();
        loading.inspect(|loading| self.await_loading(loading));
        let table = self.shard(id).table.read();
        let found = table.places.get(&id).map(|place| PinnedPage::new(id, table.slots[*place].frame.clone()));
        drop(table);
        found.or_else(|| self.is_local(id).then(|| self.pin(id).ok())?)
    }

    /// Returns when a fetch has ended.
    pub(super) fn await_loading(&self, loading: &Loading) {
        if !uncharged(|| self.finish(loading)) {
            loading.event.blocking(|| loading.wait());
        }
    }

    fn start_batches(&self, ids: &[PageId], access: Access) -> Vec<Arc<Loading>> {
        self.prefetch_from_file(ids);
        let mut missing: Vec<PageId> = ids.iter().copied().filter(|id| !self.is_local(*id)).collect();
        // Neighbours share a request.
        missing.sort_unstable();
        missing.dedup();
        let round_trip = self.next_round_trip();
        let start = |ids: &[PageId]| {
            let loading = Loading::new(Wait::PageFetch);
            let claimed: Vec<PageId> = ids.iter().copied().filter(|id| self.claim(*id, &loading)).collect();
            claimed.first()?;
            let ids = claimed.iter().map(|id| (*id, self.keep_records_of(*id))).collect();
            let point = ReadPoint { round_trip, ..self.begin_read() };
            let pages = self.inner.volume.clone().start_read(&claimed, point.at);
            *loading.batch.lock() = Some(Batch { ids, point, access, pages });
            Some(loading)
        };
        missing.chunks(BATCH_PAGES).filter_map(start).collect()
    }

    /// Makes the `loading` entry of a page that is neither here nor on its way.
    fn claim(&self, id: PageId, loading: &Arc<Loading>) -> bool {
        let mut table = self.shard(id).table.write();
        let is_new = !table.places.contains_key(&id) && !table.loading.contains_key(&id);
        table.loading.extend(is_new.then(|| (id, loading.clone())));
        is_new
    }

    /// Waits for a batch and installs its pages. False if that is somebody else's job.
    fn finish(&self, loading: &Loading) -> bool {
        let Some(Batch { ids, point, access, pages }) = loading.batch.lock().take() else { return false };
        let _ending = loading.ending();
        let resume = |(id, is_replayed)| Fetching { pool: self, id, is_replayed, is_ahead: true };
        let fetching: Vec<_> = ids.into_iter().map(resume).collect();
        let pages = Wait::PageFetch.blocking(pages);
        self.end_read(point, pages.iter().flatten().count());
        for (fetching, page) in fetching.into_iter().zip(pages) {
            let _ = page.and_then(|page| self.take_in(fetching, page, access));
        }
        true
    }

    fn start_finisher(&self) -> Option<Sender<Arc<Loading>>> {
        let ((sender, started), pool) = (channel::<Arc<Loading>>(), Arc::downgrade(&self.inner));
        let run = move || {
            while let Ok(loading) = started.recv()
                && let Some(inner) = pool.upgrade()
            {
                BufferPool { inner }.finish(&loading);
            }
        };
        thread::Builder::new().name("redoubt-ahead".into()).spawn(run).is_ok().then_some(sender)
    }
}
