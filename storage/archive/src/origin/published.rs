//! An origin that several machines read on demand. Its index, and the objects that were made from the log after the
//! checkpoint, are published in the archive beside its hold. An instance copies only the index. README, rule 14.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::source::{HOLD_FILE, Held, Source};
use super::{Index, Origin, head};
use crate::error::{ArchiveError, Result};
use crate::holds;
use crate::location::Location;
use crate::name::{Kind, Name};
use crate::parallel::ahead;
use crate::store::Store;

const FOLDER: &str = "origins";

/// What the index of a published origin says of it.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Published {
    held: Held,
    /// The objects that are neither the base backup's nor the head's.
    own: BTreeSet<Name>,
}

impl Published {
    pub(super) fn source(&self) -> Result<Source> {
        self.source_in(self.held.store()?)
    }

    fn source_in(&self, archive: Store) -> Result<Source> {
        let folder = Store::existing(location(&archive, &self.held.hold))?;
        Ok(Source::of(archive, &self.held.hold).with_own(folder, &self.own))
    }
}

impl Origin {
    /// Lets other machines read a new origin, if it is on demand. Its hold is confirmed for `clone`, and from now on
    /// ends only by [`Held::release`], whatever becomes of `directory`.
    ///
    /// # Errors
    /// When a store fails, or the hold is gone.
    pub fn publish(&self, directory: &Path, clone: &str) -> Result<Option<Held>> {
        let mut index = self.state.lock().index.clone();
        let Some(held) = index.held.take() else { return Ok(None) };
        let (archive, here) =
            (held.store()?, self.store.list_kinds(&[Kind::Base, Kind::Images, Kind::Changes])?);
        let folder = Store::create(location(&archive, &held.hold))?;
        let share =
            |names: &[Name]| self.store.share(names, &folder).and(folder.give_to_owner_of(&archive, names));
        share(&Vec::from_iter(here.names().copied()))?;
        let own = index.objects().filter(|name| here.contains(name)).collect();
        index.published = Some(Published { held: held.clone(), own });
        share(&[index.supersede(&self.store)?])?;
        self.state.lock().index = index;
        holds::confirm(&archive, &held.hold, clone)?;
        fs::remove_file(directory.join(HOLD_FILE))
            .and_then(|()| File::open(directory)?.sync_all())
            .map_err(|error| self.store.location.failed(error))?;
        Ok(Some(held))
    }

    /// If the origin in a directory is a published one, looks whether the archive lists its hold and all its objects.
    ///
    /// # Errors
    /// When something is missing, or the store fails.
    pub fn check_published(directory: &Path) -> Result<()> {
        let (index, _) = Index::newest(&Store::open(directory.to_owned().into())?)?;
        let Some(published) = &index.published else { return Ok(()) };
        let (archive, hold) = (published.held.store()?, &published.held.hold);
        let missing = published.source()?.missing(index.objects())?;
        let problem = match missing.as_slice() {
            [] if archive.has(hold)? => return Ok(()),
            [] => format!("hold {} is gone, so the clone's objects may expire", hold.time.0),
            [name] => format!("object \"{name}\" is missing"),
            [name, others @ ..] => format!("object \"{name}\" and {} more are missing", others.len()),
        };
        Err(ArchiveError::Unsound(format!("archive \"{}\": {problem}", archive.location)))
    }
}

impl Held {
    /// Makes a new directory an origin that reads from the one which was published with this hold.
    ///
    /// # Errors
    /// When a store fails, or that origin is gone.
    pub fn attach(&self, directory: &Path) -> Result<()> {
        let folder = Store::open(location(&self.store()?, &self.hold))?;
        Index::newest(&folder)?;
        let names = Vec::from_iter(folder.list_kinds(&[Kind::Base, Kind::Index])?.names().copied());
        folder.share(&names, &Store::create(directory.to_owned().into())?)
    }

    /// Whether a directory is such an origin, with an index that can be read. A complete one counts too: release 0.4.0 makes
    /// that instead, and its instance goes on reading it through an upgrade.
    pub fn is_attached(&self, directory: &Path) -> bool {
        let index = Store::open(directory.to_owned().into()).and_then(|store| Index::newest(&store));
        index.is_ok_and(|(index, _)| {
            index.published.map_or(index.held.is_none(), |published| published.held == *self)
        })
    }
}

/// The objects that a hold's clone reads, if it has published them and this process can read that.
pub(super) fn objects(archive: &Store, hold: &Name) -> Option<Vec<Name>> {
    Some(index_of(archive, hold).ok()??.objects().collect())
}

/// The errors of reading each object of a hold's origin, if that is published.
pub(crate) fn verify(archive: &Store, hold: &Name) -> Result<Vec<ArchiveError>> {
    let Some(index) = index_of(archive, hold)? else { return Ok(Vec::new()) };
    let Some(published) = &index.published else { return Ok(Vec::new()) };
    let (source, objects) = (published.source_in(archive.clone())?, Vec::from_iter(index.objects()));
    Ok(ahead(&objects, |name| source.get(name).map(drop)).filter_map(Result::err).collect())
}

/// Deletes what was published with a hold, the index first.
pub(crate) fn remove(archive: &Store, hold: &Name) -> Result<()> {
    let Some(folder) = Store::existing(location(archive, hold))? else { return Ok(()) };
    for kind in head::KINDS {
        folder.delete(&Vec::from_iter(folder.list_kinds(&[kind])?.names().copied()))?;
    }
    folder.destroy()
}

fn index_of(archive: &Store, hold: &Name) -> Result<Option<Index>> {
    let Some(folder) = Store::existing(location(archive, hold))? else { return Ok(None) };
    folder.list_kinds(&[Kind::Index])?.names().last().map(|name| folder.get_json(name)).transpose()
}

fn location(archive: &Store, hold: &Name) -> Location {
    archive.location.join(FOLDER).join(&hold.time.0.to_string())
}
