//! `redoubt restore`: a new data directory from an archive.
//!
//! It is made in a folder of the target and moved up when it is whole, so that no server takes half of one for a cluster.

use crate::archiving::{self, ENGINE_EPOCH};
use crate::directory::{self, Mode};
use crate::offline::{self, NewVolume};
use crate::{ctl, progress, server, standby};
use clap::Args;
use redoubt_archive::{Archive, Files, Manifest, Plan, Position, Request, Restored, Target, Time};
use redoubt_buffer::{backtrack_origin, kinds};
use redoubt_page::{Lsn, Page, PageId, PageKind, RecordRef};
use redoubt_session::settings::Settings;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

const UNFINISHED: &str = "unfinished-restore";
const FLUSH_LIMIT: Duration = Duration::from_secs(5);

/// Arguments of `redoubt restore`.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The directory of a cluster that is archived, or an archive.
    #[arg(long, value_name = "DIR")]
    from: String,
    /// The data directory to make; missing or empty.
    #[arg(short = 'D', long = "pgdata", value_name = "DIR")]
    directory: PathBuf,
    #[command(flatten)]
    target: TargetArguments,
    /// Makes a directory for `redoubt start --processes`.
    #[arg(long)]
    processes: bool,
    /// Makes a standby, which goes on following the archive and answers queries until it is promoted.
    #[arg(long, conflicts_with = "TargetArguments")]
    standby: bool,
}

#[derive(Args)]
#[group(multiple = false)]
pub(crate) struct TargetArguments {
    /// With every commit up to this time, such as "2026-05-17 14:30:00+02", and none after it.
    #[arg(long, visible_alias = "recovery-target-time")]
    time: Option<Time>,
    /// Up to this position, as pg_current_wal_lsn() gives it.
    #[arg(long, visible_alias = "recovery-target-lsn")]
    lsn: Option<Position>,
    /// Up to the newest point that pg_create_restore_point() gave this name.
    #[arg(long, visible_alias = "recovery-target-name")]
    name: Option<String>,
    /// As of this snapshot.
    #[arg(long, value_name = "NAME")]
    pub(crate) snapshot: Option<String>,
}

impl TargetArguments {
    pub(crate) fn plan(&self, place: &str) -> Result<(Archive, Plan), Box<dyn Error>> {
        // A writer that runs may have a second's commits to add. One that cannot is the reason for many a restore.
        let _in_vain = archiving::ask(Path::new(place), &Request::Flush, Some(FLUSH_LIMIT));
        let mut archive = archiving::open(place)?;
        if let Some(name) = &self.snapshot {
            archive = archive.snapshot(name)?;
        }
        let plan = archive.plan(&self.target())?;
        Ok((archive, plan))
    }

    /// The end of the archive when none is given.
    pub(crate) fn target(&self) -> Target {
        let (lsn, name) = (self.lsn.map(|lsn| Target::Lsn(lsn.0)), self.name.clone().map(Target::Name));
        self.time.map(Target::Time).or(lsn).or(name).unwrap_or(Target::Latest)
    }
}

/// Restores. The error is the one line that the user sees.
pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    let Arguments { from, directory, target, processes, standby } = arguments;
    let report =
        make_directory(from, target, directory, *processes, if *standby { standby::make } else { make })?;
    ctl::print(&format!("{report}\n{}", how_to_start(directory, *processes)))
}

pub(crate) fn how_to_start(dir: &Path, processes: bool) -> String {
    format!(
        "start it with: redoubt start -D {}{}\n",
        dir.display(),
        if processes { " --processes" } else { "" }
    )
}

/// Has `make` begin and fill a data directory, which is there whole or not at all.
pub(crate) fn make_directory<T>(
    from: &str,
    target: &TargetArguments,
    dir: &Path,
    processes: bool,
    make: impl FnOnce(&Archive, &Plan, &Path, Mode) -> Result<T, Box<dyn Error>>,
) -> Result<T, String> {
    if fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(format!("directory \"{}\" is not empty", dir.display()));
    }
    let (archive, plan) = target.plan(from).map_err(|error| error.to_string())?;
    let mode = if processes { Mode::Processes } else { Mode::Embedded };
    let unfinished = dir.join(UNFINISHED);
    let failed = |error| format!("could not make directory \"{}\": {error}", dir.display());
    fs::create_dir_all(dir).and_then(|()| fs::create_dir(&unfinished)).map_err(failed)?;
    let report = make(&archive, &plan, &unfinished, mode).map_err(|error| {
        let _in_vain = fs::remove_dir_all(&unfinished);
        error.to_string()
    })?;
    directory::finish(&unfinished, mode)
        .and_then(|()| directory::move_up(&unfinished, dir))
        .map_err(failed)?;
    Ok(report)
}

/// Fills a data directory, and says of which moment it is.
fn make(archive: &Archive, plan: &Plan, dir: &Path, mode: Mode) -> Result<String, Box<dyn Error>> {
    let files = archive.files(plan)?;
    let mut past = read(archive, plan, dir)?;
    directory::begin(dir, server::DEFAULT_CONFIGURATION, redoubt_wire::DEFAULT_HBA_FILE)?;
    let new = NewVolume { segment_pages: past.manifest.segment_pages, base_lsn: past.lsn };
    offline::with_volume(dir, mode, Some(new), &Settings::default(), |volume| {
        Ok(progress::show("writing", |progress| past.fill(volume, progress))?)
    })?;
    write_files(dir, &files)?;
    Ok(format!("restored to {}", moment(past.lsn, past.last_commit)))
}

/// The volume at a plan's target, if an engine can open that.
pub(crate) fn read<'a>(
    archive: &'a Archive,
    plan: &Plan,
    scratch: &Path,
) -> Result<Restored<'a>, Box<dyn Error>> {
    let mut past =
        progress::show("reading", |progress| archive.restore(plan, commit_time, scratch, progress))?;
    check(&past.manifest.clone(), past.page(PageId::new(0))?)?;
    Ok(past)
}

/// Fails unless an engine can open the volume with this first page.
pub(crate) fn check(manifest: &Manifest, control: &Page) -> Result<(), Box<dyn Error>> {
    let version = manifest.format_version;
    if version > directory::FORMAT_VERSION {
        return Err(format!("the archive has format version {version}, which is too new").into());
    }
    if let Some(origin) = backtrack_origin(control)?.map(Position) {
        return Err(format!("the target is in the middle of a backtrack, which began at LSN {origin}").into());
    }
    Ok(())
}

/// Of when a volume is, for the user.
pub(crate) fn moment(lsn: Lsn, last_commit: Option<Time>) -> String {
    let last = last_commit.map(|time| format!("; the last transaction committed at {time}"));
    format!("LSN {}{}", Position(lsn), last.unwrap_or_default())
}

pub(crate) fn commit_time(record: &RecordRef<'_>) -> Option<(PageKind, Time)> {
    let time_us = redoubt_txn::commit_time_us(record)?;
    Some((kinds::TRANSACTION_STATUS, Time(time_us.saturating_add(ENGINE_EPOCH.0))))
}

pub(crate) fn write_files(dir: &Path, files: &Files) -> std::io::Result<()> {
    let mut known = files.iter().filter(|(name, _)| archiving::FILES.contains(&name.as_str()));
    known.try_for_each(|(name, text)| directory::write_durably(&dir.join(name), text))
}
