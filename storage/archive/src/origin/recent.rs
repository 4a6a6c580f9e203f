//! The *recent image* of a large volume: a checkpoint of its head, advanced by the later log in a few packs. A branch
//! starts from it, and so has little log left to sort. See rule 20 in this crate's README.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};
use std::{fs, io};

use parking_lot::Mutex;
use redoubt_page::Lsn;

use super::source::BaseImageSource;
use super::{BaseImage, BaseImageIndex};
use crate::error::Result;
use crate::location::Location;
use crate::name::ArchiveObjectName;
use crate::point_in_time::Time;
use crate::restore::{Archive, CommitTimeFn, RestorePlan, RestoreTarget};
use crate::store::Store;

const RECENT_IMAGES_FOLDER: &str = "recent";
/// The size up to which a volume has few enough objects that a branch can wait for links to all of them. Such a volume
/// has no recent image.
pub(super) const SMALL_VOLUME_BYTES: u64 = 256 << 20;
/// How many steps the recent image takes while the log grows by the interval between checkpoints.
const STEPS_PER_CHECKPOINT: u64 = 4;
/// The least time between two steps.
const STEP_PAUSE: Duration = Duration::from_secs(4);

/// Serialises the threads that change the recent image.
static UPDATE_LOCK: Mutex<()> = Mutex::new(());

/// Decides when the recent image takes a step.
pub(super) struct StepSchedule {
    began: Instant,
    archived_bytes: u64,
}

impl StepSchedule {
    pub(super) fn new() -> Self {
        Self { began: Instant::now(), archived_bytes: 0 }
    }

    pub(super) fn on_log_archived(&mut self, bytes: u64) {
        self.archived_bytes += bytes;
    }

    /// Returns whether to take a step now. `lag_bytes` is the interval between checkpoints. A bulk load writes that much
    /// within a pause, and so does not pay for the image.
    pub(super) fn take_due_step(&mut self, lag_bytes: u64) -> bool {
        let elapsed = self.began.elapsed();
        if self.archived_bytes < lag_bytes / STEPS_PER_CHECKPOINT || elapsed < STEP_PAUSE {
            return false;
        }
        let bytes = std::mem::replace(self, Self::new()).archived_bytes;
        (bytes as f64) < lag_bytes as f64 * elapsed.div_duration_f64(STEP_PAUSE)
    }
}

/// The checkpoint that a recent image continues, or the base backup if its head has none.
struct Start {
    checkpoint: Option<ArchiveObjectName>,
    lsn: Lsn,
    location: Location,
}

impl Start {
    /// Returns the starts from which the plan's target can be reached, the newest first. There is at least one.
    fn list(archive: &Archive, source: &BaseImageSource, plan: &RestorePlan) -> Vec<Self> {
        let (base, folder) = (plan.best_base_backup(), archive.location().join(RECENT_IMAGES_FOLDER));
        let start = |checkpoint: Option<ArchiveObjectName>| {
            let (lsn, time) = checkpoint.map_or((base.after_lsn, Time(0)), |name| (name.upto_lsn, name.time));
            let name = format!("{:016X}-{}-{}-{}", base.after_lsn.get(), base.epoch, base.serial, time.0);
            Self { checkpoint, lsn, location: folder.join(&name) }
        };
        source.checkpoints_before_target(plan).into_iter().rev().map(Some).chain([None]).map(start).collect()
    }

    /// Returns the recent image's store, index and LSN, unless it is missing or being replaced.
    fn open_recent_image(&self, plan: &RestorePlan) -> Option<(Store, BaseImageIndex, Lsn)> {
        let store = Store::open_if_exists(self.location.clone()).ok()??;
        let (index, lsn) = BaseImageIndex::read_newest(&store).ok()?;
        (index.base == Some(plan.best_base_backup())).then_some((store, index, lsn))
    }
}

/// Advances the recent image to the end of the archive, which must be a directory. Does nothing if the log objects since
/// the newest checkpoint take more than `max_log_bytes`, because the next checkpoint is then overdue.
pub(super) fn advance(archive: &Archive, commit_time: CommitTimeFn, max_log_bytes: u64) -> Result<()> {
    let _alone = UPDATE_LOCK.lock();
    let advanced = advance_from_newest_checkpoint(archive, commit_time, max_log_bytes);
    // The disk may be full, or an object damaged.
    advanced.inspect_err(|_| drop(remove_except(archive.location(), None)))
}

fn advance_from_newest_checkpoint(
    archive: &Archive,
    commit_time: CommitTimeFn,
    max_log_bytes: u64,
) -> Result<()> {
    let plan = archive.plan(&RestoreTarget::Latest)?.for_branch();
    let base = plan.best_base_backup();
    let source = BaseImageSource::new(archive.store.clone(), &base);
    let start = Start::list(archive, &source, &plan).swap_remove(0);
    if archive.log_bytes_after(&plan, start.lsn) > max_log_bytes {
        return Ok(());
    }
    let (index, lsn) = match (start.open_recent_image(&plan), &start.checkpoint) {
        (Some((_, index, lsn)), _) => (index, lsn),
        (None, Some(name)) => (source.read_checkpoint(name)?, start.lsn),
        (None, None) => BaseImageIndex::from_base_backup(&archive.store, base)?,
    };
    if index.base != Some(base) || index.volume_bytes() <= SMALL_VOLUME_BYTES || !index.has_room_for_packs() {
        return Ok(());
    }
    let store = Store::create(start.location.clone())?;
    let scratch = start.location.directory().expect("the archive is a directory");
    let image = BaseImage::from_archived_index(archive, store, Some(source), (index, lsn), scratch)?;
    let save = |image: &BaseImage| -> Result<_> {
        image.write_packs().and_then(|()| image.save())?;
        let has_room = image.state.lock().index.has_room_for_packs();
        Ok(if has_room { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    };
    image.advance_to_target(archive, &plan, commit_time, save, &mut |_, _| {})?;
    save(&image).map(drop)?;
    remove_except(archive.location(), Some(&start.location))
}

/// Whether an archive has a recent image, or has begun one.
pub(super) fn exists(archive: &Location) -> bool {
    archive.join(RECENT_IMAGES_FOLDER).directory().is_some_and(|folder| folder.exists())
}

/// Deletes the recent image of an archive.
pub(super) fn remove(archive: &Location) -> Result<()> {
    let _alone = UPDATE_LOCK.lock();
    remove_except(archive, None)
}

fn remove_except(archive: &Location, kept: Option<&Location>) -> Result<()> {
    let folder = archive.join(RECENT_IMAGES_FOLDER);
    let Some(folder) = folder.directory().filter(|folder| folder.exists()) else { return Ok(()) };
    let remove = || -> io::Result<()> {
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            if kept.and_then(Location::directory) != Some(&path) {
                fs::remove_dir_all(path)?;
            }
        }
        if kept.is_none() { fs::remove_dir(folder) } else { Ok(()) }
    };
    remove().map_err(|error| archive.store_error(error))
}

/// Links the recent image's own objects into `to`, and returns its index and LSN. Returns `None` if a checkpoint is
/// closer to the plan's target, or if the image is damaged or has just been replaced.
pub(super) fn link_recent_image(
    archive: &Archive,
    source: &BaseImageSource,
    plan: &RestorePlan,
    to: &Store,
) -> Option<(BaseImageIndex, Lsn)> {
    archive.location().directory().filter(|_| plan.is_for_branch)?;
    let starts = Start::list(archive, source, plan);
    let (start, (store, index, lsn)) =
        starts.iter().find_map(|start| Some((start, start.open_recent_image(plan)?)))?;
    // The image does not know the times of its commits.
    if lsn < starts[0].lsn || plan.is_beyond_target(lsn, Some(Time(i64::MAX))) {
        return None;
    }
    let own = Vec::from_iter(BTreeSet::from_iter(index.objects().filter(|name| name.upto_lsn > start.lsn)));
    store.link_or_copy(&own, to).ok()?;
    // The scrub does not read these objects.
    own.iter().try_for_each(|name| to.verify_checksum(name)).ok()?;
    Some((index, lsn))
}
