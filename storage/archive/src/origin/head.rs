//! The head: an origin within an archive's directory, which the writer keeps near the end of the log. A clone of a later
//! moment links its objects and reads only the log after it. Nothing depends on it, so it is removed at any doubt.

use std::fs;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;

use super::{Index, Origin};
use crate::error::{ArchiveError, Result};
use crate::location::Location;
use crate::name::{Kind, Name};
use crate::restore::{Archive, CommitTime, Plan, Target};
use crate::store::Store;

/// A move may write a file for each part. So much log for each is waited for, however small the setting.
const LOG_BYTES_PER_PART: u64 = 16 << 10;
/// A move deletes the objects that it has replaced, perhaps while a clone links them.
const TRIES: usize = 3;

fn directory_of(archive: &Location) -> Option<PathBuf> {
    archive.directory().map(|directory| directory.join("head"))
}

fn store_of(archive: &Location) -> Option<Store> {
    Store::open(directory_of(archive)?.into()).ok()
}

impl Origin {
    /// A copy of the head in `directory`, if the head is on the way to a plan's target.
    pub(super) fn on_head(archive: &Archive, plan: &Plan, directory: &Path) -> Option<Self> {
        let head = store_of(archive.location())?;
        let attempt = || -> Result<Option<Self>> {
            let (index, lsn) = Index::newest(&head)?;
            let is_late = index.last_commit_us.zip(plan.until).is_some_and(|(last, until)| last > until.0);
            if index.base != Some(plan.base()) || lsn > plan.upto || is_late {
                return Ok(None);
            }
            let mut objects: Vec<Name> = index.parts.values().flatten().copied().collect();
            objects.sort_unstable();
            let store = Store::create(directory.to_owned().into())?;
            head.share(&objects, &store)?;
            Self::at(store, index, lsn, directory).map(Some)
        };
        (0..TRIES).find_map(|_| attempt().ok())?
    }
}

/// The errors of reading each of the head's objects.
pub(crate) fn verify(archive: &Location) -> Result<Vec<ArchiveError>> {
    let Some(head) = store_of(archive) else { return Ok(Vec::new()) };
    let list = || head.list_kinds(&[Kind::Index, Kind::Images, Kind::Changes]);
    let failed: Vec<_> = list()?.names().filter_map(|name| Some((*name, head.get(name).err()?))).collect();
    let now = list()?;
    Ok(failed.into_iter().filter(|(name, _)| now.contains(name)).map(|(_, error)| error).collect())
}

/// The archiver's side. Moves run on a thread of their own, so that no record waits for one.
pub(crate) struct HeadKeeper {
    archive: Location,
    commit_time: CommitTime,
    /// Log that was archived since the last move began.
    behind_bytes: u64,
    is_stale: bool,
    moving: Option<JoinHandle<()>>,
}

impl HeadKeeper {
    pub(crate) fn new(archive: Location, commit_time: CommitTime) -> Self {
        Self { archive, commit_time, behind_bytes: 0, is_stale: false, moving: None }
    }

    pub(crate) fn on_log(&mut self, bytes: usize) {
        self.behind_bytes += bytes as u64;
    }

    /// A new base backup is nearer, and the head would keep the old one's space.
    pub(crate) fn on_base(&mut self) {
        (self.behind_bytes, self.is_stale) = (0, true);
    }

    /// Does what is due. With `lag_bytes` at 0 there is no head.
    pub(crate) fn turn(&mut self, lag_bytes: u64, base: Option<&Name>) {
        if self.moving.as_ref().is_some_and(|moving| !moving.is_finished()) {
            return;
        }
        if std::mem::take(&mut self.is_stale) || lag_bytes == 0 {
            remove(&self.archive);
        }
        let Some((base, directory)) = base.zip(directory_of(&self.archive)).filter(|_| lag_bytes > 0) else {
            return;
        };
        if self.behind_bytes >= lag_bytes.max(base.part * LOG_BYTES_PER_PART) {
            let (archive, commit_time) = (self.archive.clone(), self.commit_time);
            let work = move || {
                if let Err(error) = move_on(&archive, commit_time, &directory) {
                    tracing::warn!(%error, "the log could not be sorted for clones, which take longer until it is");
                    remove(&archive);
                }
            };
            self.moving = std::thread::Builder::new().name("redoubt-head".into()).spawn(work).ok();
            self.behind_bytes = 0;
        }
    }
}

/// Gives the head's space back.
pub(crate) fn remove(archive: &Location) {
    let _absent = directory_of(archive).map(fs::remove_dir_all);
}

fn move_on(location: &Location, commit_time: CommitTime, directory: &Path) -> Result<()> {
    let archive = Archive::open(location)?;
    let plan = archive.plan(&Target::Latest)?;
    let head = match Origin::open(directory) {
        Ok(head) if head.state.lock().index.base == Some(plan.base()) => head,
        _ => {
            remove(location);
            Origin::on_base(&archive, plan.base(), false, directory)?
        }
    };
    head.store.clear_incoming()?;
    head.read_log(&archive, &plan, commit_time, &mut |_, _| {})
}
