//! The requests with which a reader warms its caches. Before a switchover and at its first start, the reader asks the
//! writer for the writer's list of cached pages. After it has been stopped for a while, it asks which pages have
//! changed.
//!
//! This is only an optimisation: after any failure or timeout, the reader just has colder caches.

use super::link::{Request, RouterLink};
use super::state::InstanceState;
use super::stream::{self, WriterToReaderMessage};
use crate::instance::caches::{self, ChangedPages, WriterCacheInfoSource};
use parking_lot::Mutex;
use redoubt_buffer::{AccessHint, BufferPool};
use redoubt_client::Volume;
use redoubt_page::{Lsn, PageId};
use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

/// The longest that warming may delay a switchover.
const WARMUP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a reader waits for the list of the writer's cached pages. A reader whose replay is paused never receives
/// the list.
const PAGE_LIST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a reader waits for the writer to scan its log and list the pages that have changed.
const CHANGED_PAGES_TIMEOUT: Duration = Duration::from_secs(120);

/// A reader's pending cache-warming requests, and the threads that wait for the writer's responses.
#[derive(Default)]
pub(super) struct CacheWarmer {
    is_page_list_request_pending: AtomicBool,
    page_list_waiters: Mutex<Vec<mpsc::Sender<(BufferPool, String)>>>,
    lineage_id: Mutex<Option<u64>>,
    /// If a request to the writer for the list of changed pages is pending, the LSN after which changes are wanted. The
    /// request is sent once per process start.
    changed_pages_request_lsn: Mutex<Option<u64>>,
    changed_pages_sender: Mutex<Option<mpsc::Sender<ChangedPages>>>,
}

impl CacheWarmer {
    /// Chooses a random lineage ID, unless this instance already has one (a promoted reader does). A lineage is a
    /// history of the log in which each LSN always refers to the same record.
    pub(super) fn ensure_lineage_id(&self) {
        let mut lineage = self.lineage_id.lock();
        *lineage = lineage.or_else(|| getrandom::u64().ok());
    }

    pub(super) fn set_lineage_id(&self, lineage: Option<u64>) {
        *self.lineage_id.lock() = lineage;
    }

    pub(super) fn take_changed_pages_request(&self) -> Option<u64> {
        self.changed_pages_request_lsn.lock().take()
    }

    pub(super) fn on_changed_pages(&self, encoded: Option<&[u8]>) {
        if let Some((verifier, changes)) =
            self.changed_pages_sender.lock().take().zip(encoded.and_then(decode_changes))
        {
            let _gave_up = verifier.send(changes);
        }
    }

    fn request_page_list(&self) -> mpsc::Receiver<(BufferPool, String)> {
        let (tell, told) = mpsc::channel();
        self.page_list_waiters.lock().push(tell);
        self.is_page_list_request_pending.store(true, Ordering::Release);
        told
    }

    /// Returns whether this reader's next report to the writer should request the list of the writer's cached pages,
    /// and clears the request.
    pub(super) fn take_page_list_request(&self) -> bool {
        self.is_page_list_request_pending.swap(false, Ordering::AcqRel)
    }

    pub(super) fn on_page_list(&self, pool: &BufferPool, list: &[u8]) {
        for waiter in self.page_list_waiters.lock().drain(..) {
            let _gave_up = waiter.send((pool.clone(), String::from_utf8_lossy(list).into_owned()));
        }
    }

    /// Blocks until this reader has loaded the writer's cached pages, as many as fit in its own buffer pool.
    pub(super) fn warm_cache(&self) {
        let (begun, told) = (Instant::now(), self.request_page_list());
        let Ok((pool, list)) = told.recv_timeout(PAGE_LIST_TIMEOUT) else { return };
        let pages = caches::decode_page_list(&list, pool.capacity_pages());
        for some in pages.chunks(caches::PREWARM_BATCH_PAGES).take_while(|_| begun.elapsed() < WARMUP_TIMEOUT)
        {
            pool.fetch_ahead(some, AccessHint::Once);
        }
    }
}

impl WriterCacheInfoSource for InstanceState {
    fn lineage_id(&self) -> Option<u64> {
        *self.cache_warmer.lineage_id.lock()
    }

    fn changes_since(&self, after: Lsn) -> Option<ChangedPages> {
        let (tell, told) = mpsc::channel();
        *self.cache_warmer.changed_pages_sender.lock() = Some(tell);
        *self.cache_warmer.changed_pages_request_lsn.lock() = Some(after.get());
        told.recv_timeout(CHANGED_PAGES_TIMEOUT).ok()
    }

    fn cached_pages(&self) -> Option<String> {
        let (begun, told) = (Instant::now(), self.cache_warmer.request_page_list());
        while self.writer_volume.get().is_none()
            && !self.is_stopping.load(Ordering::SeqCst)
            && begun.elapsed() < WARMUP_TIMEOUT
        {
            if let Ok((_, list)) = told.recv_timeout(WARMUP_TIMEOUT / 100) {
                return Some(list);
            }
        }
        None
    }
}

/// Builds the writer's message that lists the pages changed after `after`, for a reader whose file cache is current as
/// of that LSN.
pub(super) fn changed_pages_message(volume: &Volume, after: Lsn) -> Vec<u8> {
    let changes = caches::changes_since(volume, after);
    let numbers = changes.iter().flatten().flat_map(|(page, lsn)| [page.get(), lsn.get()]);
    stream::encode(
        &WriterToReaderMessage::Changes { are_known: changes.is_some() },
        &Vec::from_iter(numbers.flat_map(u64::to_le_bytes)),
    )
}

fn decode_changes(encoded: &[u8]) -> Option<ChangedPages> {
    let pairs = encoded.as_chunks::<8>().0.as_chunks::<2>().0.iter().map(|pair| pair.map(u64::from_le_bytes));
    pairs.map(|[page, lsn]| Some((PageId::try_new(page)?, Lsn::new(lsn)))).collect()
}

/// Handles [`super::link::RouterMessage::Warm`], and responds with this instance's ID.
pub(super) fn handle_warm_request(state: &Arc<InstanceState>, mut asker: UnixStream) {
    let warmed = state.clone();
    state.spawn_essential_thread("redoubt-warming", move || {
        warmed.cache_warmer.warm_cache();
        let _gave_up = asker.write_all(&warmed.join_response.id.to_le_bytes());
        Ok(())
    });
}

/// Makes a reader warm its caches, and returns the reader's ID. The router chooses the reader unless one is given.
pub(super) fn warm_reader(directory: &Path, reader: Option<u16>) -> io::Result<u16> {
    let (link, (mut ours, theirs), mut id) = (RouterLink::connect(directory)?, UnixStream::pair()?, [0; 2]);
    link.send(&Request::Warm { reader }, &[theirs.into()])?;
    ours.set_read_timeout(Some(WARMUP_TIMEOUT + PAGE_LIST_TIMEOUT))?;
    ours.read_exact(&mut id).map(|()| u16::from_le_bytes(id))
}
