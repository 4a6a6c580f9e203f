//! The `file_cache` directory, which survives a restart of the instance.
//!
//! A saved index of the cache can be used in two cases: by the next writer of the same volume after the writer that
//! saved it, and by a reader with the same lineage (log history). The instance then drops the pages that the log has
//! changed since the index was saved. If there is any doubt, the cache starts empty.

use super::saved_index::SavedIndex;
use super::{CacheContext, ChangedPages, WriterCacheInfoSource};
use crate::datadir::settings::{available_memory_bytes, page_cache_bytes};
use crate::error::Result;
use redoubt_buffer::{BufferPool, CacheFiles};
use redoubt_client::{LogFollower, Volume};
use redoubt_crypto::{Cipher, KEY_BYTES, TRAILER_BYTES};
use redoubt_page::{Lsn, PAGE_BYTES, records};
use redoubt_session::settings::{Parameter, Settings};
use rustix::fs::FallocateFlags;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const FILE_CACHE_FOLDER: &str = "file_cache";
/// The metadata key that stores the random token of the last writer that saved a file cache index. The token lets a
/// restarted writer tell whether its saved index belongs to this volume or to a copy of it.
const LAST_WRITER_TOKEN_KEY: &str = "file-cache";
/// The most memory that the index takes for one block of up to four pages. A page takes 60 to 90 bytes, and up to 70
/// more while the index is saved.
const MAX_INDEX_BYTES_PER_BLOCK: u64 = 4 * 160;
/// By default, the index takes at most `redoubt.memory_limit`, or else the machine's memory, divided by this.
const INDEX_MEMORY_DIVISOR: u64 = 8;
/// Stands for the machine's memory if the system does not report it.
const ASSUMED_MEMORY_BYTES: u64 = 4 << 30;
/// A file cache up to this size is assumed to fit in memory.
const MAX_CACHE_BYTES_ASSUMED_IN_RAM: u64 = 64 << 20;
/// The interval between saves of the file cache's index starts at one second, and grows by a second for each this many
/// cached pages. Saves thus write at most 240 kB per second.
const PAGES_PER_EXTRA_SAVE_INTERVAL_SECOND: usize = 10_000;
/// How often the file cache considers punching holes for its free blocks, however large the cache is.
const PUNCH_HOLES_INTERVAL: Duration = Duration::from_secs(1);
/// How long a stopping server waits for the last save of the file cache's index.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// A handle to the thread that saves the file cache's index. Dropping it triggers a final save.
pub(super) struct IndexSaverHandle {
    pub(super) capacity_blocks: usize,
    stop: mpsc::Sender<mpsc::Sender<()>>,
}

impl Drop for IndexSaverHandle {
    fn drop(&mut self) {
        let (done, wait) = mpsc::channel();
        drop(self.stop.send(done));
        let _done_or_late = wait.recv_timeout(STOP_TIMEOUT);
    }
}

/// Attaches the file cache to the buffer pool, unless the cache is disabled. Once the pages saved by an earlier run
/// have been validated, signals this by dropping `verifying`.
pub(super) fn start(
    pool: &BufferPool,
    sources: &CacheContext<'_>,
    settings: &Settings,
    verifying: mpsc::Sender<()>,
) -> Result<Option<IndexSaverHandle>> {
    let (directory, writer_volume, writer_info) =
        (sources.directory, sources.writer_volume.clone(), sources.writer_info.clone());
    let (folder, size_kb) = (directory.join(FILE_CACHE_FOLDER), settings.int(Parameter::FileCacheSize));
    let (mut token, mut key) = ([0; 8], [0; KEY_BYTES]);
    getrandom::fill(&mut token).and(getrandom::fill(&mut key)).map_err(|error| error.to_string())?;
    let token = u64::from_le_bytes(token);
    let paths_of = |token: u64| ["pages", "patches"].map(|name| folder.join(format!("{name}-{token:016x}")));
    let paths = paths_of(token);
    let saved = SavedIndex::read(&folder)
        .filter(|saved| size_kb != 0 && is_from_same_history(saved, sources, pool.vdl()))
        .filter(|saved| {
            paths_of(saved.saving_process_token)
                .iter()
                .zip(&paths)
                .all(|(old, new)| fs::rename(old, new).is_ok())
        });
    for entry in
        fs::read_dir(&folder).into_iter().flatten().flatten().filter(|entry| !paths.contains(&entry.path()))
    {
        let _tried_at_the_next_start = fs::remove_file(entry.path());
    }
    let memory_limit_bytes =
        u64::try_from(settings.int(Parameter::MemoryLimit) << 10).ok().filter(|bytes| *bytes > 0);
    let capacity_bytes = match u64::try_from(size_kb) {
        Ok(size_kb) => size_kb << 10,
        Err(_) => default_capacity_bytes(
            usable_disk_bytes(directory, &paths)?,
            memory_limit_bytes.unwrap_or_else(available_memory_bytes),
        ),
    };
    redoubt_archive::CachedBaseImage::set_cache_limit(capacity_bytes);
    if let Some(bytes) = memory_limit_bytes {
        redoubt_archive::CachedBaseImage::set_process_memory_limit(bytes);
    }
    let capacity_blocks = capacity_bytes as usize / CacheFiles::BLOCK_BYTES.iter().sum::<usize>();
    if size_kb == 0 {
        return Ok(None);
    }
    fs::create_dir_all(&folder)?;
    let open =
        |path| File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(path);
    let cache_files = [open(&paths[0])?, open(&paths[1])?];
    let (encryption_key, since, pages) =
        saved.map_or((key, None, Vec::new()), |saved| (saved.encryption_key, Some(saved.lsn), saved.pages));
    let blocks = pages.iter().map(|page| page.slot.block() + 1).max().unwrap_or(0);
    for (file, bytes) in cache_files.iter().zip(on_disk_block_sizes()) {
        file.set_len(blocks.min(capacity_blocks as u64) * bytes)?;
    }
    let cipher = redoubt_crypto::is_encryption_enabled().then(|| Cipher::new(encryption_key));
    pool.set_file_cache(CacheFiles::new(cache_files.each_ref(), cipher)?, capacity_blocks, &pages);
    let (saver, (stop, stopped)) = (
        IndexSaver {
            pool: pool.clone(),
            writer_volume,
            writer_info,
            folder,
            cache_files,
            encryption_key,
            token,
            is_token_in_metadata: false,
            exceeds_memory: false,
        },
        mpsc::channel(),
    );
    std::thread::Builder::new().name("redoubt-cache".into()).spawn(move || {
        since.into_iter().for_each(|since| saver.verify_cached_pages(since));
        drop(verifying);
        saver.run(&stopped);
    })?;
    Ok(Some(IndexSaverHandle { capacity_blocks, stop }))
}

/// Returns the disk's free space, together with the space that the cache's `own` files already take.
fn usable_disk_bytes(directory: &Path, own: &[PathBuf]) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(directory)?;
    let own_bytes: u64 = own.iter().flat_map(fs::metadata).map(|file| file.blocks() * 512).sum();
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize).saturating_add(own_bytes))
}

/// Returns a tenth of the disk space, or less if the index of such a cache could take too much memory.
fn default_capacity_bytes(disk_bytes: u64, memory_bytes: u64) -> u64 {
    let memory_bytes = if memory_bytes == 0 { ASSUMED_MEMORY_BYTES } else { memory_bytes };
    let block_bytes = CacheFiles::BLOCK_BYTES.iter().sum::<usize>() as u64;
    (memory_bytes / INDEX_MEMORY_DIVISOR / MAX_INDEX_BYTES_PER_BLOCK * block_bytes).min(disk_bytes / 10)
}

fn on_disk_block_sizes() -> [u64; 2] {
    CacheFiles::BLOCK_BYTES
        .map(|bytes| (bytes + if redoubt_crypto::is_encryption_enabled() { TRAILER_BYTES } else { 0 }) as u64)
}

fn is_from_same_history(saved: &SavedIndex, sources: &CacheContext<'_>, vdl: Lsn) -> bool {
    match (sources.writer_volume.get(), &sources.writer_info) {
        (Some(volume), _) => is_from_previous_writer(saved, volume),
        (None, Some(upstream)) => {
            saved.lineage_id.is_some() && saved.lineage_id == upstream.lineage_id() && saved.last_lsn() <= vdl
        }
        (None, None) => false,
    }
}

/// Returns whether this file cache index was saved by the previous writer. Returns false if the volume has been rolled
/// back since, for example by restoring a disk snapshot.
fn is_from_previous_writer(saved: &SavedIndex, volume: &Volume) -> bool {
    let log = volume.follow_log(0, || ());
    saved.epoch.checked_add(1) == Some(volume.volume_epoch().get())
        && log.is_durable(saved.last_lsn())
        && log
            .metadata()
            .read(LAST_WRITER_TOKEN_KEY)
            .ok()
            .flatten()
            .is_some_and(|token| token.value == saved.saving_process_token.to_string().as_bytes())
}

/// Returns the LSN of the last record of each page changed after `after`, or `None` if the storage nodes cannot supply
/// all the records.
pub(crate) fn changes_since(volume: &Volume, mut after: Lsn) -> Option<ChangedPages> {
    let (log, mut changes) = (volume.follow_log(0, || ()), ChangedPages::new());
    log.wait_until_all_durable().ok()?;
    let end = volume.vdl();
    while after < end {
        let stretch = log.read_records(after, end).ok()??;
        for record in records(&stretch.records) {
            let record = record.ok()?;
            changes.insert(record.page_id(), record.lsn());
        }
        after = stretch.last_lsn;
    }
    (after == end).then_some(changes)
}

/// Decides when holes are punched. That locks the file against all sessions, and a busy cache soon reuses its free blocks.
#[derive(Default)]
struct HoleSchedule {
    /// The most pages that the cache has held since holes were last due.
    peak_pages: usize,
    write_count: u64,
}

impl HoleSchedule {
    /// Whether nothing has been written since the last call, or the cache has lost a sixteenth of its pages.
    fn is_due(&mut self, pages: usize, write_count: u64) -> bool {
        let is_idle = std::mem::replace(&mut self.write_count, write_count) == write_count;
        let is_due = is_idle || pages < self.peak_pages - self.peak_pages / 16;
        self.peak_pages = if is_due { pages } else { pages.max(self.peak_pages) };
        is_due
    }
}

struct IndexSaver {
    pool: BufferPool,
    writer_volume: Arc<OnceLock<Volume>>,
    writer_info: Option<Arc<dyn WriterCacheInfoSource>>,
    folder: PathBuf,
    cache_files: [File; 2],
    encryption_key: [u8; KEY_BYTES],
    token: u64,
    is_token_in_metadata: bool,
    exceeds_memory: bool,
}

impl IndexSaver {
    fn verify_cached_pages(&self, since: Lsn) {
        let changes = match self.writer_volume.get() {
            Some(volume) => changes_since(volume, since),
            None => self.writer_info.as_ref().and_then(|upstream| upstream.changes_since(since)),
        };
        let is_current =
            |id, lsn| changes.as_ref().is_some_and(|last| last.get(&id).is_none_or(|last| *last == lsn));
        let pages = self.pool.verify_file_cache(&is_current);
        tracing::info!(pages, "the file cache is verified");
    }

    fn run(mut self, stop: &mpsc::Receiver<mpsc::Sender<()>>) {
        let (mut saved, mut pause, mut was_failing) = (None, Duration::ZERO, false);
        let (mut ticks_since_save, mut hole_schedule) = (usize::MAX, HoleSchedule::default());
        loop {
            let stopping = stop.recv_timeout(pause);
            let stats = self.pool.stats();
            let state = Some((self.pool.vdl(), stats.file_cache_writes, self.pool.is_replaying()));
            let is_last = !matches!(stopping, Err(RecvTimeoutError::Timeout));
            let is_due =
                is_last || ticks_since_save > stats.file_cache_pages / PAGES_PER_EXTRA_SAVE_INTERVAL_SECOND;
            if is_due && saved != state && stats.file_cache_pages > 0 {
                ticks_since_save = 0;
                let done = self.save();
                if let (Err(error), false) = (&done, std::mem::replace(&mut was_failing, done.is_err())) {
                    tracing::warn!(%error, "the file cache's index was not saved");
                }
                saved = state.filter(|_| done.is_ok());
            }
            if is_last {
                return;
            }
            if hole_schedule.is_due(stats.file_cache_pages, stats.file_cache_writes) {
                self.punch_holes();
            }
            self.update_cache_exceeds_memory_flag(stats.cached_pages);
            (pause, ticks_since_save) = (PUNCH_HOLES_INTERVAL, ticks_since_save.saturating_add(1));
        }
    }

    fn save(&mut self) -> Result<()> {
        let volume = self.writer_volume.get().filter(|_| !self.pool.is_replaying());
        let lineage_id = self.writer_info.as_ref().and_then(|upstream| upstream.lineage_id());
        if volume.is_none() && lineage_id.is_none() {
            return Ok(());
        }
        if let Some(volume) = volume.filter(|_| !self.is_token_in_metadata) {
            save_file_cache_token(&volume.follow_log(0, || ()), self.token).map_err(io::Error::other)?;
            self.is_token_in_metadata = true;
        }
        let (lsn, pages) = self.pool.checkpoint_file_cache();
        let epoch = volume.map_or(0, |volume| volume.volume_epoch().get());
        Ok(SavedIndex {
            encryption_key: self.encryption_key,
            saving_process_token: self.token,
            epoch,
            lineage_id,
            lsn,
            pages,
        }
        .write(&self.folder)?)
    }

    /// Updates whether the cache files count as too large for the kernel's page cache, which other processes also use.
    /// They count as too large once they exceed half of the page cache's capacity, and until they shrink to a quarter
    /// of it.
    fn update_cache_exceeds_memory_flag(&mut self, pool_pages: usize) {
        let bytes: u64 =
            self.cache_files.iter().flat_map(File::metadata).map(|file| file.blocks() * 512).sum();
        let part = if self.exceeds_memory { 4 } else { 2 };
        let exceeds_memory = bytes > MAX_CACHE_BYTES_ASSUMED_IN_RAM
            && bytes > page_cache_bytes((pool_pages * PAGE_BYTES) as u64) / part;
        if std::mem::replace(&mut self.exceeds_memory, exceeds_memory) != exceeds_memory {
            self.pool.set_file_cache_exceeds_memory(exceeds_memory);
            tracing::info!(exceeds_memory, "the file cache changes how it stores pages");
        }
    }

    /// Frees the disk space of pages that were removed from the cache, such as those of a dropped table.
    fn punch_holes(&self) {
        for run in self.pool.take_free_file_blocks() {
            let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            for (file, bytes) in self.cache_files.iter().zip(on_disk_block_sizes()) {
                let _unsupported =
                    rustix::fs::fallocate(file, flags, run.start * bytes, (run.end - run.start) * bytes);
            }
        }
    }
}

fn save_file_cache_token(log: &LogFollower, token: u64) -> Result<u64, redoubt_client::MetadataError> {
    let revision = log.metadata().read(LAST_WRITER_TOKEN_KEY)?.map(|stored| stored.revision);
    log.metadata().compare_and_set(LAST_WRITER_TOKEN_KEY, revision, token.to_string().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_cache_gets_holes_only_when_it_shrinks() {
        let mut schedule = HoleSchedule::default();
        for (pages, write_count, is_due) in
            [(1600, 1, false), (1550, 2, false), (1499, 3, true), (1450, 4, false), (1450, 4, true)]
        {
            assert_eq!(schedule.is_due(pages, write_count), is_due, "{pages} {write_count}");
        }
    }

    #[test]
    fn the_default_size_follows_the_disk_and_the_memory() {
        for (disk_gb, memory_gb, expected_gb) in [(100, 16, 10), (4000, 2, 3), (4000, 101, 181), (4000, 0, 7)]
        {
            assert_eq!(default_capacity_bytes(disk_gb << 30, memory_gb << 30) >> 30, expected_gb);
        }
    }
}
