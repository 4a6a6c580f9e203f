//! Names of archived objects. A name encodes everything needed to plan a restore, so a listing of the store serves as
//! the catalog.

use std::fmt::{self, Write};

use redoubt_page::{Lsn, VolumeEpoch};
use redoubt_protocol::ClockStamp;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::point_in_time::{PointInTime, Time};

/// The type of an archived object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObjectKind {
    /// The manifest of a base backup. In the object's name, `after_lsn` and `upto_lsn` are the LSNs between which the
    /// pages were read, and `part` is the number of page image objects.
    #[default]
    BaseBackup,
    /// Page images of a base backup. This object's name has the same `after`, `epoch` and `serial` fields as the
    /// backup's.
    PageImages,
    /// An object that stores the name of a restore point at `upto_lsn`.
    RestorePoint,
    /// An object with the log records in `(after, upto]`, as given in its name. No commit above `upto_lsn` was
    /// acknowledged before the name's `time`.
    Log,
    /// An empty marker: the records in `(after, upto]` were discarded before they could be archived.
    LogGapMarker,
    /// The configuration files as they were at `upto_lsn`.
    ConfigFiles,
    /// The log records of one page range, in an origin (a point-in-time image of a volume). In the object's name,
    /// `part` identifies the range, and `upto_lsn` is the LSN that the records reach.
    Changes,
    /// The index of a point-in-time image of a volume, such as the one that a clone starts from. It lists the objects
    /// that hold each page range as of `upto_lsn`, the LSN in the index's name.
    BaseImageIndex,
    /// An object that lists the end LSNs and times of the objects that were merged into the log object of the same
    /// name.
    MergedObjectTimes,
    /// A retention hold: an empty object which shows that a clone still reads a base backup and the page-sorted copy of
    /// the log after it. The hold's name matches the backup's except for `time`.
    Hold,
    /// An object with the location of a clone. It has the same name as the clone's retention hold, and is written once
    /// the clone has been created.
    CloneLocation,
    /// A saved listing of the archive. It has the names and sizes of the log objects that start below a given LSN,
    /// which is `after_lsn` in the listing's own name.
    SavedListing,
}

impl ObjectKind {
    pub(crate) fn folder(self) -> &'static str {
        FOLDER_BY_KIND[self as usize].1
    }
}

const USUAL_PATH_BYTES: usize = 96;
const FOLDER_BY_KIND: [(ObjectKind, &str); 12] = [
    (ObjectKind::BaseBackup, "bases"),
    (ObjectKind::PageImages, "images"),
    (ObjectKind::RestorePoint, "points"),
    (ObjectKind::Log, "log"),
    (ObjectKind::LogGapMarker, "gaps"),
    (ObjectKind::ConfigFiles, "files"),
    (ObjectKind::Changes, "changes"),
    (ObjectKind::BaseImageIndex, "index"),
    (ObjectKind::MergedObjectTimes, "times"),
    (ObjectKind::Hold, "holds"),
    (ObjectKind::CloneLocation, "clones"),
    (ObjectKind::SavedListing, "listings"),
];

/// The name of an archived object. Within one kind, names sort in log order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ArchiveObjectName {
    /// The object's type, which determines the meaning of the other fields.
    pub kind: ObjectKind,
    /// The start LSN (exclusive).
    pub after_lsn: Lsn,
    /// The last LSN (inclusive) that the archived object covers.
    pub upto_lsn: Lsn,
    /// The epoch of the writer that wrote the object.
    pub epoch: VolumeEpoch,
    /// Counts the writer's attempts to write objects, so that no name is used twice.
    pub serial: u64,
    /// A part number, part count or flag, depending on `kind`. See [`ObjectKind::BaseBackup`] and
    /// [`ArchiveObjectName::is_last_before_shutdown`].
    pub part: u64,
    /// The object's timestamp.
    pub time: Time,
    /// For an incremental base backup and its images: the full backup that holds the unchanged pages.
    pub parent_backup: Option<FullBackupId>,
}

/// Identifies the image objects of a full base backup. The images are kept for as long as an incremental backup needs
/// them, even after the full backup's manifest has been deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FullBackupId {
    after_lsn: Lsn,
    epoch: VolumeEpoch,
    serial: u64,
    part_count: u64,
    time: Time,
}

impl ArchiveObjectName {
    /// Returns the object's end LSN and time.
    pub fn end_point(&self) -> PointInTime {
        PointInTime { lsn: self.upto_lsn, time: self.time }
    }

    pub(crate) fn end_stamp(&self) -> ClockStamp {
        ClockStamp { lsn: self.upto_lsn, time_us: self.time.0, epoch: self.epoch }
    }

    /// Returns a key that sorts objects in the order in which their names were created, independent of the wall clock.
    pub(crate) fn creation_order_key(&self) -> (Lsn, VolumeEpoch, u64) {
        (self.upto_lsn, self.epoch, self.serial)
    }

    /// Whether this is the last log object written before a clean cluster shutdown.
    pub fn is_last_before_shutdown(&self) -> bool {
        self.kind == ObjectKind::Log && self.part == 1
    }

    /// Returns how many times the records in this log object have been merged.
    pub(crate) fn merge_level(&self) -> u64 {
        self.part.saturating_sub(1)
    }

    /// Whether this is a merged log object that makes `other` obsolete.
    pub(crate) fn supersedes(&self, other: &Self) -> bool {
        self.merge_level() > other.merge_level()
            && self.after_lsn <= other.after_lsn
            && self.after_lsn < other.upto_lsn
            && (other.upto_lsn, other.epoch, other.serial) <= (self.upto_lsn, self.epoch, self.serial)
    }

    /// Returns the name of the [`ObjectKind::MergedObjectTimes`] object that accompanies this merged log object.
    pub(crate) fn times_object_name(&self) -> Self {
        Self { kind: ObjectKind::MergedObjectTimes, ..*self }
    }

    /// Whether this object holds page images of a base backup, as opposed to page images that were produced later by
    /// applying the log.
    pub(crate) fn is_base_backup_images(&self) -> bool {
        self.kind == ObjectKind::PageImages && self.time == Time(0)
    }

    /// Returns the name of the image object for one part of this base backup.
    pub(crate) fn image_object_name(&self, part: u64) -> Self {
        Self { kind: ObjectKind::PageImages, upto_lsn: self.after_lsn, part, time: Time(0), ..*self }
    }

    /// Returns this base backup's name if it is a full backup, or otherwise the name of the full backup that it builds
    /// on. That backup's end LSN is not known here, and is set to its start LSN.
    pub(crate) fn full_base_backup(&self) -> Self {
        self.parent_backup.map_or(
            *self,
            |FullBackupId { after_lsn: after, epoch, serial, part_count, time }| Self {
                kind: ObjectKind::BaseBackup,
                after_lsn: after,
                upto_lsn: after,
                epoch,
                serial,
                part: part_count,
                time,
                parent_backup: None,
            },
        )
    }

    /// Returns this backup's ID if it is a full backup, and otherwise its parent's ID. The next incremental backup
    /// would be based on the backup with the returned ID.
    pub(crate) fn full_backup_id(&self) -> FullBackupId {
        let Self { after_lsn: after, epoch, serial, part, time, .. } = self.full_base_backup();
        FullBackupId { after_lsn: after, epoch, serial, part_count: part, time }
    }

    /// For an incremental base backup, returns the name of the object in which its parent (full) backup stores the page
    /// range `part`. Returns `None` if there is no such object.
    pub(crate) fn parent_image_object_name(&self, part: u64) -> Option<Self> {
        self.parent_backup
            .filter(|parent| part < parent.part_count)
            .map(|_| self.full_base_backup().image_object_name(part))
    }

    /// Returns the names of all image objects that this base backup may have, ordered by page range. Pages in a later
    /// object replace those in an earlier one.
    pub(crate) fn possible_image_objects(&self) -> impl Iterator<Item = Self> {
        (0..self.part).flat_map(|part| {
            self.parent_image_object_name(part).into_iter().chain([self.image_object_name(part)])
        })
    }

    /// Parses an object path. Returns `None` if it is not the name of an archive object.
    pub(crate) fn parse(path: &str) -> Option<Self> {
        Self::parse_fields(path).filter(|name| name.to_path() == path)
    }

    /// Like `to_string`, with one allocation. An index has tens of thousands of names.
    pub(crate) fn to_path(self) -> String {
        let mut path = String::with_capacity(USUAL_PATH_BYTES);
        write!(path, "{self}").expect("a string takes any text");
        path
    }

    /// Also accepts other spellings of the numbers. That is enough for a name from a checksummed object.
    fn parse_fields(path: &str) -> Option<Self> {
        let (folder, rest) = path.split_once('/')?;
        let mut fields = rest.split(['-']);
        let mut next = |radix| u64::from_str_radix(fields.next()?, radix).ok();
        let name = Self {
            kind: FOLDER_BY_KIND.iter().find(|(_, known)| *known == folder)?.0,
            after_lsn: Lsn::new(next(16)?),
            upto_lsn: Lsn::new(next(16)?),
            epoch: VolumeEpoch::new(next(10)?),
            serial: next(10)?,
            part: next(10)?,
            time: Time(next(10)?.try_into().ok()?),
            parent_backup: next(16).and_then(|after| {
                let (epoch, serial, part_count) = (VolumeEpoch::new(next(10)?), next(10)?, next(10)?);
                Some(FullBackupId {
                    after_lsn: Lsn::new(after),
                    epoch,
                    serial,
                    part_count,
                    time: Time(next(10)?.try_into().ok()?),
                })
            }),
        };
        (name.after_lsn <= name.upto_lsn).then_some(name)
    }
}

impl fmt::Display for ArchiveObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, after_lsn: after, upto_lsn: upto, epoch, serial, part, time, parent_backup: parent } =
            *self;
        let (folder, after, upto) = (kind.folder(), after.get(), upto.get());
        write!(f, "{folder}/{after:016X}-{upto:016X}-{epoch}-{serial}-{part}-{}", time.0)?;
        parent.map_or(Ok(()), |FullBackupId { after_lsn: after, epoch, serial, part_count, time }| {
            write!(f, "-{:016X}-{epoch}-{serial}-{part_count}-{}", after.get(), time.0)
        })
    }
}

impl Serialize for ArchiveObjectName {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_path())
    }
}

impl<'de> Deserialize<'de> for ArchiveObjectName {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse_fields(&String::deserialize(deserializer)?)
            .ok_or_else(|| de::Error::custom("not an object's name"))
    }
}
