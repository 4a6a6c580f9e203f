//! `redoubt backtrack`: rewinds a cluster to an earlier state, in place. A running cluster is stopped for the duration.
//!
//! The old images of the pages changed since the target are written as new log records. The log only grows, so the
//! archive keeps the undone changes, and another backtrack can bring them back.

use crate::backup::branch::{self, SourceClusterState};
use crate::backup::reservation::{ReservationPurpose, VolumeReservation};
use crate::backup::restore::{self, RecoveryPoint, RecoveryTarget};
use crate::backup::{archiving, cloning, offline};
use crate::datadir::directory;
use crate::datadir::disk_space;
use crate::datadir::topology::DataDirectory;
use crate::error::{Context, Error, Result};
use crate::progress;
use redoubt_archive::{
    ArchiveListingSource, ArchiveRequest, Archiver, BacktrackPageImages, PgLsn, RestoreTarget, StopReason,
};
use redoubt_buffer::{backtrack_start_lsn, keep_assigned_oids, pages_in_use, record_backtrack};
use redoubt_client::Volume;
use redoubt_page::{Lsn, PageId};
use redoubt_session::settings::Settings;
use std::path::Path;

/// The scratch directory in which the log records before the backtrack's target are sorted by page.
const SCRATCH_DIR: &str = "backtrack.tmp";
const DRY_RUN_SCRATCH_DIR: &str = "backtrack-rehearsal.tmp";

/// The result of a backtrack.
pub(crate) struct BacktrackReport {
    pub(crate) page_count: usize,
    pub(crate) reached_point: RecoveryPoint,
    /// The LSN before the backtrack. Backtracking to it undoes this backtrack.
    pub(crate) lsn_before_backtrack: Lsn,
}

/// Backtracks a cluster whose instances are stopped. `stop` says why they were stopped, and so whether they will
/// restart afterwards.
pub(crate) fn run(
    place: &str,
    target: &RecoveryTarget,
    data: &DataDirectory,
    settings: &Settings,
    stop: StopReason,
) -> Result<BacktrackReport> {
    let dir = data.path();
    offline::with_volume(data, None, settings, |volume| {
        directory::upgrade_version_file(dir)?;
        volume.attach_base_image(&cloning::base_image_opener(dir))?;
        let archiver = archiving::resume_for_stopped_cluster(volume, dir)?;
        let report = restore_pages_to_backtrack_target(place, target, data, volume, &archiver);
        let _absent = std::fs::remove_dir_all(dir.join(SCRATCH_DIR));
        archiver.stop_at_cli_exit(stop);
        report
    })
}

/// Reads everything that a backtrack would need now, and checks for disk space. The cluster may be running, or waiting
/// for an interrupted backtrack to be finished.
pub(crate) fn dry_run(place: &str, target: &RecoveryTarget, directory: &DataDirectory) -> Result<()> {
    let (dir, machine) = (directory.path(), directory.machine());
    let reservation = machine.map(|machine| VolumeReservation::read(&machine.open_store()?)).transpose()?;
    let is_resumed = reservation.is_some_and(|found| found.purpose == Some(ReservationPurpose::Backtrack));
    // The name is fixed, so that each attempt cleans up after a killed one.
    let folder = dir.join(DRY_RUN_SCRATCH_DIR);
    std::fs::create_dir_all(&folder)?;
    let (lock, scratch) = (std::fs::File::open(&folder)?, folder.join(SCRATCH_DIR));
    if matches!(lock.try_lock(), Err(std::fs::TryLockError::WouldBlock)) {
        return Err("another backtrack or upgrade is in progress".into());
    }
    let rehearsed =
        read_page_images_at_target(place, target, directory, None, &scratch, is_resumed).map(drop);
    let _in_vain = std::fs::remove_dir_all(&folder);
    rehearsed
}

/// Reads from the archive the images, as of `target`, of the pages that changed between `target` and `end` (by default
/// the end of the archive).
///
/// Fails if there is not enough disk space to unpack and write them. With `is_resumed` that check is skipped, because
/// it is only an estimate and must not prevent an interrupted backtrack from making the volume consistent again.
fn read_page_images_at_target(
    place: &str,
    target: &RecoveryTarget,
    data: &DataDirectory,
    end: Option<Lsn>,
    scratch: &Path,
    is_resumed: bool,
) -> Result<BacktrackPageImages> {
    let _left_by_a_kill = std::fs::remove_dir_all(scratch);
    let archive = archiving::open(place, ArchiveListingSource::SavedListing)?;
    let check_room = |bytes| {
        if is_resumed {
            Ok(())
        } else {
            disk_space::check_free_space(&[(Path::new(place), bytes)]).map_err(|error| error.to_string())
        }
    };
    let target = match target {
        RecoveryTarget::Snapshot(name) => RestoreTarget::Lsn(archive.open_snapshot(name)?.catalog.end_lsn()),
        RecoveryTarget::Log(target) => target.clone(),
    };
    let (plan, end) = (archive.plan(&target)?, end.unwrap_or(archive.catalog.end_lsn()));
    let backtrack = progress::with_progress("reading", |progress| {
        BacktrackPageImages::prepare(
            &archive,
            &plan,
            restore::commit_time,
            end,
            scratch,
            &check_room,
            progress,
        )
    })?;
    restore::check_openable(
        &backtrack.target_image.manifest(),
        &backtrack.target_image.read_page(PageId::new(0))?,
    )?;
    if !is_resumed {
        offline::check_disk_space(data, backtrack.estimate_compressed_bytes()?, true)?;
    }
    Ok(backtrack)
}

fn restore_pages_to_backtrack_target(
    place: &str,
    target: &RecoveryTarget,
    data: &DataDirectory,
    volume: &Volume,
    archiver: &Archiver,
) -> Result<BacktrackReport> {
    let control = PageId::new(0);
    let present = archiver.submit_and_wait(ArchiveRequest::Flush)?;
    let mut meanwhile = volume.read_page(control, present)?;
    let (interrupted, touched_pages) = (backtrack_start_lsn(&meanwhile)?, pages_in_use(&meanwhile));
    let scratch = Path::new(place).join(SCRATCH_DIR);
    let backtrack =
        read_page_images_at_target(place, target, data, Some(volume.vdl()), &scratch, interrupted.is_some())?;
    let mut afterwards = backtrack.target_image.read_page(control)?;
    let origin = interrupted.unwrap_or(present);
    tracing::info!("backtracking from LSN {}", PgLsn(origin));
    progress::mark_step("pages-read");
    record_backtrack(&mut meanwhile, Some(origin), touched_pages);
    record_backtrack(&mut afterwards, None, touched_pages);
    keep_assigned_oids(&mut afterwards, &meanwhile);
    let pages = progress::with_progress("writing", |show| {
        backtrack.apply(volume, archiver, &meanwhile, afterwards, &mut |done, total| {
            progress::mark_step(if done == 0 { "backtrack-marked" } else { "backtrack-partly-written" });
            show(done, total);
        })
    });
    let page_count =
        pages.map_err(|error| Error::BacktrackUnfinished { origin, source: Box::new(error.into()) })?;
    progress::mark_step("backtrack-written");
    branch::open_and_record_branch(volume, SourceClusterState::SameVolume)
        .context(format!("backtracked from LSN {}", PgLsn(origin)))?;
    Ok(BacktrackReport {
        page_count,
        reached_point: cloning::recovery_point_of(&backtrack.target_image),
        lsn_before_backtrack: origin,
    })
}
