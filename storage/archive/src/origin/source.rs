//! Reads the objects of an origin (a point-in-time image of a volume) directly from the archive, without copying them
//! first.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, thread};

use redoubt_page::Lsn;
use serde::{Deserialize, Serialize};

use super::part::PART_BYTES;
use super::recent::{self, SMALL_VOLUME_BYTES};
use super::{BaseImage, BaseImageIndex, head};
use crate::catalog::ArchiveCatalog;
use crate::error::{ArchiveError, Result, damaged_object_error};
use crate::holds;
use crate::location::Location;
use crate::name::{ArchiveObjectName, ObjectKind};
use crate::parallel::parallel_map;
use crate::point_in_time::Time;
use crate::restore::{Archive, CommitTimeFn, ProgressCallback, RestorePlan};
use crate::store::Store;

/// The file in which a clone records the name of its retention hold, if it reads the archive on demand. The file is
/// written before the hold is created, so that the hold of an unfinished clone can be released.
pub(super) const HOLD_FILE: &str = "hold";

/// The remote stores from which an origin (a point-in-time image of a volume) reads its objects: an archive, and the
/// page-sorted copy of the log since one of its base backups.
pub(super) struct BaseImageSource {
    archive: Store,
    page_sorted_log_store: Option<Store>,
    /// The archive folder that holds this point-in-time image, and the objects in it. Set only if several machines
    /// share the image through the archive.
    published_objects: Option<(Store, BTreeSet<ArchiveObjectName>)>,
}

/// A reference to a retention hold: the archive, and the hold's object in that archive. The hold keeps the archived
/// objects that a clone needs from expiring.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct RetentionHoldRef {
    archive: String,
    pub(super) hold: ArchiveObjectName,
}

impl RetentionHoldRef {
    /// Returns when the retention hold was created, which also identifies it.
    pub fn created_at(&self) -> Time {
        self.hold.time
    }

    /// Releases the retention hold, so that the archive objects that it protects can expire. Idempotent.
    ///
    /// # Errors
    /// When the store fails.
    pub fn release(&self) -> Result<()> {
        holds::release(&self.open_store()?, &self.hold)
    }

    /// Returns the location of the archive.
    ///
    /// # Errors
    /// When the stored location is not valid.
    pub fn location(&self) -> Result<Location> {
        Location::parse(&self.archive, Path::new("")).map_err(ArchiveError::Unsatisfiable)
    }

    pub(super) fn open_store(&self) -> Result<Store> {
        Store::open(self.location()?)
    }

    pub(super) fn open_source(&self) -> Result<BaseImageSource> {
        Ok(BaseImageSource::new(self.open_store()?, &self.hold))
    }
}

impl BaseImageSource {
    pub(super) fn open(archive: &Location, base: &ArchiveObjectName) -> Result<Self> {
        Ok(Self::new(Store::open(archive.clone())?, base))
    }

    pub(super) fn new(archive: Store, base: &ArchiveObjectName) -> Self {
        Self {
            page_sorted_log_store: Store::open(head::page_sorted_log_location(&archive.location, base)).ok(),
            archive,
            published_objects: None,
        }
    }

    pub(super) fn with_published_objects(
        self,
        folder: Option<Store>,
        objects: &BTreeSet<ArchiveObjectName>,
    ) -> Self {
        Self { published_objects: folder.map(|folder| (folder, objects.clone())), ..self }
    }

    /// Returns the last checkpoint (saved state) of the archive's page-sorted log that contains no record or commit
    /// beyond the plan's target.
    pub(super) fn find_checkpoint(&self, plan: &RestorePlan) -> Option<(BaseImageIndex, Lsn)> {
        let read = |name: &ArchiveObjectName| Some((self.read_checkpoint(name).ok()?, name.upto_lsn));
        let newest = self.checkpoints_before_target(plan).iter().rev().find_map(read);
        newest.filter(|(index, _)| index.base == Some(plan.best_base_backup()))
    }

    /// Returns the names of the checkpoints from which the plan's target can be reached, the oldest first.
    pub(super) fn checkpoints_before_target(&self, plan: &RestorePlan) -> Vec<ArchiveObjectName> {
        let list = |head: &Store| head.list_objects_of_kinds(&[ObjectKind::BaseImageIndex]).ok();
        let all = self.page_sorted_log_store.as_ref().and_then(list).unwrap_or_default();
        let is_before = |name: &ArchiveObjectName| {
            !plan.is_beyond_target(name.upto_lsn, Some(Time(name.serial.cast_signed())))
        };
        all.names().copied().filter(is_before).collect()
    }

    pub(super) fn read_checkpoint(&self, name: &ArchiveObjectName) -> Result<BaseImageIndex> {
        self.page_sorted_log_or_archive_store().get_json(name)
    }

    /// Checks that the archive still has these objects of `base` and of its head (its copy of the log, sorted by page).
    /// A manifest or a checkpoint also names objects that have been lost.
    pub(super) fn check_objects(
        &self,
        objects: &[ArchiveObjectName],
        base: &ArchiveObjectName,
    ) -> Result<()> {
        let (of_base, of_head): (Vec<_>, Vec<_>) =
            objects.iter().copied().partition(ArchiveObjectName::is_base_backup_images);
        let mut missing = self.archive.find_missing(of_base, |archive| {
            archive.list_from_lsn(ObjectKind::PageImages, base.full_base_backup().after_lsn)
        })?;
        if !of_head.is_empty() {
            missing.extend(
                self.page_sorted_log_or_archive_store().find_missing(of_head, list_pages_and_changes)?,
            );
        }
        missing.first().map_or(Ok(()), |name| Err(damaged_object_error(name, "it is missing")))
    }

    pub(super) fn get(&self, name: &ArchiveObjectName) -> Result<Vec<u8>> {
        match &self.published_objects {
            Some((folder, objects)) if objects.contains(name) => folder.get(name),
            _ if name.is_base_backup_images() => self.archive.get(name),
            _ => self.page_sorted_log_or_archive_store().get(name),
        }
    }

    /// Returns those of `objects` that are neither in the archive nor in its folders for point-in-time images.
    pub(super) fn missing_objects(
        &self,
        objects: impl Iterator<Item = ArchiveObjectName>,
    ) -> Result<Vec<ArchiveObjectName>> {
        let folders = self.published_objects.iter().map(|(folder, _)| folder);
        let mut stores = self.page_sorted_log_store.iter().chain([&self.archive]).chain(folders);
        stores.try_fold(objects.collect(), |missing: Vec<_>, store| {
            store.find_missing(missing, list_pages_and_changes)
        })
    }

    pub(super) fn link_or_copy(&self, mut objects: Vec<ArchiveObjectName>, to: &Store) -> Result<()> {
        objects.sort_unstable();
        let (of_base, of_page_sorted_log): (Vec<_>, Vec<_>) =
            objects.into_iter().partition(ArchiveObjectName::is_base_backup_images);
        self.page_sorted_log_or_archive_store().link_or_copy(&of_page_sorted_log, to)?;
        self.archive.link_or_copy(&of_base, to)
    }

    /// Links or copies the objects of `index` that `to` lacks.
    pub(super) fn fetch_missing_objects(&self, index: &BaseImageIndex, to: &Store) -> Result<()> {
        self.link_or_copy(to.find_missing(index.objects(), list_pages_and_changes)?, to)
    }

    /// Returns the store of the head (the archive's copy of the log, sorted by page). If there is no head, returns the
    /// archive's store, so that reading the head's objects reports them as missing.
    fn page_sorted_log_or_archive_store(&self) -> &Store {
        self.page_sorted_log_store.as_ref().unwrap_or(&self.archive)
    }
}

fn list_pages_and_changes(store: &Store) -> Result<ArchiveCatalog> {
    store.list_objects_of_kinds(&[ObjectKind::PageImages, ObjectKind::Changes])
}

impl Archive {
    /// Returns the stored size of the log objects that lead from `lsn` to the plan's target.
    pub(super) fn log_bytes_after(&self, plan: &RestorePlan, lsn: Lsn) -> u64 {
        let log = self.required_log_objects(plan, &plan.best_base_backup());
        log.iter().filter(|log| log.upto_lsn > lsn).map(|log| self.catalog.object_bytes(log)).sum()
    }

    /// Whether the volume has at most 256 MB at the base backup or the checkpoint from which `plan` starts.
    pub fn is_volume_small(&self, plan: &RestorePlan) -> bool {
        let base = plan.best_base_backup();
        let checkpoint = || BaseImageSource::new(self.store.clone(), &base).find_checkpoint(plan);
        base.part <= SMALL_VOLUME_BYTES / PART_BYTES
            && !recent::exists(self.location())
            && checkpoint().is_none_or(|(index, _)| index.volume_bytes() <= SMALL_VOLUME_BYTES)
    }
}

impl BaseImage {
    /// Makes the clone's base image in `directory` independent of its archive: copies the objects that it still reads
    /// from there, and releases its retention hold. The image may be in use. Returns whether there was anything to do.
    ///
    /// # Errors
    /// When a store fails, or an object is damaged. The next call resumes from there.
    pub fn fetch_remaining_objects(directory: &Path) -> Result<bool> {
        let Some(store) = Store::open_if_exists(directory.to_owned().into())? else { return Ok(false) };
        let (mut index, _) = BaseImageIndex::read_newest(&store)?;
        let Some(held) = index.held.take() else { return Ok(false) };
        held.open_source()?.fetch_missing_objects(&index, &store)?;
        held.release()?;
        index.write_as_newest(&store).map(|_| true)
    }

    /// Returns the retention hold of a new image that reads the archive on demand, until the image is published.
    pub fn retention_hold(&self) -> Option<RetentionHoldRef> {
        self.state.lock().index.held.clone()
    }

    /// Creates a second image in the new directory `to`, by linking or copying the objects of the saved one in `from`.
    /// The two images depend on the same retention hold, if there is one.
    ///
    /// # Errors
    /// When a directory cannot be read or written.
    pub fn duplicate(from: &Path, to: &Path) -> Result<Self> {
        let store = Store::open(from.to_owned().into())?;
        // The indexes come first, because the image may be getting the objects that a newer one relies on.
        let indexes = store.list_objects_of_kinds(&[ObjectKind::BaseBackup, ObjectKind::BaseImageIndex])?;
        let (index, _) = BaseImageIndex::read_newest(&store)?;
        let mut objects = BTreeSet::from_iter(index.objects().chain(indexes.names().copied()));
        if index.held.is_some() || index.published.is_some() {
            for name in store.find_missing(index.objects(), list_pages_and_changes)? {
                objects.remove(&name);
            }
        }
        store.link_or_copy(&Vec::from_iter(objects), &Store::create(to.to_owned().into())?)?;
        Self::open(to)
    }

    /// Makes this image's retention hold on `archive` permanent, if it has one. The hold keeps the objects that the
    /// image needs from expiring. `clone` tells operators which clone owns the hold.
    ///
    /// # Errors
    /// When the store fails, or the hold no longer exists.
    pub fn confirm_hold(&self, archive: &Archive, clone: &str) -> Result<()> {
        self.retention_hold().map_or(Ok(()), |held| holds::confirm_hold(&archive.store, &held.hold, clone))
    }

    /// Releases the retention hold, if any, that keeps archive objects from expiring for the point-in-time image in
    /// `directory`. The image may be partly created, and must not be used again.
    ///
    /// # Errors
    /// When the archive's store fails.
    pub fn release_hold_of_abandoned_image(directory: &Path) -> Result<()> {
        let noted =
            fs::read(directory.join(HOLD_FILE)).ok().and_then(|json| serde_json::from_slice(&json).ok());
        noted.map_or(Ok(()), |held: RetentionHoldRef| held.release())
    }

    /// Creates a point-in-time image that reads from the archive on demand. It first writes a retention hold, so that
    /// the objects it needs cannot expire. Only then does it read the base backup's manifest and the checkpoint of the
    /// page-sorted log. See rule 14 in this crate's README.
    pub(super) fn create_on_demand(
        archive: &Archive,
        plan: &RestorePlan,
        uses_page_sorted_log: bool,
        commit_time: CommitTimeFn,
        directory: &Path,
        progress: ProgressCallback<'_>,
    ) -> Result<Self> {
        let hold = ArchiveObjectName { kind: ObjectKind::Hold, time: Time::now(), ..plan.best_base_backup() };
        let held = RetentionHoldRef { archive: archive.location().to_absolute().to_string(), hold };
        let (store, path) = (Store::create(directory.to_owned().into())?, directory.join(HOLD_FILE));
        fs::write(&path, serde_json::to_vec(&held).expect("texts are JSON"))
            .and_then(|()| {
                [&*path, directory].into_iter().try_for_each(|path| fs::File::open(path)?.sync_all())
            })
            .map_err(|error| store.location.store_error(error))?;
        archive.store.put(&hold, &[])?;
        // This copy of the manifest shows which master key is needed for the objects that stay in the archive.
        archive.store.link_or_copy(&[plan.best_base_backup()], &store)?;
        let base_image =
            Self::create_temporary(archive, plan, uses_page_sorted_log, commit_time, directory, progress)?;
        base_image.state.lock().index.held = Some(held);
        base_image.save_as_planned(plan).map(|()| base_image)
    }

    /// Reads the contents of the given objects of this origin (a clone's point-in-time image), from the local store or
    /// else from the archive.
    pub(super) fn read_objects(&self, names: &[ArchiveObjectName]) -> Result<Vec<Vec<u8>>> {
        let Some(source) = &self.source else {
            return names.iter().map(|name| self.store.get(name)).collect();
        };
        let get = |name: &ArchiveObjectName| match self.store.get(name) {
            // Between the first two attempts, the object may be copied to the local store and then expire from the
            // archive.
            Err(ArchiveError::Damaged { .. }) => {
                source.get(name).or_else(|error| self.store.get(name).or(Err(error)))
            }
            content => content,
        };
        // A session's thread is inside an async runtime, and must not enter the S3 client's runtime.
        thread::scope(|scope| {
            let fetching = thread::Builder::new()
                .spawn_scoped(scope, || parallel_map(names, get).collect::<Result<Vec<_>>>());
            fetching
                .map_err(|error| self.store.location.store_error(error))?
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }
}
