//! Deletes the objects that have expired, and reports when some had to go before the end of their retention time.

use super::ArchiveSession;
use crate::error::Result;
use crate::holds;
use crate::name::ObjectKind;
use crate::retention::{ArchiveLimits, DiskSpace, SizeBudget, orphaned_image_objects};

impl ArchiveSession<'_> {
    pub(super) fn size_budget(&self, limits: &ArchiveLimits) -> SizeBudget {
        let (directory, archive_bytes) =
            (self.worker.location.directory(), self.folder.catalog.total_bytes());
        let budget = SizeBudget::new(limits, directory, archive_bytes);
        let Some(origin) = self.worker.host.branch_origin() else { return budget };
        directory.and_then(DiskSpace::measure).map_or(budget, |disk| {
            let reserve_bytes = origin.disk_reserve_bytes.unwrap_or(disk.margin_bytes);
            budget.limit_to_branch_share(disk.free_bytes.saturating_sub(reserve_bytes), archive_bytes)
        })
    }

    pub(super) fn delete_expired_objects(&mut self, limits: &ArchiveLimits) -> Result<()> {
        let max_bytes = self.size_budget(limits).max_bytes;
        let mut is_cut = false;
        loop {
            let mut others: Vec<_> = self.backup.iter().map(|copying| copying.name).collect();
            if !orphaned_image_objects(&self.folder.catalog, &others).is_empty() {
                others.extend(holds::delete_expired_holds(&self.folder.store)?);
            }
            let unused = orphaned_image_objects(&self.folder.catalog, &others);
            self.folder.delete(&[unused, self.folder.garbage_objects.clone()].concat())?;
            self.folder.garbage_objects.clear();
            let now = self.last_safe_clock_stamp();
            let expired = limits.expired_objects(&self.folder.catalog, max_bytes, now);
            if expired.is_empty() {
                break;
            }
            is_cut |= limits.expired_objects(&self.folder.catalog, u64::MAX, now).is_empty();
            if !self.catalog_includes_orphans {
                self.folder
                    .catalog
                    .merge_from(self.folder.store.list_objects_of_kinds(&[ObjectKind::PageImages])?);
                self.catalog_includes_orphans = true;
            }
            self.folder.delete(&expired)?;
            self.restore_window_start = self
                .restore_window_start
                .and(self.folder.catalog.restore_windows().pop())
                .map(|window| window.earliest);
        }
        self.report_retention(limits, is_cut);
        Ok(())
    }

    /// Logs a cut of the restore window, and keeps it in the status until the window has grown back.
    fn report_retention(&self, limits: &ArchiveLimits, is_cut: bool) {
        if is_cut {
            let reason = match limits.max_size_bytes {
                _ if self.worker.host.branch_origin().is_some() => {
                    "the branch's past exceeds redoubt.archive_size or its share of the disk"
                }
                Some(_) => "the archive exceeds redoubt.archive_size",
                None => "the archive's disk is about to fill",
            };
            tracing::warn!(
                target: "event::backup",
                restorable_from = %self.restore_window_start.unwrap_or_default(),
                "backups have expired before redoubt.archive_retention, because {reason}"
            );
        }
        let is_whole = limits.covers_retention(&self.folder.catalog, self.last_safe_clock_stamp());
        let mut status = self.worker.status.lock();
        status.is_retention_cut = (status.is_retention_cut || is_cut) && !is_whole;
    }
}
