//! `redoubt restore`: creates a new data directory from an archive.

use crate::backup::archiving::{self, ENGINE_EPOCH};
use crate::backup::branch::{self, Source};
use crate::backup::location;
use crate::backup::offline::{self, NewVolume};
use crate::backup::reservation::{self, Purpose, Reservation};
use crate::datadir::directory::{self, Mode};
use crate::datadir::join_token::Token;
use crate::datadir::joining::{Joining, Machine, Part};
use crate::datadir::staging::{self, DOWNLOADS, Staging};
use crate::datadir::topology::DataDirectory;
use crate::datadir::{room, shared_config};
use crate::error::{Class, Context, Result};
use crate::progress;
use redoubt_archive::{
    Archive, CatalogSource, Files, Location, Manifest, Plan, Position, Restored, Target, Time,
};
use redoubt_buffer::{backtrack_origin, kinds};
use redoubt_page::{Lsn, Page, PageId, PageKind, RecordRef};
use redoubt_session::settings::Settings;
use serde::{Deserialize, Serialize};
use std::fs;
use std::path::Path;

/// The point in time that a restore, a clone or a backtrack recovers to.
pub(crate) enum RecoveryTarget {
    Log(Target),
    Snapshot(String),
}

/// The point in time that a volume was recovered to, in the formats that users give as recovery targets.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AsOf {
    pub(crate) lsn: String,
    pub(crate) last_commit: Option<String>,
}

impl AsOf {
    pub(crate) fn new(lsn: Lsn, last_commit: Option<Time>) -> Self {
        Self { lsn: Position(lsn).to_string(), last_commit: last_commit.map(|time| time.to_string()) }
    }
}

impl std::fmt::Display for AsOf {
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
    fn open(&self, place: &str, source: CatalogSource) -> Result<Archive> {
        let archive = archiving::open(place, source)?;
        Ok(if let Self::Snapshot(name) = self { archive.snapshot(name)? } else { archive })
    }

    pub(crate) fn plan(&self, place: &str, source: CatalogSource) -> Result<(Archive, Plan)> {
        let archive = self.open(place, source)?;
        let target = if let Self::Log(target) = self { target } else { &Target::Latest };
        if let (Self::Log(Target::Latest), Some(shortfall)) = (self, archiving::shortfall(place, &archive)) {
            tracing::warn!("{shortfall}");
        }
        let plan = archive.plan(target)?;
        Ok((archive, plan))
    }
}

/// Returns whether the archive at `from` belongs to the cluster that the join token is for.
pub(crate) fn is_archive_of(from: &str, joining: &Joining) -> bool {
    let own = metadata_of(joining).ok().and_then(|metadata| location::in_metadata(&*metadata));
    let own = own.and_then(|folder| Location::parse(&folder, Path::new(from)).ok());
    own.is_some_and(|own| {
        archiving::open(from, CatalogSource::SavedListing)
            .is_ok_and(|archive| archive.location().absolute() == own.absolute())
    })
}

/// Creates a new data directory atomically, with contents written by `make`. With `joining`, the directory becomes an
/// instance of a multi-machine cluster, whose volume is reserved for it.
pub(crate) fn make_directory<T>(
    from: &str,
    source: CatalogSource,
    target: &RecoveryTarget,
    dir: &Path,
    mode: Mode,
    joining: Option<&Joining>,
    make: impl FnOnce(&Archive, &Plan, &DataDirectory) -> Result<T>,
) -> Result<T> {
    staging::check_empty(dir)?;
    let (mut archive, plan) = target.plan(from, source)?;
    archive.keep_downloads_in(&dir.join(DOWNLOADS));
    if let Some(metadata) = joining.map(metadata_of).transpose()?
        && Reservation::read(&*metadata)?.has_data(&*metadata)?
    {
        return Err(reservation::has_a_volume());
    }
    make_whole(dir, mode, joining, |unfinished| {
        if joining.is_some() {
            Reservation::note_target(&unfinished.metadata()?, &target.to_string())?;
        }
        make(&archive, &plan, unfinished)
    })
}

/// Returns the recovery target that has yet to be restored, for a command that is repeated until its cluster has a
/// volume. If there is none, leaves `dir` ready for `redoubt start --join`.
pub(crate) fn remaining(
    target: RecoveryTarget,
    dir: &Path,
    joining: &Joining,
) -> Result<Option<RecoveryTarget>> {
    if Mode::of(dir).is_some() && Machine::read(dir)?.is_some() {
        return joining.enter(dir, Part::Instance).map(|_| None);
    }
    let metadata = metadata_of(joining)?;
    let reservation = Reservation::read(&*metadata)?;
    if !reservation.has_data(&*metadata)? {
        return Ok(Some(match (target, reservation.begun_at(&*metadata)?) {
            // These targets advance with the archive, but the nodes accept only the LSN that the first attempt started
            // with.
            (RecoveryTarget::Log(Target::Latest | Target::Name(_)), Some(lsn)) => {
                RecoveryTarget::Log(Target::Lsn(lsn))
            }
            (target, _) => target,
        }));
    }
    // An earlier attempt may have stopped after finishing the volume but before finishing the directory.
    if staging::is_there(dir) {
        Staging::lock(dir)?.finish_or_discard()?;
        if let Some((archive, lsn)) = reservation.source {
            let lsn = Position(Lsn::new(lsn));
            tracing::warn!(
                "an earlier command has filled the cluster from \"{archive}\" at LSN {lsn}; this one only finishes the directory"
            );
        }
        let _absent = fs::remove_dir_all(dir.join(DOWNLOADS));
        joining.enter(dir, Part::Instance)?;
    } else if staging::check_empty(dir).is_ok() {
        let _absent = fs::remove_dir_all(dir.join(DOWNLOADS));
    }
    Ok(None)
}

/// Returns whether an attempt in `dir` was interrupted after the cluster's volume was already complete.
pub(crate) fn lacks_only_directory(dir: &Path, joining: &Joining) -> Result<bool> {
    if !staging::is_there(dir) {
        return Ok(false);
    }
    let metadata = metadata_of(joining)?;
    let reservation = Reservation::read(&*metadata)?;
    Ok(reservation.begun_at(&*metadata)?.is_some() && reservation.has_data(&*metadata)?)
}

/// Fails unless the cluster's volume was restored from this archive, to this target.
pub(crate) fn check_is_repeated(from: &str, target: &RecoveryTarget, joining: &Joining) -> Result<()> {
    let reservation = Reservation::read(&*metadata_of(joining)?)?;
    let (source, lsn) = reservation.source.ok_or_else(reservation::has_a_volume)?;
    let is_same_target = reservation.target == Some(target.to_string())
        || matches!(target, RecoveryTarget::Log(Target::Lsn(wanted)) if wanted.get() == lsn);
    if is_same_target
        && target.open(from, CatalogSource::SavedListing)?.location().absolute().to_string() == source
    {
        return Ok(());
    }
    let lsn = Position(Lsn::new(lsn));
    Err(format!(
        "an earlier command has filled the cluster from \"{source}\" at LSN {lsn}; add --if-missing to keep that, or make a new cluster"
    )
    .into())
}

/// Runs `fill` in a staging subdirectory of the empty `dir`, then moves the result into `dir`.
pub(crate) fn make_whole<T>(
    dir: &Path,
    mode: Mode,
    joining: Option<&Joining>,
    fill: impl FnOnce(&DataDirectory) -> Result<T>,
) -> Result<T> {
    let failed = format!("could not make directory \"{}\"", dir.display());
    let staging = Staging::lock(dir).context(&failed)?;
    let folder = staging.begin()?;
    let report =
        begin(&folder, mode, joining).and_then(|unfinished| fill(&unfinished)).and_then(
            |report| match joining {
                Some(_) => Ok(report),
                None => directory::finish(&folder, mode).context(&failed).map(|()| report),
            },
        );
    let downloads = dir.join(DOWNLOADS);
    if report.as_ref().is_err_and(|error| error.class() == Class::Unavailable) && downloads.exists() {
        tracing::info!("what was fetched stays in \"{}\"; repeat the command to go on", dir.display());
    } else {
        let _absent = fs::remove_dir_all(downloads);
    }
    let report = report.inspect_err(|_| drop(staging.discard()))?;
    staging.move_up().context(&failed)?;
    Ok(report)
}

/// Opens the metadata store of the cluster that a join token is for, so that it can be read before joining.
fn metadata_of(joining: &Joining) -> Result<Box<dyn redoubt_client::MetadataStore>> {
    Ok(Box::new(Token::resolve(joining.join.as_deref().unwrap_or(""))?.store()?))
}

fn begin(dir: &Path, mode: Mode, joining: Option<&Joining>) -> Result<DataDirectory> {
    let Some(joining) = joining else {
        drop(directory::begin(dir)?);
        return DataDirectory::to_start(dir, mode);
    };
    joining.enter(dir, Part::Instance)?;
    let joined = DataDirectory::to_start(dir, mode)?;
    Reservation::take(&joined.metadata()?, Purpose::Restore)?;
    Ok(joined)
}

/// Restores an archive into a data directory. Returns the point in time that was restored.
pub(crate) fn make(archive: &Archive, plan: &Plan, dir: &DataDirectory) -> Result<AsOf> {
    write_files(dir, &archive.files(plan)?)?;
    // Reconstructing the pages needs at least the size of the base backup. The size of the volume is known only
    // afterwards.
    room::check(&[(dir.path(), archive.base_bytes(plan) + room::of_new_volume(dir, 0)?)])?;
    let past = read(archive, plan, dir.path())?;
    room::check_new_volume(dir, past.packed_bytes()?)?;
    progress::step("pages-read");
    let new = NewVolume { segment_pages: past.manifest.segment_pages, base_lsn: past.lsn };
    let fill = |volume: &redoubt_client::Volume| {
        progress::show("writing", |progress| past.fill(volume, progress))?;
        progress::step("volume-filled");
        branch::open(volume, Source::at(archive, past.lsn))
    };
    match dir.machine() {
        Some(_) => reservation::fill_cluster(dir, &archive.location().absolute().to_string(), new, fill)?,
        None => offline::with_volume(dir, Some(new), &Settings::default(), fill)?,
    }
    Ok(AsOf::new(past.lsn, past.last_commit))
}

/// Reconstructs the volume's pages as of a plan's target. Fails if an engine could not open the result.
fn read<'a>(archive: &'a Archive, plan: &Plan, scratch: &Path) -> Result<Restored<'a>> {
    let mut past =
        progress::show("reading", |progress| archive.restore(plan, commit_time, scratch, progress))?;
    check(&past.manifest.clone(), past.page(PageId::new(0))?)?;
    Ok(past)
}

/// Fails unless an engine can open a volume with this manifest and control page.
pub(crate) fn check(manifest: &Manifest, control: &Page) -> Result<()> {
    let version = manifest.format_version;
    if version > directory::FORMAT_VERSION {
        return Err(format!("the archive has format version {version}, which is too new").into());
    }
    if let Some(origin) = backtrack_origin(control)?.map(Position) {
        return Err(format!("the target is in the middle of a backtrack, which began at LSN {origin}").into());
    }
    Ok(())
}

pub(crate) fn commit_time(record: &RecordRef<'_>) -> Option<(PageKind, Time)> {
    let time_us = redoubt_txn::commit_time_us(record)?;
    Some((kinds::TRANSACTION_STATUS, Time(time_us.saturating_add(ENGINE_EPOCH.0))))
}

pub(crate) fn write_files(data: &DataDirectory, files: &Files) -> Result<()> {
    let dir = data.path();
    if shared_config::is_declared(dir)? {
        return Ok(());
    }
    let mut known = files.iter().filter(|(name, _)| archiving::FILES.contains(&name.as_str()));
    known.try_for_each(|(name, text)| directory::write_durably(&dir.join(name), text))?;
    data.machine().map_or(Ok(()), |_| shared_config::publish_unchecked(dir))
}
