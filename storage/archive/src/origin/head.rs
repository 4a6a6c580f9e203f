//! Heads: copies of the archived log, sorted by page, that make clones and backtracks fast. Each base backup has a
//! head, which is an [`BaseImage`] (a point-in-time image) inside the archive to which the writer keeps applying the
//! log. A head's earlier indexes are kept as checkpoints, so a clone or backtrack reads only the log after the last
//! checkpoint before its target. Nothing depends on a head unless a clone has a retention hold on it, so a head without
//! a hold is removed at any sign of damage.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::thread::JoinHandle;

use parking_lot::Mutex;
use redoubt_page::records;

use super::source::BaseImageSource;
use super::{BaseImage, BaseImageIndex, published, recent};
use crate::base_backup::PAGES_PER_BACKUP_PART;
use crate::catalog::ArchiveCatalog;
use crate::error::{ArchiveError, Result};
use crate::holds;
use crate::location::Location;
use crate::name::{ArchiveObjectName, ObjectKind};
use crate::owner::OwnerObject;
use crate::parallel::parallel_map;
use crate::restore::{Archive, CommitTimeFn, RestoreTarget};
use crate::retention::ArchiveLimits;
use crate::store::Store;

const PAGE_SORTED_LOGS_FOLDER: &str = "head";
pub(crate) const PAGE_SORTED_LOG_OBJECT_KINDS: [ObjectKind; 3] =
    [ObjectKind::BaseImageIndex, ObjectKind::PageImages, ObjectKind::Changes];
/// The archive's page-sorted copy of the log is updated only when there is at least this much new log per page range of
/// the volume. This minimum overrides `redoubt.archive_head_lag`, because an update may write one object per page
/// range.
const MIN_NEW_LOG_BYTES_PER_PAGE_RANGE: u64 = 16 << 10;
/// For an archive in an S3 bucket, the minimum amount of new log per changed page range before the page-sorted copy of
/// the log is updated. This limits the number of requests, which cost money.
const BUCKET_UPDATE_MIN_LOG_BYTES_PER_PART: u64 = 256 << 10;
/// While writes are throttled, a head (the archive's copy of the log, sorted by page) is updated only when its lag
/// reaches `redoubt.archive_head_lag` times this factor.
const THROTTLED_PAGE_SORTED_LOG_LAG_FACTOR: u64 = 16;
/// All heads (copies of the log, sorted by page) together may use the archive's size limit divided by this. Above that
/// size, some of their checkpoints (saved earlier states) are deleted.
const PAGE_SORTED_LOG_BUDGET_DIVISOR: u64 = 4;
/// The total size of the heads (copies of the log, sorted by page) is checked each time this many checkpoints of them
/// have been saved.
const CHECKPOINTS_PER_PAGE_SORTED_LOG_SIZE_CHECK: usize = 8;
/// The recent image is advanced only while the head's lag is below the interval between checkpoints times this.
const MAX_RECENT_IMAGE_LAG_FACTOR: u64 = 4;
/// The approximate compression ratio of archived log objects.
const LOG_COMPRESSION_RATIO: u64 = 4;

/// Serialises the threads that update heads (copies of the log, sorted by page). An old thread may outlive the archive
/// session that started it.
static UPDATE_LOCK: Mutex<()> = Mutex::new(());
/// The `nice` increment for the thread that sorts the archived log by page. It gives the thread about a tenth of a busy
/// core.
const NICE_INCREMENT: i32 = 10;

/// Returns the location of a base backup's head (a copy of the log after the backup, sorted by page). `base` is the
/// name of the backup, or of a retention hold on it.
pub(crate) fn page_sorted_log_location(archive: &Location, base: &ArchiveObjectName) -> Location {
    archive.join(PAGE_SORTED_LOGS_FOLDER).join(&format!(
        "{:016X}-{}-{}",
        base.after_lsn.get(),
        base.epoch,
        base.serial
    ))
}

/// Reads every object of every head (a copy of the log, sorted by page), and returns the errors.
pub(crate) fn verify(archive: &Store) -> Result<Vec<ArchiveError>> {
    let mut errors = Vec::new();
    for page_sorted_log in open_page_sorted_logs(archive)? {
        let failed: Vec<_> = page_sorted_log
            .list_objects_of_kinds(&PAGE_SORTED_LOG_OBJECT_KINDS)?
            .names()
            .filter_map(|name| Some((*name, page_sorted_log.get(name).err()?)))
            .collect();
        let now = page_sorted_log.list_objects_of_kinds(&PAGE_SORTED_LOG_OBJECT_KINDS)?;
        errors.extend(failed.into_iter().filter(|(name, _)| now.contains(name)).map(|(_, error)| error));
    }
    Ok(errors)
}

/// Deletes the archive's page-sorted copies of the log, except those that belong to the given base backups.
pub(crate) fn remove_sorted_logs_except(archive: &Store, bases: &[ArchiveObjectName]) -> Result<()> {
    let is_kept = |page_sorted_log: &&Store| {
        bases.iter().any(|base| page_sorted_log_location(&archive.location, base) == page_sorted_log.location)
    };
    open_page_sorted_logs(archive)?
        .iter()
        .filter(|page_sorted_log| !is_kept(page_sorted_log))
        .try_for_each(|page_sorted_log| prune_checkpoints(archive, page_sorted_log, |_| false))
}

/// Schedules updates of the archive's page-sorted copies of the log. The updates run on a separate thread, so that they
/// never delay archiving.
pub(crate) struct PageSortedLogUpdater {
    archive: Location,
    /// The volume's origin, if it is a branch's.
    origin_directory: Option<PathBuf>,
    commit_time: CommitTimeFn,
    /// The number of bytes of log archived since the last update of the archive's page-sorted log copies began.
    bytes_archived_since_update: u64,
    /// The page ranges that newly archived log has changed. Covers the log archived since the last update of the
    /// archive's page-sorted log copies began. Tracked only when the archive is in a bucket.
    changed_page_ranges: BTreeSet<u64>,
    /// The base backups for which a page-sorted copy of the later log exists, as of the last update of those copies.
    base_backups: Option<Vec<ArchiveObjectName>>,
    /// The damaged objects found in the archive's page-sorted copies of the log, each with the base backup that its
    /// copy starts from. The next update first removes those copies.
    damaged_objects: Vec<(ArchiveObjectName, ArchiveObjectName)>,
    update_thread: Option<JoinHandle<()>>,
    recent_image_schedule: recent::StepSchedule,
    /// The recent image has a thread of its own, because a checkpoint of a large volume takes many seconds.
    recent_image_thread: Option<JoinHandle<()>>,
}

impl PageSortedLogUpdater {
    pub(crate) fn new(
        archive: Location,
        origin_directory: Option<PathBuf>,
        commit_time: CommitTimeFn,
    ) -> Self {
        Self {
            archive,
            origin_directory,
            commit_time,
            bytes_archived_since_update: 0,
            changed_page_ranges: BTreeSet::new(),
            base_backups: None,
            damaged_objects: Vec::new(),
            update_thread: None,
            recent_image_schedule: recent::StepSchedule::new(),
            recent_image_thread: None,
        }
    }

    pub(crate) fn on_log_archived(&mut self, content: &[u8]) {
        self.bytes_archived_since_update += content.len() as u64;
        self.recent_image_schedule.on_log_archived(content.len() as u64);
        if self.archive.directory().is_none() {
            let pages = records(content).map_while(|record| Some(record.ok()?.page_id()));
            self.changed_page_ranges.extend(pages.map(|id| id.get() / PAGES_PER_BACKUP_PART));
        }
    }

    pub(crate) fn on_damage(&mut self, base: ArchiveObjectName, object: ArchiveObjectName) {
        self.damaged_objects.push((base, object));
    }

    /// Starts a thread that sorts newly archived log by page, if that is due. Call this only when the archive can be
    /// restored up to its last LSN.
    pub(crate) fn start_update_if_due(
        &mut self,
        limits: &ArchiveLimits,
        planned_archive_bytes: u64,
        catalog: &ArchiveCatalog,
        are_writers_waiting: bool,
    ) {
        let bases: Vec<_> = catalog
            .names_of_kind(ObjectKind::BaseBackup)
            .filter(|_| limits.page_sorted_log_lag_bytes > 0)
            .copied()
            .collect();
        let least_bytes = limits
            .page_sorted_log_lag_bytes
            .max(self.changed_page_ranges.len() as u64 * BUCKET_UPDATE_MIN_LOG_BYTES_PER_PART);
        let lag_bytes = bases
            .last()
            .map_or(u64::MAX, |base| least_bytes.max(base.part * MIN_NEW_LOG_BYTES_PER_PAGE_RANGE));
        if !are_writers_waiting {
            self.advance_recent_image_if_due(catalog, lag_bytes);
        }
        if is_running(&self.update_thread) {
            return;
        }
        let lags = if are_writers_waiting { THROTTLED_PAGE_SORTED_LOG_LAG_FACTOR } else { 1 };
        let due_bytes = lag_bytes.max(limits.page_sorted_log_lag_bytes.saturating_mul(lags));
        let (is_due, has_other_bases) =
            (self.bytes_archived_since_update >= due_bytes, self.base_backups.as_ref() != Some(&bases));
        if !is_due && !has_other_bases && self.damaged_objects.is_empty() {
            return;
        }
        let next = PageSortedLogUpdate {
            base_backups: bases.clone(),
            damaged_objects: std::mem::take(&mut self.damaged_objects),
            commit_time_fn: self.commit_time,
            // Only the stored sizes show how far behind an earlier writer left the head.
            min_log_bytes: if is_due { 1 } else { lag_bytes / LOG_COMPRESSION_RATIO },
            max_total_bytes: planned_archive_bytes / PAGE_SORTED_LOG_BUDGET_DIVISOR,
            is_size_check_due: has_other_bases && self.base_backups.is_some(),
        };
        self.base_backups = Some(bases);
        if is_due {
            self.bytes_archived_since_update = 0;
            self.changed_page_ranges.clear();
        }
        let ends_recent_image = has_other_bases || !next.damaged_objects.is_empty();
        self.update_thread = self.spawn_update(catalog, move |archive| {
            let _alone = UPDATE_LOCK.lock();
            let updated = next.run(archive);
            if ends_recent_image || updated.is_err() {
                updated.and(recent::remove(archive.location()))
            } else {
                updated
            }
        });
    }

    /// A bucket has no recent image, because its requests cost money. Nor has a branch, which has no branches.
    fn advance_recent_image_if_due(&mut self, catalog: &ArchiveCatalog, lag_bytes: u64) {
        if self.archive.directory().is_some()
            && self.origin_directory.is_none()
            && !is_running(&self.recent_image_thread)
            && self.recent_image_schedule.take_due_step(lag_bytes)
        {
            let commit_time = self.commit_time;
            let max_log_bytes = lag_bytes.saturating_mul(MAX_RECENT_IMAGE_LAG_FACTOR) / LOG_COMPRESSION_RATIO;
            self.recent_image_thread = self
                .spawn_update(catalog, move |archive| recent::advance(archive, commit_time, max_log_bytes));
        }
    }

    fn spawn_update(
        &self,
        catalog: &ArchiveCatalog,
        update: impl FnOnce(&Archive) -> Result<()> + Send + 'static,
    ) -> Option<JoinHandle<()>> {
        let (archive, catalog) = (self.archive.clone(), catalog.clone());
        let origin_directory = self.origin_directory.clone();
        let work = move || {
            lower_thread_priority();
            if let Err(error) = Store::open(archive).map(Store::without_page_cache).and_then(|store| {
                update(&Archive { store, catalog, owner: OwnerObject::default(), origin_directory })
            }) {
                tracing::warn!(%error, "the log could not be sorted for clones, which take longer until it is");
            }
        };
        std::thread::Builder::new().name("redoubt-head".into()).spawn(work).ok()
    }
}

fn is_running(thread: &Option<JoinHandle<()>>) -> bool {
    thread.as_ref().is_some_and(|thread| !thread.is_finished())
}

/// Lowers this thread's priority below that of sessions and the archiver. To avoid priority inversion, this thread and
/// those that it starts must not take locks that sessions or the archiver use.
pub(crate) fn lower_thread_priority() {
    // On Linux, niceness is per thread. If the call fails, the work just runs at normal priority.
    let _ = rustix::process::nice(NICE_INCREMENT);
}

struct PageSortedLogUpdate {
    base_backups: Vec<ArchiveObjectName>,
    damaged_objects: Vec<(ArchiveObjectName, ArchiveObjectName)>,
    commit_time_fn: CommitTimeFn,
    /// The minimum amount of new archived log, in bytes, for which the page-sorted copy of the log is updated.
    min_log_bytes: u64,
    max_total_bytes: u64,
    is_size_check_due: bool,
}

impl PageSortedLogUpdate {
    fn run(&self, archive: &Archive) -> Result<()> {
        let mut sound = self.base_backups.clone();
        for (base, object) in &self.damaged_objects {
            // After an error, the scrub's next pass reports the object again.
            if sound.contains(base)
                && can_repair_by_removing_page_sorted_log(&archive.store, base, object).unwrap_or(false)
            {
                sound.retain(|other| other != base);
            }
        }
        let least_bytes = if sound.last() == self.base_backups.last() { self.min_log_bytes } else { 1 };
        let removed = remove_sorted_logs_except(&archive.store, &sound);
        let Some(newest) =
            self.base_backups.last().map(|base| page_sorted_log_location(archive.location(), base))
        else {
            return removed;
        };
        let reviews = || -> Result<usize> {
            let listed = Store::open_if_exists(newest.clone())?
                .map(|page_sorted_log| page_sorted_log.list_objects_of_kinds(&[ObjectKind::BaseImageIndex]))
                .transpose()?;
            Ok(listed.map_or(0, |listed| listed.names().len()) / CHECKPOINTS_PER_PAGE_SORTED_LOG_SIZE_CHECK)
        };
        let before = reviews()?;
        if let Err(error) = self.advance(archive, least_bytes) {
            // A bucket may only be throttling, but an error in a directory more likely means a full disk.
            if newest.directory().is_some() || matches!(error, ArchiveError::Damaged { .. }) {
                remove_sorted_logs_except(&archive.store, &self.base_backups[..self.base_backups.len() - 1])?;
            }
            return Err(error);
        }
        if self.is_size_check_due || reviews()? > before {
            self.delete_every_second_checkpoint(&archive.store, &newest)?;
        }
        removed
    }

    fn advance(&self, archive: &Archive, least_bytes: u64) -> Result<()> {
        let plan = archive.plan(&RestoreTarget::Latest)?;
        let (base, source) =
            (plan.best_base_backup(), BaseImageSource::new(archive.store.clone(), &plan.best_base_backup()));
        let start = source
            .find_checkpoint(&plan)
            .map_or_else(|| BaseImageIndex::from_base_backup(&archive.store, base), Ok)?;
        if archive.log_bytes_after(&plan, start.1) < least_bytes {
            return Ok(());
        }
        let store = Store::create(page_sorted_log_location(archive.location(), &base))?.without_page_cache();
        store.clear_staging_folder()?;
        let scratch = store.location.directory().map_or_else(std::env::temp_dir, Into::into);
        let page_sorted_log = BaseImage::from_archived_index(archive, store, Some(source), start, &scratch)?;
        page_sorted_log.advance_to_target(
            archive,
            &plan,
            self.commit_time_fn,
            |page_sorted_log| page_sorted_log.checkpoint().map(ControlFlow::Continue),
            &mut |_, _| {},
        )?;
        page_sorted_log.checkpoint()
    }

    /// Deletes every second checkpoint (saved earlier state) of the archive's page-sorted copies of the log, if those
    /// copies exceed their size budget. The newest checkpoint is kept.
    fn delete_every_second_checkpoint(&self, archive: &Store, newest: &Location) -> Result<()> {
        let page_sorted_logs = open_page_sorted_logs(archive)?;
        if page_sorted_logs
            .iter()
            .map(|page_sorted_log| {
                Ok(page_sorted_log.list_objects_of_kinds(&PAGE_SORTED_LOG_OBJECT_KINDS)?.total_bytes())
            })
            .sum::<Result<u64>>()?
            <= self.max_total_bytes
        {
            return Ok(());
        }
        page_sorted_logs.iter().try_for_each(|page_sorted_log| {
            prune_checkpoints(archive, page_sorted_log, |age| {
                age.is_multiple_of(2) == (page_sorted_log.location == *newest)
            })
        })
    }
}

/// Whether removing a base backup's page-sorted copy of the later log would get rid of the damaged `object` in that
/// copy. It does if it deletes the object, or a checkpoint that needs the object. Objects under a clone's retention
/// hold are never deleted.
fn can_repair_by_removing_page_sorted_log(
    archive: &Store,
    base: &ArchiveObjectName,
    object: &ArchiveObjectName,
) -> Result<bool> {
    let Some(page_sorted_log) = Store::open_if_exists(page_sorted_log_location(&archive.location, base))?
    else {
        return Ok(false);
    };
    let Some(held) = objects_held_by_clones(archive, &page_sorted_log)? else { return Ok(false) };
    if !held.contains(object) {
        return page_sorted_log.has_object(object);
    }
    for index in page_sorted_log.list_objects_of_kinds(&[ObjectKind::BaseImageIndex])?.names() {
        if page_sorted_log.get_json::<BaseImageIndex>(index)?.objects().any(|needed| needed == *object) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Opens all of an archive's page-sorted copies of the log. Archive format 3 kept its single copy directly in their
/// parent folder. That copy's subfolders are treated as copies that have no base backup.
fn open_page_sorted_logs(archive: &Store) -> Result<Vec<Store>> {
    let (folders, all) =
        (archive.list_subfolders(PAGE_SORTED_LOGS_FOLDER)?, archive.location.join(PAGE_SORTED_LOGS_FOLDER));
    Ok(folders.iter().filter_map(|folder| Store::open(all.join(folder)).ok()).collect())
}

/// Deletes everything in `page_sorted_log` except the checkpoints for which `keep` returns true.
/// `keep` gets a checkpoint's position, counted from the newest. Rule 14 in this crate's README explains the order of
/// deletion.
fn prune_checkpoints(archive: &Store, page_sorted_log: &Store, keep: impl Fn(usize) -> bool) -> Result<()> {
    if objects_held_by_clones(archive, page_sorted_log)?.is_none() {
        return Ok(());
    }
    let all = page_sorted_log.list_objects_of_kinds(&PAGE_SORTED_LOG_OBJECT_KINDS)?;
    let kept: Vec<_> = all
        .names_of_kind(ObjectKind::BaseImageIndex)
        .rev()
        .enumerate()
        .filter(|(age, _)| keep(*age))
        .map(|(_, name)| *name)
        .collect();
    let mut needed: BTreeSet<_> = kept.iter().copied().collect();
    for index in parallel_map(&kept, |name| page_sorted_log.get_json::<BaseImageIndex>(name)) {
        match index {
            Err(ArchiveError::Damaged { name, .. }) => drop(needed.remove(&*name)),
            index => needed.extend(index?.objects()),
        }
    }
    let (indexes, mut others): (Vec<ArchiveObjectName>, Vec<ArchiveObjectName>) = all
        .names()
        .filter(|name| !needed.contains(name))
        .partition(|name| name.kind == ObjectKind::BaseImageIndex);
    page_sorted_log.delete(&indexes)?;
    let Some(held) = objects_held_by_clones(archive, page_sorted_log)? else { return Ok(()) };
    needed.extend(held.into_iter().filter(|name| all.contains(name)));
    others.retain(|name| !needed.contains(name));
    match page_sorted_log.location.directory().filter(|_| needed.is_empty()) {
        Some(directory) => {
            std::fs::remove_dir_all(directory).map_err(|error| page_sorted_log.location.store_error(error))
        }
        None => page_sorted_log.delete(&others),
    }
}

/// Returns the objects in `page_sorted_log` that must be kept, because clones with a retention
/// hold read them. Returns `None` if a clone may read any object in the folder.
fn objects_held_by_clones(
    archive: &Store,
    page_sorted_log: &Store,
) -> Result<Option<Vec<ArchiveObjectName>>> {
    let holds = holds::delete_expired_holds(archive)?;
    let on_page_sorted_log = holds
        .iter()
        .filter(|hold| page_sorted_log_location(&archive.location, hold) == page_sorted_log.location);
    let objects: Option<Vec<_>> =
        on_page_sorted_log.map(|hold| published::objects_read_by_clone(archive, hold)).collect();
    Ok(objects.map(|objects| objects.concat()))
}
