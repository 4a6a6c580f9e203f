//! Base backups and snapshots: creating, listing and verifying them.
//!
//! A `place` argument is either a cluster's data directory or the location of an archive.

use crate::admin::status::Status;
use crate::backup::archiving::{self, ArchiverSocketRequest};
use crate::backup::cloning::multi_machine;
use crate::backup::restore_test::RestoreTestSummary;
use crate::cluster::{RequestRecipient, archive_visibility};
use crate::datadir::directory::ProcessMode;
use crate::error::{Error, Result};
use crate::instance::reports::{ArchivePoint, ArchiverStatus};
use crate::progress;
use redoubt_archive::{
    Archive, ArchiveListingSource, ArchiveObjectName, ArchiveRequest, ObjectKind, PgLsn, RestoreTarget,
    RestoreWindow, Time,
};
use redoubt_page::Lsn;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;

const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// The JSON output of `redoubt ctl backup list --json`.
#[derive(Serialize, Deserialize)]
pub(crate) struct BackupListing {
    pub(crate) location: String,
    pub(crate) objects: usize,
    pub(crate) bytes: u64,
    pub(crate) windows: Vec<RecoveryWindow>,
    pub(crate) base_backups: Vec<BaseBackup>,
    pub(crate) restore_points: Vec<RestorePoint>,
    pub(crate) snapshots: Vec<Snapshot>,
    #[serde(default)]
    pub(crate) holds: Vec<RetentionHold>,
    pub(crate) archiver: Option<ArchiverStatus>,
    /// A warning that the archive is missing some of its cluster's commits, with the reason. `None` if no commits are
    /// known to be missing.
    pub(crate) warning: Option<String>,
}

/// A recovery window: any point in time between `from` and `to` can be restored.
#[derive(Serialize, Deserialize)]
pub(crate) struct RecoveryWindow {
    pub(crate) from: ArchivePoint,
    pub(crate) to: ArchivePoint,
}

/// A complete base backup.
#[derive(Serialize, Deserialize)]
pub(crate) struct BaseBackup {
    pub(crate) at: ArchivePoint,
    pub(crate) bytes: u64,
    pub(crate) incremental: bool,
}

/// A named restore point. `name` is `None` if its archive object is damaged.
#[derive(Serialize, Deserialize)]
pub(crate) struct RestorePoint {
    pub(crate) at: ArchivePoint,
    pub(crate) name: Option<String>,
}

/// A snapshot in the archive. `at` is `None` if the snapshot is damaged.
#[derive(Serialize, Deserialize)]
pub(crate) struct Snapshot {
    pub(crate) at: Option<ArchivePoint>,
    pub(crate) name: String,
    pub(crate) bytes: u64,
}

/// A retention hold, which keeps the archive objects that an on-demand clone needs from expiring. Once the clone has
/// been created, `clone` names its host and directory, or its cluster.
#[derive(Serialize, Deserialize)]
pub(crate) struct RetentionHold {
    pub(crate) id: i64,
    pub(crate) since: String,
    pub(crate) clone: Option<String>,
}

/// The result of verifying an archive. The archive is valid if `problems` and `unverified` are both empty.
#[derive(Serialize, Deserialize)]
pub(crate) struct VerificationReport {
    pub(crate) location: String,
    pub(crate) objects: usize,
    pub(crate) snapshots: usize,
    pub(crate) problems: Vec<String>,
    /// The objects that could not be read, each with the reason.
    pub(crate) unverified: Vec<String>,
    /// A warning that the archive is missing some of its cluster's commits, with the reason. `None` if no commits are
    /// known to be missing.
    pub(crate) warning: Option<String>,
}

/// Makes the running cluster take a base backup. Returns the LSN up to which the log is archived when the backup is
/// complete.
pub(crate) fn create_base_backup(place: &str, is_full: bool) -> Result<PgLsn> {
    send_archiver_request(place, if is_full { &ArchiveRequest::FullBase } else { &ArchiveRequest::Base })
        .map(PgLsn)
}

/// Makes the running cluster the owner of its archive folder again. This is needed when a copy of the cluster has also
/// started to archive to that folder.
pub(crate) fn reclaim_archive_folder(place: &str) -> Result<PgLsn> {
    send_archiver_request(place, &ArchiveRequest::Claim).map(PgLsn)
}

/// Makes a running writer archive its latest commits (up to a second's worth) before the archive is read. Returns
/// whether it did. A failure is only logged, because a broken writer is often the reason for a restore.
pub(crate) fn flush_archiver(place: &str) -> bool {
    let flushed = RequestRecipient::Archiver.request::<u64>(
        Path::new(place),
        &ArchiveRequest::Flush,
        Some(FLUSH_TIMEOUT),
    );
    match &flushed {
        Ok(_) | Err(Error::NotRunning { .. }) => {}
        Err(error) => tracing::warn!(%error, "the archive may lack the running server's last commits"),
    }
    flushed.is_ok()
}

/// Sends a request to the writer's archiver. Returns an LSN that is restorable once the request is done.
fn send_archiver_request(place: &str, request: &ArchiveRequest) -> Result<Lsn> {
    RequestRecipient::Archiver.request(Path::new(place), request, None).map(Lsn::new)
}

/// Runs a restore test: the writer compares the archive with the volume. Also checks that this process can find and
/// read the same archive.
pub(crate) fn run_restore_test(place: &str) -> Result<RestoreTestSummary> {
    let drilled =
        RequestRecipient::Archiver.request(Path::new(place), &ArchiverSocketRequest::Drill, None)?;
    check_archive_is_current(place)?;
    let archive = archiving::open(place, ArchiveListingSource::SavedListing)?;
    archive.config_files(&archive.plan(&RestoreTarget::Latest)?)?;
    Ok(drilled)
}

/// Fails if a writer is running and the archive that it writes is not the one that this machine sees.
pub(crate) fn check_archive_is_current(place: &str) -> Result<()> {
    archive_visibility::describe_stale_archive(Path::new(place)).map_or(Ok(()), |stale| Err(stale.into()))
}

pub(crate) fn create_snapshot(place: &str, name: &str) -> Result<PgLsn> {
    let lsn = send_archiver_request(place, &ArchiveRequest::Flush)?;
    check_archive_is_current(place)?;
    archiving::open(place, ArchiveListingSource::FullListing)?.create_snapshot(name, lsn)?;
    let taken = ArchiverSocketRequest::SnapshotTaken { name: name.into(), lsn: lsn.get() };
    let _only_for_the_console =
        RequestRecipient::Archiver.request::<()>(Path::new(place), &taken, Some(FLUSH_TIMEOUT));
    Ok(PgLsn(lsn))
}

pub(crate) fn drop_snapshot(place: &str, name: &str) -> Result<()> {
    Ok(archiving::open(place, ArchiveListingSource::FullListing)?.drop_snapshot(name)?)
}

/// Deletes an archive. Returns whether it existed.
pub(crate) fn destroy(place: &str) -> Result<bool> {
    if ProcessMode::detect(Path::new(place)).is_some() {
        return Err(format!(
            "\"{place}\" is a cluster's data directory; specify the archive's location instead"
        )
        .into());
    }
    Ok(redoubt_archive::destroy_archive(
        redoubt_archive::Location::parse(place, Path::new(""))?,
        multi_machine::is_clone_snapshot,
    )?)
}

/// Releases the retention hold `id`, which may be on the archive or on one of its snapshots. A retention hold keeps the
/// objects that a clone needs from expiring.
pub(crate) fn release_hold(place: &str, id: i64) -> Result<()> {
    let archive = archiving::open(place, ArchiveListingSource::FullListing)?;
    let mut is_released = archive.release_retention_hold(Time(id))?;
    for snapshot in archive.snapshot_names()?.iter().flat_map(|name| archive.open_snapshot(name)) {
        is_released |= snapshot.release_retention_hold(Time(id))?;
    }
    if is_released { Ok(()) } else { Err(format!("hold {id} does not exist").into()) }
}

/// Releases what an archive retains for a multi-machine clone: the clone's retention holds, which keep archive objects
/// from expiring, or the snapshot that was created instead. Returns whether anything was released.
pub(crate) fn release_clone_holds(place: &str, name: &str) -> Result<bool> {
    let archive = archiving::open(place, ArchiveListingSource::FullListing)?;
    let release = |archive: &Archive| -> Result<bool> {
        let mut is_released = false;
        for hold in
            archive.retention_holds()?.iter().filter(|hold| hold.clone_location.as_deref() == Some(name))
        {
            is_released |= archive.release_retention_hold(hold.created_at)?;
        }
        Ok(is_released)
    };
    let (mut is_released, snapshots) = (release(&archive)?, archive.snapshot_names()?);
    for snapshot in snapshots.iter().flat_map(|name| archive.open_snapshot(name)) {
        is_released |= release(&snapshot)?;
    }
    if snapshots.iter().any(|snapshot| snapshot == name) {
        archive.drop_snapshot(name)?;
        is_released = true;
    }
    Ok(is_released)
}

pub(crate) fn verify(place: &str) -> Result<VerificationReport> {
    let check = |archive: &Archive| {
        progress::with_progress("verifying", |progress| archive.verify(&std::env::temp_dir(), progress))
    };
    let archive = archiving::open(place, ArchiveListingSource::FullListing)?;
    let (mut found, snapshots) = (check(&archive)?, archive.snapshot_names()?);
    found.damaged.extend(archive_visibility::describe_stale_archive(Path::new(place)));
    for name in &snapshots {
        let within = |finding| format!("snapshot \"{name}\": {finding}");
        match archive.open_snapshot(name).and_then(|snapshot| check(&snapshot)) {
            Ok(own) => {
                found.damaged.extend(own.damaged.into_iter().map(within));
                found.unreadable_objects.extend(own.unreadable_objects.into_iter().map(within));
            }
            Err(redoubt_archive::ArchiveError::Unsatisfiable(problem)) => found.damaged.extend([problem]),
            Err(error) => found.unreadable_objects.extend([within(error.to_string())]),
        }
    }
    let (objects, snapshots) = (archive.catalog.names().len(), snapshots.len());
    Ok(VerificationReport {
        location: archive.location().to_string(),
        objects,
        snapshots,
        problems: Vec::from_iter(found.damaged),
        unverified: Vec::from_iter(found.unreadable_objects),
        warning: archiving::missing_commits_warning(place, &archive),
    })
}

pub(crate) fn list_backups(place: &str) -> Result<BackupListing> {
    let archiver = Status::query_dir(Path::new(place)).ok().and_then(|status| status.writer?.archiver);
    let archive = archiving::open(place, ArchiveListingSource::FullListing)?;
    let catalog = &archive.catalog;
    let moment = ArchivePoint::from;
    let window =
        |window: RestoreWindow| RecoveryWindow { from: moment(window.earliest), to: moment(window.latest) };
    let base = |base: &ArchiveObjectName| BaseBackup {
        at: moment(base.end_point()),
        bytes: catalog.base_backup_bytes(base),
        incremental: base.parent_backup.is_some(),
    };
    let point = |point: &ArchiveObjectName| RestorePoint {
        at: moment(point.end_point()),
        name: archive.restore_point_name(point).ok(),
    };
    let hold = |hold: redoubt_archive::RetentionHold| RetentionHold {
        id: hold.created_at.0,
        since: hold.created_at.to_string(),
        clone: hold.clone_location,
    };
    let (mut snapshots, mut holds) = (Vec::new(), archive.retention_holds()?);
    for name in archive.snapshot_names()? {
        let snapshot = archive.open_snapshot(&name);
        holds.extend(snapshot.as_ref().map_or(Ok(Vec::new()), Archive::retention_holds)?);
        let kept = snapshot.map(|snapshot| snapshot.catalog).unwrap_or_default();
        let at = kept.names_of_kind(ObjectKind::RestorePoint).next().map(|end| moment(end.end_point()));
        snapshots.push(Snapshot { at, name, bytes: kept.total_bytes() });
    }
    Ok(BackupListing {
        location: archive.location().to_string(),
        objects: catalog.names().len(),
        bytes: catalog.total_bytes(),
        windows: catalog.restore_windows().into_iter().map(window).collect(),
        base_backups: catalog.names_of_kind(ObjectKind::BaseBackup).map(base).collect(),
        restore_points: catalog.names_of_kind(ObjectKind::RestorePoint).map(point).collect(),
        snapshots,
        holds: holds.into_iter().map(hold).collect(),
        archiver,
        warning: archive_visibility::describe_stale_archive(Path::new(place))
            .or_else(|| archiving::missing_commits_warning(place, &archive)),
    })
}
