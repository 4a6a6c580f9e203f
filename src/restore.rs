//! `redoubt restore`: a new data directory from an archive.
//!
//! It is made in a folder of the target and moved up when it is whole, so that no server takes half of one for a cluster.

use crate::archiving::{self, ENGINE_EPOCH, requests};
use crate::directory::{self, Mode};
use crate::offline::{self, NewVolume};
use crate::{ctl, progress, server};
use clap::Args;
use redoubt_archive::{Archive, Files, Plan, Position, Restored, Target, Time};
use redoubt_buffer::backtrack_origin;
use redoubt_page::{Page, PageId, RecordRef};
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
    fn plan(&self, place: &str) -> Result<(Archive, Plan), Box<dyn Error>> {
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
    let dir = &arguments.directory;
    if fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some()) {
        return Err(format!("directory \"{}\" is not empty; a restore makes a new one", dir.display()));
    }
    // A writer that runs may have a second's commits to add. One that cannot is the reason for many a restore.
    let _in_vain = requests::ask(Path::new(&arguments.from), requests::FLUSH, Some(FLUSH_LIMIT));
    let (archive, plan) = arguments.target.plan(&arguments.from).map_err(|error| error.to_string())?;
    let (mode, flag) =
        if arguments.processes { (Mode::Processes, " --processes") } else { (Mode::Embedded, "") };
    let unfinished = dir.join(UNFINISHED);
    let failed = |error| format!("could not make directory \"{}\": {error}", dir.display());
    fs::create_dir_all(dir).and_then(|()| fs::create_dir(&unfinished)).map_err(failed)?;
    let report = make(&archive, &plan, &unfinished, mode).map_err(|error| {
        let _in_vain = fs::remove_dir_all(&unfinished);
        error.to_string()
    })?;
    directory::move_up(&unfinished, dir).map_err(failed)?;
    ctl::print(&format!("{report}\nstart it with: redoubt start -D {}{flag}\n", dir.display()))
}

/// Makes a whole data directory, and says of which moment.
fn make(archive: &Archive, plan: &Plan, dir: &Path, mode: Mode) -> Result<String, Box<dyn Error>> {
    let files = archive.files(plan)?;
    let mut past = read(archive, plan, dir)?;
    directory::begin(dir, server::DEFAULT_CONFIGURATION, redoubt_wire::DEFAULT_HBA_FILE)?;
    let new = NewVolume { segment_pages: past.manifest.segment_pages, base_lsn: past.lsn };
    offline::with_volume(dir, mode, Some(new), &Settings::default(), |volume| {
        Ok(progress::show("writing", |progress| past.fill(volume, progress))?)
    })?;
    write_files(dir, &files)?;
    directory::finish(dir, mode)?;
    Ok(format!("restored to {}", moment(&past)))
}

/// The volume at a plan's target, if an engine can open that.
pub(crate) fn read<'a>(
    archive: &'a Archive,
    plan: &Plan,
    scratch: &Path,
) -> Result<Restored<'a>, Box<dyn Error>> {
    let mut past =
        progress::show("reading", |progress| archive.restore(plan, commit_time, scratch, progress))?;
    let version = past.manifest.format_version;
    if version > directory::FORMAT_VERSION {
        return Err(format!("the archive has format version {version}, which is too new").into());
    }
    if let Some(origin) = backtrack_origin(past.page(PageId::new(0))?)?.map(Position) {
        return Err(format!("the target is in the middle of a backtrack, which began at LSN {origin}").into());
    }
    Ok(past)
}

/// Of when a volume is, for the user.
pub(crate) fn moment(past: &Restored<'_>) -> String {
    let last = past.last_commit.map(|time| format!("; the last transaction committed at {time}"));
    format!("LSN {}{}", Position(past.lsn), last.unwrap_or_default())
}

fn commit_time(page: &Page, record: &RecordRef<'_>) -> Option<Time> {
    redoubt_txn::commit_time_us(page, record).map(|time_us| Time(time_us.saturating_add(ENGINE_EPOCH.0)))
}

fn write_files(dir: &Path, files: &Files) -> std::io::Result<()> {
    let mut known = files.iter().filter(|(name, _)| archiving::FILES.contains(&name.as_str()));
    known.try_for_each(|(name, text)| directory::write_durably(&dir.join(name), text))
}
