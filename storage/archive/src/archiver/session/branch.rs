//! What differs in the archive of a branch. See rule 18 in this crate's README.

use redoubt_page::Lsn;

use super::ArchiveSession;
use crate::archiver::{BranchOrigin, Worker};
use crate::base_backup::{BaseBackupContents, Manifest, RunningBackup};
use crate::catalog::ArchiveCatalog;
use crate::error::Result;
use crate::name::{ArchiveObjectName, ObjectKind};
use crate::ownership::OwnedFolder;
use crate::point_in_time::{PointInTime, Time};

/// Returns the point from which a branch's log is archived, if the archive has no base backup yet.
pub(super) fn end_of_first_log(origin: &BranchOrigin, catalog: &ArchiveCatalog) -> PointInTime {
    // No commit that can be restored is earlier than this.
    let time = origin.opened.map_or_else(Time::now, |opened| Time(opened.time.0 - 1));
    let last = catalog.contiguous_log_objects(Lsn::ZERO).last();
    last.map_or(PointInTime { lsn: Lsn::ZERO, time }, ArchiveObjectName::end_point)
}

/// Whether an ordinary server runs on a branch's data directory, and has no base backup of its own yet. It must not
/// build on the branch's, because the result would claim to have all pages.
pub(super) fn was_left_by_branch(worker: &Worker, OwnedFolder { store, catalog, .. }: &OwnedFolder) -> bool {
    let omits_pages = |name| {
        store
            .get_json::<BaseBackupContents>(name)
            .is_ok_and(|contents| contents.manifest.omits_inherited_pages)
    };
    worker.host.branch_origin().is_none()
        && store.location.directory().is_some()
        && catalog.names_of_kind(ObjectKind::BaseBackup).next_back().is_some_and(omits_pages)
}

impl ArchiveSession<'_> {
    /// Whether the volume is a branch that is still being prepared. A base backup would open the window too early.
    pub(super) fn stores_only_log(&self) -> bool {
        self.worker.host.branch_origin().is_some_and(|origin| origin.opened.is_none())
    }

    /// Gives a branch its first base backup, which has no pages. Like any other, it is consistent only from its end on,
    /// and that is the end of the branch's preparation.
    pub(super) fn adopt_origin(&mut self) -> Result<()> {
        let (catalog, opened) =
            (&self.folder.catalog, self.worker.host.branch_origin().and_then(|origin| origin.opened));
        let has_backup = catalog.names_of_kind(ObjectKind::BaseBackup).next().is_some();
        let Some(PointInTime { lsn, time }) = opened.filter(|_| !has_backup) else { return Ok(()) };
        let name = ArchiveObjectName {
            after_lsn: Lsn::ZERO,
            upto_lsn: lsn,
            time,
            ..self.new_object_name(ObjectKind::BaseBackup)
        };
        let Some(window) = catalog.restore_window_of_backup(&name) else { return Ok(()) };
        let (_, contents) = RunningBackup::full(name, 0).finish(self.manifest(), catalog);
        self.folder.put_json(name, &contents)?;
        self.restore_window_start = (window.latest.lsn == self.archived_end.lsn).then_some(window.earliest);
        Ok(())
    }

    pub(super) fn manifest(&self) -> Manifest {
        Manifest {
            format_version: self.worker.host.format_version(),
            segment_pages: self.worker.follower.segment_pages(),
            omits_inherited_pages: self.worker.host.branch_origin().is_some(),
        }
    }
}
