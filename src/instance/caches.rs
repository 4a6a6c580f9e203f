//! Sets up the file cache below the buffer pool, and warms both after a start.
//!
//! `DIR/prewarm` lists the pages that were cached, as lines of `FIRST COUNT`. It is only a hint: it is never flushed,
//! and whatever it contains, the pages are read from the volume.

mod file;
mod saved_index;

use crate::datadir::settings;
pub(crate) use file::changes_since;
use redoubt_buffer::{AccessHint, BufferPool};
use redoubt_client::Volume;
use redoubt_page::{Lsn, PageId};
use redoubt_session::settings::{Parameter, Settings};
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError, TryRecvError};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{fs, io};

/// The delay before warming starts, so that the first connections do not compete with it for storage.
const PREWARM_DELAY: Duration = Duration::from_millis(500);
const SAVE_INTERVAL: Duration = Duration::from_secs(30);
/// The list of cached pages is saved again, while the server runs, once the number of pages added or evicted exceeds
/// the buffer pool's page count divided by this number.
const PAGE_LIST_SAVE_THRESHOLD_DIVISOR: u64 = 16;
pub(crate) const PREWARM_BATCH_PAGES: usize = 64;

/// The pages that have changed since a given LSN, each with the LSN of its last record.
pub(crate) type ChangedPages = HashMap<PageId, Lsn>;

/// The interface through which an instance gets the information that it needs from the writer to validate and warm its
/// caches, in a cluster with readers.
pub(crate) trait WriterCacheInfoSource: Send + Sync {
    /// Returns the lineage ID: a random number that a writer chooses at startup and its readers adopt. Among instances
    /// with the same lineage ID, an LSN always refers to the same record.
    fn lineage_id(&self) -> Option<u64>;
    /// Asks the writer for the pages changed after `after`, at least up to the LSN at which this reader's replication
    /// stream began. Blocks. Only for a reader.
    fn changes_since(&self, after: Lsn) -> Option<ChangedPages>;
    /// Asks the writer for its [`cached_page_list`]. Blocks. Only for a reader.
    fn cached_pages(&self) -> Option<String>;
}

/// The directory of an instance's caches, and the volume or writer against which their saved contents are validated.
pub(crate) struct CacheContext<'a> {
    pub(crate) directory: &'a Path,
    /// The writable volume, once this instance is the writer.
    pub(crate) writer_volume: Arc<OnceLock<Volume>>,
    pub(crate) writer_info: Option<Arc<dyn WriterCacheInfoSource>>,
}

/// The threads that save the lists of cached pages. They save them one last time when this is dropped.
pub(crate) struct CacheSaverThreads {
    _prewarm: PrewarmHandle,
    _file: Option<file::IndexSaverHandle>,
}

/// The thread that warms the caches and then keeps the list of cached pages up to date.
struct PrewarmHandle(Option<(mpsc::Sender<()>, JoinHandle<()>)>);

/// Attaches the file cache to the buffer pool, and starts warming the caches.
pub(crate) fn start_cache_threads(
    pool: &BufferPool,
    sources: &CacheContext<'_>,
    settings: &Settings,
) -> io::Result<CacheSaverThreads> {
    spawn_read_floor_advancer(pool.clone())?;
    let (verifying, verified) = mpsc::channel();
    let file = file::start(pool, sources, settings, verifying).unwrap_or_else(|error| {
        tracing::warn!(%error, "running without a file cache");
        None
    });
    let file_pages = file.as_ref().map_or(0, |file| file.capacity_blocks);
    Ok(CacheSaverThreads { _prewarm: prewarm(pool, file_pages, verified, sources, settings)?, _file: file })
}

fn prewarm(
    pool: &BufferPool,
    file_pages: usize,
    file_cache_verified: mpsc::Receiver<()>,
    sources: &CacheContext<'_>,
    settings: &Settings,
) -> io::Result<PrewarmHandle> {
    if !settings.bool(Parameter::Prewarm) {
        return Ok(PrewarmHandle(None));
    }
    let (keep, stop) = mpsc::channel();
    let warmer = CacheWarmer {
        pool: pool.clone(),
        path: sources.directory.join("prewarm"),
        writer_info: sources.writer_info.clone(),
        file_cache_verified,
        stop_receiver: stop,
    };
    // Prewarmed pages that evict each other would make an idle instance scale up.
    let room_pages = match settings::capacity_bounds(settings) {
        Ok(Some((min, _))) => settings::pool_pages_for_capacity(min) / 2,
        _ => pool.capacity_pages().max(file_pages),
    };
    let thread = thread::Builder::new()
        .name("redoubt-prewarm".into())
        .spawn(move || warmer.warm_from_saved_page_list(room_pages))?;
    Ok(PrewarmHandle(Some((keep, thread))))
}

impl Drop for PrewarmHandle {
    fn drop(&mut self) {
        if let Some((keep, thread)) = self.0.take() {
            drop(keep);
            // A panic was already reported when it happened.
            let _ = thread.join();
        }
    }
}

/// Starts a thread that periodically advances the read floor, the LSN below which the storage nodes may free log space.
/// Sessions normally advance the floor, but they may all be waiting for log space.
fn spawn_read_floor_advancer(pool: BufferPool) -> io::Result<()> {
    let raise = move || loop {
        std::thread::park_timeout(Duration::from_millis(250));
        pool.advance_read_floor();
    };
    std::thread::Builder::new().name("redoubt-floor".into()).spawn::<_, ()>(raise).map(drop)
}

struct CacheWarmer {
    pool: BufferPool,
    path: PathBuf,
    writer_info: Option<Arc<dyn WriterCacheInfoSource>>,
    /// A channel that is closed once the file cache has determined which of its saved pages are still valid.
    file_cache_verified: mpsc::Receiver<()>,
    stop_receiver: mpsc::Receiver<()>,
}

impl CacheWarmer {
    fn warm_from_saved_page_list(&self, room_pages: usize) {
        let own = fs::read_to_string(&self.path).ok();
        let text = own.or_else(|| self.writer_info.as_ref()?.cached_pages());
        let listed = decode_page_list(&text.unwrap_or_default(), room_pages);
        // If warming was interrupted, the list is kept for the next start.
        if !listed.is_empty() && !self.load_pages(&listed) {
            return;
        }
        let (mut saved, mut goes_on) = ((listed.len(), 0_u64), true);
        while goes_on {
            goes_on = self.sleep_unless_stopping(SAVE_INTERVAL);
            let stats = self.pool.stats();
            let changed_pages =
                stats.cached_pages.abs_diff(saved.0) as u64 + stats.pages_evicted.abs_diff(saved.1);
            if goes_on && changed_pages <= stats.cached_pages as u64 / PAGE_LIST_SAVE_THRESHOLD_DIVISOR {
                continue;
            }
            saved = (stats.cached_pages, stats.pages_evicted);
            if let Err(error) = self.save() {
                tracing::warn!(%error, "the list of cached pages was not saved");
            }
        }
    }

    /// Sleeps for `time`. Returns false if the server is stopping.
    fn sleep_unless_stopping(&self, time: Duration) -> bool {
        self.stop_receiver.recv_timeout(time) == Err(RecvTimeoutError::Timeout)
    }

    /// Loads `pages` into the caches. Returns false if the server is stopping. Pages are fetched as for a sequential
    /// scan, so that they do not evict pages that are in use.
    fn load_pages(&self, pages: &[PageId]) -> bool {
        let fetch = |some: &[PageId]| {
            let missing =
                Vec::from_iter(some.iter().copied().filter(|page| !self.pool.is_cached_locally(*page)));
            self.pool.fetch_ahead(&missing, AccessHint::Once);
            self.stop_receiver.try_recv() == Err(TryRecvError::Empty)
        };
        let mut goes_on = self.sleep_unless_stopping(PREWARM_DELAY);
        while goes_on && self.file_cache_verified.try_recv() == Err(TryRecvError::Empty) {
            goes_on = self.sleep_unless_stopping(PREWARM_DELAY);
        }
        let is_done = goes_on && pages.chunks(PREWARM_BATCH_PAGES).all(fetch);
        if is_done {
            tracing::info!(pages = pages.len(), "caches are warm");
        }
        is_done
    }

    fn save(&self) -> io::Result<()> {
        let unfinished = self.path.with_extension("tmp");
        fs::write(&unfinished, cached_page_list(&self.pool))?;
        fs::rename(unfinished, &self.path)
    }
}

/// Returns the encoded list of cached pages. Those in memory come first, and so are reloaded first.
pub(crate) fn cached_page_list(pool: &BufferPool) -> String {
    let (mut in_memory, mut in_file) = (pool.cached_pages(), pool.file_cached_pages());
    in_memory.sort_unstable();
    in_file.sort_unstable();
    in_file.retain(|page| in_memory.binary_search(page).is_err());
    encode_page_list(&in_memory) + &encode_page_list(&in_file)
}

fn encode_page_list(pages: &[PageId]) -> String {
    let runs = pages.chunk_by(|a, b| a.get() + 1 == b.get());
    runs.map(|run| format!("{} {}\n", run[0].get(), run.len())).collect()
}

/// Decodes up to `most` pages, stopping at the first malformed line.
pub(crate) fn decode_page_list(text: &str, most: usize) -> Vec<PageId> {
    let run = |line: &str| {
        let (first, count) = line.split_once(' ')?;
        let first: u64 = first.parse().ok()?;
        Some(first..first.checked_add(count.parse().ok()?)?)
    };
    text.lines().map_while(run).flatten().map_while(PageId::try_new).take(most).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_lists_are_encoded_and_decoded() {
        let check = |text: &str, expect: &[u64]| {
            assert_eq!(
                decode_page_list(text, 5).iter().map(|page| page.get()).collect::<Vec<_>>(),
                expect,
                "{text}"
            );
        };
        check(&encode_page_list(&[3, 4, 5, 9].map(PageId::new)), &[3, 4, 5, 9]);
        check("7 999999999999\n", &[7, 8, 9, 10, 11]);
        check("1 2\n\0\0\0\n8 1\n", &[1, 2]);
        check("18446744073709551615 2\n", &[]);
        check("18446744073709551000 2\n", &[]);
    }
}
