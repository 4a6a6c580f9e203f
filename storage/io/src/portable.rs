//! Storage in a directory on any file system, using blocking calls on a few threads.
//!
//! Log writes bypass the page cache if the file system allows it. Page writes go through the cache, because rereading a
//! recent page from there is cheaper than an io_uring round trip. Flushes use `fdatasync`. Two separate thread pools
//! keep commits from queueing behind page reads.

mod control;
mod file;
mod in_place;
mod thread_pool;

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::device::Storage;
use crate::names::check_name;
use control::ControlFileWriter;
pub use control::add_second_copy_to_control_files;
pub(crate) use file::FileCore;
pub use file::{LogFile, PageFile};
pub(crate) use thread_pool::IoThreadPool;

/// The name prefix of files that are still being created. No name given by a caller starts with a dot.
const TEMP_PREFIX: &str = ".tmp-";

/// Options for a [`PortableStorage`].
#[derive(Clone, Copy, Debug)]
pub struct PortableOptions {
    /// Whether log files use direct I/O, bypassing the page cache, where the file system supports it.
    pub uses_direct_io_for_log: bool,
    /// The number of threads for writes and flushes of logs. With two, a write can proceed while an earlier one is
    /// flushed.
    pub log_threads: usize,
    /// The number of threads for all I/O other than log writes and flushes.
    pub page_threads: usize,
}

impl Default for PortableOptions {
    fn default() -> Self {
        Self { uses_direct_io_for_log: true, log_threads: 2, page_threads: 4 }
    }
}

impl PortableOptions {
    /// Returns options with enough log threads that none of `shards` shards waits for another's flush.
    pub fn for_shards(shards: usize) -> Self {
        Self { log_threads: shards + 1, ..Self::default() }
    }
}

/// Storage in a directory. Clones share it. Its I/O threads exit once the last clone and the last open file are
/// dropped.
#[derive(Clone, Debug)]
pub struct PortableStorage {
    root: Arc<Path>,
    /// `None` if the storage is read-only.
    control_files: Option<Arc<ControlFileWriter>>,
    log_threads: Arc<IoThreadPool>,
    page_threads: Arc<IoThreadPool>,
    uses_direct_io_for_log: bool,
}

impl PortableStorage {
    /// Opens a directory, creating it if it is missing, and removes temporary files left by a crash. Blocks.
    ///
    /// This does not exclude other processes: see [`crate::DirectoryLock`].
    ///
    /// # Errors
    /// Any operating system error. A full disk alone is not an error.
    pub fn open(root: &Path, options: PortableOptions) -> io::Result<Self> {
        create_directories(root)?;
        sync_parent(root)?;
        clean_up_after_crash(root)?;
        Ok(Self {
            root: root.into(),
            control_files: Some(Arc::new(ControlFileWriter::open(root)?)),
            log_threads: IoThreadPool::start("redoubt-log-io", options.log_threads)?,
            page_threads: IoThreadPool::start("redoubt-page-io", options.page_threads)?,
            uses_direct_io_for_log: options.uses_direct_io_for_log,
        })
    }

    /// Opens a directory so that nothing in it can change. Writes to its files fail. A page file that does not exist is
    /// replaced by an empty one in memory.
    ///
    /// # Errors
    /// When a thread cannot be started.
    pub fn open_read_only(root: &Path) -> io::Result<Self> {
        let threads = IoThreadPool::start("redoubt-page-io", 1)?;
        Ok(Self {
            root: root.into(),
            control_files: None,
            log_threads: Arc::clone(&threads),
            page_threads: threads,
            uses_direct_io_for_log: false,
        })
    }

    fn is_read_only(&self) -> bool {
        self.control_files.is_none()
    }

    /// Returns the writer of control files. Fails if the storage is read-only.
    fn check_writable(&self) -> io::Result<Arc<ControlFileWriter>> {
        self.control_files.clone().ok_or_else(|| io::ErrorKind::ReadOnlyFilesystem.into())
    }

    /// Opens a log for a backend that performs the I/O itself. Returns the path, the file, and the thread pool for
    /// blocking calls.
    pub(crate) async fn open_log_core(
        &self,
        name: &str,
        len_bytes: u64,
    ) -> io::Result<(PathBuf, FileCore, Arc<IoThreadPool>)> {
        let (path, direct) = (self.path(name)?, self.uses_direct_io_for_log);
        let opened = path.clone();
        let core = match self.is_read_only() {
            true => self.page_threads.run(move || FileCore::open_read_only(&opened)).await?,
            false => self.page_threads.run(move || FileCore::open_log(&opened, len_bytes, direct)).await?,
        };
        Ok((path, core, Arc::clone(&self.log_threads)))
    }

    /// Opens a page file for a backend that performs the I/O itself. Returns the path, the file, and the thread pool
    /// for blocking calls.
    pub(crate) async fn open_page_file_for_backend(
        &self,
        name: &str,
    ) -> io::Result<(PathBuf, FileCore, Arc<IoThreadPool>)> {
        let path = self.path(name)?;
        let opened = path.clone();
        let open = if self.is_read_only() { FileCore::open_pages_read_only } else { FileCore::open_pages };
        let core = self.page_threads.run(move || open(&opened)).await?;
        Ok((path, core, Arc::clone(&self.page_threads)))
    }

    /// Returns the thread pool for I/O that commits do not wait for.
    pub(crate) fn page_threads(&self) -> Arc<IoThreadPool> {
        Arc::clone(&self.page_threads)
    }

    fn path(&self, name: &str) -> io::Result<PathBuf> {
        check_name(name)?;
        Ok(self.root.join(name))
    }
}

impl Storage for PortableStorage {
    type Log = LogFile;
    type Pages = PageFile;

    fn disk_reserve(&self) -> Option<crate::DiskReserve> {
        Some(crate::DiskReserve(self.root.to_path_buf()))
    }

    async fn open_log(&self, name: &str, len_bytes: u64) -> io::Result<LogFile> {
        let (_, core, threads) = self.open_log_core(name, len_bytes).await?;
        Ok(LogFile::new(core, threads))
    }

    async fn allocate_log(&self, name: &str, len_bytes: u64) -> io::Result<()> {
        self.check_writable()?;
        let path = self.path(name)?;
        self.page_threads.run(move || FileCore::allocate_log(&path, len_bytes)).await
    }

    async fn open_pages(&self, name: &str) -> io::Result<PageFile> {
        let (_, core, threads) = self.open_page_file_for_backend(name).await?;
        Ok(PageFile::new(core, threads))
    }

    async fn write_control(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let (path, control, bytes) = (self.path(name)?, self.check_writable()?, bytes.to_vec());
        self.page_threads.run(move || control.write(&path, &bytes)).await
    }

    async fn read_control(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        let path = self.path(name)?;
        let may_repair = !self.is_read_only();
        self.page_threads.run(move || control::read(&path, may_repair)).await
    }

    async fn remove(&self, name: &str) -> io::Result<()> {
        self.check_writable()?;
        let path = self.path(name)?;
        self.page_threads
            .run(move || match fs::remove_file(&path) {
                Ok(()) => sync_parent(&path),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                Err(error) => Err(error),
            })
            .await
    }

    async fn list_names(&self) -> io::Result<Vec<String>> {
        let root = Arc::clone(&self.root);
        self.page_threads
            .run(move || {
                let mut names = Vec::new();
                visit_files(&root, &mut |path| {
                    let name = path.strip_prefix(&root).ok().and_then(Path::to_str);
                    names.extend(name.filter(|name| check_name(name).is_ok()).map(str::to_owned));
                    Ok(())
                })?;
                names.sort();
                Ok(names)
            })
            .await
    }
}

/// Makes a directory entry durable.
fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    File::open(parent)?.sync_all()
}

/// Creates a directory and its ancestors, making each entry durable before anything is created inside it.
fn create_directories(path: &Path) -> io::Result<()> {
    if path.as_os_str().is_empty() || path.is_dir() {
        return Ok(());
    }
    if let Some(parent) = path.parent() {
        create_directories(parent)?;
    }
    match fs::create_dir(path) {
        Ok(()) => sync_parent(path),
        // Another thread may have been faster.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists && path.is_dir() => sync_parent(path),
        Err(error) => Err(error),
    }
}

/// Returns the temporary path under which a file is created before it is renamed.
fn temp_path(path: &Path) -> PathBuf {
    let mut name = std::ffi::OsString::from(TEMP_PREFIX);
    name.push(path.file_name().expect("checked names end in a file name"));
    path.with_file_name(name)
}

/// Creates a file atomically: under its final name it is either complete and durable, or absent.
///
/// A failed flush is not retried. The temporary file and its contents are discarded.
fn create_atomically(path: &Path, fill: impl FnOnce(&File, &Path) -> io::Result<()>) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        create_directories(parent)?;
    }
    let temporary = temp_path(path);
    let create = || {
        let file = File::options().read(true).write(true).create(true).truncate(true).open(&temporary)?;
        fill(&file, &temporary)?;
        file.sync_all()?;
        fs::rename(&temporary, path)
    };
    if let Err(error) = create() {
        // Errors are ignored: a leftover file only takes space until the storage is next opened.
        let _ = fs::remove_file(&temporary);
        return Err(error);
    }
    sync_parent(path)
}

/// Removes temporary files left by a crash, and flushes all directories. The previous process may have created a
/// directory without flushing it. Files in such a directory could be lost even after they are flushed.
fn clean_up_after_crash(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() && is_storage_file_name(&entry) {
            clean_up_after_crash(&entry.path())?;
        } else if kind.is_file()
            && entry.file_name().to_str().is_some_and(|name| name.starts_with(TEMP_PREFIX))
        {
            fs::remove_file(entry.path())?;
        }
    }
    File::open(directory)?.sync_all()
}

fn visit_files(directory: &Path, visit: &mut impl FnMut(&Path) -> io::Result<()>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        if kind.is_dir() && is_storage_file_name(&entry) {
            visit_files(&entry.path(), visit)?;
        } else if kind.is_file() {
            visit(&entry.path())?;
        }
    }
    Ok(())
}

/// Whether a directory entry's name is valid for a storage file. Other entries must be skipped: a file system's
/// `lost+found`, for example, cannot even be listed.
fn is_storage_file_name(entry: &fs::DirEntry) -> bool {
    entry.file_name().to_str().is_some_and(|name| check_name(name).is_ok())
}
