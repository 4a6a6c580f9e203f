//! The file for those pages of temporary relations that do not fit in memory.
//!
//! It has no name, and exists only while it holds pages. A page's place follows from its number, and a hole is punched
//! where a page is removed.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use redoubt_crypto::{ScratchFile, TRAILER_BYTES, is_encryption_enabled};
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{PAGE_BYTES, Page, PageId};
use rustc_hash::FxHashMap;
use rustix::fs::{FallocateFlags, fallocate, fstatvfs};

use super::FIRST_TEMPORARY_PAGE;

/// The file leaves this much of its disk free, or an eighth of a small disk. That is twice the reserve at which storage
/// nodes on the same disk consider it full (`storage/io/src/reserve.rs`).
const KEPT_FREE_BYTES: u64 = 256 << 20;
const KEPT_FREE_DISK_DIVISOR: u64 = 8;

/// Creates a file and unlinks it, so that it disappears with its last user, even after a crash. Creates the directory
/// too if necessary.
///
/// # Errors
/// Fails if the file cannot be created.
pub fn create_unlinked_file(directory: &Path, name: &str) -> PgResult<File> {
    let path = directory.join(name);
    let open = || OpenOptions::new().read(true).write(true).create(true).truncate(true).open(&path);
    let opened = match open() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            fs::create_dir_all(directory).and_then(|()| open())
        }
        other => other,
    };
    opened
        .and_then(|file| fs::remove_file(&path).map(|()| file))
        .map_err(|error| temporary_file_error(&error, "create"))
}

/// Converts a file system error into the error reported to the client.
pub fn temporary_file_error(error: &io::Error, action: &str) -> PgError {
    let code = if error.kind() == io::ErrorKind::StorageFull { code::DISK_FULL } else { code::IO_ERROR };
    PgError::new(code, format!("could not {action} temporary file: {error}"))
}

/// The part of the file that all threads may use at once.
#[derive(Default)]
pub(super) struct PageFile {
    open: RwLock<Option<Arc<OpenFile>>>,
    page_count: AtomicU64,
}

struct OpenFile {
    blocks: ScratchFile,
    /// The same file, for measuring its disk and punching holes.
    raw: File,
}

impl PageFile {
    pub(super) fn page_count(&self) -> u64 {
        self.page_count.load(Ordering::Relaxed)
    }

    pub(super) fn read(&self, id: PageId) -> PgResult<Page> {
        let damaged = || PgError::new(code::DATA_CORRUPTED, "a page of a temporary table is damaged");
        let file = self.open.read().clone().ok_or_else(damaged)?;
        let mut bytes = Page::never_written(id).into_box();
        file.blocks.read(block_of(id), &mut bytes[..]).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => damaged(),
            _ => temporary_file_error(&error, "read from"),
        })?;
        let mut page = Page::from_box(bytes);
        page.verify_and_clear_checksum(id).map_err(|error| damaged().detail(format!("{error}.")))?;
        Ok(page)
    }
}

/// The right to change the file.
pub(super) struct PageFileWriter {
    pub(super) directory: PathBuf,
    file: Arc<PageFile>,
    /// The blocks that hold a page: a bit for each, in words that are keyed by the block's number divided by 64.
    used_blocks: FxHashMap<u64, u64>,
    /// How much the file may grow, or `None` if the disk has to be measured first.
    room_bytes: Option<u64>,
}

impl PageFileWriter {
    pub(super) fn new(file: Arc<PageFile>) -> Self {
        Self { directory: std::env::temp_dir(), file, used_blocks: FxHashMap::default(), room_bytes: None }
    }

    /// Has the disk measured again before the file next grows.
    pub(super) fn measure_free_space(&mut self) {
        self.room_bytes = None;
    }

    pub(super) fn write(&mut self, mut page: Page) -> PgResult<()> {
        let file = self.open()?;
        let id = page.page_id();
        let (word, bit) = bit_position(id);
        let is_new = self.used_blocks.get(&word).is_none_or(|bits| bits & bit == 0);
        if is_new {
            let room = self.room_bytes.get_or_insert_with(|| room_on_disk(&file.raw));
            *room = room.checked_sub(block_bytes()).ok_or_else(disk_full_error)?;
        }
        page.set_checksum(id);
        file.blocks
            .write(block_of(id), page.bytes())
            .map_err(|error| temporary_file_error(&error, "write to"))?;
        if is_new {
            *self.used_blocks.entry(word).or_default() |= bit;
            self.file.page_count.fetch_add(1, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Returns the space of the sorted `pages` to the file system.
    pub(super) fn remove(&mut self, pages: &[PageId]) {
        let Some(file) = self.file.open.read().clone() else { return };
        for run in pages.chunk_by(|page, next| page.get() + 1 == next.get()) {
            let removed = run.iter().filter(|id| self.mark_unused(**id)).count() as u64;
            if removed > 0 {
                self.file.page_count.fetch_sub(removed, Ordering::Relaxed);
                let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
                let offset = block_of(run[0]) * block_bytes();
                // Without holes the space is still used again, and returns when the file is empty.
                let _unsupported = fallocate(&file.raw, flags, offset, run.len() as u64 * block_bytes());
            }
        }
        if self.used_blocks.is_empty() {
            self.used_blocks = FxHashMap::default();
            *self.file.open.write() = None;
        }
    }

    /// Returns whether the page was in the file.
    fn mark_unused(&mut self, id: PageId) -> bool {
        let (word, bit) = bit_position(id);
        let Some(bits) = self.used_blocks.get_mut(&word).filter(|bits| **bits & bit != 0) else {
            return false;
        };
        *bits &= !bit;
        if *bits == 0 {
            self.used_blocks.remove(&word);
        }
        true
    }

    fn open(&self) -> PgResult<Arc<OpenFile>> {
        static NEXT_FILE_NUMBER: AtomicU64 = AtomicU64::new(0);
        if let Some(file) = self.file.open.read().clone() {
            return Ok(file);
        }
        let number = NEXT_FILE_NUMBER.fetch_add(1, Ordering::Relaxed);
        let raw = create_unlinked_file(&self.directory, &format!("tables{}.{number}", std::process::id()))?;
        let file = raw.try_clone().map_err(|error| temporary_file_error(&error, "create"))?;
        let file = Arc::new(OpenFile { blocks: ScratchFile::new(file, PAGE_BYTES), raw });
        *self.file.open.write() = Some(file.clone());
        Ok(file)
    }
}

fn block_of(id: PageId) -> u64 {
    id.get() - FIRST_TEMPORARY_PAGE
}

fn bit_position(id: PageId) -> (u64, u64) {
    (block_of(id) / 64, 1 << (block_of(id) % 64))
}

/// The space that a page takes in the file.
fn block_bytes() -> u64 {
    (PAGE_BYTES + if is_encryption_enabled() { TRAILER_BYTES } else { 0 }) as u64
}

/// Returns how many bytes may be added to the disk that `file` is on. Some file systems do not report a size.
fn room_on_disk(file: &File) -> u64 {
    let Some(disk) = fstatvfs(file).ok().filter(|disk| disk.f_blocks > 0) else { return u64::MAX };
    let kept = KEPT_FREE_BYTES.min(disk.f_blocks.saturating_mul(disk.f_frsize) / KEPT_FREE_DISK_DIVISOR);
    disk.f_bavail.saturating_mul(disk.f_frsize).saturating_sub(kept)
}

fn disk_full_error() -> PgError {
    PgError::new(code::DISK_FULL, "could not extend temporary table: No space left on device")
        .detail("The rest of the disk is kept for permanent tables and the log.")
        .hint("Check free disk space.")
}
