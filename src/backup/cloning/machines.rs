//! A clone on several machines. A snapshot in the parent's archive keeps its moment, and each instance makes its own `origin`
//! from that before it starts.

use super::{ORIGIN, State};
use crate::backup::branch::{self, Source};
use crate::backup::offline::NewVolume;
use crate::backup::reservation::{self, Reservation};
use crate::backup::{archiving, restore};
use crate::datadir::joining::Machine;
use crate::datadir::members::Cluster;
use crate::datadir::shared_config;
use crate::error::{Context, Result};
use redoubt_archive::{Archive, CatalogSource, Kind, Origin, Target};
use redoubt_buffer::pages_in_use;
use redoubt_client::MetadataStore;
use redoubt_page::{Lsn, PageId};
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::path::Path;

/// Followed by the number of the clone's cluster.
const SNAPSHOT_PREFIX: &str = "clone-";

/// What the metadata say of a clone's origin.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct SharedOrigin {
    archive: String,
    /// The one that was made for the clone. Nothing if `archive` is a snapshot itself.
    snapshot: Option<String>,
    lsn: u64,
    pub(super) state: State,
}

/// Makes the volume that is reserved for the instance in `dir` a clone. It can be repeated for the same moment.
pub(super) fn make_volume(
    archive: &Archive,
    is_snapshot: bool,
    origin: &Origin,
    dir: &Path,
    machine: &Machine,
) -> Result<()> {
    if !shared_config::is_declared(dir)? {
        shared_config::publish_unchecked(dir)?;
    }
    let (place, lsn) = (archive.location().absolute().to_string(), origin.lsn());
    let snapshot = (!is_snapshot).then(|| format!("{SNAPSHOT_PREFIX}{:016x}", machine.cluster));
    let shared = SharedOrigin { archive: place.clone(), snapshot, lsn: lsn.get(), state: State::Attached };
    let new = NewVolume { segment_pages: origin.manifest().segment_pages, base_lsn: lsn };
    reservation::fill_cluster(dir, &place, new, |volume| {
        if let Some(name) = &shared.snapshot {
            shared.drop_snapshot()?;
            // A snapshot is made of whole objects.
            let last = archive.catalog.of(Kind::Log).find(|log| log.after < lsn && lsn <= log.upto);
            archive.create_snapshot(name, last.map_or(lsn, |log| log.upto))?;
        }
        shared.open()?.plan(&Target::Lsn(lsn))?;
        Reservation::change_origin(&machine.store()?, |origin| *origin = Some(shared.clone()))?;
        volume.set_origin_lsn(Some(lsn))?;
        volume.reserve_pages(PageId::new(pages_in_use(&origin.page(PageId::new(0))?).saturating_sub(1)))?;
        // With page 0 nobody takes the volume for empty.
        origin.fill(volume, 1, &mut |_, _| ())?;
        volume.inherit(&super::opener(dir))?;
        branch::open(volume, Source::MayHaveGoneOn)
    })
}

/// Whether a snapshot of this name was made for a clone.
pub(crate) fn is_origin(snapshot: &str) -> bool {
    snapshot
        .strip_prefix(SNAPSHOT_PREFIX)
        .is_some_and(|id| id.len() == 16 && u64::from_str_radix(id, 16).is_ok())
}

/// Makes an instance's origin, if its volume needs one and it has none.
pub(crate) fn fetch_origin(cluster: &Cluster) -> Result<()> {
    let (dir, shared) = (&cluster.directory, Reservation::read(&*cluster.metadata()?)?.origin);
    let is_missing = |shared: &SharedOrigin| shared.state != State::Detached && !dir.join(ORIGIN).exists();
    let Some(shared) = shared.filter(is_missing) else { return Ok(()) };
    let (archive, unfinished) = (shared.open().context("the clone's origin")?, dir.join("unfinished-origin"));
    let _no_earlier_attempt = fs::remove_dir_all(&unfinished);
    let plan = archive.plan(&Target::Lsn(Lsn::new(shared.lsn)))?;
    Origin::create(&archive, &plan, restore::commit_time, &unfinished, &mut |_, _| ())?;
    fs::rename(unfinished, dir.join(ORIGIN))?;
    Ok(File::open(dir)?.sync_all()?)
}

/// Frees an instance's origin after any writer has detached the volume.
pub(crate) fn remove_detached_origin(dir: &Path, reservation: &Reservation) {
    if reservation.origin.as_ref().is_some_and(|shared| shared.state == State::Detached) {
        let _absent_or_tried_again = fs::remove_dir_all(dir.join(ORIGIN));
    }
}

/// A clone that is detached stays so, and its snapshot goes.
pub(super) fn set_state(metadata: &dyn MetadataStore, state: &State) -> Result<()> {
    let changed = Reservation::change_origin(metadata, |origin| {
        origin
            .iter_mut()
            .filter(|shared| shared.state != State::Detached)
            .for_each(|shared| shared.state = state.clone());
    })?;
    if let Some(shared) = changed.filter(|_| *state == State::Detached)
        && let Err(error) = shared.drop_snapshot()
    {
        tracing::warn!(%error, snapshot = shared.snapshot, "the parent's snapshot is no longer needed, but was not dropped");
    }
    Ok(())
}

impl SharedOrigin {
    fn open(&self) -> Result<Archive> {
        let archive = archiving::open(&self.archive, CatalogSource::SavedListing)?;
        Ok(match &self.snapshot {
            Some(name) => archive.snapshot(name)?,
            None => archive,
        })
    }

    fn drop_snapshot(&self) -> Result<()> {
        let Some(name) = &self.snapshot else { return Ok(()) };
        let archive = archiving::open(&self.archive, CatalogSource::SavedListing)?;
        if archive.snapshots()?.contains(name) {
            archive.drop_snapshot(name)?;
        }
        Ok(())
    }
}
