//! The retention policy: when a base backup is due, and which objects may be deleted.

use std::path::Path;
use std::time::Duration;

use redoubt_protocol::ClockStamp;

use crate::catalog::ArchiveCatalog;
use crate::name::{ArchiveObjectName, FullBackupId, ObjectKind};
use crate::point_in_time::Time;

/// A full base backup is taken when the changes since the last full backup reach that backup's size divided by this
/// value.
const FULL_BACKUP_CHANGES_DIVISOR: u64 = 4;
/// A full base backup is taken at least once per this many retention periods, so that deleted rows eventually leave the
/// archive.
const RETENTION_PERIODS_PER_FULL_BACKUP: u32 = 7;
/// The size for which base backups and maintenance are scheduled if the archive has no limit and a large disk.
const DEFAULT_PLANNED_BYTES: u64 = 10 << 30;
const MIN_PLANNED_BYTES: u64 = 16 << 20;
/// The space that expiry keeps free on the archive's disk, or an eighth of a small disk. It is more than the space
/// below which storage nodes on the same disk slow down.
const DISK_MARGIN_BYTES: u64 = 2 << 30;
/// A branch's archive may take the disk space that is available to it, divided by this.
const BRANCH_SHARE_DIVISOR: u64 = 4;

/// The free space of a file system.
#[derive(Clone, Copy, Debug)]
pub struct DiskSpace {
    /// The space that is free now.
    pub free_bytes: u64,
    /// The space that must stay free so that storage nodes on this file system do not slow down.
    pub margin_bytes: u64,
}

impl DiskSpace {
    /// Measures the file system of a directory. Returns `None` if it does not report a size.
    pub fn measure(directory: &Path) -> Option<Self> {
        let disk = rustix::fs::statvfs(directory).ok().filter(|disk| disk.f_blocks > 0)?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        Some(Self {
            free_bytes: bytes(disk.f_bavail),
            margin_bytes: DISK_MARGIN_BYTES.min(bytes(disk.f_blocks) / 8),
        })
    }
}

/// How large the archive may become.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SizeBudget {
    /// The size above which the oldest part expires early.
    pub(crate) max_bytes: u64,
    /// The size from which the intervals of base backups and maintenance, and the budget of the head, are derived.
    pub(crate) planned_bytes: u64,
}

impl SizeBudget {
    /// Returns the budget of an archive that has `archive_bytes` now. `directory` is `None` for a bucket.
    pub(crate) fn new(limits: &ArchiveLimits, directory: Option<&Path>, archive_bytes: u64) -> Self {
        if let Some(bytes) = limits.max_size_bytes {
            return Self { max_bytes: bytes, planned_bytes: bytes };
        }
        let max_bytes = directory.and_then(DiskSpace::measure).map_or(u64::MAX, |disk| {
            // An archive that is smaller than the space that is left is not what fills the disk.
            archive_bytes
                .saturating_add(disk.free_bytes)
                .saturating_sub(disk.margin_bytes)
                .max(disk.free_bytes)
        });
        Self { max_bytes, planned_bytes: max_bytes.clamp(MIN_PLANNED_BYTES, DEFAULT_PLANNED_BYTES) }
    }

    /// Lowers the budget to a branch's share of the disk. A branch stops at its reserve, and then expires nothing, so
    /// its archive must yield long before. The share shrinks with the free space, so it also holds for many branches.
    pub(crate) fn limit_to_branch_share(self, free_above_reserve_bytes: u64, archive_bytes: u64) -> Self {
        let share_bytes = archive_bytes.saturating_add(free_above_reserve_bytes) / BRANCH_SHARE_DIVISOR;
        Self {
            max_bytes: self.max_bytes.min(share_bytes),
            planned_bytes: self.planned_bytes.min(share_bytes.max(MIN_PLANNED_BYTES)),
        }
    }
}

/// The archive settings that may change while a server runs.
#[derive(Clone, Copy, Debug)]
pub struct ArchiveLimits {
    /// How long a durable record may wait to be archived.
    pub flush_interval: Duration,
    /// How far back the restore window should reach, subject to `max_size_bytes`.
    pub retention: Duration,
    /// The size limit of the archive, which takes precedence over `retention`. Without one, the limit of a directory is
    /// what its disk can hold, and a bucket has none.
    pub max_size_bytes: Option<u64>,
    /// The number of bytes of new log after which the archive's head (a copy of the log, sorted by page for clones) is
    /// updated. 0 disables heads.
    pub page_sorted_log_lag_bytes: u64,
    /// The rate at which the scrub, a background integrity check, reads archived objects back. 0 disables the scrub.
    pub scrub_bytes_per_s: u64,
}

impl ArchiveLimits {
    /// Whether the log since the last base backup is large or old enough for a new backup. The size threshold is never
    /// below the size of the last full backup. Otherwise, with a small archive size limit, backups would copy pages
    /// faster than the pages change.
    pub(crate) fn is_base_backup_due(
        &self,
        catalog: &ArchiveCatalog,
        budget: SizeBudget,
        now: ClockStamp,
    ) -> bool {
        let Some(base) = catalog.names_of_kind(ObjectKind::BaseBackup).next_back() else { return true };
        let log_bytes = log_bytes_since(catalog, base);
        // An extra backup is harmless, so either measure of age may trigger one.
        let is_old = catalog
            .base_backup_age(base, now, self.retention)
            .max(Time(now.time_us).duration_since(base.time))
            >= self.retention / 2;
        // A branch's incremental backups are larger than their parent, which has no pages.
        let backup_bytes =
            catalog.base_backup_bytes(&base.full_base_backup()).max(catalog.base_backup_bytes(base));
        log_bytes >= backup_bytes.max(budget.planned_bytes / 6) || (is_old && log_bytes > 0)
    }

    /// Returns the full backup on which to base a new incremental backup, or `None` if the new backup should be full.
    /// `parts` is the volume's number of page ranges.
    pub(crate) fn choose_parent_backup(
        &self,
        catalog: &ArchiveCatalog,
        parts: u64,
        now: Time,
    ) -> Option<FullBackupId> {
        let base = catalog.names_of_kind(ObjectKind::BaseBackup).next_back()?;
        // This is a branch's origin, which stays in any case.
        if base.full_base_backup().part == 0 {
            return Some(base.full_backup_id());
        }
        let changed_bytes = base.parent_backup.map_or(0, |_| catalog.base_backup_bytes(base))
            + log_bytes_since(catalog, base);
        let is_near = changed_bytes
            < catalog.base_backup_bytes(&base.full_base_backup()) / FULL_BACKUP_CHANGES_DIVISOR
            && parts
                <= base.full_base_backup().part + base.full_base_backup().part / FULL_BACKUP_CHANGES_DIVISOR;
        let apart = Duration::from_micros(now.0.abs_diff(base.full_base_backup().time.0));
        (is_near && apart < self.retention * RETENTION_PERIODS_PER_FULL_BACKUP).then(|| base.full_backup_id())
    }

    /// Whether the oldest base backup is as old as the retention time.
    pub(crate) fn covers_retention(&self, catalog: &ArchiveCatalog, now: ClockStamp) -> bool {
        let oldest = catalog.names_of_kind(ObjectKind::BaseBackup).next();
        oldest.is_some_and(|base| catalog.base_backup_age(base, now, self.retention) >= self.retention)
    }

    /// Returns the objects that may be deleted next: the manifest of the oldest base backup, followed by the log that
    /// only this backup needs. The size limit never deletes the last two backups. Otherwise the restore window would
    /// shrink to nothing after each backup.
    pub(crate) fn expired_objects(
        &self,
        catalog: &ArchiveCatalog,
        max_bytes: u64,
        now: ClockStamp,
    ) -> Vec<ArchiveObjectName> {
        let bases: Vec<_> = catalog.names_of_kind(ObjectKind::BaseBackup).collect();
        let [oldest, next, newer @ ..] = bases.as_slice() else { return Vec::new() };
        let is_too_large = catalog.total_bytes() > max_bytes && !newer.is_empty();
        if !is_too_large && catalog.base_backup_age(next, now, self.retention) < self.retention {
            return Vec::new();
        }
        let files = catalog
            .names_of_kind(ObjectKind::ConfigFiles)
            .rfind(|files| files.creation_order_key() < next.image_object_name(0).creation_order_key());
        let goes = |name: &&ArchiveObjectName| match name.kind {
            ObjectKind::BaseBackup => name == oldest,
            ObjectKind::RestorePoint => name.upto_lsn < next.upto_lsn,
            // The configuration files are archived again after a key rotation. On an idle volume, only they show which
            // objects still use the old key.
            ObjectKind::Log | ObjectKind::MergedObjectTimes | ObjectKind::LogGapMarker => {
                name.upto_lsn < next.after_lsn
                    || files.is_some_and(|files| name.creation_order_key() < files.creation_order_key())
            }
            ObjectKind::ConfigFiles => files.is_some_and(|files| *name < files),
            ObjectKind::PageImages
            | ObjectKind::Changes
            | ObjectKind::BaseImageIndex
            | ObjectKind::Hold
            | ObjectKind::CloneLocation
            | ObjectKind::SavedListing => false,
        };
        catalog.names().filter(goes).copied().collect()
    }
}

/// Returns the page image objects that nothing needs any more. An image is needed if it belongs to a finished base
/// backup, or to one of `others`: the running backup and the clones' retention holds.
pub(crate) fn orphaned_image_objects(
    catalog: &ArchiveCatalog,
    others: &[ArchiveObjectName],
) -> Vec<ArchiveObjectName> {
    let bases = catalog.names_of_kind(ObjectKind::BaseBackup).chain(others);
    let needed: Vec<_> = bases
        .flat_map(|base| [base.image_object_name(0), base.full_base_backup().image_object_name(0)])
        .collect();
    catalog
        .names_of_kind(ObjectKind::PageImages)
        .filter(|images| !needed.contains(&images.image_object_name(0)))
        .copied()
        .collect()
}

fn log_bytes_since(catalog: &ArchiveCatalog, base: &ArchiveObjectName) -> u64 {
    catalog
        .names_of_kind(ObjectKind::Log)
        .filter(|log| log.upto_lsn > base.upto_lsn)
        .map(|log| catalog.object_bytes(log))
        .sum()
}
