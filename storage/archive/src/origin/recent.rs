//! The *recent image* of a large volume: the newest checkpoint of its head, advanced by the later log in a few packs. A
//! branch starts from it, and so has little log left to sort. See rule 20 in this crate's README.

use std::collections::BTreeSet;
use std::{fs, io};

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

/// The checkpoint that a recent image continues, or the base backup if its head has none.
struct Start {
    checkpoint: Option<ArchiveObjectName>,
    lsn: Lsn,
    location: Location,
}

impl Start {
    fn find(archive: &Archive, source: &BaseImageSource, plan: &RestorePlan) -> Self {
        let (base, checkpoint) = (plan.best_base_backup(), source.checkpoints_before_target(plan).pop());
        let lsn = checkpoint.map_or(base.after_lsn, |name| name.upto_lsn);
        let time = checkpoint.map_or(Time(0), |name| name.time);
        let folder = format!("{:016X}-{}-{}-{}", base.after_lsn.get(), base.epoch, base.serial, time.0);
        Self { checkpoint, lsn, location: archive.location().join(RECENT_IMAGES_FOLDER).join(&folder) }
    }

    /// Returns the recent image's store, index and LSN, unless it is missing or being replaced.
    fn open_recent_image(&self, plan: &RestorePlan) -> Option<(Store, BaseImageIndex, Lsn)> {
        self.location.directory()?;
        let store = Store::open(self.location.clone()).ok()?;
        let (index, lsn) = BaseImageIndex::read_newest(&store).ok()?;
        (index.base == Some(plan.best_base_backup())).then_some((store, index, lsn))
    }
}

/// Advances the recent image to the end of the archive, which must be a directory.
pub(super) fn advance(archive: &Archive, commit_time: CommitTimeFn) -> Result<()> {
    let plan = archive.plan(&RestoreTarget::Latest)?.for_branch();
    let (base, source) =
        (plan.best_base_backup(), BaseImageSource::new(archive.store.clone(), &plan.best_base_backup()));
    let start = Start::find(archive, &source, &plan);
    let (index, lsn) = match start.open_recent_image(&plan) {
        Some((_, index, lsn)) => (index, lsn),
        None => {
            remove_all(archive.location())?;
            match &start.checkpoint {
                Some(name) => (source.read_checkpoint(name)?, start.lsn),
                None => BaseImageIndex::from_base_backup(&archive.store, base)?,
            }
        }
    };
    if index.base != Some(base) || index.volume_bytes() <= SMALL_VOLUME_BYTES {
        return Ok(());
    }
    let store = Store::create(start.location.clone())?;
    let scratch = start.location.directory().expect("the archive is a directory");
    let image = BaseImage::from_archived_index(archive, store, Some(source), (index, lsn), scratch)?;
    let save = |image: &BaseImage| image.save_as_planned(&plan);
    image.advance_to_target(archive, &plan, commit_time, save, &mut |_, _| {})?;
    save(&image)
}

/// Deletes the recent image of an archive.
pub(super) fn remove_all(archive: &Location) -> Result<()> {
    match archive.join(RECENT_IMAGES_FOLDER).directory().map_or(Ok(()), fs::remove_dir_all) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(archive.store_error(error)),
        _ => Ok(()),
    }
}

/// Links the recent image's own objects into `to`, and returns its index and LSN. Returns `None` if there is none on the
/// way to the plan's target, or if the writer has replaced it meanwhile.
pub(super) fn link_recent_image(
    archive: &Archive,
    source: &BaseImageSource,
    plan: &RestorePlan,
    to: &Store,
) -> Option<(BaseImageIndex, Lsn)> {
    archive.location().directory().filter(|_| plan.is_for_branch)?;
    let start = Start::find(archive, source, plan);
    let (store, index, lsn) = start.open_recent_image(plan)?;
    // The image does not know the times of its commits.
    if plan.is_beyond_target(lsn, Some(Time(i64::MAX))) {
        return None;
    }
    let own = BTreeSet::from_iter(index.objects().filter(|name| name.upto_lsn > start.lsn));
    store.link_or_copy(&Vec::from_iter(own), to).ok()?;
    Some((index, lsn))
}
