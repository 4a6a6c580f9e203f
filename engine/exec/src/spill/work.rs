//! Limits and accounting for a statement's memory and temporary files.

use super::store_file::ResultFiles;
use redoubt_buffer::{create_unlinked_file, temporary_file_error};
use redoubt_crypto::ScratchFile;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::Datum;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The number of bytes by which a reservation may change before its new size is reported to the session's memory
/// account.
const MEMORY_REPORT_THRESHOLD_BYTES: usize = 64 << 10;
/// A sort or a hash table may always hold the session's limit divided by this.
const MIN_SHARE_DIVISOR: u64 = 64;

/// A session's working space: its memory account and its temporary files.
#[derive(Clone, Debug)]
pub struct WorkSpace {
    account: Arc<WorkMemoryAccount>,
    files: Arc<SessionTempFiles>,
}

impl WorkSpace {
    /// Creates an empty working space for a session. Temporary files are created in `directory`, with `owner_id` in
    /// their names.
    pub fn new(directory: PathBuf, owner_id: i32) -> WorkSpace {
        let files = SessionTempFiles { directory, owner_id, ..SessionTempFiles::default() };
        WorkSpace { account: Arc::default(), files: Arc::new(files) }
    }

    /// Removes files left by a server that crashed between creating and unlinking them.
    ///
    /// # Errors
    /// Any file system error, except that the directory does not exist.
    pub fn remove_leftover_files(directory: &Path) -> io::Result<()> {
        match fs::remove_dir_all(directory) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Returns the session's memory account.
    pub fn account(&self) -> &Arc<WorkMemoryAccount> {
        &self.account
    }

    pub(super) fn result_files(&self) -> &ResultFiles {
        &self.files.result_files
    }

    /// Starts recording the removal of files of at least this size (`log_temp_files`). `None` turns recording off.
    pub fn track_temp_file_removals(&self, min_bytes: Option<u64>) {
        self.files.lock_removed_files().min_file_bytes_to_log = min_bytes;
    }

    /// Returns the names and sizes of the removed files recorded since the last call.
    pub fn take_removed_files(&self) -> Vec<(String, u64)> {
        let noted = std::mem::take(&mut self.files.lock_removed_files().unlogged_files);
        noted.into_iter().map(|(number, bytes)| (self.files.file_name(number), bytes)).collect()
    }

    /// Returns the current total size of the temporary files.
    pub fn file_bytes(&self) -> u64 {
        self.files.bytes.load(Ordering::Relaxed)
    }
}

/// A statement's limits for memory and temporary files, and the session's space that they apply to.
#[derive(Clone, Debug)]
pub struct WorkLimits {
    /// The memory limit for a sort or tuple store: `work_mem`.
    pub sort_bytes: usize,
    /// The memory limit for a hash table: `work_mem` times `hash_mem_multiplier`.
    pub hash_limit_bytes: usize,
    /// The memory limit for the hash table of a subquery or recursive UNION. Beyond the limit the table spills, and
    /// each lookup reads a file.
    pub dedup_table_limit_bytes: u64,
    /// The total memory limit for the session's statements.
    pub statement_limit_bytes: u64,
    /// The limit on the session's temporary files (`temp_file_limit`), if any.
    pub temp_file_limit_bytes: Option<u64>,
    /// The session's space, in which usage is counted.
    pub space: WorkSpace,
}

impl WorkLimits {
    /// Returns PostgreSQL's default limits, for the server's internal statements.
    pub fn with_defaults(space: &WorkSpace) -> WorkLimits {
        WorkLimits {
            sort_bytes: 4 << 20,
            hash_limit_bytes: 8 << 20,
            dedup_table_limit_bytes: 32 << 20,
            statement_limit_bytes: 1 << 30,
            temp_file_limit_bytes: None,
            space: space.clone(),
        }
    }

    /// Creates an empty memory reservation.
    pub(crate) fn new_reservation(&self) -> Reservation {
        Reservation {
            account: self.space.account.clone(),
            limit_bytes: self.statement_limit_bytes,
            reserved_bytes: 0,
            reported_bytes: 0,
            is_spillable: false,
            allowed_bytes: usize::MAX,
        }
    }

    /// Creates an empty reservation for an operator that keeps to a limit of its own, which may be above the session's.
    pub(crate) fn new_exempt_reservation(&self) -> Reservation {
        let mut reservation = self.new_reservation();
        reservation.is_spillable = true;
        reservation
    }

    /// Creates a temporary file. It is unlinked before this returns, so it disappears with its last user, even after a
    /// crash.
    ///
    /// # Errors
    /// Fails if the file cannot be created.
    pub fn make_file(&self, block_bytes: usize) -> PgResult<TempFile> {
        let files = &self.space.files;
        let file_number = files.next_file_number.fetch_add(1, Ordering::Relaxed);
        let file = create_unlinked_file(&files.directory, &files.file_name(file_number))?;
        Ok(TempFile {
            file: ScratchFile::new(file, block_bytes),
            file_number,
            bytes: 0,
            limit_bytes: self.temp_file_limit_bytes,
            files: files.clone(),
        })
    }
}

/// The memory used by a session's statements.
#[derive(Debug, Default)]
pub struct WorkMemoryAccount {
    used_bytes: AtomicI64,
    /// The part of the used memory that belongs to tuple stores and to the sorts of maintenance. It does not count
    /// against the memory limit, because they can spill.
    spillable_bytes: AtomicI64,
    peak_bytes: AtomicI64,
}

impl WorkMemoryAccount {
    /// Returns the bytes of memory in use. Each reservation may use up to 64 KiB more that it has not reported yet.
    pub fn used_bytes(&self) -> i64 {
        self.used_bytes.load(Ordering::Relaxed)
    }

    /// Returns the peak memory use.
    pub fn peak_bytes(&self) -> i64 {
        self.peak_bytes.load(Ordering::Relaxed)
    }
}

/// Memory that one operator has charged to its session's account. It is released on drop.
#[derive(Debug)]
pub(crate) struct Reservation {
    account: Arc<WorkMemoryAccount>,
    limit_bytes: u64,
    reserved_bytes: usize,
    reported_bytes: usize,
    is_spillable: bool,
    /// The size above which the operator should spill, as of the last report.
    allowed_bytes: usize,
}

impl Reservation {
    /// Returns the number of bytes reserved.
    #[inline]
    pub(crate) fn bytes(&self) -> usize {
        self.reserved_bytes
    }

    /// Returns the size above which an operator with this limit of its own should spill. That is less once the session
    /// holds half of its limit, so that sorts and hash tables spill before they make the statement fail.
    #[inline]
    pub(crate) fn spill_threshold_bytes(&self, own_limit_bytes: usize) -> usize {
        own_limit_bytes.min(self.allowed_bytes)
    }

    /// Reserves `bytes` more.
    ///
    /// # Errors
    /// `53200` if the session's statements exceed their memory limit.
    #[inline]
    pub(crate) fn add(&mut self, bytes: usize) -> PgResult<()> {
        self.reserved_bytes += bytes;
        if self.reserved_bytes >= self.reported_bytes + MEMORY_REPORT_THRESHOLD_BYTES {
            self.report_and_check_limit()
        } else {
            Ok(())
        }
    }

    /// Reserves `bytes` more for an operator that can spill. Returns whether it should spill now, because the session
    /// uses over half of its limit. Such an operator must not reserve memory in any other way.
    ///
    /// # Errors
    /// `53200` if the server's memory limit is reached.
    #[inline]
    pub(crate) fn add_spillable(&mut self, bytes: usize) -> PgResult<bool> {
        self.reserved_bytes += bytes;
        if self.reserved_bytes < self.reported_bytes + MEMORY_REPORT_THRESHOLD_BYTES {
            return Ok(false);
        }
        self.is_spillable = true;
        self.report_size_to_account().map(|held| held > self.limit_bytes / 2)
    }

    /// Releases `bytes` of this reservation. The shared memory account is updated only when the reservation next
    /// reports its size.
    pub(crate) fn release(&mut self, bytes: usize) {
        self.reserved_bytes = self.reserved_bytes.saturating_sub(bytes);
    }

    /// Sets the total number of bytes reserved.
    ///
    /// # Errors
    /// The same as [`Reservation::add`].
    pub(crate) fn set_bytes(&mut self, bytes: usize) -> PgResult<()> {
        self.reserved_bytes = bytes;
        if self.reserved_bytes.abs_diff(self.reported_bytes) >= MEMORY_REPORT_THRESHOLD_BYTES {
            self.report_and_check_limit()
        } else {
            Ok(())
        }
    }

    /// Releases all reserved memory.
    pub(crate) fn clear(&mut self) {
        self.account.used_bytes.fetch_sub(self.reported_bytes as i64, Ordering::Relaxed);
        if self.is_spillable {
            self.account.spillable_bytes.fetch_sub(self.reported_bytes as i64, Ordering::Relaxed);
        }
        (self.reserved_bytes, self.reported_bytes) = (0, 0);
    }

    /// Reports the reservation's size to the session's memory account, and returns the total bytes that the session has
    /// reserved.
    #[cold]
    fn report_size_to_account(&mut self) -> PgResult<u64> {
        let change = self.reserved_bytes as i64 - self.reported_bytes as i64;
        let held = self.account.used_bytes.fetch_add(change, Ordering::Relaxed) + change;
        if self.is_spillable {
            self.account.spillable_bytes.fetch_add(change, Ordering::Relaxed);
        }
        self.account.peak_bytes.fetch_max(held, Ordering::Relaxed);
        self.reported_bytes = self.reserved_bytes;
        if change > 0 {
            redoubt_functions::memory::check_memory_limit()?;
        }
        Ok(held.max(0) as u64)
    }

    /// Reports the reservation's size now.
    ///
    /// # Errors
    /// The same as [`Reservation::add`].
    #[cold]
    pub(crate) fn report_and_check_limit(&mut self) -> PgResult<()> {
        let held = self.report_size_to_account()?;
        let held = held.saturating_sub(self.account.spillable_bytes.load(Ordering::Relaxed).max(0) as u64);
        self.allowed_bytes = match !self.is_spillable && held > self.limit_bytes / 2 {
            // An operator that has spilled reports again before it reaches this size.
            true => ((self.limit_bytes / MIN_SHARE_DIVISOR) as usize).max(2 * MEMORY_REPORT_THRESHOLD_BYTES),
            false => usize::MAX,
        };
        if held > self.limit_bytes {
            let detail = format!(
                "The statement would hold more than {} kB that cannot be written to temporary files.",
                self.limit_bytes >> 10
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
struct SessionTempFiles {
    directory: PathBuf,
    owner_id: i32,
    next_file_number: AtomicU64,
    bytes: AtomicU64,
    result_files: ResultFiles,
    removed_files: Mutex<RemovedTempFileLog>,
}

impl SessionTempFiles {
    fn file_name(&self, number: u64) -> String {
        format!("pgsql_tmp{}.{number}", self.owner_id)
    }

    fn lock_removed_files(&self) -> MutexGuard<'_, RemovedTempFileLog> {
        self.removed_files.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Removed files that the session has not logged yet.
#[derive(Debug, Default)]
struct RemovedTempFileLog {
    min_file_bytes_to_log: Option<u64>,
    /// The file number and size of each removed file that has not been logged yet.
    unlogged_files: Vec<(u64, u64)>,
}

/// An unlinked temporary file.
#[derive(Debug)]
pub struct TempFile {
    file: ScratchFile,
    file_number: u64,
    bytes: u64,
    limit_bytes: Option<u64>,
    files: Arc<SessionTempFiles>,
}

impl TempFile {
    /// Writes a block.
    ///
    /// # Errors
    /// `53100` and other file system errors.
    pub fn write(&self, block: u64, bytes: &[u8]) -> PgResult<()> {
        self.file.write(block, bytes).map_err(|error| temporary_file_error(&error, "write to"))
    }

    /// Reads a block. `bytes` must have the length that was written.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn read(&self, block: u64, bytes: &mut [u8]) -> PgResult<()> {
        self.file.read(block, bytes).map_err(|error| temporary_file_error(&error, "read from"))
    }

    /// Returns the file's length in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Counts `bytes` more towards the file's size and the session's limit. Call this before writing them.
    ///
    /// # Errors
    /// `53400` if the session's files would exceed their limit.
    pub fn account_for_growth(&mut self, bytes: u64) -> PgResult<()> {
        let all = self.files.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        if let Some(limit) = self.limit_bytes.filter(|limit| all > *limit) {
            self.files.bytes.fetch_sub(bytes, Ordering::Relaxed);
            let message = format!("temporary file size exceeds temp_file_limit ({}kB)", limit >> 10);
            return Err(PgError::new(code::CONFIGURATION_LIMIT_EXCEEDED, message));
        }
        self.bytes += bytes;
        Ok(())
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        self.files.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        let mut removed = self.files.lock_removed_files();
        if removed.min_file_bytes_to_log.is_some_and(|least| self.bytes >= least) {
            removed.unlogged_files.push((self.file_number, self.bytes));
        }
    }
}

/// Returns the in-memory size of a row.
#[inline]
pub(crate) fn row_bytes(row: &[Datum]) -> usize {
    row.iter().map(|value| size_of::<Datum>() + value.payload_bytes()).sum::<usize>()
}
