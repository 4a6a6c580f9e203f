//! `redoubt backtrack`: a cluster is made what it was, in place. One that runs is stopped meanwhile.
//!
//! The pages that have changed since get their old images as new records. The log only grows, so that the archive keeps what
//! was undone, and another backtrack brings it back.

use crate::backup::branch::{self, Source};
use crate::backup::restore::{self, AsOf, RecoveryTarget};
use crate::backup::{archiving, cloning, offline};
use crate::datadir::directory::{self, Mode};
use crate::datadir::room;
use crate::error::{Context, Result};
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
    mode: Mode,
    settings: &Settings,
    stop: Stop,
) -> Result<Backtracked> {
    let dir = Path::new(place);
    offline::with_volume(dir, mode, None, settings, |volume| {
        directory::upgrade(dir)?;
        volume.inherit(&cloning::opener(dir))?;
        let archiver = archiving::resume(volume, dir)?;
        let report = go(place, target, mode, volume, &archiver);
        let _absent = std::fs::remove_dir_all(dir.join(SCRATCH));
        archiver.stop(stop);
        report
    })
}

/// Reads all that a backtrack would need now, and looks for room, while the cluster runs.
pub(crate) fn rehearse(place: &str, target: &RecoveryTarget, mode: Mode) -> Result<()> {
    // Under one name, so that each attempt clears away what a killed one has left.
    let folder = Path::new(place).join(REHEARSAL_SCRATCH);
    std::fs::create_dir_all(&folder)?;
    let (lock, scratch) = (std::fs::File::open(&folder)?, folder.join(SCRATCH));
    if matches!(lock.try_lock(), Err(std::fs::TryLockError::WouldBlock)) {
        return Err("another backtrack or upgrade is under way".into());
    }
    let rehearsed = read(place, target, None, &scratch).and_then(|read| check_room(place, mode, &read));
    let _in_vain = std::fs::remove_dir_all(&folder);
    rehearsed
}

/// The old images of the pages that have changed up to `end`, or else up to the archive's end.
fn read(place: &str, target: &RecoveryTarget, end: Option<Lsn>, scratch: &Path) -> Result<Backtrack> {
    let _left_by_a_kill = std::fs::remove_dir_all(scratch);
    let archive = archiving::open(place, CatalogSource::SavedListing)?;
    let check_room = |bytes| room::check(&[(Path::new(place), bytes)]).map_err(|error| error.to_string());
    let target = match target {
        RecoveryTarget::Snapshot(name) => Target::Lsn(archive.snapshot(name)?.catalog.end()),
        RecoveryTarget::Log(target) => target.clone(),
    };
    let (plan, end) = (archive.plan(&target)?, end.unwrap_or(archive.catalog.end()));
    let backtrack = progress::show("reading", |progress| {
        Backtrack::read(&archive, &plan, restore::commit_time, end, scratch, &check_room, progress)
    })?;
    restore::check(&backtrack.past.manifest(), &backtrack.past.page(PageId::new(0))?).map(|()| backtrack)
}

/// For the old images that have been read, in the volume and in the archive.
fn check_room(place: &str, mode: Mode, backtrack: &Backtrack) -> Result<()> {
    offline::check_room(Path::new(place), mode, backtrack.packed_bytes()?, true)
}

fn go(
    place: &str,
    target: &RecoveryTarget,
    mode: Mode,
    volume: &Volume,
    archiver: &Archiver,
) -> Result<Backtracked> {
    let control = PageId::new(0);
    let present = archiver.wait_for(Request::Flush)?;
    let backtrack = read(place, target, Some(volume.vdl()), &Path::new(place).join(SCRATCH))?;
    let mut afterwards = backtrack.past.page(control)?;
    let mut meanwhile = volume.read_page(control, present)?;
    let (interrupted, touched_pages) = (backtrack_origin(&meanwhile)?, pages_in_use(&meanwhile));
    // An estimate must not keep a volume from becoming whole again.
    if interrupted.is_none() {
        check_room(place, mode, &backtrack)?;
    }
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
    let pages = pages.context(format!(
        "the backtrack is unfinished; run it again, or undo it with --lsn {}",
        Position(origin)
    ))?;
    progress::step("backtrack-written");
    branch::open(volume, Source::Same).context(format!("backtracked from LSN {}", Position(origin)))?;
    Ok(Backtracked { pages, to: cloning::describe(&backtrack.past), from: origin })
}
