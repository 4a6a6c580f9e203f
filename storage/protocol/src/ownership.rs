//! Which writer owns a folder of the archive.
//!
//! The cluster's metadata hold a *claim*, which names the folder. The folder holds an *owner record*, which changes only by
//! conditional writes. A writer takes a folder as recovery takes a volume: it seals the record, lists what the folder holds, and
//! then writes itself in as the owner, with a fence that voids what earlier owners still deliver. An owner counts an object as
//! archived only if it finds the record unsealed afterwards, so its successor's listing has that object.
//!
//! A writer whose history may not continue the folder's takes a new folder, and notes its departure in the old one.

use alloc::vec;
use alloc::vec::Vec;

use redoubt_page::{Lsn, VolumeEpoch};

use crate::planted::{Bugs, Planted};

/// A claim remembers so many writers, and a record so many fences that void nothing.
const REMEMBERED: usize = 32;

/// Where a cluster lives. Unlike its files, this does not come along when it is copied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterHome {
    /// Identifies the data directory within its file system, or a cluster on several machines.
    pub id: u64,
    /// A hash of the directory's path.
    pub path: u64,
    /// The file system's device.
    pub device: u64,
}

impl ClusterHome {
    /// A rename changes the path, and a reboot may change the device. A snapshot mounted beside its original changes both.
    pub fn is_same(&self, other: &Self) -> bool {
        self.id == other.id && (self.path == other.path || self.device == other.device)
    }
}

/// Why a cluster with a folder's history goes on without it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Departure {
    /// It was copied or moved, or its settings changed. An owner that still runs clears this.
    Moved,
    /// It had as good a claim as the owner. Only an operator can tell which of the two is the primary.
    Rival,
}

/// What the cluster's metadata say of its archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ArchiveClaim {
    /// The folder's number.
    pub folder: u64,
    /// The newest writer that has tried to take it.
    pub epoch: VolumeEpoch,
    /// Where that writer ran. Format 3 did not record it.
    pub home: Option<ClusterHome>,
    /// The tokens of this cluster's last writers.
    pub tokens: Vec<u64>,
    /// A former folder in which the departure is still to be noted.
    pub left: Option<(u64, Departure)>,
}

/// One run of a writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ArchiveWriter {
    /// Random. Copies of a volume count the same epochs, so the epoch does not identify a writer.
    pub token: u64,
    /// Its volume epoch.
    pub epoch: VolumeEpoch,
    /// Where it runs.
    pub home: ClusterHome,
}

/// What a folder says of its owner. The default stands for a folder that has no record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnerRecord {
    /// Who may add objects.
    pub owner: Option<ArchiveWriter>,
    /// The token of a writer that is taking the folder over.
    pub sealed_by: Option<u64>,
    /// Log of a lower epoch that ends above the LSN is void.
    pub fences: Vec<(VolumeEpoch, Lsn)>,
    /// Set when the primary may have gone on elsewhere.
    pub departure: Option<Departure>,
}

impl OwnerRecord {
    /// Whether log that ends at `upto` arrived after its writer had lost the folder.
    pub fn voids(&self, epoch: VolumeEpoch, upto: Lsn) -> bool {
        self.fences.iter().any(|(from, end)| epoch < *from && upto > *end)
    }

    /// Whether no writer is known to have run after the one of this epoch.
    pub fn ends_with(&self, epoch: VolumeEpoch) -> bool {
        self.owner.is_none_or(|owner| owner.epoch <= epoch)
            && self.sealed_by.is_none()
            && self.departure.is_none()
    }
}

/// Whether a folder's log is a prefix of the volume's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lineage {
    /// It is not.
    Diverged,
    /// It ends at a durable LSN of the volume. A copy may have used that LSN for another record.
    Plausible,
    /// It is empty, or its last records were compared with the volume's.
    Proven,
}

/// A summary of the objects in a folder that are not void.
#[derive(Clone, Copy, Debug)]
pub struct FolderListing {
    /// The highest epoch among them; none if there is no object.
    pub newest_epoch: Option<VolumeEpoch>,
    /// The highest LSN.
    pub end: Lsn,
    /// How they relate to the volume.
    pub lineage: Lineage,
    /// Whether the folder also holds void objects.
    pub has_void: bool,
}

/// What the driver does next. Writes are conditional on what it last read or wrote there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OwnershipStep {
    /// Read the claim, and call [`OwnershipCore::on_claim`].
    ReadClaim,
    /// Write the claim, and call [`OwnershipCore::on_claim`] with it.
    WriteClaim(ArchiveClaim),
    /// Read the records of all folders, and call [`OwnershipCore::on_folders`].
    Search,
    /// Read a folder's record, and call [`OwnershipCore::on_record`].
    ReadRecord(u64),
    /// Write a folder's record, and call [`OwnershipCore::on_record_written`].
    WriteRecord(u64, OwnerRecord),
    /// List the folder, and call [`OwnershipCore::on_listing`].
    List {
        /// The folder whose record was read last.
        folder: u64,
        /// Whether records are to be compared.
        wants_proof: bool,
    },
    /// This writer owns the folder, which holds what was last listed.
    Owned(u64),
    /// The volume has a newer writer.
    Deposed(VolumeEpoch),
}

/// One attempt to own a folder. After a conflict or a failure of either store, the driver begins another.
#[derive(Debug)]
pub struct OwnershipCore {
    writer: ArchiveWriter,
    new_folder: u64,
    claim: Claim,
    record: Option<(u64, OwnerRecord)>,
    listing: Option<FolderListing>,
    bugs: Bugs,
}

#[derive(Debug)]
enum Claim {
    Unread,
    Absent,
    Known(ArchiveClaim),
}

impl OwnershipCore {
    /// `new_folder` is a random number, in case that a new folder is needed.
    pub fn new(writer: ArchiveWriter, new_folder: u64) -> Self {
        Self { writer, new_folder, claim: Claim::Unread, record: None, listing: None, bugs: Bugs::default() }
    }

    /// Plants a wrong variant, for the tests that must notice it.
    #[cfg(any(test, feature = "planted-bugs"))]
    pub fn plant(&mut self, planted: Planted) {
        self.bugs = Bugs::planted(planted);
    }

    /// The metadata hold this claim.
    pub fn on_claim(&mut self, claim: Option<ArchiveClaim>) {
        self.claim = claim.map_or(Claim::Absent, Claim::Known);
    }

    /// The location has these folders. One may be this cluster's, if its metadata were lost.
    pub fn on_folders(&mut self, folders: impl IntoIterator<Item = (u64, OwnerRecord)>) {
        let owned = folders.into_iter().filter_map(|(folder, record)| Some((folder, record.owner?)));
        let ours = owned.filter(|(_, owner)| owner.home.is_same(&self.writer.home));
        let folder = ours.max_by_key(|(_, owner)| owner.epoch).map_or(self.new_folder, |(folder, _)| folder);
        self.claim = Claim::Known(ArchiveClaim { folder, ..ArchiveClaim::default() });
    }

    /// A folder has this record.
    pub fn on_record(&mut self, folder: u64, record: OwnerRecord) {
        (self.record, self.listing) = (Some((folder, record)), None);
    }

    /// A folder has taken this record.
    pub fn on_record_written(&mut self, folder: u64, record: OwnerRecord) {
        if record.sealed_by.is_some() && !self.bugs.has(Planted::ArchiveListedBeforeSeal) {
            self.listing = None;
        }
        self.record = Some((folder, record));
    }

    /// The folder holds this.
    pub fn on_listing(&mut self, listing: FolderListing) {
        self.listing = Some(listing);
    }

    /// Whether an object counts as archived. Both facts are read after it was written: the record, and whether the store
    /// still has the object before it, which one that has gone back in time has not.
    pub fn confirms(&self, record: &OwnerRecord, has_previous_object: bool) -> bool {
        record.owner == Some(self.writer)
            && (record.sealed_by.is_none() || self.bugs.has(Planted::ArchiveSealIgnored))
            && (has_previous_object || self.bugs.has(Planted::ArchiveRollbackIgnored))
    }

    /// What follows from all that is known.
    pub fn next_step(&self) -> OwnershipStep {
        let claim = match &self.claim {
            Claim::Unread => return OwnershipStep::ReadClaim,
            Claim::Absent => return OwnershipStep::Search,
            Claim::Known(claim) => claim,
        };
        if claim.epoch > self.writer.epoch {
            return OwnershipStep::Deposed(claim.epoch);
        }
        let is_copy = claim.home.is_some_and(|home| !home.is_same(&self.writer.home));
        if claim.left.is_none() && is_copy && !self.bugs.has(Planted::ArchiveTakenByCopy) {
            return self.leave(claim, Departure::Moved);
        }
        let folder = claim.left.map_or(claim.folder, |(folder, _)| folder);
        match (self.record.as_ref().filter(|(read, _)| *read == folder), claim.left) {
            (None, _) => OwnershipStep::ReadRecord(folder),
            (Some((_, record)), Some((_, departure))) => {
                self.note_departure(claim, folder, record, departure)
            }
            (Some((_, record)), None) => self.take(claim, record),
        }
    }

    fn take(&self, claim: &ArchiveClaim, record: &OwnerRecord) -> OwnershipStep {
        let (me, folder) = (self.writer, claim.folder);
        let is_mine = record.owner == Some(me);
        let is_known = is_mine || record.owner.is_some_and(|owner| claim.tokens.contains(&owner.token));
        let is_foreign = |owner: ArchiveWriter| owner.epoch >= me.epoch || !owner.home.is_same(&me.home);
        if !is_known && record.owner.is_some_and(is_foreign) {
            return self.leave(claim, Departure::Rival);
        }
        let list = OwnershipStep::List { folder, wants_proof: !is_known };
        let is_continued = |listing: FolderListing| match listing.lineage {
            Lineage::Diverged => false,
            Lineage::Plausible if is_known || self.bugs.has(Planted::ArchiveLsnTrusted) => true,
            Lineage::Plausible => record.owner.is_none() && listing.newest_epoch <= Some(claim.epoch),
            // A writer of format 3 that has started since this claim may still run, and heeds no record.
            Lineage::Proven if claim.home.is_none() && record.owner.is_none() => {
                listing.newest_epoch <= Some(claim.epoch)
            }
            Lineage::Proven => listing.newest_epoch <= Some(me.epoch),
        };
        match self.listing {
            Some(listing) if !is_continued(listing) => return self.leave(claim, Departure::Rival),
            // A stranger's folder is looked at before its owner is disturbed.
            None if !is_known || self.bugs.has(Planted::ArchiveListedBeforeSeal) => return list,
            _ => {}
        }
        if !claim.tokens.contains(&me.token) {
            let mut tokens = last(&claim.tokens);
            let owner = record.owner.map(|owner| owner.token);
            tokens.extend(owner.filter(|token| is_known && !tokens.contains(token)));
            tokens.push(me.token);
            let (epoch, home) = (me.epoch, Some(me.home));
            return OwnershipStep::WriteClaim(ArchiveClaim { folder, epoch, home, tokens, left: None });
        }
        let mut next = OwnerRecord { sealed_by: None, ..record.clone() };
        match self.listing {
            // Without the seal, the conditional write of whoever has set it fails.
            _ if is_mine && record.sealed_by.is_some() => {}
            _ if !is_mine && record.sealed_by != Some(me.token) => next.sealed_by = Some(me.token),
            None => return list,
            Some(_) if is_mine => return OwnershipStep::Owned(folder),
            Some(listing) => {
                if !listing.has_void {
                    next.fences = last(&record.fences);
                }
                if !self.bugs.has(Planted::ArchiveUnfenced) {
                    next.fences.push((me.epoch, listing.end));
                }
                next.owner = Some(me);
                next.departure.take_if(|departure| *departure == Departure::Moved);
            }
        }
        OwnershipStep::WriteRecord(folder, next)
    }

    /// The claim changes first. That fails for a deposed writer, which takes its successor for a stranger.
    fn leave(&self, claim: &ArchiveClaim, departure: Departure) -> OwnershipStep {
        OwnershipStep::WriteClaim(ArchiveClaim {
            // A twin may have beaten this attempt to its first new folder.
            folder: self.new_folder.wrapping_add(u64::from(claim.folder == self.new_folder)),
            epoch: self.writer.epoch,
            home: Some(self.writer.home),
            tokens: vec![self.writer.token],
            left: (!self.bugs.has(Planted::ArchiveLeftSilently)).then_some((claim.folder, departure)),
        })
    }

    fn note_departure(
        &self,
        claim: &ArchiveClaim,
        folder: u64,
        record: &OwnerRecord,
        departure: Departure,
    ) -> OwnershipStep {
        let mut next = OwnerRecord { departure: record.departure.max(Some(departure)), ..record.clone() };
        next.sealed_by.take_if(|token| *token == self.writer.token);
        let is_unused = match self.listing {
            _ if *record != OwnerRecord::default() => false,
            None => return OwnershipStep::List { folder, wants_proof: false },
            Some(listing) => listing.newest_epoch.is_none(),
        };
        if is_unused || next == *record {
            OwnershipStep::WriteClaim(ArchiveClaim { left: None, ..claim.clone() })
        } else {
            OwnershipStep::WriteRecord(folder, next)
        }
    }
}

fn last<T: Clone>(items: &[T]) -> Vec<T> {
    items[items.len().saturating_sub(REMEMBERED)..].to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_leaves_a_folder_that_format_3_has_written_to_since() {
        let folder_after = |newest_epoch| {
            let writer = ArchiveWriter { token: 7, epoch: VolumeEpoch::new(3), home: ClusterHome::default() };
            let mut core = OwnershipCore::new(writer, 2);
            core.on_claim(Some(ArchiveClaim {
                folder: 1,
                epoch: VolumeEpoch::new(2),
                ..ArchiveClaim::default()
            }));
            core.on_record(1, OwnerRecord::default());
            core.on_listing(FolderListing {
                newest_epoch: Some(VolumeEpoch::new(newest_epoch)),
                end: Lsn::new(9),
                lineage: Lineage::Proven,
                has_void: false,
            });
            let OwnershipStep::WriteClaim(claim) = core.next_step() else { panic!("a claim comes first") };
            claim.folder
        };
        assert_eq!((folder_after(2), folder_after(3)), (1, 2));
    }
}
