//! Acquires and keeps ownership of an archive folder, by performing the I/O for [`OwnershipCore`].

pub(crate) mod listing;

use redoubt_client::{Follower, MetadataError, MetadataStore, VolumeError};
use redoubt_page::{RecordRef, VolumeEpoch, records};
use redoubt_protocol::{
    ArchiveClaim, ArchiveWriter, ClusterHome, Departure, FolderListing, Lineage, OwnerRecord, OwnershipCore,
    OwnershipStep,
};
use serde::{Deserialize, Serialize};

use crate::catalog::Catalog;
use crate::error::{ArchiveError, Result};
use crate::location::Location;
use crate::merge::MergedObject;
use crate::name::{ObjectKind, ObjectName};
use crate::owner::{Owner, StoredDeparture};
use crate::restore::CommitTime;
use crate::store::{Store, VOLUME_PREFIX};

pub(crate) const KEY: &str = "archive";
/// How many log objects are searched for a commit that also exists in the volume, which proves that the archive belongs
/// to this volume's history.
const LINEAGE_SEARCH_OBJECTS: usize = 64;

/// The metadata store's record of which archive folder the cluster uses. Format 3 wrote only the first two fields.
#[derive(Serialize, Deserialize)]
struct StoredClaim {
    folder: String,
    epoch: u64,
    home: Option<[u64; 3]>,
    #[serde(default)]
    tokens: Vec<u64>,
    left: Option<(u64, StoredDeparture)>,
}

/// An archive folder that this writer owns.
pub(crate) struct OwnedFolder {
    pub(crate) name: String,
    pub(crate) store: Store,
    pub(crate) catalog: Catalog,
    /// Unused objects that have not been deleted yet.
    pub(crate) garbage: Vec<ObjectName>,
    /// The object that was written last.
    previous: Option<ObjectName>,
    /// The name of the object that lists the older log objects, if the next writer may rely on it.
    listing: Option<ObjectName>,
    core: OwnershipCore,
}

impl OwnedFolder {
    /// Makes one attempt to acquire ownership of the volume's folder.
    pub(crate) fn acquire(
        location: &Location,
        follower: &Follower,
        writer: ArchiveWriter,
        commit_time: CommitTime,
    ) -> Result<Self> {
        let mut core =
            OwnershipCore::new(writer, getrandom::u64().map_err(|error| location.store_error(error))?);
        let place = |folder| location.join(&folder_name(folder));
        let (mut revision, mut owner) = (None, Owner::default());
        let (mut catalog, mut garbage, mut listing) = (Catalog::default(), Vec::new(), None);
        loop {
            match core.next_step() {
                OwnershipStep::ReadClaim => {
                    let stored = follower.metadata().read(KEY)?;
                    revision = stored.as_ref().map(|stored| stored.revision);
                    core.on_claim(stored.map(|stored| decode(&stored.value)).transpose()?);
                }
                OwnershipStep::WriteClaim(claim) => {
                    revision = Some(follower.metadata().compare_and_set(KEY, revision, &encode(&claim))?);
                    if let Some((former, departure)) = claim.pending_departure {
                        log_departure(&place(former), departure);
                    }
                    core.on_claim(Some(claim));
                }
                OwnershipStep::Search => core.on_folders(list_owner_records(location)?),
                OwnershipStep::ReadRecord(folder) => {
                    owner = Store::open_if_exists(place(folder))?
                        .as_ref()
                        .map(Owner::read)
                        .transpose()?
                        .unwrap_or_default();
                    core.on_record(folder, owner.record.clone());
                }
                OwnershipStep::WriteRecord(folder, record) => {
                    (owner.record, owner.heartbeat.is_last) = (record.clone(), false);
                    owner.write(&Store::create(place(folder))?)?;
                    core.on_record_written(folder, record);
                }
                OwnershipStep::List { folder, needs_proof } => {
                    let store = Store::open_if_exists(place(folder))?;
                    let listed = store.as_ref().map(|store| listing::list(store, owner.listing));
                    (catalog, listing) = listed.transpose()?.unwrap_or_default();
                    garbage = owner.remove_fenced(&mut catalog);
                    let (newest_epoch, end) = (catalog.names().map(|name| name.epoch).max(), catalog.end());
                    let lineage = match store.filter(|_| newest_epoch.is_some()) {
                        None => Lineage::Proven,
                        Some(_) if !follower.is_durable(end) => Lineage::Diverged,
                        Some(store) if needs_proof => check_lineage(&store, &catalog, follower, commit_time)?,
                        Some(_) => Lineage::Plausible,
                    };
                    core.on_listing(FolderListing {
                        newest_epoch,
                        end,
                        lineage,
                        has_fenced_objects: !garbage.is_empty(),
                    });
                }
                OwnershipStep::Owned(folder) => {
                    // A saved listing that could not be read now must not be trusted later.
                    garbage.extend(owner.listing.filter(|_| listing.is_none()));
                    garbage.extend(catalog.remove_merged());
                    let (store, previous) = (
                        Store::open(place(folder))?.uncached(),
                        catalog.of_kind(ObjectKind::Log).next_back().copied(),
                    );
                    let name = folder_name(folder);
                    return Ok(Self { name, store, catalog, garbage, previous, listing, core });
                }
                OwnershipStep::Deposed(by) => return Err(VolumeError::Fenced { by }.into()),
            }
        }
    }

    /// Adds an object to the folder. After success, every later owner of the folder will find the object.
    pub(crate) fn put(&mut self, name: ObjectName, content: &[u8]) -> Result<()> {
        self.invalidate_listing(&[name])?;
        let bytes = self.store.put(&name, content)?;
        if self.confirm_ownership()?.record.departure == Some(Departure::Moved) {
            self.update_owner(|_| ())?;
        }
        self.catalog.extend([(name, bytes)]);
        self.previous = Some(name);
        Ok(())
    }

    /// Adds a merged log object. The objects that it replaces are deleted later, so that a concurrent listing shows no
    /// hole.
    pub(crate) fn put_merged(&mut self, merged: &MergedObject) -> Result<()> {
        let (newest, times) = (self.previous, merged.name.times_name());
        // An interrupted merge may have left this object behind.
        self.garbage.retain(|name| *name != times);
        let put = self.put_json(times, &merged.ends).and_then(|()| self.put(merged.name, &merged.records));
        self.previous = newest;
        self.garbage.extend(self.catalog.remove_merged());
        put
    }

    /// Writes a damaged object again.
    pub(crate) fn rewrite(&mut self, name: ObjectName, content: &[u8]) -> Result<()> {
        let newest = self.previous;
        let put = self.confirm_ownership().and_then(|_| self.put(name, content));
        self.previous = newest;
        put
    }

    pub(crate) fn put_json(&mut self, name: ObjectName, content: &impl Serialize) -> Result<()> {
        self.put(name, &serde_json::to_vec(content).expect("texts and numbers are JSON"))
    }

    pub(crate) fn delete(&mut self, names: &[ObjectName]) -> Result<()> {
        if !names.is_empty() {
            self.confirm_ownership()?;
            self.invalidate_listing(names)?;
            self.previous.take_if(|previous| names.contains(previous));
            self.store.delete(names)?;
            names.iter().for_each(|name| self.catalog.remove(name));
        }
        Ok(())
    }

    /// Applies `change` to the folder's `owner` object. Also clears any record that the cluster has moved to another
    /// folder: this writer is still running here, so the cluster that moved was a copy.
    pub(crate) fn update_owner(&self, change: impl FnOnce(&mut Owner)) -> Result<()> {
        let mut owner = self.confirm_ownership()?;
        owner.record.departure.take_if(|departure| *departure == Departure::Moved);
        change(&mut owner);
        owner.write(&self.store)
    }

    pub(crate) fn confirm_ownership(&self) -> Result<Owner> {
        let has_previous = self.previous.map_or(Ok(true), |name| self.store.has(&name))?;
        let owner = Owner::read(&self.store)?;
        match self.core.confirms_upload(&owner.record, has_previous) {
            true => Ok(owner),
            false => Err(ArchiveError::Conflict(self.store.location.to_string())),
        }
    }
}

/// Returns the identity of the cluster directory in which the last archiving writer ran.
pub fn claimed_home(metadata: &dyn MetadataStore) -> Option<ClusterHome> {
    decode(&metadata.read(KEY).ok()??.value).ok()?.home
}

/// The epoch of the last writer that has archived, or tried to.
pub fn claimed_epoch(metadata: &dyn MetadataStore) -> Option<VolumeEpoch> {
    Some(decode(&metadata.read(KEY).ok()??.value).ok()?.epoch)
}

/// Whether an object exists in a volume's archive folder, as seen from this machine.
///
/// # Errors
/// When the store fails.
pub fn has_object(folder: &Location, name: &ObjectName) -> Result<bool> {
    Store::open_if_exists(folder.clone())?.map_or(Ok(false), |store| store.has(name))
}

/// Records in an archive folder that the writer of this epoch archives elsewhere or not at all, so that standbys that
/// read the folder can detect it.
///
/// # Errors
/// When the object store fails.
pub fn record_departure(folder: &Location, epoch: VolumeEpoch) -> Result<()> {
    let store = Store::open(folder.clone())?;
    let mut owner = Owner::read(&store)?;
    // The new location may be another name for the old one.
    let is_superseded = owner.record.owner.is_some_and(|owner| owner.epoch >= epoch);
    if is_superseded
        || owner.record.departure.is_some()
        || !store.has_objects_in(ObjectKind::Base.folder())?
    {
        return Ok(());
    }
    (owner.record.departure, owner.heartbeat.is_last) = (Some(Departure::Moved), false);
    owner.write(&store)
}

fn log_departure(former: &Location, departure: Departure) {
    match departure {
        Departure::Moved => tracing::warn!(
            %former,
            "this directory is a copy, or was moved to another file system; beginning a new archive"
        ),
        Departure::Rival => tracing::error!(
            %former,
            "a copy of this volume may have written to its archive; beginning a new one, which standbys do not follow"
        ),
    }
}

fn list_owner_records(location: &Location) -> Result<Vec<(u64, OwnerRecord)>> {
    let Some(store) = Store::open_if_exists(location.clone())? else { return Ok(Vec::new()) };
    let mut found = Vec::new();
    for folder in store.folders("")?.iter().filter_map(|name| folder_number(name)) {
        match Store::open(location.join(&folder_name(folder))).and_then(|store| Owner::read(&store)) {
            // A directory may hold the archives of several users.
            Err(_) if location.directory().is_some() => {}
            owner => found.push((folder, owner?.record)),
        }
    }
    Ok(found)
}

/// Checks whether the archive belongs to this volume's history, by comparing the archived log with the volume's, back
/// to the last commit. One commit is enough, because its timestamp cannot occur in any other history.
fn check_lineage(
    store: &Store,
    catalog: &Catalog,
    follower: &Follower,
    commit_time: CommitTime,
) -> Result<Lineage> {
    let is_same = |a: &RecordRef<'_>, b: &RecordRef<'_>| {
        (a.lsn(), a.page_id()) == (b.lsn(), b.page_id()) && a.ops().eq(b.ops())
    };
    for name in catalog
        .of_kind(ObjectKind::Log)
        .rev()
        .filter(|name| name.after < name.upto)
        .take(LINEAGE_SEARCH_OBJECTS)
    {
        let content = match store.get(name) {
            Err(ArchiveError::Damaged { .. }) => break,
            content => content?,
        };
        let (mut archived, mut last) = (records(&content).flatten(), name.after);
        while last < name.upto {
            let Some(stretch) = follower.records(last, name.upto)? else { return Ok(Lineage::Plausible) };
            let mut own = records(&stretch.records).flatten();
            if !own.all(|own| archived.next().is_some_and(|other| is_same(&own, &other))) {
                return Ok(Lineage::Diverged);
            }
            last = stretch.upto;
        }
        if records(&content).flatten().any(|record| commit_time(&record).is_some()) {
            return Ok(Lineage::Proven);
        }
    }
    Ok(Lineage::Plausible)
}

fn folder_name(folder: u64) -> String {
    format!("{VOLUME_PREFIX}{folder:016x}")
}

fn folder_number(name: &str) -> Option<u64> {
    u64::from_str_radix(name.strip_prefix(VOLUME_PREFIX)?, 16).ok()
}

fn encode(claim: &ArchiveClaim) -> Vec<u8> {
    let stored = StoredClaim {
        folder: folder_name(claim.folder),
        epoch: claim.epoch.get(),
        home: claim.home.map(|home| [home.id, home.path, home.device]),
        tokens: claim.tokens.clone(),
        left: claim.pending_departure.map(|(folder, departure)| (folder, StoredDeparture(departure))),
    };
    serde_json::to_vec(&stored).expect("texts and numbers are JSON")
}

fn decode(bytes: &[u8]) -> Result<ArchiveClaim> {
    let damaged = |reason: String| MetadataError::Damaged(format!("{KEY}: {reason}"));
    let stored: StoredClaim = serde_json::from_slice(bytes).map_err(|error| damaged(error.to_string()))?;
    Ok(ArchiveClaim {
        folder: folder_number(&stored.folder).ok_or_else(|| damaged(stored.folder))?,
        epoch: VolumeEpoch::new(stored.epoch),
        home: stored.home.map(|[id, path, device]| ClusterHome { id, path, device }),
        tokens: stored.tokens,
        pending_departure: stored.left.map(|(folder, departure)| (folder, departure.0)),
    })
}
