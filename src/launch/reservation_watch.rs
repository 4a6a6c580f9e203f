//! Keeps a machine's instance stopped while a restore or a backtrack has reserved the volume.

use crate::backup::cloning::multi_machine;
use crate::backup::location;
use crate::backup::reservation::{POLL_INTERVAL, VolumeReservation};
use crate::datadir::members::Cluster;
use crate::datadir::supervisor_socket::{self, Request};
use crate::error::{Error, Result};
use redoubt_client::MetadataStore;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;

/// Waits until no restore or backtrack has the volume reserved. Then starts a thread that restarts this process when
/// the volume is reserved again.
///
/// Returns the reservation record as it was when the volume was found free. After an upgrade, that record is passed
/// back as `known`, and the instance is already running.
pub(super) fn wait_for_and_watch_unreserved_volume(
    dir: &Path,
    known: Option<VolumeReservation>,
) -> Result<Option<VolumeReservation>> {
    let mut watch = VolumeReservationWatcher { dir: dir.into(), metadata: None };
    let mut seen = known.or_else(|| watch.read_reservation());
    if let Some(purpose) = seen.as_ref().and_then(|seen| seen.purpose) {
        tracing::info!("waiting for {purpose} to end; if it was interrupted, run it again");
    }
    while seen.as_ref().is_some_and(|seen| seen.purpose.is_some()) {
        thread::park_timeout(POLL_INTERVAL);
        seen = watch.read_reservation().or(seen);
    }
    let free = seen.clone();
    let run = move || {
        loop {
            thread::park_timeout(POLL_INTERVAL);
            if let Some(now) = watch.read_reservation()
                && (now.serial > seen.get_or_insert(now.clone()).serial || now.purpose.is_some())
            {
                let _tried_again =
                    supervisor_socket::send_supervisor_request::<()>(&watch.dir, &Request::Suspend);
            }
        }
    };
    thread::Builder::new()
        .name("redoubt-reserved".into())
        .spawn(run)
        .map(|_| free)
        .map_err(Error::ThreadSpawn)
}

struct VolumeReservationWatcher {
    dir: PathBuf,
    metadata: Option<Arc<dyn MetadataStore>>,
}

impl VolumeReservationWatcher {
    /// Reads from the metadata store whether a restore or backtrack has reserved the volume. Returns `None` while the
    /// store is failing, which the router logs. Also writes the archive's location to the data directory, so that a
    /// restore can find it if the metadata is lost.
    fn read_reservation(&mut self) -> Option<VolumeReservation> {
        self.metadata = self.metadata.take().or_else(|| Cluster::read(&self.dir).ok()?.metadata().ok());
        let metadata = self.metadata.as_deref()?;
        let reservation = VolumeReservation::read(metadata).ok()?;
        location::folder_from_metadata(metadata)
            .inspect(|folder| location::write_location_file(&self.dir, folder));
        multi_machine::remove_detached_base_image(&self.dir, &reservation);
        Some(reservation)
    }
}
