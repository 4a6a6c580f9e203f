//! The archive, as far as sessions have to do with it. The server keeps it.

use crate::instance::Instance;
use redoubt_error::PgResult;
use redoubt_page::Lsn;

/// What SQL asks of the archiver.
pub trait Archiving: Send + Sync {
    /// Waits until all that was written so far can be restored, and returns that position. With a name it is a restore point.
    ///
    /// # Errors
    /// When the archive's store fails, or `check` does, which is called now and then.
    fn archive_now(&self, point: Option<&str>, check: &dyn Fn() -> PgResult<()>) -> PgResult<Lsn>;

    /// Keeps a position that [`Archiving::archive_now`] has returned as a snapshot.
    ///
    /// # Errors
    /// When the name is taken or no name, or the store fails.
    fn create_snapshot(&self, name: &str, lsn: Lsn) -> PgResult<()>;

    /// For `pg_stat_archiver`.
    fn statistics(&self) -> ArchiverStatistics;
}

impl Instance {
    /// From now on this server keeps an archive.
    pub fn set_archiving(&self, archiving: Box<dyn Archiving>) {
        assert!(self.archiving.set(archiving).is_ok(), "a server has one archiver");
    }
}

/// What this writer's archiver has done. Times are in microseconds since 2000-01-01.
#[derive(Debug, Default)]
pub struct ArchiverStatistics {
    /// Objects of the log.
    pub archived_count: u64,
    /// The last one's name, and when it was written.
    pub last_archived: Option<(String, i64)>,
    /// Attempts that failed.
    pub failed_count: u64,
    /// When the last one did.
    pub last_failed_us: Option<i64>,
}
