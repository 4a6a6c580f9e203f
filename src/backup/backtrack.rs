//! `redoubt backtrack`: a cluster is made what it was, in place. One that runs is stopped meanwhile.
//!
//! The pages that have changed since get their old images as new records. The log only grows, so that the archive keeps what
//! was undone, and another backtrack brings it back.

use crate::backup::branch::{self, Source};
use crate::backup::reservation::{Purpose, Reservation};
use crate::backup::restore::{self, AsOf, RecoveryTarget};
use crate::backup::{archiving, cloning, offline};
use crate::datadir::directory;
use crate::datadir::room;
use crate::datadir::topology::DataDirectory;
use crate::error::{Context, Error, Result};
use crate::progress;
use redoubt_archive::{Archiver, Backtrack, CatalogSource, Position, Request, Stop, Target};
use redoubt_buffer::{backtrack_origin, note_backtrack, pages_in_use};
use redoubt_client::Volume;
use redoubt_page::{Lsn, PageId};
use redoubt_session::settings::Settings;
use std::path::Path;

/// Holds the log before the target, sorted by pages.
const SCRATCH: &str = "backtrack.tmp";
const REHEARSAL_SCRATCH: &str = "backtrack-rehearsal.tmp";

/// What a backtrack has done.
pub(crate) struct Backtracked {
    pub(crate) pages: usize,
    pub(crate) to: AsOf,
    /// A backtrack to this position undoes it.
    pub(crate) from: Lsn,
}

/// Backtracks a cluster whose instances do not run. `stop` says whether they start afterwards.
pub(crate) fn run(
    place: &str,
    target: &RecoveryTarget,
    data: &DataDirectory,
    settings: &Settings,
    stop: Stop,
) -> Result<Backtracked> {
    let dir = data.path();
    offline::with_volume(data, None, settings, |volume| {
        directory::upgrade(dir)?;
        volume.inherit(&cloning::opener(dir))?;
        let archiver = archiving::resume(volume, dir)?;
        let report = go(place, target, data, volume, &archiver);
        let _absent = std::fs::remove_dir_all(dir.join(SCRATCH));
        archiver.stop_after_command(stop);
        report
    })
}

/// Reads all that a backtrack would need now, and looks for room, while the cluster runs or waits for an interrupted one.
pub(crate) fn rehearse(place: &str, target: &RecoveryTarget, directory: &DataDirectory) -> Result<()> {
    let (dir, machine) = (directory.path(), directory.machine());
    let reservation = machine.map(|machine| Reservation::read(&machine.store()?)).transpose()?;
    let is_resumed = reservation.is_some_and(|found| found.purpose == Some(Purpose::Backtrack));
    // Under one name, so that each attempt clears away what a killed one has left.
    let folder = dir.join(REHEARSAL_SCRATCH);
    std::fs::create_dir_all(&folder)?;
    let (lock, scratch) = (std::fs::File::open(&folder)?, folder.join(SCRATCH));
    if matches!(lock.try_lock(), Err(std::fs::TryLockError::WouldBlock)) {
        return Err("another backtrack or upgrade is under way".into());
    }
    let rehearsed = read(place, target, directory, None, &scratch, is_resumed).map(drop);
    let _in_vain = std::fs::remove_dir_all(&folder);
    rehearsed
}

/// The old images of the pages that have changed up to `end`, or else up to the archive's end. It refuses without room to
/// unpack and write them, unless a backtrack `is_resumed`: an estimate must not keep a volume from becoming whole again.
fn read(
    place: &str,
    target: &RecoveryTarget,
    data: &DataDirectory,
    end: Option<Lsn>,
    scratch: &Path,
    is_resumed: bool,
) -> Result<Backtrack> {
    let _left_by_a_kill = std::fs::remove_dir_all(scratch);
    let archive = archiving::open(place, CatalogSource::SavedListing)?;
    let check_room = |bytes| {
        if is_resumed {
            Ok(())
        } else {
            room::check(&[(Path::new(place), bytes)]).map_err(|error| error.to_string())
        }
    };
    let target = match target {
        RecoveryTarget::Snapshot(name) => Target::Lsn(archive.snapshot(name)?.catalog.end()),
        RecoveryTarget::Log(target) => target.clone(),
    };
    let (plan, end) = (archive.plan(&target)?, end.unwrap_or(archive.catalog.end()));
    let backtrack = progress::show("reading", |progress| {
        Backtrack::read(&archive, &plan, restore::commit_time, end, scratch, &check_room, progress)
    })?;
    restore::check(&backtrack.past.manifest(), &backtrack.past.page(PageId::new(0))?)?;
    if !is_resumed {
        offline::check_room(data, backtrack.packed_bytes()?, true)?;
    }
    Ok(backtrack)
}

fn go(
    place: &str,
    target: &RecoveryTarget,
    data: &DataDirectory,
    volume: &Volume,
    archiver: &Archiver,
) -> Result<Backtracked> {
    let control = PageId::new(0);
    let present = archiver.wait_for(Request::Flush)?;
    let mut meanwhile = volume.read_page(control, present)?;
    let (interrupted, touched_pages) = (backtrack_origin(&meanwhile)?, pages_in_use(&meanwhile));
    let scratch = Path::new(place).join(SCRATCH);
    let backtrack = read(place, target, data, Some(volume.vdl()), &scratch, interrupted.is_some())?;
    let mut afterwards = backtrack.past.page(control)?;
    let origin = interrupted.unwrap_or(present);
    tracing::info!("backtracking from LSN {}", Position(origin));
    progress::step("pages-read");
    note_backtrack(&mut meanwhile, Some(origin), touched_pages);
    note_backtrack(&mut afterwards, None, touched_pages);
    let pages = progress::show("writing", |show| {
        backtrack.put_back(volume, archiver, &meanwhile, afterwards, &mut |done, total| {
            progress::step(if done == 0 { "backtrack-marked" } else { "backtrack-partly-written" });
            show(done, total);
        })
    });
    let pages =
        pages.map_err(|error| Error::BacktrackUnfinished { origin, source: Box::new(error.into()) })?;
    progress::step("backtrack-written");
    branch::open(volume, Source::Same).context(format!("backtracked from LSN {}", Position(origin)))?;
    Ok(Backtracked { pages, to: cloning::describe(&backtrack.past), from: origin })
}
