//! Decides which writer owns an archive folder, the location in the object store that holds one cluster's archived log.
//!
//! The cluster's metadata store has a *claim*, which identifies the folder. The folder has an *owner record*, which
//! changes only by conditional writes. A writer takes over a folder much as recovery takes over a volume: it seals the
//! record, lists the folder's objects, and then records itself as the owner, with a fence that invalidates whatever
//! earlier owners still upload. An owner counts an object as archived only if the record is still unsealed after the
//! upload, so its successor's listing includes that object.
//!
//! If a writer's log might not be a continuation of the log in the folder, the writer switches to a new folder. It
//! records the switch in the old folder.

use alloc::vec;
use alloc::vec::Vec;

use redoubt_page::{Lsn, VolumeEpoch};

use crate::injected_bugs::{BugInjection, InjectedBug};

/// How many old entries are kept in each of two lists: the IDs of writers that have claimed the archive, and the fences
/// (limits on a former owner's late uploads) of an archive folder. A fence is old once it no longer invalidates any
/// object.
const MAX_OLD_WRITER_IDS_AND_FENCES: usize = 32;

/// The physical location of a cluster. Unlike the cluster's files, it changes when the cluster is copied, so it tells a
/// copy from the original.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterLocation {
    /// An ID of the data directory within its file system. For a cluster on several machines, it is an ID of the
    /// cluster.
    pub id: u64,
    /// A hash of the directory's path.
    pub path_hash: u64,
    /// The file system's device.
    pub device_id: u64,
}

impl ClusterLocation {
    /// Whether two locations belong to the same cluster. Either the path or the device may differ, because a rename
    /// changes the path and a reboot may change the device. If both differ, the location is a copy, such as a file
    /// system snapshot mounted next to its original.
    pub fn is_same_cluster(&self, other: &Self) -> bool {
        self.id == other.id && (self.path_hash == other.path_hash || self.device_id == other.device_id)
    }
}

/// The reason why a cluster has stopped using an archive folder and switched to a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FolderSwitchReason {
    /// The cluster was copied or moved, or its settings changed. If the old archive folder's writer is still running,
    /// it removes this reason from the record that names the folder's owner.
    ClusterMoved,
    /// Both this cluster and the archive folder's owner appeared to be entitled to the folder. Only an operator can
    /// determine which of the two is the primary.
    OwnerConflict,
}

/// The entry in the cluster's metadata store that identifies its archive folder.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveClaim {
    /// The ID of the archive folder that the cluster uses.
    pub folder_id: u64,
    /// The epoch of the newest writer that has tried to take over the cluster's archive folder.
    pub epoch: VolumeEpoch,
    /// The location of the newest writer that has tried to take over the cluster's archive folder. Archive format 3 did
    /// not record the location.
    pub location: Option<ClusterLocation>,
    /// The random IDs of this cluster's most recent writers.
    pub recent_writer_ids: Vec<u64>,
    /// The cluster's previous archive folder and the reason for leaving it, if the switch has not been recorded in that
    /// folder yet.
    pub unrecorded_folder_switch: Option<(u64, FolderSwitchReason)>,
}

/// The identity of one writer, from its start until it stops, as recorded in the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArchiveWriter {
    /// A random ID. Copies of a volume use the same epochs, so the epoch alone does not identify a writer.
    pub writer_id: u64,
    /// The writer's volume epoch.
    pub epoch: VolumeEpoch,
    /// Where the writer runs.
    pub location: ClusterLocation,
}

/// The record in an archive folder that identifies the writer that owns it. The default value represents a folder
/// without a record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnerRecord {
    /// The writer that may add objects to the archive folder.
    pub owner: Option<ArchiveWriter>,
    /// The ID of a writer that is taking over the archive folder. While it is set, the current owner's uploads do not
    /// count as archived.
    pub takeover_writer_id: Option<u64>,
    /// Pairs of an epoch and an LSN that invalidate late uploads by the archive folder's former owners. A log object is
    /// invalid if, for some pair, its epoch is lower and it ends above that LSN.
    pub fences: Vec<(VolumeEpoch, Lsn)>,
    /// Set if a cluster has stopped archiving to this folder and switched to another, with the reason. The primary's
    /// log may then continue in the other folder.
    pub folder_switch_reason: Option<FolderSwitchReason>,
}

impl OwnerRecord {
    /// Whether a log object that ends at `upto` is invalid, because it was uploaded after its writer had lost ownership
    /// of the folder.
    pub fn is_object_fenced(&self, epoch: VolumeEpoch, upto: Lsn) -> bool {
        self.fences.iter().any(|(from, end)| epoch < *from && upto > *end)
    }

    /// Whether the writer of `epoch` is the last one known to have run.
    pub fn has_no_later_writer(&self, epoch: VolumeEpoch) -> bool {
        self.owner.is_none_or(|owner| owner.epoch <= epoch)
            && self.takeover_writer_id.is_none()
            && self.folder_switch_reason.is_none()
    }
}

/// Whether the log in an archive folder is a prefix of the volume's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogPrefixMatch {
    /// The folder's log is not a prefix of the volume's.
    Diverged,
    /// The archive folder's log ends at an LSN that is durable in this volume. That does not prove that the two logs
    /// match, because a copy of the volume may have used the same LSN for another record.
    Unproven,
    /// The archive folder's log is empty, or its last records match the volume's.
    MatchesVolume,
}

/// A summary of the valid objects in an archive folder. It excludes objects that former owners uploaded after they had
/// lost the folder.
#[derive(Clone, Copy, Debug)]
pub struct FolderListing {
    /// The highest volume epoch among the archive folder's valid objects, or `None` if it has none.
    pub newest_epoch: Option<VolumeEpoch>,
    /// The highest LSN among the archive folder's valid objects.
    pub end_lsn: Lsn,
    /// Whether the log objects in the archive folder form a prefix of the volume's log.
    pub log_prefix_match: LogPrefixMatch,
    /// Whether the archive folder also contains invalid objects, which former owners uploaded after they had lost the
    /// folder.
    pub has_objects_from_former_owners: bool,
}

/// The driver's next step in taking ownership of an archive folder. Each write must only succeed if its target still
/// has the value that the driver last read or wrote.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OwnershipStep {
    /// Read from the metadata store which archive folder the cluster uses, and pass the result to
    /// [`FolderOwnershipCore::on_claim`].
    ReadArchiveClaim,
    /// Write this claim (the record of which archive folder the cluster uses) to the metadata store, and call
    /// [`FolderOwnershipCore::on_claim`] with it.
    WriteClaim(ArchiveClaim),
    /// Read the owner records of all archive folders, and call [`FolderOwnershipCore::on_archive_folders_listed`].
    ReadAllFolderOwners,
    /// Read the owner record of the archive folder with this ID, and call [`FolderOwnershipCore::on_owner_record`].
    ReadOwnerRecord(u64),
    /// Write the owner record of the archive folder with this ID, and call [`FolderOwnershipCore::on_record_written`].
    WriteOwnerRecord(u64, OwnerRecord),
    /// List the objects in the archive folder, and call [`FolderOwnershipCore::on_listing`].
    ListFolder {
        /// The ID of the archive folder to list: the folder whose owner record was read last.
        folder_id: u64,
        /// Whether the last log records in the archive folder must be compared with the volume's.
        must_compare_records: bool,
    },
    /// This writer now owns the archive folder with this ID. The folder contains the objects last passed to
    /// [`FolderOwnershipCore::on_listing`].
    Acquired(u64),
    /// The volume has a newer writer.
    Deposed(VolumeEpoch),
}

/// The state machine for one attempt to take ownership of an archive folder. Its caller starts a new attempt after a
/// conflict, or after a failure of the metadata store or the object store.
#[derive(Debug)]
pub struct FolderOwnershipCore {
    writer: ArchiveWriter,
    new_folder_id: u64,
    claim_state: ClaimState,
    owner_record: Option<(u64, OwnerRecord)>,
    listing: Option<FolderListing>,
    bugs: BugInjection,
}

#[derive(Debug)]
enum ClaimState {
    Unread,
    Absent,
    Known(ArchiveClaim),
}

impl FolderOwnershipCore {
    /// Starts an attempt to take ownership of an archive folder. `new_folder_id` is a random number to use if a new
    /// folder is needed.
    pub fn new(writer: ArchiveWriter, new_folder_id: u64) -> Self {
        Self {
            writer,
            new_folder_id,
            claim_state: ClaimState::Unread,
            owner_record: None,
            listing: None,
            bugs: BugInjection::default(),
        }
    }

    /// Injects a bug, for tests that must detect it.
    #[cfg(any(test, feature = "injected-bugs"))]
    pub fn inject_bug(&mut self, bug: InjectedBug) {
        self.bugs = BugInjection::with_bug(bug);
    }

    /// Supplies the cluster's archive claim (its record of which folder it uses), as read from the metadata store.
    pub fn on_claim(&mut self, claim: Option<ArchiveClaim>) {
        self.claim_state = claim.map_or(ClaimState::Absent, ClaimState::Known);
    }

    /// Supplies the folders found at the archive location. If this cluster's metadata was lost, one of them may be its
    /// own.
    pub fn on_archive_folders_listed(&mut self, folders: impl IntoIterator<Item = (u64, OwnerRecord)>) {
        let owned = folders.into_iter().filter_map(|(folder, record)| Some((folder, record.owner?)));
        let ours = owned.filter(|(_, owner)| owner.location.is_same_cluster(&self.writer.location));
        let folder_id =
            ours.max_by_key(|(_, owner)| owner.epoch).map_or(self.new_folder_id, |(folder, _)| folder);
        self.claim_state = ClaimState::Known(ArchiveClaim { folder_id, ..ArchiveClaim::default() });
    }

    /// Supplies the record that says who owns an archive folder, after the caller has read it.
    pub fn on_owner_record(&mut self, folder: u64, record: OwnerRecord) {
        (self.owner_record, self.listing) = (Some((folder, record)), None);
    }

    /// Reports that this owner record was written to a folder.
    pub fn on_record_written(&mut self, folder: u64, record: OwnerRecord) {
        if record.takeover_writer_id.is_some() && !self.bugs.has(InjectedBug::ArchiveListedBeforeSeal) {
            self.listing = None;
        }
        self.owner_record = Some((folder, record));
    }

    /// Supplies the listing of the folder.
    pub fn on_listing(&mut self, listing: FolderListing) {
        self.listing = Some(listing);
    }

    /// Whether an uploaded object counts as archived. This writer must still own the archive folder, and the object
    /// store must still have the previous upload, which is missing if the store was rolled back. The caller must read
    /// both facts after the upload.
    pub fn is_upload_archived(&self, record: &OwnerRecord, has_previous_object: bool) -> bool {
        record.owner == Some(self.writer)
            && (record.takeover_writer_id.is_none() || self.bugs.has(InjectedBug::ArchiveSealIgnored))
            && (has_previous_object || self.bugs.has(InjectedBug::ArchiveRollbackIgnored))
    }

    /// Computes the next step in taking ownership of an archive folder, from the results of the steps so far.
    pub fn next_step(&self) -> OwnershipStep {
        let claim = match &self.claim_state {
            ClaimState::Unread => return OwnershipStep::ReadArchiveClaim,
            ClaimState::Absent => return OwnershipStep::ReadAllFolderOwners,
            ClaimState::Known(claim) => claim,
        };
        if claim.epoch > self.writer.epoch {
            return OwnershipStep::Deposed(claim.epoch);
        }
        let is_copy = claim.location.is_some_and(|home| !home.is_same_cluster(&self.writer.location));
        if claim.unrecorded_folder_switch.is_none()
            && is_copy
            && !self.bugs.has(InjectedBug::DirectoryCopyTakesOverArchive)
        {
            return self.switch_to_new_folder(claim, FolderSwitchReason::ClusterMoved);
        }
        let folder = claim.unrecorded_folder_switch.map_or(claim.folder_id, |(folder, _)| folder);
        match (self.owner_record.as_ref().filter(|(read, _)| *read == folder), claim.unrecorded_folder_switch)
        {
            (None, _) => OwnershipStep::ReadOwnerRecord(folder),
            (Some((_, record)), Some((_, departure))) => {
                self.record_folder_switch(claim, folder, record, departure)
            }
            (Some((_, record)), None) => self.takeover_step(claim, record),
        }
    }

    fn takeover_step(&self, claim: &ArchiveClaim, record: &OwnerRecord) -> OwnershipStep {
        let (me, folder_id) = (self.writer, claim.folder_id);
        let is_mine = record.owner == Some(me);
        let is_known =
            is_mine || record.owner.is_some_and(|owner| claim.recent_writer_ids.contains(&owner.writer_id));
        let is_foreign =
            |owner: ArchiveWriter| owner.epoch >= me.epoch || !owner.location.is_same_cluster(&me.location);
        if !is_known && record.owner.is_some_and(is_foreign) {
            return self.switch_to_new_folder(claim, FolderSwitchReason::OwnerConflict);
        }
        let list = OwnershipStep::ListFolder { folder_id, must_compare_records: !is_known };
        let is_continued = |listing: FolderListing| match listing.log_prefix_match {
            LogPrefixMatch::Diverged => false,
            LogPrefixMatch::Unproven if is_known || self.bugs.has(InjectedBug::ArchiveAdoptedByLsnAlone) => {
                true
            }
            LogPrefixMatch::Unproven => record.owner.is_none() && listing.newest_epoch <= Some(claim.epoch),
            // A format 3 writer that started after this claim may still be running, and it ignores owner records.
            LogPrefixMatch::MatchesVolume if claim.location.is_none() && record.owner.is_none() => {
                listing.newest_epoch <= Some(claim.epoch)
            }
            LogPrefixMatch::MatchesVolume => listing.newest_epoch <= Some(me.epoch),
        };
        match self.listing {
            Some(listing) if !is_continued(listing) => {
                return self.switch_to_new_folder(claim, FolderSwitchReason::OwnerConflict);
            }
            // List the folder of an unknown owner before disturbing that owner with a seal.
            None if !is_known || self.bugs.has(InjectedBug::ArchiveListedBeforeSeal) => return list,
            _ => {}
        }
        if !claim.recent_writer_ids.contains(&me.writer_id) {
            let mut writer_ids = most_recent_entries(&claim.recent_writer_ids);
            let owner = record.owner.map(|owner| owner.writer_id);
            writer_ids.extend(owner.filter(|token| is_known && !writer_ids.contains(token)));
            writer_ids.push(me.writer_id);
            let (epoch, location) = (me.epoch, Some(me.location));
            return OwnershipStep::WriteClaim(ArchiveClaim {
                folder_id,
                epoch,
                location,
                recent_writer_ids: writer_ids,
                unrecorded_folder_switch: None,
            });
        }
        let mut next = OwnerRecord { takeover_writer_id: None, ..record.clone() };
        match self.listing {
            // Clear the seal, which makes the conditional write of the writer that set it fail.
            _ if is_mine && record.takeover_writer_id.is_some() => {}
            _ if !is_mine && record.takeover_writer_id != Some(me.writer_id) => {
                next.takeover_writer_id = Some(me.writer_id)
            }
            None => return list,
            Some(_) if is_mine => return OwnershipStep::Acquired(folder_id),
            Some(listing) => {
                if !listing.has_objects_from_former_owners {
                    next.fences = most_recent_entries(&record.fences);
                }
                if !self.bugs.has(InjectedBug::ArchiveFenceOmitted) {
                    next.fences.push((me.epoch, listing.end_lsn));
                }
                next.owner = Some(me);
                next.folder_switch_reason.take_if(|departure| *departure == FolderSwitchReason::ClusterMoved);
            }
        }
        OwnershipStep::WriteOwnerRecord(folder_id, next)
    }

    /// Switches the cluster to a new archive folder, starting by writing its claim on that folder to the metadata
    /// store. That write fails for a deposed writer, which might otherwise switch because it mistakes its successor for
    /// an unknown owner of the old folder.
    fn switch_to_new_folder(&self, claim: &ArchiveClaim, departure: FolderSwitchReason) -> OwnershipStep {
        OwnershipStep::WriteClaim(ArchiveClaim {
            // Another copy of the cluster may already have taken this attempt's first new folder.
            folder_id: self.new_folder_id.wrapping_add(u64::from(claim.folder_id == self.new_folder_id)),
            epoch: self.writer.epoch,
            location: Some(self.writer.location),
            recent_writer_ids: vec![self.writer.writer_id],
            unrecorded_folder_switch: (!self.bugs.has(InjectedBug::ArchiveSwitchNotRecorded))
                .then_some((claim.folder_id, departure)),
        })
    }

    fn record_folder_switch(
        &self,
        claim: &ArchiveClaim,
        folder_id: u64,
        record: &OwnerRecord,
        departure: FolderSwitchReason,
    ) -> OwnershipStep {
        let mut next = OwnerRecord {
            folder_switch_reason: record.folder_switch_reason.max(Some(departure)),
            ..record.clone()
        };
        next.takeover_writer_id.take_if(|token| *token == self.writer.writer_id);
        let is_unused = match self.listing {
            _ if *record != OwnerRecord::default() => false,
            None => return OwnershipStep::ListFolder { folder_id, must_compare_records: false },
            Some(listing) => listing.newest_epoch.is_none(),
        };
        if is_unused || next == *record {
            OwnershipStep::WriteClaim(ArchiveClaim { unrecorded_folder_switch: None, ..claim.clone() })
        } else {
            OwnershipStep::WriteOwnerRecord(folder_id, next)
        }
    }
}

fn most_recent_entries<T: Clone>(items: &[T]) -> Vec<T> {
    items[items.len().saturating_sub(MAX_OLD_WRITER_IDS_AND_FENCES)..].to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_copy_starts_a_new_folder_if_a_format_3_writer_used_the_old_one() {
        let folder_after = |newest_epoch| {
            let writer = ArchiveWriter {
                writer_id: 7,
                epoch: VolumeEpoch::new(3),
                location: ClusterLocation::default(),
            };
            let mut core = FolderOwnershipCore::new(writer, 2);
            core.on_claim(Some(ArchiveClaim {
                folder_id: 1,
                epoch: VolumeEpoch::new(2),
                ..ArchiveClaim::default()
            }));
            core.on_owner_record(1, OwnerRecord::default());
            core.on_listing(FolderListing {
                newest_epoch: Some(VolumeEpoch::new(newest_epoch)),
                end_lsn: Lsn::new(9),
                log_prefix_match: LogPrefixMatch::MatchesVolume,
                has_objects_from_former_owners: false,
            });
            let OwnershipStep::WriteClaim(claim) = core.next_step() else { panic!("a claim comes first") };
            claim.folder_id
        };
        assert_eq!((folder_after(2), folder_after(3)), (1, 2));
    }
}
