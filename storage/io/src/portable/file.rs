//! Log and page files.

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::num::NonZeroU64;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use rustix::fs::{Advice, FallocateFlags, MemfdFlags, OFlags, fadvise, fallocate, memfd_create};
use rustix::io::{Errno, ReadWriteFlags, preadv2};

use super::in_place::{convert_log, overwrite_in_place};
use super::thread_pool::IoThreadPool;
use super::{create_atomically, create_directories, sync_parent};
use crate::buffer::{IO_ALIGNMENT, IoBuf};
use crate::bulk_read::FileRange;
use crate::device::{LogDevice, PageDevice};
use crate::reserve::{FileKind, can_grow};

/// How much is written at a time while a log file is filled with zeroes.
const ZERO_FILL_STEP_BYTES: usize = 1024 * 1024;
/// How much of a log is brought into the page cache when a read misses it.
const READ_AROUND_BYTES: u64 = 256 << 10;
/// When a page file is opened, this many bytes at its start are dropped from the page cache, so that its superblocks
/// are read from disk. The range is far larger than the superblocks, because the kernel drops only whole folios.
/// Dropping the whole file would take time proportional to its size, and slow down the first reads.
const PAGE_CACHE_DROP_PREFIX_BYTES: u64 = 32 << 20;

/// A log file; clones share it.
#[derive(Clone, Debug)]
pub struct LogFile {
    core: Arc<FileCore>,
    threads: Arc<IoThreadPool>,
}

/// A page file; clones share it.
#[derive(Clone, Debug)]
pub struct PageFile {
    core: Arc<FileCore>,
    threads: Arc<IoThreadPool>,
}

impl LogFile {
    pub(crate) fn core(&self) -> &FileCore {
        &self.core
    }

    pub(super) fn new(core: FileCore, threads: Arc<IoThreadPool>) -> Self {
        Self { core: Arc::new(core), threads }
    }
}

impl PageFile {
    pub(crate) fn core(&self) -> &FileCore {
        &self.core
    }

    pub(super) fn new(core: FileCore, threads: Arc<IoThreadPool>) -> Self {
        Self { core: Arc::new(core), threads }
    }
}

impl LogDevice for LogFile {
    async fn write_at(&self, offset: u64, bytes: IoBuf) -> io::Result<()> {
        let core = Arc::clone(&self.core);
        self.threads.run(move || core.write(offset, &bytes)).await
    }

    async fn flush(&self) -> io::Result<()> {
        let core = Arc::clone(&self.core);
        self.threads.run(move || core.flush()).await
    }

    async fn write_at_and_flush(&self, offset: u64, bytes: IoBuf) -> io::Result<()> {
        let core = Arc::clone(&self.core);
        self.threads.run(move || core.write(offset, &bytes).and_then(|()| core.flush())).await
    }

    async fn read_at(&self, offset: u64, len: usize) -> io::Result<IoBuf> {
        if let Some(bytes) = self.core.read_if_cached(offset, len)? {
            return Ok(bytes);
        }
        let core = Arc::clone(&self.core);
        self.threads.run(move || core.read(offset, len)).await
    }

    fn len_bytes(&self) -> u64 {
        self.core.len_bytes()
    }
}

impl PageDevice for PageFile {
    async fn write_at(&self, offset: u64, bytes: IoBuf) -> io::Result<()> {
        let core = Arc::clone(&self.core);
        self.threads.run(move || core.write(offset, &bytes)).await
    }

    async fn flush(&self) -> io::Result<()> {
        let core = Arc::clone(&self.core);
        self.threads.run(move || core.flush()).await
    }

    async fn read_at(&self, offset: u64, len: usize) -> io::Result<IoBuf> {
        if let Some(bytes) = self.core.read_if_cached(offset, len)? {
            return Ok(bytes);
        }
        let core = Arc::clone(&self.core);
        self.threads.run(move || core.read(offset, len)).await
    }

    async fn grow(&self, len_bytes: u64) -> io::Result<()> {
        let core = Arc::clone(&self.core);
        self.threads.run(move || core.grow(len_bytes)).await
    }

    async fn punch_hole(&self, offset: u64, len: u64) -> io::Result<bool> {
        let core = Arc::clone(&self.core);
        self.threads.run(move || core.punch_hole(offset, len)).await
    }

    async fn fill_hole(&self, offset: u64, len: u64) -> io::Result<()> {
        let core = Arc::clone(&self.core);
        self.threads.run(move || core.fill_hole(offset, len)).await
    }

    fn len_bytes(&self) -> u64 {
        self.core.len_bytes()
    }
}

/// An open file and its blocking I/O operations.
#[derive(Debug)]
pub(crate) struct FileCore {
    /// The file's name in error messages.
    name: String,
    /// The descriptor for I/O through the page cache. All flushes use this descriptor, because the kernel reports a
    /// failed write-back once per descriptor. A report to a descriptor that is never flushed would be missed.
    buffered_file: File,
    /// The descriptor for direct I/O, if that is enabled and supported.
    direct_file: Option<File>,
    len_bytes: AtomicU64,
    /// Serialises flushes. After a write error, the kernel would report it to only one of two concurrent flushes, and
    /// the other would succeed even though its writes were lost.
    flush_lock: Mutex<()>,
    grow_lock: Mutex<()>,
    /// The error of the first failed flush. Once it is set, the file rejects writes and flushes.
    flush_error: OnceLock<String>,
}

impl FileCore {
    pub(super) fn open_log(path: &Path, len_bytes: u64, direct: bool) -> io::Result<Self> {
        create_log(path, |file, temporary| fill_with_zeroes(file, temporary, len_bytes, direct))?;
        let direct = if direct { open_direct(path)? } else { None };
        Self::from_files(path, File::options().read(true).write(true).open(path)?, direct, None)
    }

    pub(super) fn allocate_log(path: &Path, len_bytes: u64) -> io::Result<()> {
        create_log(path, |file, _| match allocate(file, FileKind::Log, 0, len_bytes)? {
            true => Ok(()),
            // Without allocated space, a write to the log could hit a full disk.
            false => fill_with_zeroes(file, path, len_bytes, false),
        })
    }

    pub(super) fn open_pages(path: &Path) -> io::Result<Self> {
        if let Some(parent) = path.parent() {
            create_directories(parent)?;
        }
        let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
        if file.metadata()?.len() == 0 {
            overwrite_in_place(&file)?;
        }
        // Flush the directory even if the file existed, because its creator may have crashed before the entry was
        // durable.
        sync_parent(path)?;
        Self::from_files(path, file, None, NonZeroU64::new(PAGE_CACHE_DROP_PREFIX_BYTES))
    }

    pub(super) fn open_read_only(path: &Path) -> io::Result<Self> {
        Self::from_files(path, File::open(path)?, None, None)
    }

    /// Like `open_read_only`, but returns an empty file in memory if there is none.
    pub(super) fn open_pages_read_only(path: &Path) -> io::Result<Self> {
        match Self::open_read_only(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Self::from_files(path, memfd_create("pages", MemfdFlags::CLOEXEC)?.into(), None, None)
            }
            opened => opened,
        }
    }

    /// Wraps open descriptors. Drops the first `stale_bytes` of the file from the page cache, or the whole file if that
    /// is `None`.
    fn from_files(
        path: &Path,
        buffered_file: File,
        direct_file: Option<File>,
        stale_bytes: Option<NonZeroU64>,
    ) -> io::Result<Self> {
        // Flush whatever a killed process left unflushed, because it is about to be read and trusted. Dirty pages would
        // also survive the cache drop below.
        let len_bytes = buffered_file.metadata()?.len();
        if len_bytes > 0 {
            buffered_file.sync_data()?;
        }
        // After a failed write-back, the page cache may hold data that never reached the medium but appears clean. Drop
        // what the previous process left there, so that recovery reads what is really stored. Some file systems do not
        // support this.
        let _ = fadvise(&buffered_file, 0, stale_bytes, Advice::DontNeed);
        Ok(Self {
            name: path.display().to_string(),
            len_bytes: AtomicU64::new(len_bytes),
            buffered_file,
            direct_file,
            flush_lock: Mutex::new(()),
            grow_lock: Mutex::new(()),
            flush_error: OnceLock::new(),
        })
    }

    /// Closes the direct I/O descriptor, for a backend that does direct I/O itself. Also returns whether direct I/O is
    /// available.
    pub(crate) fn close_direct_file(self) -> (Self, bool) {
        let is_direct = self.direct_file.is_some();
        (Self { direct_file: None, ..self }, is_direct)
    }

    /// Checks that these ranges are readable, and returns a duplicate descriptor for reading them through the page
    /// cache.
    pub(crate) fn clone_for_reading(&self, ranges: &[FileRange]) -> io::Result<File> {
        ranges.iter().try_for_each(|stretch| self.check_readable(stretch.offset, stretch.len))?;
        self.buffered_file.try_clone()
    }

    /// Returns the file's name for error messages.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn len_bytes(&self) -> u64 {
        self.len_bytes.load(Ordering::Acquire)
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.check_writable(offset, bytes.len())?;
        self.file_for_write(offset, bytes).write_all_at(bytes, offset)
    }

    fn flush(&self) -> io::Result<()> {
        let _one_at_a_time = self.flush_lock.lock().unwrap_or_else(PoisonError::into_inner);
        self.check_not_failed()?;
        // Mark the file as failed under the lock, before any caller sees the error.
        self.buffered_file.sync_data().inspect_err(|error| self.mark_failed(error))
    }

    fn read(&self, offset: u64, len: usize) -> io::Result<IoBuf> {
        self.check_readable(offset, len)?;
        let mut bytes = IoBuf::zeroed(len);
        self.buffered_file.read_exact_at(&mut bytes, offset)?;
        Ok(bytes)
    }

    /// Reads on the caller's thread if the data is in the page cache. Returns `None` if the read would block.
    pub(crate) fn read_if_cached(&self, offset: u64, len: usize) -> io::Result<Option<IoBuf>> {
        self.check_readable(offset, len)?;
        let mut bytes = IoBuf::unaligned(len);
        let read =
            preadv2(&self.buffered_file, &mut [IoSliceMut::new(&mut bytes)], offset, ReadWriteFlags::NOWAIT);
        if read != Ok(len) && self.direct_file.is_some() {
            // Log writes bypass the page cache, so prefetch the surrounding records, which other pages will need.
            let around = offset - offset % READ_AROUND_BYTES;
            let _ =
                fadvise(&self.buffered_file, around, NonZeroU64::new(READ_AROUND_BYTES), Advice::WillNeed);
        }
        // A partial read, or any error, is left to the blocking call.
        Ok((read == Ok(len)).then_some(bytes))
    }

    pub(crate) fn grow(&self, len_bytes: u64) -> io::Result<()> {
        let _one_at_a_time = self.grow_lock.lock().unwrap_or_else(PoisonError::into_inner);
        self.check_not_failed()?;
        let old_bytes = self.len_bytes();
        if len_bytes <= old_bytes {
            return Ok(());
        }
        if let Err(error) = allocate(&self.buffered_file, FileKind::Pages, old_bytes, len_bytes - old_bytes) {
            // Undo any partial allocation. If that fails too, the original error matters more than the excess length.
            let _ = self.buffered_file.set_len(old_bytes);
            return Err(error);
        }
        self.len_bytes.store(len_bytes, Ordering::Release);
        Ok(())
    }

    pub(crate) fn punch_hole(&self, offset: u64, len: u64) -> io::Result<bool> {
        self.check_writable(offset, len as usize)?;
        match fallocate(
            &self.buffered_file,
            FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
            offset,
            len,
        ) {
            Ok(()) => Ok(true),
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(false),
            Err(errno) => Err(errno.into()),
        }
    }

    pub(crate) fn fill_hole(&self, offset: u64, len: u64) -> io::Result<()> {
        self.check_writable(offset, len as usize)?;
        allocate(&self.buffered_file, FileKind::Pages, offset, len).map(drop)
    }

    /// Returns the descriptor for a write: the direct one if offset, length and memory address are all aligned.
    pub(crate) fn file_for_write(&self, offset: u64, bytes: &[u8]) -> &File {
        let is_aligned = (offset as usize | bytes.len() | bytes.as_ptr().addr()).is_multiple_of(IO_ALIGNMENT);
        self.direct_file.as_ref().filter(|_| is_aligned).unwrap_or(&self.buffered_file)
    }

    /// Returns the descriptor for reads and flushes, which goes through the page cache.
    pub(crate) fn buffered_file(&self) -> &File {
        &self.buffered_file
    }

    /// Drops the file from the page cache on another thread. Otherwise each direct write would have to invalidate its
    /// own range.
    pub(crate) fn drop_from_page_cache(&self, threads: &IoThreadPool) {
        if let Ok(file) = self.buffered_file.try_clone() {
            drop(threads.run(move || Ok(fadvise(&file, 0, None, Advice::DontNeed)?)));
        }
    }

    fn contains_range(&self, offset: u64, len: usize) -> bool {
        offset.checked_add(len as u64).is_some_and(|end| end <= self.len_bytes())
    }

    /// Fails if a write would extend beyond the end of the file, or if a flush has failed.
    pub(crate) fn check_writable(&self, offset: u64, len: usize) -> io::Result<()> {
        self.check_not_failed()?;
        if self.contains_range(offset, len) {
            return Ok(());
        }
        let text = format!("{}: write of {len} bytes at {offset} beyond the end", self.name);
        Err(io::Error::new(io::ErrorKind::InvalidInput, text))
    }

    /// Records a failed flush, after which all writes and flushes are rejected.
    pub(crate) fn mark_failed(&self, error: &io::Error) {
        // Only the first error is kept.
        let _ = self.flush_error.set(error.to_string());
    }

    pub(crate) fn check_readable(&self, offset: u64, len: usize) -> io::Result<()> {
        if self.contains_range(offset, len) {
            return Ok(());
        }
        let text = format!("{}: read of {len} bytes at {offset} beyond the end", self.name);
        Err(io::Error::new(io::ErrorKind::UnexpectedEof, text))
    }

    pub(crate) fn check_not_failed(&self) -> io::Result<()> {
        match self.flush_error.get() {
            None => Ok(()),
            Some(error) => {
                Err(io::Error::other(format!("{}: unusable since a flush failed: {error}", self.name)))
            }
        }
    }
}

/// Creates a log file with `make`, unless it exists.
fn create_log(path: &Path, make: impl FnOnce(&File, &Path) -> io::Result<()>) -> io::Result<()> {
    // Concurrent attempts to create the same file must end up with the same file.
    static CREATION_LOCK: Mutex<()> = Mutex::new(());
    let _one_at_a_time = CREATION_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    if path.try_exists()? {
        return convert_log(path);
    }
    create_atomically(path, |file, temporary| {
        overwrite_in_place(file)?;
        make(file, temporary)
    })
}

/// Allocates disk space for a hole, or for a range at the end of a file. The range then reads as zeroes. Returns
/// whether disk space was actually reserved for the range.
fn allocate(file: &File, kind: FileKind, offset: u64, len: u64) -> io::Result<bool> {
    if !can_grow(file, kind, len) {
        return Err(Errno::NOSPC.into());
    }
    match fallocate(file, FallocateFlags::empty(), offset, len) {
        Ok(()) => Ok(true),
        // The file system does not support preallocation, so a later write may hit a full disk.
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => {
            file.set_len(file.metadata()?.len().max(offset + len)).map(|()| false)
        }
        Err(errno) => Err(errno.into()),
    }
}

/// Writes zeroes to all of a log's blocks. Later writes then change no file system metadata, so their flushes need not
/// wait for any.
fn fill_with_zeroes(file: &File, path: &Path, len_bytes: u64, direct: bool) -> io::Result<()> {
    if len_bytes > 0 {
        allocate(file, FileKind::Log, 0, len_bytes)?;
    }
    let direct = if direct { open_direct(path)? } else { None };
    let zeroes = IoBuf::zeroed(ZERO_FILL_STEP_BYTES);
    let mut offset = 0;
    while offset < len_bytes {
        let len = (len_bytes - offset).min(ZERO_FILL_STEP_BYTES as u64) as usize;
        let handle = if len.is_multiple_of(IO_ALIGNMENT) { direct.as_ref().unwrap_or(file) } else { file };
        handle.write_all_at(&zeroes[..len], offset)?;
        offset += len as u64;
    }
    Ok(())
}

/// Opens a file for direct I/O. Returns `None` if the file system or the file does not support it.
fn open_direct(path: &Path) -> io::Result<Option<File>> {
    let flags = i32::try_from(OFlags::DIRECT.bits()).expect("the flag is a small number");
    let file = match File::options().read(true).write(true).custom_flags(flags).open(path) {
        Ok(file) => file,
        Err(error) if is_direct_io_unsupported(&error) => return Ok(None),
        Err(error) => return Err(error),
    };
    // Some file systems accept the flag and then reject every transfer. A file shorter than a block never gets a direct
    // transfer.
    let mut block = IoBuf::zeroed(IO_ALIGNMENT);
    match file.read_at(&mut block, 0) {
        Ok(_) => Ok(Some(file)),
        Err(error) if is_direct_io_unsupported(&error) => Ok(None),
        Err(error) => Err(error),
    }
}

fn is_direct_io_unsupported(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a file whose flush fails on any machine: `/dev/null` accepts writes but cannot be flushed.
    fn unflushable_file() -> FileCore {
        let path = Path::new("/dev/null");
        let core = FileCore::from_files(
            path,
            File::options().read(true).write(true).open(path).expect("opens"),
            None,
            None,
        );
        let core = core.expect("a length");
        core.len_bytes.store(1 << 20, Ordering::Release);
        core
    }

    #[test]
    fn a_failed_flush_makes_the_file_unwritable() {
        let core = unflushable_file();
        core.write(0, &[1; 10]).expect("alive");
        assert_eq!(core.flush().expect_err("refused").kind(), io::ErrorKind::InvalidInput);
        // All further operations are rejected without reaching the device.
        for result in [core.flush(), core.write(0, &[1; 10]), core.grow(1 << 21)] {
            let error = result.expect_err("dead").to_string();
            assert!(error.starts_with("/dev/null: unusable since a flush failed: "), "{error}");
        }
    }

    #[test]
    fn opening_a_page_file_drops_only_its_head_from_the_page_cache() {
        const RANGE_BYTES: usize = 1 << 20;
        let disk_bytes = || -> usize {
            let counts = std::fs::read_to_string("/proc/thread-self/io").unwrap_or_default();
            counts.lines().find_map(|line| line.strip_prefix("read_bytes: ")?.parse().ok()).unwrap_or(0)
        };
        let dir = tempfile::tempdir().expect("a directory");
        let (path, far) = (dir.path().join("file"), 2 * PAGE_CACHE_DROP_PREFIX_BYTES);
        let file = File::create(&path).expect("created");
        [0, far].into_iter().for_each(|at| file.write_all_at(&vec![7; RANGE_BYTES], at).expect("written"));
        let from_disk = |core: FileCore| {
            [0, far].map(|at| {
                let before = disk_bytes();
                core.read(at, RANGE_BYTES).expect("read");
                disk_bytes() - before > RANGE_BYTES / 2
            })
        };
        let of_pages = from_disk(FileCore::open_pages(&path).expect("opened"));
        let of_log = from_disk(FileCore::open_log(&path, 0, false).expect("opened"));
        let control = FileCore::open_pages(&path).expect("opened");
        file.sync_all().expect("flushed");
        fadvise(&file, 0, None, Advice::DontNeed).expect("advised");
        match from_disk(control) {
            [false, false] => println!("SKIPPED: TMPDIR is on no disk whose reads the kernel counts"),
            _ => assert_eq!((of_pages, of_log), ([true, false], [true, true])),
        }
    }

    #[test]
    fn concurrent_creation_yields_one_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("chunk");
        let start = std::sync::Barrier::new(8);
        let lengths: Vec<io::Result<u64>> = std::thread::scope(|scope| {
            let open = || {
                start.wait();
                FileCore::open_log(&path, 1 << 20, false).map(|core| core.len_bytes())
            };
            let threads: Vec<_> = (0..8).map(|_| scope.spawn(open)).collect();
            threads.into_iter().map(|thread| thread.join().expect("no panic")).collect()
        });
        for length in lengths {
            assert_eq!(length.expect("opened"), 1 << 20);
        }
    }
}
