//! How much a statement may hold, in memory and in temporary files.

use super::store_file::ResultFiles;
use redoubt_crypto::ScratchFile;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use std::fs::{self, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Bytes that a holder may have taken without saying so.
const STEP_BYTES: usize = 64 << 10;

/// A session's space for temporary data: the account of what it holds, and where its files go.
#[derive(Clone, Debug)]
pub struct WorkSpace {
    account: Arc<Account>,
    files: Arc<Files>,
}

impl WorkSpace {
    /// An empty space. `directory` is where temporary files go, `owner` part of their names.
    pub fn new(directory: PathBuf, owner: i32) -> WorkSpace {
        let files = Files { directory, owner, ..Files::default() };
        WorkSpace { account: Arc::default(), files: Arc::new(files) }
    }

    /// Removes what a server that died between making a file and taking its name away has left.
    ///
    /// # Errors
    /// Those of the file system, other than that there is no such directory.
    pub fn clean(directory: &Path) -> io::Result<()> {
        match fs::remove_dir_all(directory) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// What the session holds.
    pub fn account(&self) -> &Arc<Account> {
        &self.account
    }

    pub(super) fn result_files(&self) -> &ResultFiles {
        &self.files.results
    }

    /// From now on, notes the removal of files of at least this size (`log_temp_files`), or of none.
    pub fn note_removed_files(&self, least_bytes: Option<u64>) {
        self.files.removed().least_bytes = least_bytes;
    }

    /// The names and sizes of the files that have been noted since the last call.
    pub fn take_removed_files(&self) -> Vec<(String, u64)> {
        let noted = std::mem::take(&mut self.files.removed().noted);
        noted.into_iter().map(|(number, bytes)| (self.files.name(number), bytes)).collect()
    }

    /// Bytes in temporary files now.
    pub fn file_bytes(&self) -> u64 {
        self.files.bytes.load(Ordering::Relaxed) + self.files.result_bytes.load(Ordering::Relaxed)
    }
}

/// A statement's limits, in a session's space.
#[derive(Clone, Debug)]
pub struct Work {
    /// Bytes that a sort or a store may hold in memory: `work_mem`.
    pub sort_bytes: usize,
    /// Bytes that a hash table may hold: `work_mem` times `hash_mem_multiplier`.
    pub hash_bytes: usize,
    /// Bytes that the hash table of a subquery or a recursive UNION may hold. Beyond that each look-up reads a file.
    pub row_set_bytes: u64,
    /// Bytes that the session's statements may hold in memory in all.
    pub statement_bytes: u64,
    /// Bytes of temporary files that the session may have (`temp_file_limit`), if that is limited.
    pub file_bytes: Option<u64>,
    /// A separate limit for the files of results that are kept for later, if they do not count against the one above.
    pub result_file_bytes: Option<u64>,
    /// Where it all is counted.
    pub space: WorkSpace,
}

impl Work {
    /// PostgreSQL's defaults, for statements of the server's own.
    pub fn standard(space: &WorkSpace) -> Work {
        Work {
            sort_bytes: 4 << 20,
            hash_bytes: 8 << 20,
            row_set_bytes: 32 << 20,
            statement_bytes: 1 << 30,
            file_bytes: None,
            result_file_bytes: None,
            space: space.clone(),
        }
    }

    /// A reservation of nothing yet.
    pub(crate) fn reserve(&self) -> Reservation {
        Reservation {
            account: self.space.account.clone(),
            limit: self.statement_bytes,
            bytes: 0,
            reported: 0,
            is_spillable: false,
        }
    }

    /// Makes a temporary file. It has no name by the time this returns, so that it goes with its last user,
    /// however that ends.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn make_file(&self, block_bytes: usize) -> PgResult<TempFile> {
        let files = &self.space.files;
        let number = files.made.fetch_add(1, Ordering::Relaxed);
        let path = files.directory.join(files.name(number));
        let open = || OpenOptions::new().read(true).write(true).create(true).truncate(true).open(&path);
        let opened = match open() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                fs::create_dir_all(&files.directory).and_then(|()| open())
            }
            other => other,
        };
        let file = opened
            .and_then(|file| fs::remove_file(&path).map(|()| file))
            .map_err(|error| file_error(&error, "create"))?;
        Ok(TempFile {
            file: ScratchFile::new(file, block_bytes),
            number,
            bytes: 0,
            limit: self.file_bytes,
            is_counted_apart: false,
            files: files.clone(),
        })
    }
}

/// The bytes that a session's statements hold in memory.
#[derive(Debug, Default)]
pub struct Account {
    held: AtomicI64,
    /// The part of it that stores hold. They can spill, so it does not count against the limit.
    spillable: AtomicI64,
    peak: AtomicI64,
}

impl Account {
    /// Bytes held now, but for what holders have not yet reported: 64 KiB each at most.
    pub fn held_bytes(&self) -> i64 {
        self.held.load(Ordering::Relaxed)
    }

    /// The most bytes that were ever held.
    pub fn peak_bytes(&self) -> i64 {
        self.peak.load(Ordering::Relaxed)
    }
}

/// What one holder has taken of its session's account; given back when this is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    account: Arc<Account>,
    limit: u64,
    bytes: usize,
    reported: usize,
    is_spillable: bool,
}

impl Reservation {
    /// Bytes taken.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Takes so many more.
    ///
    /// # Errors
    /// `53200` when the session's statements hold more than they may.
    #[inline]
    pub(crate) fn add(&mut self, bytes: usize) -> PgResult<()> {
        self.bytes += bytes;
        if self.bytes >= self.reported + STEP_BYTES { self.report() } else { Ok(()) }
    }

    /// Takes so many more for a holder that can write them to a file, and says whether it should, because the session
    /// holds half of its limit. Such a holder takes bytes in no other way.
    ///
    /// # Errors
    /// `53200` at the server's memory limit.
    #[inline]
    pub(crate) fn add_spillable(&mut self, bytes: usize) -> PgResult<bool> {
        self.bytes += bytes;
        if self.bytes < self.reported + STEP_BYTES {
            return Ok(false);
        }
        self.is_spillable = true;
        self.tell_account().map(|held| held > self.limit / 2)
    }

    /// Gives so many back. The account is told with the next report.
    pub(crate) fn release(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
    }

    /// Says how many are taken in all.
    ///
    /// # Errors
    /// As [`Reservation::add`].
    pub(crate) fn set(&mut self, bytes: usize) -> PgResult<()> {
        self.bytes = bytes;
        if self.bytes.abs_diff(self.reported) >= STEP_BYTES { self.report() } else { Ok(()) }
    }

    /// Gives all back.
    pub(crate) fn clear(&mut self) {
        self.account.held.fetch_sub(self.reported as i64, Ordering::Relaxed);
        if self.is_spillable {
            self.account.spillable.fetch_sub(self.reported as i64, Ordering::Relaxed);
        }
        (self.bytes, self.reported) = (0, 0);
    }

    /// Returns what the session holds.
    #[cold]
    fn tell_account(&mut self) -> PgResult<u64> {
        let change = self.bytes as i64 - self.reported as i64;
        let held = self.account.held.fetch_add(change, Ordering::Relaxed) + change;
        if self.is_spillable {
            self.account.spillable.fetch_add(change, Ordering::Relaxed);
        }
        self.account.peak.fetch_max(held, Ordering::Relaxed);
        self.reported = self.bytes;
        if change > 0 {
            redoubt_functions::memory::check()?;
        }
        Ok(held.max(0) as u64)
    }

    #[cold]
    fn report(&mut self) -> PgResult<()> {
        let held = self.tell_account()?;
        if held.saturating_sub(self.account.spillable.load(Ordering::Relaxed).max(0) as u64) > self.limit {
            let detail = format!(
                "The statement would hold more than {} kB that cannot be written to temporary files.",
                self.limit >> 10
            );
            return Err(PgError::new(code::OUT_OF_MEMORY, "out of memory")
                .detail(detail)
                .hint("Consider raising \"redoubt.statement_memory\"."));
        }
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.clear();
    }
}

/// A session's temporary files.
#[derive(Debug, Default)]
struct Files {
    directory: PathBuf,
    owner: i32,
    made: AtomicU64,
    bytes: AtomicU64,
    /// The bytes of the files that count against [`Work::result_file_bytes`] instead.
    result_bytes: AtomicU64,
    results: ResultFiles,
    removed: Mutex<Removed>,
}

impl Files {
    fn name(&self, number: u64) -> String {
        format!("pgsql_tmp{}.{number}", self.owner)
    }

    fn removed(&self) -> MutexGuard<'_, Removed> {
        self.removed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Files that are gone, and that the session has yet to log.
#[derive(Debug, Default)]
struct Removed {
    least_bytes: Option<u64>,
    /// Numbers and sizes.
    noted: Vec<(u64, u64)>,
}

/// A file without a name.
#[derive(Debug)]
pub struct TempFile {
    file: ScratchFile,
    number: u64,
    bytes: u64,
    limit: Option<u64>,
    is_counted_apart: bool,
    files: Arc<Files>,
}

impl TempFile {
    /// Writes a block.
    ///
    /// # Errors
    /// `53100`, and the others of the file system.
    pub fn write(&self, block: u64, bytes: &[u8]) -> PgResult<()> {
        self.file.write(block, bytes).map_err(|error| file_error(&error, "write to"))
    }

    /// Reads a block, as long as it was written.
    ///
    /// # Errors
    /// Those of the file system.
    pub fn read(&self, block: u64, bytes: &mut [u8]) -> PgResult<()> {
        self.file.read(block, bytes).map_err(|error| file_error(&error, "read from"))
    }

    /// Makes an empty file count against the separate limit for results.
    pub(super) fn count_apart(&mut self, limit: u64) {
        assert_eq!(self.bytes, 0);
        (self.limit, self.is_counted_apart) = (Some(limit), true);
    }

    fn counter(&self) -> &AtomicU64 {
        if self.is_counted_apart { &self.files.result_bytes } else { &self.files.bytes }
    }

    /// Its length.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Counts so many bytes more, before they are written.
    ///
    /// # Errors
    /// `53400` when the session's files are larger than they may be.
    pub fn extend(&mut self, bytes: u64) -> PgResult<()> {
        let all = self.counter().fetch_add(bytes, Ordering::Relaxed) + bytes;
        if let Some(limit) = self.limit.filter(|limit| all > *limit) {
            self.counter().fetch_sub(bytes, Ordering::Relaxed);
            let message = format!("temporary file size exceeds temp_file_limit ({}kB)", limit >> 10);
            return Err(PgError::new(code::CONFIGURATION_LIMIT_EXCEEDED, message));
        }
        self.bytes += bytes;
        Ok(())
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        self.counter().fetch_sub(self.bytes, Ordering::Relaxed);
        let mut removed = self.files.removed();
        if removed.least_bytes.is_some_and(|least| self.bytes >= least) {
            removed.noted.push((self.number, self.bytes));
        }
    }
}

/// What the file system says, as the client hears it.
fn file_error(error: &io::Error, action: &str) -> PgError {
    let code = if error.kind() == io::ErrorKind::StorageFull { code::DISK_FULL } else { code::IO_ERROR };
    PgError::new(code, format!("could not {action} temporary file: {error}"))
}

/// The bytes of a row in memory.
#[inline]
pub(crate) fn row_bytes(row: &[Datum]) -> usize {
    row.iter().map(|value| size_of::<Datum>() + value.payload_bytes()).sum::<usize>()
}
