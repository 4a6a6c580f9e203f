//! Published origins, which several machines read on demand. The origin's index, and the objects built from the log
//! after the checkpoint, are stored in the archive next to its retention hold. Each instance copies only the index. See
//! README, rule 14.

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

/// The information that the index of a published origin stores about its publication.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Published {
    held: Held,
    /// The objects that belong to neither the base backup nor the head.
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
    /// Makes a new on-demand origin readable by other machines; does nothing for other origins. Its retention hold is
    /// confirmed for `clone`, and from then on only [`HoldRef::release`] ends it, whatever happens to `directory`.
    ///
    /// # Errors
    /// When a store fails, or the hold no longer exists.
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

    /// If the origin in a directory is a published one, checks that the archive still has its retention hold and all
    /// its objects.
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
    /// Creates an origin in a new directory that reads from the origin published with this hold.
    ///
    /// # Errors
    /// When a store fails, or the published origin no longer exists.
    pub fn attach(&self, directory: &Path) -> Result<()> {
        let folder = Store::open(location(&self.store()?, &self.hold))?;
        Index::newest(&folder)?;
        let names = Vec::from_iter(folder.list_kinds(&[Kind::Base, Kind::Index])?.names().copied());
        folder.share(&names, &Store::create(directory.to_owned().into())?)
    }

    /// Whether a directory holds an origin attached to this hold, with a readable index. A complete local origin also
    /// counts: release 0.4.0 creates that instead, and its instance keeps reading it across an upgrade.
    pub fn is_attached(&self, directory: &Path) -> bool {
        let index = Store::open(directory.to_owned().into()).and_then(|store| Index::newest(&store));
        index.is_ok_and(|(index, _)| {
            index.published.map_or(index.held.is_none(), |published| published.held == *self)
        })
    }
}

/// Returns the objects that a hold's clone reads, or `None` if it has not published an index that this process can
/// read.
pub(super) fn objects(archive: &Store, hold: &Name) -> Option<Vec<Name>> {
    Some(index_of(archive, hold).ok()??.objects().collect())
}

/// Reads every object of a hold's published origin, if it has one, and returns the errors.
pub(crate) fn verify(archive: &Store, hold: &Name) -> Result<Vec<ArchiveError>> {
    let Some(index) = index_of(archive, hold)? else { return Ok(Vec::new()) };
    let Some(published) = &index.published else { return Ok(Vec::new()) };
    let (source, objects) = (published.source_in(archive.clone())?, Vec::from_iter(index.objects()));
    Ok(ahead(&objects, |name| source.get(name).map(drop)).filter_map(Result::err).collect())
}

/// Deletes the objects that were published with a hold, starting with the index.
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
