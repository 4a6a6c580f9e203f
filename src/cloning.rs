//! `redoubt ctl clone` and `detach`. A clone is a data directory whose volume begins empty. It reads the pages that it has not
//! changed from the folder `origin`, which shares its objects with the parent's archive.

use crate::directory::{self, Mode};
use crate::offline::{self, NewVolume};
use crate::restore::{self, TargetArguments};
use crate::{config, ctl, progress, server, standby};
use clap::Args;
use redoubt_archive::{Archive, Origin, Plan, Position};
use redoubt_buffer::{BufferPool, pages_in_use};
use redoubt_client::{Inherited, Volume};
use redoubt_page::{Lsn, PageId};
use redoubt_session::SystemChange;
use redoubt_session::settings::Settings;
use serde_json::{Value, json};
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io, thread};

pub(crate) const ORIGIN: &str = "origin";
/// While it is there, writers copy the inherited pages into the volume. It holds why the last attempt failed.
const DETACH_FILE: &str = "detach.signal";
const PAGES_TOGETHER: usize = 64;
const LOOK: Duration = Duration::from_millis(250);
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// Arguments of `redoubt ctl clone`.
#[derive(Args)]
pub(crate) struct Arguments {
    /// The data directory to make; missing or empty.
    #[arg(value_name = "NEW_DIR")]
    directory: PathBuf,
    /// The directory of a cluster that is archived, or an archive.
    #[arg(short = 'D', long = "pgdata", visible_alias = "from", value_name = "DIR")]
    from: String,
    #[command(flatten)]
    target: TargetArguments,
    /// Makes a directory for `redoubt start --processes`.
    #[arg(long)]
    processes: bool,
    /// One JSON document instead of text.
    #[arg(long)]
    json: bool,
}

/// Clones. Returns what the user is told.
pub(crate) fn run(arguments: &Arguments) -> Result<String, String> {
    let Arguments { directory, from, target, processes, json } = arguments;
    let origin = restore::make_directory(from, target, directory, *processes, |archive, plan, dir, mode| {
        let origin = begin(archive, plan, dir)?;
        // Its first base backup would take the space that it has saved.
        config::alter_system(dir, &SystemChange::Set("archive_mode", "off"))?;
        make_volume(&origin, dir, mode, &Settings::default())?;
        Ok(origin)
    })?;
    if *json {
        let mut document = describe(&origin);
        document["directory"] = directory.display().to_string().into();
        return Ok(format!("{document:#}\n"));
    }
    let moment = restore::moment(origin.lsn(), origin.last_commit());
    Ok(format!("cloned at {moment}\n{}", restore::how_to_start(directory, *processes)))
}

pub(crate) fn describe(origin: &Origin) -> Value {
    json!({ "lsn": Position(origin.lsn()).to_string(), "last_commit": origin.last_commit().map(|time| time.to_string()) })
}

/// Gives an empty directory its configuration files and an origin.
pub(crate) fn begin(archive: &Archive, plan: &Plan, dir: &Path) -> Result<Origin, Box<dyn Error>> {
    directory::begin(dir, server::DEFAULT_CONFIGURATION, redoubt_wire::DEFAULT_HBA_FILE)?;
    restore::write_files(dir, &archive.files(plan)?)?;
    let origin = progress::show("reading", |progress| {
        Origin::create(archive, plan, restore::commit_time, &dir.join(ORIGIN), progress)
    })?;
    restore::check(&origin.manifest(), &origin.page(PageId::new(0))?)?;
    Ok(origin)
}

/// Makes the volume over an origin that is saved.
pub(crate) fn make_volume(
    origin: &Origin,
    dir: &Path,
    mode: Mode,
    settings: &Settings,
) -> Result<(), Box<dyn Error>> {
    let new = NewVolume { segment_pages: origin.manifest().segment_pages, base_lsn: origin.lsn() };
    let page_count = pages_in_use(&origin.page(PageId::new(0))?);
    offline::with_volume(dir, mode, Some(new), settings, |volume| Ok(origin.bequeath(volume, page_count)?))
}

/// For [`Volume::inherit`].
pub(crate) fn opener(dir: &Path) -> impl Fn() -> Result<Arc<dyn Inherited>, String> {
    move || match Origin::open(&dir.join(ORIGIN)) {
        Ok(origin) => Ok(Arc::new(origin) as _),
        Err(error) => Err(format!("it is a clone, and cannot do without its origin: {error}")),
    }
}

/// Has this directory's writers detach it, until one has finished.
pub(crate) fn wish_detached(dir: &Path) -> io::Result<()> {
    directory::write_durably(&dir.join(DETACH_FILE), "")
}

/// `redoubt ctl detach`.
pub(crate) fn detach(dir: &Path) -> Result<String, String> {
    ctl::status(dir)?;
    if standby::is_one(dir) {
        return Err("a standby is detached by redoubt ctl promote".into());
    }
    if dir.join(ORIGIN).exists() {
        wish_detached(dir).map_err(|error| error.to_string())?;
    }
    while dir.join(ORIGIN).exists() {
        thread::park_timeout(LOOK);
        if let Some(error) = fs::read_to_string(dir.join(DETACH_FILE)).ok().filter(|error| !error.is_empty())
        {
            return Err(error);
        }
        if ctl::status(dir)?["writer"].is_null() {
            return Err("the writer is not running; the next one goes on detaching".into());
        }
    }
    Ok("the volume has all of its pages\n".into())
}

/// For a writer: detaches its volume when that is wished.
pub(crate) fn attend(volume: &Volume, pool: &BufferPool, dir: &Path) -> io::Result<()> {
    let (volume, pool, origin, wish) =
        (volume.clone(), pool.clone(), dir.join(ORIGIN), dir.join(DETACH_FILE));
    if volume.origin_lsn().is_none() && !wish.exists() {
        return Ok(());
    }
    let attend = move || {
        while volume.ended().is_none() {
            match wish.exists().then(|| take_over(&volume, &pool, &origin)) {
                None => thread::park_timeout(LOOK),
                Some(Ok(())) => return drop(fs::remove_file(&wish)),
                Some(Err(error)) => {
                    tracing::error!(%error, "the volume is not detached from its origin yet");
                    let _logged = fs::write(&wish, error.to_string());
                    thread::park_timeout(RETRY_AFTER);
                }
            }
        }
    };
    thread::Builder::new().name("redoubt-detach".into()).spawn(attend).map(drop)
}

fn take_over(volume: &Volume, pool: &BufferPool, origin: &Path) -> Result<(), Box<dyn Error>> {
    if volume.origin_lsn().is_some() {
        let (end, mut last) = (pages_in_use(&pool.pin(PageId::new(0))?.read()), Lsn::ZERO);
        for first in (0..end).step_by(PAGES_TOGETHER) {
            let ids: Vec<_> = (first..end).take(PAGES_TOGETHER).map(PageId::new).collect();
            last = last.max(pool.take_over(&ids)?);
        }
        volume.wait_durable_blocking(last)?;
        // A read at an earlier position, a reader's for one, still needs the origin.
        while volume.lowest_read_point() < last {
            volume.ended().map_or(Ok(()), Err)?;
            thread::park_timeout(LOOK);
        }
        volume.set_origin_lsn(None)?;
        tracing::info!(pages = end, "the volume is detached from its origin");
    }
    Ok(if origin.exists() { fs::remove_dir_all(origin) } else { Ok(()) }?)
}
