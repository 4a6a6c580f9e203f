//! Acquires and keeps ownership of an archive folder, by performing the I/O for [`FolderOwnershipCore`].

pub(crate) mod listing;
mod uploads;

use redoubt_client::{LogFollower, MetadataError, MetadataStore, VolumeError};
use redoubt_page::{Lsn, RecordRef, VolumeEpoch, records};
use redoubt_protocol::{
    ArchiveClaim, ArchiveWriter, ClusterLocation, FolderListing, FolderOwnershipCore, FolderSwitchReason,
    LogPrefixMatch, OwnerRecord, OwnershipStep,
};
use serde::{Deserialize, Serialize};

use crate::catalog::ArchiveCatalog;
use crate::error::{ArchiveError, Result};
use crate::location::Location;
use crate::merge::MergedLogObject;
use crate::name::{ArchiveObjectName, ObjectKind};
use crate::owner::{OwnerObject, StoredSwitchReason};
use crate::restore::CommitTimeFn;
use crate::store::{CompressedContent, Store, VOLUME_PREFIX};

pub(crate) const CLAIM_METADATA_KEY: &str = "archive";
/// How many archived log objects are searched for a commit that also exists in the volume. Such a commit proves that
/// the archive belongs to this volume's history.
const MAX_LINEAGE_SEARCH_OBJECTS: usize = 64;

/// The metadata store's record of which archive folder the cluster uses. Archive format 3 wrote only the first two
/// fields.
#[derive(Serialize, Deserialize)]
struct StoredFolderClaim {
    folder: String,
    epoch: u64,
    home: Option<[u64; 3]>,
    #[serde(default)]
    tokens: Vec<u64>,
    left: Option<(u64, StoredSwitchReason)>,
}

/// An archive folder that this writer owns.
pub(crate) struct OwnedFolder {
    pub(crate) name: String,
    pub(crate) store: Store,
    pub(crate) catalog: ArchiveCatalog,
    /// Unused objects that have not been deleted yet.
    pub(crate) garbage_objects: Vec<ArchiveObjectName>,
    /// The object that was written last.
    last_written_object: Option<ArchiveObjectName>,
    /// The name of the saved list of the archive's older log objects, if the next writer may rely on it instead of
    /// listing them again.
    saved_listing: Option<ArchiveObjectName>,
    uploads: uploads::Uploads,
    core: FolderOwnershipCore,
}

impl OwnedFolder {
    /// Makes one attempt to acquire ownership of the volume's folder.
    pub(crate) fn acquire(
        location: &Location,
        follower: &LogFollower,
        writer: ArchiveWriter,
        commit_time: CommitTimeFn,
    ) -> Result<Self> {
        let mut core =
            FolderOwnershipCore::new(writer, getrandom::u64().map_err(|error| location.store_error(error))?);
        let place = |folder| location.join(&folder_name(folder));
        let (mut revision, mut owner) = (None, OwnerObject::default());
        let (mut catalog, mut garbage_objects, mut saved_listing) =
            (ArchiveCatalog::default(), Vec::new(), None);
        loop {
            match core.next_step() {
                OwnershipStep::ReadArchiveClaim => {
                    let stored = follower.metadata().read(CLAIM_METADATA_KEY)?;
                    revision = stored.as_ref().map(|stored| stored.revision);
                    core.on_claim(stored.map(|stored| decode(&stored.value)).transpose()?);
                }
                OwnershipStep::WriteClaim(claim) => {
                    revision = Some(follower.metadata().compare_and_set(
                        CLAIM_METADATA_KEY,
                        revision,
                        &encode(&claim),
                    )?);
                    if let Some((former, departure)) = claim.unrecorded_folder_switch {
                        log_archive_abandoned(&place(former), departure);
                    }
                    core.on_claim(Some(claim));
                }
                OwnershipStep::ReadAllFolderOwners => {
                    core.on_archive_folders_listed(list_owner_records(location)?)
                }
                OwnershipStep::ReadOwnerRecord(folder) => {
                    owner = read_owner_object(place(folder))?;
                    core.on_owner_record(folder, owner.record.clone());
                }
                OwnershipStep::WriteOwnerRecord(folder, record) => {
                    (owner.record, owner.heartbeat.is_last) = (record.clone(), false);
                    owner.write(&Store::create(place(folder))?)?;
                    core.on_record_written(folder, record);
                }
                OwnershipStep::ListFolder { folder_id, must_compare_records } => {
                    let store = Store::open_if_exists(place(folder_id))?;
                    let listed =
                        store.as_ref().map(|store| listing::load_catalog(store, owner.saved_listing));
                    (catalog, saved_listing) = listed.transpose()?.unwrap_or_default();
                    garbage_objects = owner.remove_fenced_writer_objects(&mut catalog);
                    let prefix_match = compare_archived_log_to_volume(
                        store,
                        &catalog,
                        follower,
                        must_compare_records,
                        commit_time,
                    )?;
                    core.on_listing(describe_listing(&catalog, prefix_match, &garbage_objects));
                }
                OwnershipStep::Acquired(folder) => {
                    // A saved listing that could not be read now must not be trusted later.
                    garbage_objects.extend(owner.saved_listing.filter(|_| saved_listing.is_none()));
                    garbage_objects.extend(catalog.remove_superseded_log_objects());
                    let (store, last_written_object) = (
                        Store::open(place(folder))?.without_page_cache(),
                        catalog.names_of_kind(ObjectKind::Log).next_back().copied(),
                    );
                    return Ok(Self {
                        name: folder_name(folder),
                        store,
                        catalog,
                        garbage_objects,
                        last_written_object,
                        saved_listing,
                        uploads: uploads::Uploads::default(),
                        core,
                    });
                }
                OwnershipStep::Deposed(newer_epoch) => return Err(VolumeError::Fenced { newer_epoch }.into()),
            }
        }
    }

    /// Adds an object to the folder. After success, every later owner of the folder will find the object.
    pub(crate) fn put(&mut self, name: ArchiveObjectName, content: &[u8]) -> Result<()> {
        self.put_compressed(name, self.store.compress(name.kind, content)?)
    }

    fn put_compressed(&mut self, name: ArchiveObjectName, content: CompressedContent) -> Result<()> {
        self.invalidate_listing(&[name])?;
        let bytes = self.store.put_compressed(&name, content)?;
        if self.confirm_ownership()?.record.folder_switch_reason == Some(FolderSwitchReason::ClusterMoved) {
            self.update_owner(|_| ())?;
        }
        self.catalog.extend([(name, bytes)]);
        self.last_written_object = Some(name);
        Ok(())
    }

    /// Adds a merged log object. The objects that it replaces are only deleted later, so that a concurrent listing of
    /// the archive shows no hole in the log.
    pub(crate) fn put_merged(&mut self, merged: MergedLogObject) -> Result<()> {
        let (newest, times) = (self.last_written_object, merged.name.times_object_name());
        // An interrupted merge may have left this object behind.
        self.garbage_objects.retain(|name| *name != times);
        let put = self
            .put_json(times, &merged.source_end_lsns_and_times)
            .and_then(|()| self.put_compressed(merged.name, merged.records));
        self.last_written_object = newest;
        self.garbage_objects.extend(self.catalog.remove_superseded_log_objects());
        put
    }

    /// Writes a damaged object again.
    pub(crate) fn rewrite_damaged_object(&mut self, name: ArchiveObjectName, content: &[u8]) -> Result<()> {
        let newest = self.last_written_object;
        let put = self.confirm_ownership().and_then(|_| self.put(name, content));
        self.last_written_object = newest;
        put
    }

    pub(crate) fn put_json(&mut self, name: ArchiveObjectName, content: &impl Serialize) -> Result<()> {
        self.put(name, &serde_json::to_vec(content).expect("texts and numbers are JSON"))
    }

    pub(crate) fn delete(&mut self, names: &[ArchiveObjectName]) -> Result<()> {
        if !names.is_empty() {
            self.confirm_ownership()?;
            self.invalidate_listing(names)?;
            self.last_written_object.take_if(|previous| names.contains(previous));
            self.store.delete(names)?;
            names.iter().for_each(|name| self.catalog.remove(name));
        }
        Ok(())
    }

    /// Applies `change` to the archive folder's `owner` object. Also clears any note in it that the cluster has moved
    /// to another folder: this writer is still running here, so only a copy of the cluster can have moved.
    pub(crate) fn update_owner(&self, change: impl FnOnce(&mut OwnerObject)) -> Result<()> {
        let mut owner = self.confirm_ownership()?;
        owner.record.folder_switch_reason.take_if(|departure| *departure == FolderSwitchReason::ClusterMoved);
        change(&mut owner);
        owner.write(&self.store)
    }

    pub(crate) fn confirm_ownership(&self) -> Result<OwnerObject> {
        let has_previous = self.last_written_object.map_or(Ok(true), |name| self.store.has_object(&name))?;
        let owner = OwnerObject::read(&self.store)?;
        match self.core.is_upload_archived(&owner.record, has_previous) {
            true => Ok(owner),
            false => Err(ArchiveError::Conflict(self.store.location.to_string())),
        }
    }
}

/// Returns the identity of the cluster directory in which the last archiving writer ran.
pub fn last_archiving_cluster(metadata: &dyn MetadataStore) -> Option<ClusterLocation> {
    decode(&metadata.read(CLAIM_METADATA_KEY).ok()??.value).ok()?.location
}

/// The epoch of the last writer that has archived the volume's log, or tried to.
pub fn last_archiving_epoch(metadata: &dyn MetadataStore) -> Option<VolumeEpoch> {
    Some(decode(&metadata.read(CLAIM_METADATA_KEY).ok()??.value).ok()?.epoch)
}

/// Returns the end of the archived log as of the last heartbeat. This lists and writes nothing.
pub(crate) fn last_heartbeat_lsn(location: &Location, metadata: &dyn MetadataStore) -> Option<Lsn> {
    let claim = decode(&metadata.read(CLAIM_METADATA_KEY).ok()??.value).ok()?;
    Some(Lsn::new(read_owner_object(location.join(&folder_name(claim.folder_id))).ok()?.heartbeat.lsn))
}

/// Whether an object exists in a volume's archive folder, as seen from this machine.
///
/// # Errors
/// When the store fails.
pub fn has_object(folder: &Location, name: &ArchiveObjectName) -> Result<bool> {
    Store::open_if_exists(folder.clone())?.map_or(Ok(false), |store| store.has_object(name))
}

/// Records in an archive folder that the writer of `epoch` no longer archives there. Standbys that read the folder can
/// then detect that it has been abandoned.
///
/// # Errors
/// When the object store fails.
pub fn record_archive_abandoned(folder: &Location, epoch: VolumeEpoch) -> Result<()> {
    let store = Store::open(folder.clone())?;
    let mut owner = OwnerObject::read(&store)?;
    // The new location may be another name for the old one.
    let is_superseded = owner.record.owner.is_some_and(|owner| owner.epoch >= epoch);
    if is_superseded
        || owner.record.folder_switch_reason.is_some()
        || !store.folder_has_objects(ObjectKind::BaseBackup.folder())?
    {
        return Ok(());
    }
    (owner.record.folder_switch_reason, owner.heartbeat.is_last) =
        (Some(FolderSwitchReason::ClusterMoved), false);
    owner.write(&store)
}

fn log_archive_abandoned(former: &Location, departure: FolderSwitchReason) {
    match departure {
        FolderSwitchReason::ClusterMoved => tracing::warn!(
            %former,
            "this directory is a copy, or was moved to another file system; beginning a new archive"
        ),
        FolderSwitchReason::OwnerConflict => tracing::error!(
            %former,
            "a copy of this volume may have written to its archive; beginning a new one, which standbys do not follow"
        ),
    }
}

/// Reads a folder's `owner` object. Returns an empty one if the folder does not exist.
fn read_owner_object(folder: Location) -> Result<OwnerObject> {
    Ok(Store::open_if_exists(folder)?.as_ref().map(OwnerObject::read).transpose()?.unwrap_or_default())
}

fn list_owner_records(location: &Location) -> Result<Vec<(u64, OwnerRecord)>> {
    let Some(store) = Store::open_if_exists(location.clone())? else { return Ok(Vec::new()) };
    let mut found = Vec::new();
    for folder in store.list_subfolders("")?.iter().filter_map(|name| folder_number(name)) {
        match Store::open(location.join(&folder_name(folder))).and_then(|store| OwnerObject::read(&store)) {
            // A directory may hold the archives of several users.
            Err(_) if location.directory().is_some() => {}
            owner => found.push((folder, owner?.record)),
        }
    }
    Ok(found)
}

/// Summarises the objects in an archive folder for [`FolderOwnershipCore`], the state machine that takes ownership of
/// the folder.
fn describe_listing(
    catalog: &ArchiveCatalog,
    log_prefix_match: LogPrefixMatch,
    former_owners_objects: &[ArchiveObjectName],
) -> FolderListing {
    FolderListing {
        newest_epoch: catalog.names().map(|name| name.epoch).max(),
        end_lsn: catalog.end_lsn(),
        log_prefix_match,
        has_objects_from_former_owners: !former_owners_objects.is_empty(),
    }
}

/// Determines whether a folder's archived log is a prefix of the volume's log. A missing or empty folder matches.
fn compare_archived_log_to_volume(
    store: Option<Store>,
    catalog: &ArchiveCatalog,
    follower: &LogFollower,
    must_compare_records: bool,
    commit_time: CommitTimeFn,
) -> Result<LogPrefixMatch> {
    match store.filter(|_| catalog.names().next().is_some()) {
        None => Ok(LogPrefixMatch::MatchesVolume),
        Some(_) if !follower.is_durable(catalog.end_lsn()) => Ok(LogPrefixMatch::Diverged),
        Some(store) if must_compare_records => check_lineage(&store, catalog, follower, commit_time),
        Some(_) => Ok(LogPrefixMatch::Unproven),
    }
}

/// Checks whether the archive belongs to this volume's history, by comparing the archived log with the volume's, back
/// to the last commit. Comparing one commit is enough, because its timestamp cannot occur in any other history.
fn check_lineage(
    store: &Store,
    catalog: &ArchiveCatalog,
    follower: &LogFollower,
    commit_time: CommitTimeFn,
) -> Result<LogPrefixMatch> {
    let is_same = |a: &RecordRef<'_>, b: &RecordRef<'_>| {
        (a.lsn(), a.page_id()) == (b.lsn(), b.page_id()) && a.ops().eq(b.ops())
    };
    for name in catalog
        .names_of_kind(ObjectKind::Log)
        .rev()
        .filter(|name| name.after_lsn < name.upto_lsn)
        .take(MAX_LINEAGE_SEARCH_OBJECTS)
    {
        let content = match store.get(name) {
            Err(ArchiveError::Damaged { .. }) => break,
            content => content?,
        };
        let (mut archived, mut last) = (records(&content).flatten(), name.after_lsn);
        while last < name.upto_lsn {
            let Some(stretch) = follower.read_records(last, name.upto_lsn)? else {
                return Ok(LogPrefixMatch::Unproven);
            };
            let mut own = records(&stretch.records).flatten();
            if !own.all(|own| archived.next().is_some_and(|other| is_same(&own, &other))) {
                return Ok(LogPrefixMatch::Diverged);
            }
            last = stretch.last_lsn;
        }
        if records(&content).flatten().any(|record| commit_time(&record).is_some()) {
            return Ok(LogPrefixMatch::MatchesVolume);
        }
    }
    Ok(LogPrefixMatch::Unproven)
}

fn folder_name(folder: u64) -> String {
    format!("{VOLUME_PREFIX}{folder:016x}")
}

fn folder_number(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_prefix(VOLUME_PREFIX)?, 16).ok()
}

fn encode(claim: &ArchiveClaim) -> Vec<u8> {
    let stored = StoredFolderClaim {
        folder: folder_name(claim.folder_id),
        epoch: claim.epoch.get(),
        home: claim.location.map(|home| [home.id, home.path_hash, home.device_id]),
        tokens: claim.recent_writer_ids.clone(),
        left: claim
            .unrecorded_folder_switch
            .map(|(folder, departure)| (folder, StoredSwitchReason(departure))),
    };
    serde_json::to_vec(&stored).expect("texts and numbers are JSON")
}

fn decode(bytes: &[u8]) -> Result<ArchiveClaim> {
    let damaged = |reason: String| MetadataError::Damaged(format!("{CLAIM_METADATA_KEY}: {reason}"));
    let stored: StoredFolderClaim =
        serde_json::from_slice(bytes).map_err(|error| damaged(error.to_string()))?;
    Ok(ArchiveClaim {
        folder_id: folder_number(&stored.folder).ok_or_else(|| damaged(stored.folder))?,
        epoch: VolumeEpoch::new(stored.epoch),
        location: stored.home.map(|[id, path_hash, device_id]| ClusterLocation { id, path_hash, device_id }),
        recent_writer_ids: stored.tokens,
        unrecorded_folder_switch: stored.left.map(|(folder, departure)| (folder, departure.0)),
    })
}
