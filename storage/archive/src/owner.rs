//! The `owner` object of an archive folder, which identifies the folder's writer. It is the only object that is ever
//! replaced. It holds no secrets and is not encrypted.

use redoubt_page::{Lsn, VolumeEpoch};
use redoubt_protocol::{ArchiveWriter, ClusterLocation, FolderSwitchReason, OwnerRecord};
use serde::{Deserialize, Serialize};

use crate::catalog::ArchiveCatalog;
use crate::error::Result;
use crate::name::{ArchiveObjectName, ObjectKind};
use crate::store::{ObjectVersion, Store};

const OWNER_OBJECT_NAME: &str = "owner";

/// The content of an archive folder's `owner` object, which says which writer owns the folder. The default value
/// represents a missing object.
#[derive(Clone, Default)]
pub(crate) struct OwnerObject {
    pub(crate) record: OwnerRecord,
    pub(crate) heartbeat: Heartbeat,
    /// The name of the current saved listing, an archive object that lists the older log objects. A writer that has
    /// been replaced cannot change this field.
    pub(crate) saved_listing: Option<ArchiveObjectName>,
    /// Whether the `owner` object was damaged. It is then treated as missing, so that it cannot block a restore, and
    /// the next writer replaces it.
    pub(crate) is_damaged: bool,
    version: Option<ObjectVersion>,
}

/// The writer's heartbeat in the archive. It lets standbys distinguish an idle primary from one that cannot archive,
/// and tells a restore how far the archived log once reached.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Heartbeat {
    /// Every commit made before `time_us` has been archived, and has an LSN at or below this one.
    pub(crate) lsn: u64,
    pub(crate) time_us: i64,
    /// Whether this is the writer's final heartbeat: it stopped or paused here, and no other writer took over.
    pub(crate) is_last: bool,
}

#[derive(Serialize, Deserialize)]
struct StoredOwner {
    /// A random value that makes every write of the `owner` object unique. The object's version is derived from its
    /// content, so the content must never repeat.
    nonce: u64,
    /// The owning writer's random ID, volume epoch and cluster identity.
    owner: Option<(u64, u64, [u64; 3])>,
    sealed_by: Option<u64>,
    fences: Vec<(u64, u64)>,
    departure: Option<StoredSwitchReason>,
    heartbeat: Heartbeat,
    listing: Option<ArchiveObjectName>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StoredSwitchReason(#[serde(with = "FolderSwitchReasonDef")] pub(crate) FolderSwitchReason);

#[derive(Serialize, Deserialize)]
#[serde(remote = "FolderSwitchReason")]
enum FolderSwitchReasonDef {
    #[serde(rename = "moved")]
    ClusterMoved,
    #[serde(rename = "rival")]
    OwnerConflict,
}

impl OwnerObject {
    pub(crate) fn read(store: &Store) -> Result<Self> {
        let Some((object, version)) = store.read_versioned(OWNER_OBJECT_NAME)? else {
            return Ok(Self::default());
        };
        let (version, framed) = (Some(version), object.split_at_checked(checksum_line(&[]).len()));
        let sound = framed.filter(|(line, json)| *line == checksum_line(json).as_bytes());
        let Some(stored) = sound.and_then(|(_, json)| serde_json::from_slice::<StoredOwner>(json).ok())
        else {
            return Ok(Self { is_damaged: true, version, ..Self::default() });
        };
        let record = OwnerRecord {
            owner: stored.owner.map(|(writer_id, epoch, [id, path_hash, device_id])| ArchiveWriter {
                writer_id,
                epoch: VolumeEpoch::new(epoch),
                location: ClusterLocation { id, path_hash, device_id },
            }),
            takeover_writer_id: stored.sealed_by,
            fences: stored
                .fences
                .iter()
                .map(|(epoch, end)| (VolumeEpoch::new(*epoch), Lsn::new(*end)))
                .collect(),
            folder_switch_reason: stored.departure.map(|departure| departure.0),
        };
        Ok(Self {
            record,
            heartbeat: stored.heartbeat,
            saved_listing: stored.listing,
            is_damaged: false,
            version,
        })
    }

    /// Writes the archive folder's `owner` object, which identifies its writer. Fails with `Conflict` if the object has
    /// changed since it was read.
    pub(crate) fn write(&mut self, store: &Store) -> Result<()> {
        let record = &self.record;
        let stored = StoredOwner {
            nonce: getrandom::u64().map_err(|error| store.location.store_error(error))?,
            owner: record.owner.map(|ArchiveWriter { writer_id, epoch, location }| {
                (writer_id, epoch.get(), [location.id, location.path_hash, location.device_id])
            }),
            sealed_by: record.takeover_writer_id,
            fences: record.fences.iter().map(|(epoch, end)| (epoch.get(), end.get())).collect(),
            departure: record.folder_switch_reason.map(StoredSwitchReason),
            heartbeat: self.heartbeat,
            listing: self.saved_listing,
        };
        let json = serde_json::to_vec(&stored).expect("numbers are JSON");
        let object = [checksum_line(&json).into_bytes(), json].concat();
        self.version = Some(store.compare_and_set(OWNER_OBJECT_NAME, self.version.as_ref(), object)?);
        Ok(())
    }

    /// Removes from a catalog, and returns, the log objects and gap markers that a former writer wrote after it was
    /// fenced off. Its other objects stay, because they refer only to log records that it had confirmed as archived.
    pub(crate) fn remove_fenced_writer_objects(
        &self,
        catalog: &mut ArchiveCatalog,
    ) -> Vec<ArchiveObjectName> {
        let log =
            catalog.names_of_kind(ObjectKind::Log).chain(catalog.names_of_kind(ObjectKind::LogGapMarker));
        let void: Vec<_> =
            log.filter(|name| self.record.is_object_fenced(name.epoch, name.upto_lsn)).copied().collect();
        void.iter().for_each(|name| catalog.remove(name));
        void
    }

    /// Returns the reason, if any, why the primary may have commits that will never reach this archive.
    pub(crate) fn abandonment_reason(&self) -> Option<&'static str> {
        self.record.folder_switch_reason.map(|departure| match departure {
            FolderSwitchReason::ClusterMoved => {
                "the primary, or a copy of it, has continued without this archive"
            }
            FolderSwitchReason::OwnerConflict => {
                "two copies of the primary have claimed this archive, and one has continued in another \
                 folder (if the right one archives here, run redoubt ctl backup claim there)"
            }
        })
    }
}

fn checksum_line(json: &[u8]) -> String {
    format!("{:08x}\n", crc32c::crc32c(json))
}
