//! Point-in-time images of a volume that several machines read on demand from the archive. Each starts from a
//! checkpoint of the archive's page-sorted log. Its objects for later log, and an index of all its objects, are stored
//! next to its retention hold. Each instance copies only the index. See rule 14 in this crate's README.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::source::{BaseImageSource, HOLD_FILE, RetentionHoldRef};
use super::{BaseImage, BaseImageIndex, head};
use crate::error::{ArchiveError, Result};
use crate::holds;
use crate::location::Location;
use crate::name::{ArchiveObjectName, ObjectKind};
use crate::parallel::parallel_map;
use crate::store::Store;

const PUBLISHED_BASE_IMAGES_FOLDER: &str = "origins";

/// Describes how a clone's base image (the point-in-time image that it was created from) is stored in the archive, so
/// that several machines can read it. It is kept in the index that lists the image's objects.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PublishedBaseImage {
    held: RetentionHoldRef,
    /// The objects that were written for this point-in-time image alone. Its other objects are shared with a base
    /// backup, or with the archive's page-sorted copy of the log.
    own: BTreeSet<ArchiveObjectName>,
}

impl PublishedBaseImage {
    pub(super) fn open_source(&self) -> Result<BaseImageSource> {
        self.source_in_archive(self.held.open_store()?)
    }

    fn source_in_archive(&self, archive: Store) -> Result<BaseImageSource> {
        let folder = Store::open_if_exists(published_location(&archive, &self.held.hold))?;
        Ok(BaseImageSource::new(archive, &self.held.hold).with_published_objects(folder, &self.own))
    }
}

impl BaseImage {
    /// Makes this new point-in-time image available to other machines. Does nothing unless the image reads the archive
    /// on demand. The image's retention hold is made permanent for `clone`. From then on only
    /// [`RetentionHoldRef::release`] ends the hold, whatever happens to `directory`.
    ///
    /// # Errors
    /// When an object store fails, or the hold no longer exists.
    pub fn publish_to_archive(&self, directory: &Path, clone: &str) -> Result<Option<RetentionHoldRef>> {
        let mut index = self.state.lock().index.clone();
        let Some(held) = index.held.take() else { return Ok(None) };
        let (archive, here) = (
            held.open_store()?,
            self.store.list_objects_of_kinds(&[
                ObjectKind::BaseBackup,
                ObjectKind::PageImages,
                ObjectKind::Changes,
            ])?,
        );
        let folder = Store::create(published_location(&archive, &held.hold))?;
        let share = |names: &[ArchiveObjectName]| {
            self.store.link_or_copy(names, &folder).and(folder.chown_to_archive_owner(&archive, names))
        };
        share(&Vec::from_iter(here.names().copied()))?;
        let own = index.objects().filter(|name| here.contains(name)).collect();
        index.published = Some(PublishedBaseImage { held: held.clone(), own });
        share(&[index.write_as_newest(&self.store)?])?;
        self.state.lock().index = index;
        holds::confirm_hold(&archive, &held.hold, clone)?;
        fs::remove_file(directory.join(HOLD_FILE))
            .and_then(|()| File::open(directory)?.sync_all())
            .map_err(|error| self.store.location.store_error(error))?;
        Ok(Some(held))
    }

    /// Makes the published image in `directory` independent of the archive, by linking or copying the objects that it
    /// reads from there. The image may be in use. Its retention hold stays, because other images may share it.
    ///
    /// # Errors
    /// When a store fails, or an object is missing. The next call resumes from there.
    pub fn fetch_published_objects(directory: &Path) -> Result<()> {
        let store = Store::open(directory.to_owned().into())?;
        let (mut index, _) = BaseImageIndex::read_newest(&store)?;
        let Some(published) = index.published.take() else { return Ok(()) };
        published.open_source()?.fetch_missing_objects(&index, &store)?;
        index.write_as_newest(&store).map(drop)
    }

    /// Checks that the archive still has everything that the clone's base image in `directory` needs: its objects, and
    /// the retention hold that keeps them. Does nothing unless machines share that image through the archive.
    ///
    /// # Errors
    /// When something is missing, or the object store fails.
    pub fn check_published_objects(directory: &Path) -> Result<()> {
        let (index, _) = BaseImageIndex::read_newest(&Store::open(directory.to_owned().into())?)?;
        let Some(published) = &index.published else { return Ok(()) };
        let (archive, hold) = (published.held.open_store()?, &published.held.hold);
        let missing = published.open_source()?.missing_objects(index.objects())?;
        let problem = match missing.as_slice() {
            [] if archive.has_object(hold)? => return Ok(()),
            [] => format!("hold {} is gone, so the clone's objects may expire", hold.time.0),
            [name] => format!("object \"{name}\" is missing"),
            [name, others @ ..] => format!("object \"{name}\" and {} more are missing", others.len()),
        };
        Err(ArchiveError::Inconsistent(format!("archive \"{}\": {problem}", archive.location)))
    }
}

impl RetentionHoldRef {
    /// Sets up a new directory to read a clone's base image, which the archive stores under this retention hold.
    ///
    /// # Errors
    /// When an object store fails, or that image no longer exists.
    pub fn attach_clone_base_image(&self, directory: &Path) -> Result<()> {
        let folder = Store::open(published_location(&self.open_store()?, &self.hold))?;
        BaseImageIndex::read_newest(&folder)?;
        let names = Vec::from_iter(
            folder
                .list_objects_of_kinds(&[ObjectKind::BaseBackup, ObjectKind::BaseImageIndex])?
                .names()
                .copied(),
        );
        folder.link_or_copy(&names, &Store::create(directory.to_owned().into())?)
    }

    /// Whether a directory has a readable index of the clone's base image that the archive stores under this retention
    /// hold. A complete local copy of a base image also counts: release 0.4.0 creates such a copy, and the instance
    /// keeps reading it after an upgrade.
    pub fn has_local_base_image_index(&self, directory: &Path) -> bool {
        let index =
            Store::open(directory.to_owned().into()).and_then(|store| BaseImageIndex::read_newest(&store));
        index.is_ok_and(|(index, _)| {
            index.published.map_or(index.held.is_none(), |published| published.held == *self)
        })
    }
}

/// Returns the archive objects that a clone reads, according to the index that it stored in the archive. `hold` is the
/// clone's retention hold. Returns `None` if there is no such index, or this process cannot read it.
pub(super) fn objects_read_by_clone(
    archive: &Store,
    hold: &ArchiveObjectName,
) -> Option<Vec<ArchiveObjectName>> {
    Some(read_index(archive, hold).ok()??.objects().collect())
}

/// Reads every object that a clone has stored in the archive under this retention hold, and returns the errors.
pub(crate) fn verify_clone_objects(archive: &Store, hold: &ArchiveObjectName) -> Result<Vec<ArchiveError>> {
    let Some(index) = read_index(archive, hold)? else { return Ok(Vec::new()) };
    let Some(published) = &index.published else { return Ok(Vec::new()) };
    let (source, objects) = (published.source_in_archive(archive.clone())?, Vec::from_iter(index.objects()));
    Ok(parallel_map(&objects, |name| source.get(name).map(drop)).filter_map(Result::err).collect())
}

/// Deletes the objects that a clone has stored in the archive under this retention hold, starting with the index.
pub(crate) fn remove_clone_objects(archive: &Store, hold: &ArchiveObjectName) -> Result<()> {
    let Some(folder) = Store::open_if_exists(published_location(archive, hold))? else { return Ok(()) };
    for kind in head::PAGE_SORTED_LOG_OBJECT_KINDS {
        folder.delete(&Vec::from_iter(folder.list_objects_of_kinds(&[kind])?.names().copied()))?;
    }
    folder.destroy()
}

fn read_index(archive: &Store, hold: &ArchiveObjectName) -> Result<Option<BaseImageIndex>> {
    let Some(folder) = Store::open_if_exists(published_location(archive, hold))? else { return Ok(None) };
    folder
        .list_objects_of_kinds(&[ObjectKind::BaseImageIndex])?
        .names()
        .last()
        .map(|name| folder.get_json(name))
        .transpose()
}

fn published_location(archive: &Store, hold: &ArchiveObjectName) -> Location {
    archive.location.join(PUBLISHED_BASE_IMAGES_FOLDER).join(&hold.time.0.to_string())
}
