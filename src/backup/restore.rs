//! `redoubt restore`: creates a new data directory from an archive.

use crate::backup::archiving::{self, ENGINE_CLOCK_ZERO};
use crate::backup::branch::{self, SourceClusterState};
use crate::backup::location;
use crate::backup::offline;
use crate::backup::reservation::{self, ReservationPurpose, VolumeReservation};
use crate::datadir::directory::{self, ProcessMode};
use crate::datadir::join_token::JoinToken;
use crate::datadir::joining::{JoinOptions, Machine, MemberKind};
use crate::datadir::staging::{self, DOWNLOADS_DIR, StagingDirectory};
use crate::datadir::topology::DataDirectory;
use crate::datadir::{disk_space, shared_config};
use crate::error::{Context, ErrorClass, Result};
use crate::instance::storage::NewVolume;
use crate::progress;
use redoubt_archive::{
    Archive, ArchiveListingSource, ArchivedConfigFiles, Location, Manifest, PgLsn, RestorePlan,
    RestoreTarget, RestoredVolume, Time,
};
use redoubt_buffer::{backtrack_start_lsn, kinds};
use redoubt_page::{Lsn, Page, PageId, PageKind, RecordRef};
use redoubt_session::settings::Settings;
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::Path;

/// The point in time that a restore, a clone or a backtrack recovers to.
pub(crate) enum RecoveryTarget {
    Log(RestoreTarget),
    Snapshot(String),
}

/// The point in time that a volume was recovered to, in the formats that users give as recovery targets.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RecoveryPoint {
    pub(crate) lsn: String,
    pub(crate) last_commit: Option<String>,
}

impl RecoveryPoint {
    pub(crate) fn new(lsn: Lsn, last_commit: Option<Time>) -> Self {
        Self { lsn: PgLsn(lsn).to_string(), last_commit: last_commit.map(|time| time.to_string()) }
    }
}

impl std::fmt::Display for RecoveryPoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "LSN {}", self.lsn)?;
        self.last_commit.iter().try_for_each(|time| write!(f, "; the last transaction committed at {time}"))
    }
}

impl std::fmt::Display for RecoveryTarget {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Log(target) => target.fmt(f),
            Self::Snapshot(name) => write!(f, "snapshot \"{name}\""),
        }
    }
}

impl RecoveryTarget {
    /// Returns whether the target means the newest of its kind, so that a stale archive would give an older one. Any
    /// other target is either present in a stale archive or rejected.
    pub(crate) fn needs_current_archive(&self) -> bool {
        matches!(self, Self::Log(RestoreTarget::Latest | RestoreTarget::RestorePoint(_)))
    }

    fn open_archive(&self, place: &str, source: ArchiveListingSource) -> Result<Archive> {
        let archive = archiving::open(place, source)?;
        Ok(if let Self::Snapshot(name) = self { archive.open_snapshot(name)? } else { archive })
    }

    pub(crate) fn plan(&self, place: &str, source: ArchiveListingSource) -> Result<(Archive, RestorePlan)> {
        let archive = self.open_archive(place, source)?;
        let target = if let Self::Log(target) = self { target } else { &RestoreTarget::Latest };
        if let (Self::Log(RestoreTarget::Latest), Some(shortfall)) =
            (self, archiving::missing_commits_warning(place, &archive))
        {
            tracing::warn!("{shortfall}");
        }
        let plan = archive.plan(target)?;
        Ok((archive, plan))
    }
}

/// Returns whether the archive at `from` belongs to the cluster that the join token is for.
pub(crate) fn is_archive_of_joined_cluster(from: &str, joining: &JoinOptions) -> bool {
    let own = open_metadata(joining).ok().and_then(|metadata| location::folder_from_metadata(&*metadata));
    let own = own.and_then(|folder| Location::parse(&folder, Path::new(from)).ok());
    own.is_some_and(|own| {
        archiving::open(from, ArchiveListingSource::SavedListing)
            .is_ok_and(|archive| archive.location().to_absolute() == own.to_absolute())
    })
}

/// Creates a new data directory atomically, with contents written by `make`. With `joining`, the directory becomes an
/// instance of a multi-machine cluster, and that cluster's volume is reserved for this restore.
pub(crate) fn create_restored_directory<T>(
    from: &str,
    source: ArchiveListingSource,
    target: &RecoveryTarget,
    dir: &Path,
    mode: ProcessMode,
    joining: Option<&JoinOptions>,
    make: impl FnOnce(&Archive, &RestorePlan, &DataDirectory) -> Result<T>,
) -> Result<T> {
    staging::check_empty(dir)?;
    let (mut archive, plan) = target.plan(from, source)?;
    archive.set_download_cache(&dir.join(DOWNLOADS_DIR));
    if let Some(metadata) = joining.map(open_metadata).transpose()?
        && VolumeReservation::read(&*metadata)?.cluster_has_volume(&*metadata)?
    {
        return Err(reservation::volume_exists_error());
    }
    create_atomically(dir, mode, joining, |unfinished| {
        if joining.is_some() {
            VolumeReservation::record_target(&unfinished.metadata()?, &target.to_string())?;
        }
        make(&archive, &plan, unfinished)
    })
}

/// Returns the recovery target that still has to be restored. If the cluster already has its volume, returns `None` and
/// leaves `dir` ready for `redoubt start --join`. A command can therefore be retried until the cluster has a volume.
pub(crate) fn target_still_to_restore(
    target: RecoveryTarget,
    dir: &Path,
    joining: &JoinOptions,
) -> Result<Option<RecoveryTarget>> {
    if ProcessMode::detect(dir).is_some() && Machine::read(dir)?.is_some() {
        return joining.join_if_needed(dir, MemberKind::Instance).map(|_| None);
    }
    let metadata = open_metadata(joining)?;
    let reservation = VolumeReservation::read(&*metadata)?;
    if !reservation.cluster_has_volume(&*metadata)? {
        return Ok(Some(match (target, reservation.interrupted_restore_target_lsn(&*metadata)?) {
            // These targets advance with the archive, but the nodes accept only the LSN that the first attempt started
            // with.
            (RecoveryTarget::Log(RestoreTarget::Latest | RestoreTarget::RestorePoint(_)), Some(lsn)) => {
                RecoveryTarget::Log(RestoreTarget::Lsn(lsn))
            }
            (target, _) => target,
        }));
    }
    // An earlier attempt may have stopped after finishing the volume but before finishing the directory.
    if staging::has_unfinished_attempt(dir) {
        StagingDirectory::lock(dir)?.finish_or_discard()?;
        if let Some((archive, lsn)) = reservation.source {
            let lsn = PgLsn(Lsn::new(lsn));
            tracing::warn!(
                "an earlier command already loaded the cluster from \"{archive}\" at LSN {lsn}; only completing the directory"
            );
        }
        let _absent = fs::remove_dir_all(dir.join(DOWNLOADS_DIR));
        joining.join_if_needed(dir, MemberKind::Instance)?;
    } else if staging::check_empty(dir).is_ok() {
        let _absent = fs::remove_dir_all(dir.join(DOWNLOADS_DIR));
    }
    Ok(None)
}

/// Returns whether an earlier restore into `dir` completed the cluster's volume, but was interrupted before it
/// completed the directory.
pub(crate) fn is_volume_restored_but_dir_unfinished(dir: &Path, joining: &JoinOptions) -> Result<bool> {
    if !staging::has_unfinished_attempt(dir) {
        return Ok(false);
    }
    let metadata = open_metadata(joining)?;
    let reservation = VolumeReservation::read(&*metadata)?;
    Ok(reservation.interrupted_restore_target_lsn(&*metadata)?.is_some()
        && reservation.cluster_has_volume(&*metadata)?)
}

/// Fails unless the cluster's volume was restored from this archive, to this target.
pub(crate) fn check_same_source_and_target(
    from: &str,
    target: &RecoveryTarget,
    joining: &JoinOptions,
) -> Result<()> {
    let reservation = VolumeReservation::read(&*open_metadata(joining)?)?;
    let (source, lsn) = reservation.source.ok_or_else(reservation::volume_exists_error)?;
    let is_same_target = reservation.target == Some(target.to_string())
        || matches!(target, RecoveryTarget::Log(RestoreTarget::Lsn(wanted)) if wanted.get() == lsn);
    if is_same_target
        && target.open_archive(from, ArchiveListingSource::SavedListing)?.location().to_absolute().to_string()
            == source
    {
        return Ok(());
    }
    let lsn = PgLsn(Lsn::new(lsn));
    Err(format!(
        "an earlier command already loaded the cluster from \"{source}\" at LSN {lsn}; add --if-missing to keep that, or make a new cluster"
    )
    .into())
}

/// Runs `fill` in a staging subdirectory of the empty `dir`, then moves the result into `dir`.
pub(crate) fn create_atomically<T>(
    dir: &Path,
    mode: ProcessMode,
    joining: Option<&JoinOptions>,
    fill: impl FnOnce(&DataDirectory) -> Result<T>,
) -> Result<T> {
    let failed = format!("could not make directory \"{}\"", dir.display());
    let staging = StagingDirectory::lock(dir).context(&failed)?;
    let folder = staging.begin()?;
    let report = initialize_directory(&folder, mode, joining)
        .and_then(|unfinished| fill(&unfinished))
        .and_then(|report| match joining {
            Some(_) => Ok(report),
            None => directory::finish_initialization(&folder, mode).context(&failed).map(|()| report),
        });
    let downloads = dir.join(DOWNLOADS_DIR);
    if report.as_ref().is_err_and(|error| error.class() == ErrorClass::Unavailable) && downloads.exists() {
        tracing::info!(
            "the data fetched so far is kept in \"{}\"; repeat the command to resume",
            dir.display()
        );
    } else {
        let _absent = fs::remove_dir_all(downloads);
    }
    let report = report.inspect_err(|_| drop(staging.discard()))?;
    staging.move_into_place().context(&failed)?;
    Ok(report)
}

/// Opens the metadata store of the cluster that a join token is for, so that it can be read before joining.
fn open_metadata(joining: &JoinOptions) -> Result<Box<dyn redoubt_client::MetadataStore>> {
    Ok(Box::new(JoinToken::resolve(joining.join_token.as_deref().unwrap_or(""))?.open_store()?))
}

fn initialize_directory(
    dir: &Path,
    mode: ProcessMode,
    joining: Option<&JoinOptions>,
) -> Result<DataDirectory> {
    let Some(joining) = joining else {
        drop(directory::begin_initialization(dir)?);
        return DataDirectory::for_start(dir, mode);
    };
    joining.join_if_needed(dir, MemberKind::Instance)?;
    let joined = DataDirectory::for_start(dir, mode)?;
    VolumeReservation::acquire(&joined.metadata()?, ReservationPurpose::Restore)?;
    Ok(joined)
}

/// Restores an archive into a data directory. Returns the point in time that was restored.
pub(crate) fn restore_into(
    archive: &Archive,
    plan: &RestorePlan,
    dir: &DataDirectory,
) -> Result<RecoveryPoint> {
    write_config_files(dir, &archive.config_files(plan)?)?;
    // Reconstructing the pages needs at least the size of the base backup. The size of the volume is known only
    // afterwards.
    disk_space::check_free_space(&[(
        dir.path(),
        archive.base_backup_bytes(plan) + disk_space::new_volume_bytes(dir, 0)?,
    )])?;
    let past = read_pages(archive, plan, dir.path())?;
    disk_space::check_space_for_new_volume(dir, past.estimate_compressed_bytes()?)?;
    progress::mark_step("pages-read");
    let new = NewVolume { segment_pages: past.manifest.segment_pages, base_lsn: past.lsn };
    let fill = |volume: &redoubt_client::Volume| {
        progress::with_progress("writing", |progress| past.write_to_volume(volume, progress))?;
        progress::mark_step("volume-filled");
        branch::open_and_record_branch(volume, SourceClusterState::from_archive_at(archive, past.lsn))
    };
    match dir.machine() {
        Some(_) => {
            reservation::fill_reserved_volume(dir, &archive.location().to_absolute().to_string(), new, fill)?
        }
        None => offline::with_volume(dir, Some(new), &Settings::default(), fill)?,
    }
    Ok(RecoveryPoint::new(past.lsn, past.last_commit_time))
}

/// Reconstructs the volume's pages as of a plan's target. Fails if an engine could not open the result.
fn read_pages<'a>(archive: &'a Archive, plan: &RestorePlan, scratch: &Path) -> Result<RestoredVolume<'a>> {
    let mut past =
        progress::with_progress("reading", |progress| archive.restore(plan, commit_time, scratch, progress))?;
    check_openable(&past.manifest.clone(), past.page(PageId::new(0))?)?;
    Ok(past)
}

/// Fails unless an engine can open a volume with this manifest and control page.
pub(crate) fn check_openable(manifest: &Manifest, control: &Page) -> Result<()> {
    let version = manifest.format_version;
    if version > directory::FORMAT_VERSION {
        return Err(format!("the archive has format version {version}, which is too new").into());
    }
    if let Some(origin) = backtrack_start_lsn(control)?.map(PgLsn) {
        return Err(format!("the target is in the middle of a backtrack, which began at LSN {origin}").into());
    }
    Ok(())
}

pub(crate) fn commit_time(record: &RecordRef<'_>) -> Option<(PageKind, Time)> {
    let time_us = redoubt_txn::commit_time_us(record)?;
    Some((kinds::TRANSACTION_STATUS, Time(time_us.saturating_add(ENGINE_CLOCK_ZERO.0))))
}

pub(crate) fn write_config_files(data: &DataDirectory, files: &ArchivedConfigFiles) -> Result<()> {
    let dir = data.path();
    if shared_config::has_declarative_config(dir)? {
        return Ok(());
    }
    let mut known =
        files.iter().filter(|(name, _)| archiving::ARCHIVED_CONFIG_FILES.contains(&name.as_str()));
    known.try_for_each(|(name, text)| directory::write_durably(&dir.join(name), text))?;
    data.machine().map_or(Ok(()), |_| shared_config::publish_without_validation(dir))
}
