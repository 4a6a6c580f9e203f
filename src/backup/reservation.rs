//! In a multi-machine cluster, a restore or backtrack reserves the volume in the metadata store. Instances stop, and
//! start again when the reservation is released. A killed command leaves the volume reserved, and the next run takes
//! over the reservation.

use crate::backup::cloning::multi_machine::BaseImageRecord;
use crate::backup::offline;
use crate::backup::update_json;
use crate::datadir::members::Cluster;
use crate::datadir::registry::Registry;
use crate::datadir::topology::DataDirectory;
use crate::error::{Error, Result};
use crate::instance::storage::NewVolume;
use redoubt_archive::PgLsn;
use redoubt_client::{MetadataStore, SegmentPlacement, Volume};
use redoubt_page::Lsn;
use redoubt_session::settings::Settings;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const RESERVATION_KEY: &str = "reservation";
/// How often each machine checks the metadata store for a reservation of the volume by a restore, backtrack or upgrade.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The record in the metadata store with which a restore, backtrack or upgrade gets exclusive use of the volume.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct VolumeReservation {
    /// Incremented each time a restore, backtrack or upgrade reserves the volume. This lets a machine detect a
    /// reservation that began and ended between two of its polls.
    pub(crate) serial: u64,
    pub(crate) purpose: Option<ReservationPurpose>,
    /// The archive folder and the LSN that the volume is restored from.
    pub(super) source: Option<(String, u64)>,
    /// The recovery target of the last command that started to restore the volume. Releases up to 0.4.0 did not record
    /// it.
    pub(super) target: Option<String>,
    /// The archive and LSN that the volume was cloned from, if it was created as a clone.
    pub(super) origin: Option<BaseImageRecord>,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum ReservationPurpose {
    Restore,
    Backtrack,
    Upgrade,
}

impl std::fmt::Display for ReservationPurpose {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Restore => "redoubt restore, a clone or a standby's promotion",
            Self::Backtrack => "redoubt backtrack",
            Self::Upgrade => "redoubt upgrade-postgres",
        })
    }
}

impl VolumeReservation {
    pub(crate) fn read(metadata: &dyn MetadataStore) -> Result<Self> {
        update_json(metadata, RESERVATION_KEY, |_| Ok(()))
    }

    /// Returns whether the cluster already has a volume, which a restore must not overwrite.
    pub(crate) fn cluster_has_volume(&self, metadata: &dyn MetadataStore) -> Result<bool> {
        Ok((self.purpose != Some(ReservationPurpose::Restore) || self.source.is_none())
            && SegmentPlacement::volume_exists(metadata)?)
    }

    /// Returns the target LSN of an interrupted restore or clone that has left pages on the storage nodes.
    pub(crate) fn interrupted_restore_target_lsn(&self, metadata: &dyn MetadataStore) -> Result<Option<Lsn>> {
        let has_pages = SegmentPlacement::volume_exists(metadata)?;
        Ok(self.source.as_ref().filter(|_| has_pages).map(|(_, lsn)| Lsn::new(*lsn)))
    }

    pub(crate) fn acquire(metadata: &dyn MetadataStore, purpose: ReservationPurpose) -> Result<Self> {
        update_json(metadata, RESERVATION_KEY, |found: &mut Self| {
            match (purpose, found.cluster_has_volume(metadata)?) {
                (ReservationPurpose::Restore, true) => return Err(volume_exists_error()),
                (ReservationPurpose::Backtrack | ReservationPurpose::Upgrade, false) => {
                    return Err("the cluster has no complete volume yet".into());
                }
                _ => (found.serial, found.purpose) = (found.serial + 1, Some(purpose)),
            }
            Ok(())
        })
    }

    pub(super) fn record_target(metadata: &dyn MetadataStore, target: &str) -> Result<()> {
        let note = |found: &mut Self| {
            found.target = Some(target.into());
            Ok(())
        };
        update_json(metadata, RESERVATION_KEY, note).map(drop)
    }

    /// Records the archive and LSN that the volume is being cloned from. Fails if another command has finished creating
    /// the volume in the meantime.
    pub(super) fn set_base_image(metadata: &dyn MetadataStore, base_image: &BaseImageRecord) -> Result<()> {
        let set = |found: &mut Self| {
            found.origin = Some(base_image.clone());
            if found.purpose == Some(ReservationPurpose::Restore) {
                Ok(())
            } else {
                Err(volume_exists_error())
            }
        };
        update_json(metadata, RESERVATION_KEY, set).map(drop)
    }

    pub(super) fn update_base_image(
        metadata: &dyn MetadataStore,
        change: impl Fn(&mut Option<BaseImageRecord>),
    ) -> Result<Option<BaseImageRecord>> {
        let change = |found: &mut Self| {
            change(&mut found.origin);
            Ok(())
        };
        update_json(metadata, RESERVATION_KEY, change).map(|changed| changed.origin)
    }

    /// Releases the reservation, unless another command has taken it over.
    pub(crate) fn release(&self, metadata: &dyn MetadataStore) -> Result<()> {
        let release = |found: &mut Self| {
            found.purpose.take_if(|_| found.serial == self.serial);
            Ok(())
        };
        update_json(metadata, RESERVATION_KEY, release).map(drop)
    }
}

pub(super) fn volume_exists_error() -> Error {
    "the cluster of this token has a volume already; restore into a new cluster before any of its instances starts, \
     or without --join and REDOUBT_JOIN"
        .into()
}

/// Fails if a restore, backtrack or upgrade has reserved the volume. An instance calls this before it opens the volume,
/// because opening it would fence that command.
pub(crate) fn check_not_reserved(cluster: &Cluster) -> Result<()> {
    match cluster.machine.as_ref().map(|_| VolumeReservation::read(&*cluster.metadata()?)).transpose()? {
        Some(VolumeReservation { purpose: Some(purpose), .. }) => {
            Err(Error::Unavailable(format!("the volume is reserved for {purpose}")))
        }
        _ => Ok(()),
    }
}

/// Fails if an interrupted command had started to create this cluster as a clone. A full restore would mistake the
/// pages that the clone has written for pages that it has already restored, and would skip pages that it still has to
/// write.
pub(crate) fn check_no_clone_started(dir: &DataDirectory) -> Result<()> {
    match dir.machine().map(|machine| VolumeReservation::read(&machine.open_store()?)).transpose()? {
        Some(VolumeReservation { origin: Some(_), .. }) => {
            Err("a clone or a restore with --on-demand has begun in this cluster; repeat that, or make a new cluster".into())
        }
        _ => Ok(()),
    }
}

/// Calls `fill` to write the volume that was reserved for the instance in `dir`, then releases the reservation. Can be
/// repeated for the same point in time of the same `archive`.
pub(crate) fn fill_reserved_volume(
    dir: &DataDirectory,
    archive: &str,
    new: NewVolume,
    fill: impl FnOnce(&Volume) -> Result<()>,
) -> Result<()> {
    let (cluster, source) = (dir.reread_cluster()?, (archive.to_owned(), new.base_lsn.get()));
    let metadata = cluster.metadata()?;
    if let Some(nodes) = Registry::read(&*metadata)?.describe_missing_nodes() {
        tracing::info!("waiting for {nodes}");
    }
    while Registry::read(&*metadata)?.describe_missing_nodes().is_some() {
        std::thread::park_timeout(POLL_INTERVAL);
    }
    let reservation = update_json(&*metadata, RESERVATION_KEY, |found: &mut VolumeReservation| {
        match (&found.source, SegmentPlacement::volume_exists(&*metadata)?) {
            (_, false) => found.source = Some(source.clone()),
            (Some((archive, lsn)), true) if found.source.as_ref() != Some(&source) => {
                let lsn = PgLsn(Lsn::new(*lsn));
                return Err(Error::Rejected(format!(
                    "the cluster holds pages of \"{archive}\" at LSN {lsn}; restore that, or make a new cluster"
                )));
            }
            (Some(_), true) => {}
            // An instance created the volume before the reservation took effect.
            (None, true) => found.purpose = None,
        }
        Ok(())
    })?;
    reservation.source.as_ref().ok_or_else(volume_exists_error)?;
    if reservation.purpose != Some(ReservationPurpose::Restore) {
        return Ok(());
    }
    let segment_pages = Registry::read(&*metadata)?.segment_pages.unwrap_or(new.segment_pages);
    offline::with_volume(dir, Some(NewVolume { segment_pages, ..new }), &Settings::default(), fill)?;
    reservation.release(&*metadata)
}
