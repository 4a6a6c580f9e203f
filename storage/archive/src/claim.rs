//! Which folder a volume is archived in.
//!
//! The cluster's metadata name the folder and the last writer that took it. A copy of a data directory has the same
//! metadata, and from then on another history. It finds objects that none of its own writers can have written, and takes
//! a new folder.

use redoubt_client::{Follower, MetadataError, VolumeError};
use redoubt_page::VolumeEpoch;
use serde::{Deserialize, Serialize};

use crate::catalog::Catalog;
use crate::error::Result;
use crate::location::Location;
use crate::name::Name;
use crate::store::{Store, VOLUME_PREFIX};

const KEY: &str = "archive";

#[derive(Serialize, Deserialize)]
struct Claim {
    folder: String,
    epoch: u64,
}

/// Takes the volume's folder for the writer of this epoch. Returns its name, and what is in it.
pub(crate) fn claim(
    location: &Location,
    follower: &Follower,
    epoch: VolumeEpoch,
) -> Result<(String, Store, Catalog)> {
    let stored = follower.metadata().read(KEY)?;
    let take = |folder: &str| {
        let claim =
            serde_json::to_vec(&Claim { folder: folder.into(), epoch: epoch.get() }).expect("it is JSON");
        follower.metadata().compare_and_set(KEY, stored.as_ref().map(|stored| stored.revision), &claim)
    };
    if let Some(stored) = &stored {
        let last: Claim = serde_json::from_slice(&stored.value)
            .map_err(|error| MetadataError::Damaged(format!("{KEY}: {error}")))?;
        if last.epoch > epoch.get() {
            return Err(VolumeError::Fenced { by: VolumeEpoch::new(last.epoch) }.into());
        }
        let store = Store::create(location.join(&last.folder))?;
        let catalog = store.list()?;
        let is_ours = |name: &Name| name.epoch.get() <= last.epoch;
        if catalog.names().all(is_ours) && follower.is_durable(catalog.end()) {
            if last.epoch < epoch.get() {
                take(&last.folder)?;
            }
            return Ok((last.folder, store, catalog));
        }
        tracing::warn!(archive = %store.location, "a copy of this volume has written to its archive; beginning a new one");
    }
    let folder = format!("{VOLUME_PREFIX}{:016x}", getrandom::u64().map_err(|error| location.failed(error))?);
    take(&folder)?;
    let store = Store::create(location.join(&folder))?;
    Ok((folder, store, Catalog::default()))
}
