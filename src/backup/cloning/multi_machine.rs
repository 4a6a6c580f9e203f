//! Clones that span several machines. Before it starts, each instance builds its own `origin` (the base image that the
//! clone starts from) from the parent's archive. A snapshot keeps that data in the archive. An on-demand clone instead
//! uses a retention hold, and stores its base image in the archive.

use super::{BASE_IMAGE_DIR, CloneState};
use crate::backup::branch::{self, SourceClusterState};
use crate::backup::reservation::{self, VolumeReservation};
use crate::backup::{archiving, restore};
use crate::datadir::joining::Machine;
use crate::datadir::members::Cluster;
use crate::datadir::shared_config;
use crate::datadir::topology::DataDirectory;
use crate::error::{Context, Result};
use crate::instance::storage::NewVolume;
use crate::progress;
use redoubt_archive::{
    Archive, ArchiveListingSource, BaseImage, ObjectKind, RestoreTarget, RetentionHoldRef,
};
use redoubt_buffer::pages_in_use;
use redoubt_client::MetadataStore;
use redoubt_page::{Lsn, PageId};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::path::Path;

/// The prefix of the name of a clone's snapshot or retention hold. The clone's cluster ID follows it.
const SNAPSHOT_PREFIX: &str = "clone-";

/// The metadata store's record of a multi-machine clone's origin: the archive and LSN that it was cloned from.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct BaseImageRecord {
    archive: String,
    /// The snapshot that was created for the clone. `None` if `archive` is itself a snapshot, or if the clone reads the
    /// archive on demand.
    snapshot: Option<String>,
    /// The retention hold that keeps an on-demand clone's objects in the parent's archive. `None` once it is released.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    held: Option<RetentionHoldRef>,
    lsn: u64,
    pub(super) state: CloneState,
}

/// Creates the clone's volume. The volume must already be reserved for the instance whose data directory is `data`. Can
/// be repeated for the same point in time.
pub(super) fn create_volume(
    archive: &Archive,
    is_snapshot: bool,
    base_image: &BaseImage,
    data: &DataDirectory,
    machine: &Machine,
    state: CloneState,
    source: SourceClusterState,
) -> Result<()> {
    let dir = data.path();
    if !shared_config::has_declarative_config(dir)? {
        shared_config::publish_without_validation(dir)?;
    }
    let (place, lsn) = (archive.location().to_absolute().to_string(), base_image.lsn());
    let (name, metadata) = (format!("{SNAPSHOT_PREFIX}{:016x}", machine.cluster), machine.open_store()?);
    let new = NewVolume { segment_pages: base_image.manifest().segment_pages, base_lsn: lsn };
    reservation::fill_reserved_volume(data, &place, new, |volume| {
        let held = base_image.publish_to_archive(&dir.join(BASE_IMAGE_DIR), &name)?;
        let snapshot = (!is_snapshot && held.is_none()).then(|| name.clone());
        let shared = BaseImageRecord { archive: place.clone(), snapshot, held, lsn: lsn.get(), state };
        if shared.held.is_none() {
            shared.create_snapshot(archive)?;
        }
        progress::mark_step("origin-shared");
        let former = VolumeReservation::read(&metadata)?.origin;
        VolumeReservation::set_base_image(&metadata, &shared)?;
        former.filter(|_| shared.snapshot.is_none()).map_or(Ok(()), |former| former.drop_snapshot())?;
        volume.set_base_image_lsn(Some(lsn))?;
        volume.ensure_groups_for_pages(PageId::new(
            pages_in_use(&base_image.read_page(PageId::new(0))?).saturating_sub(1),
        ))?;
        // Write page 0, so that the volume is not mistaken for an empty one.
        base_image.write_to_volume(volume, 1, &mut |_, _| ())?;
        progress::mark_step("volume-filled");
        volume.attach_base_image(&super::base_image_opener(dir))?;
        branch::open_and_record_branch(volume, source)
    })?;
    if let Err(error) = release_stale_holds(archive, &name, &metadata) {
        tracing::warn!(%error, "an earlier attempt may have left a hold; redoubt ctl backup list shows it");
    }
    Ok(())
}

/// Returns whether this is the name of a snapshot that was created for a clone.
pub(crate) fn is_clone_snapshot(snapshot: &str) -> bool {
    snapshot
        .strip_prefix(SNAPSHOT_PREFIX)
        .is_some_and(|id| id.len() == 16 && u64::from_str_radix(id, 16).is_ok())
}

/// Builds an instance's local copy of the clone's origin (the data shared with the parent), if the volume needs it and
/// the instance does not have it yet.
pub(crate) fn fetch_clone_base_image(cluster: &Cluster) -> Result<()> {
    let (dir, shared) = (&cluster.directory, VolumeReservation::read(&*cluster.metadata()?)?.origin);
    let (folder, unfinished) = (dir.join(BASE_IMAGE_DIR), dir.join("unfinished-origin"));
    let is_missing =
        |shared: &BaseImageRecord| shared.state != CloneState::Detached && !shared.has_local_copy(&folder);
    let Some(shared) = shared.filter(is_missing) else { return Ok(()) };
    let _no_earlier_attempt = fs::remove_dir_all(&unfinished);
    shared.create_local_copy(&unfinished).context("the clone's origin")?;
    // An existing origin is damaged, or belongs to an attempt that another has superseded.
    BaseImage::release_hold_of_abandoned_image(&folder)?;
    let _absent = fs::remove_dir_all(&folder);
    fs::rename(unfinished, folder)?;
    Ok(File::open(dir)?.sync_all()?)
}

/// Deletes an instance's local copy of the clone's origin (the data shared with the parent) if the clone has been
/// detached.
pub(crate) fn remove_detached_base_image(dir: &Path, reservation: &VolumeReservation) {
    if reservation.origin.as_ref().is_some_and(|shared| shared.state == CloneState::Detached) {
        let _absent_or_tried_again = fs::remove_dir_all(dir.join(BASE_IMAGE_DIR));
    }
}

/// Updates the clone's state. A detached clone stays detached, and its snapshot is dropped.
pub(super) fn set_state(metadata: &dyn MetadataStore, state: &CloneState) -> Result<()> {
    let changed = VolumeReservation::update_base_image(metadata, |base_image| {
        base_image
            .iter_mut()
            .filter(|shared| shared.state != CloneState::Detached)
            .for_each(|shared| shared.state = state.clone());
    })?;
    if let Some(shared) = changed.filter(|_| *state == CloneState::Detached)
        && let Err(error) = shared.drop_snapshot()
    {
        tracing::warn!(%error, snapshot = shared.snapshot, "the parent's snapshot is no longer needed, but was not dropped");
    }
    Ok(())
}

/// Releases a detached clone's retention hold, if it still has one.
pub(super) fn release_hold(metadata: &dyn MetadataStore) -> Result<()> {
    let Some(held) = VolumeReservation::read(metadata)?.origin.and_then(|shared| shared.held) else {
        return Ok(());
    };
    progress::mark_step("clone-detached");
    held.release()
        .context(format!("hold {} is no longer needed, but was not released", held.created_at().0))?;
    VolumeReservation::update_base_image(metadata, |base_image| {
        base_image.iter_mut().for_each(|shared| shared.held = None)
    })
    .map(drop)
}

/// Releases the archive retention holds left by earlier attempts to create this clone. This is safe once the clone's
/// volume exists, because the metadata store's record of which hold the clone uses can then no longer change.
fn release_stale_holds(archive: &Archive, name: &str, metadata: &dyn MetadataStore) -> Result<()> {
    let reservation = VolumeReservation::read(metadata)?;
    if !reservation.cluster_has_volume(metadata)? {
        return Ok(());
    }
    let kept = reservation.origin.and_then(|shared| shared.held).map(|held| held.created_at());
    for hold in archive.retention_holds()? {
        if hold.clone_location.as_deref() == Some(name) && Some(hold.created_at) != kept {
            archive.release_retention_hold(hold.created_at)?;
        }
    }
    Ok(())
}

impl BaseImageRecord {
    /// Creates or re-creates the clone's snapshot, if it uses one.
    fn create_snapshot(&self, archive: &Archive) -> Result<()> {
        let lsn = Lsn::new(self.lsn);
        if let Some(name) = &self.snapshot {
            self.drop_snapshot()?;
            // A snapshot consists of whole archive objects.
            let last = archive
                .catalog
                .names_of_kind(ObjectKind::Log)
                .find(|log| log.after_lsn < lsn && lsn <= log.upto_lsn);
            archive.create_snapshot(name, last.map_or(lsn, |log| log.upto_lsn))?;
        }
        Ok(self.open_archive()?.plan(&RestoreTarget::Lsn(lsn)).map(drop)?)
    }

    fn has_local_copy(&self, folder: &Path) -> bool {
        self.held.as_ref().map_or_else(|| folder.exists(), |held| held.has_local_base_image_index(folder))
    }

    fn create_local_copy(&self, folder: &Path) -> Result<()> {
        if let Some(held) = &self.held {
            return Ok(held.attach_clone_base_image(folder)?);
        }
        let archive = self.open_archive()?;
        let plan = archive.plan(&RestoreTarget::Lsn(Lsn::new(self.lsn)))?;
        Ok(BaseImage::create(&archive, &plan, restore::commit_time, folder, &mut |_, _| ()).map(drop)?)
    }

    fn open_archive(&self) -> Result<Archive> {
        let archive = archiving::open(&self.archive, ArchiveListingSource::SavedListing)?;
        Ok(match &self.snapshot {
            Some(name) => archive.open_snapshot(name)?,
            None => archive,
        })
    }

    fn drop_snapshot(&self) -> Result<()> {
        let Some(name) = &self.snapshot else { return Ok(()) };
        let archive = archiving::open(&self.archive, ArchiveListingSource::SavedListing)?;
        if archive.snapshot_names()?.contains(name) {
            archive.drop_snapshot(name)?;
        }
        Ok(())
    }
}
