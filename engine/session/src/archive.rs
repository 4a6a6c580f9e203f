//! The sessions' interface to the archiver, which runs in the server.

use crate::instance::Instance;
use redoubt_error::PgResult;
use redoubt_page::Lsn;

/// The archiver operations that SQL functions use.
pub trait ArchiveControl: Send + Sync {
    /// Waits until everything written so far can be restored from the archive, and returns that LSN. If `point` is
    /// given, also creates a restore point of that name.
    ///
    /// # Errors
    /// Fails if the archive's object store fails, or if `check`, which is called periodically, fails.
    fn archive_now(&self, point: Option<&str>, check: &dyn Fn() -> PgResult<()>) -> PgResult<Lsn>;

    /// Creates a named snapshot at an LSN returned by [`ArchiveControl::archive_now`].
    ///
    /// # Errors
    /// Fails if the name is invalid or already in use, or if the object store fails.
    fn create_snapshot(&self, name: &str, lsn: Lsn) -> PgResult<()>;

    /// Returns the statistics for `pg_stat_archiver`.
    fn statistics(&self) -> ArchiverStatistics;
}

impl Instance {
    /// Registers the server's archiver. May be called only once.
    pub fn set_archiver(&self, archiving: Box<dyn ArchiveControl>) {
        assert!(self.archiver.set(archiving).is_ok(), "a server has one archiver");
    }
}

/// Statistics of this writer's archiver. Times are in microseconds since 2000-01-01.
#[derive(Debug, Default)]
pub struct ArchiverStatistics {
    /// The number of log objects archived.
    pub archived_count: u64,
    /// The name of the last archived object, and when it was written.
    pub last_archived: Option<(String, i64)>,
    /// The number of failed attempts.
    pub failed_count: u64,
    /// The time of the last failed attempt.
    pub last_failed_us: Option<i64>,
}
