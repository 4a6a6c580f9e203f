//! Objects' names. They say all that is needed to plan a restore, so that a listing is the catalog.

use std::fmt;

use redoubt_page::{Lsn, VolumeEpoch};
use redoubt_protocol::Stamp;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::moment::{Moment, Time};

/// What an object holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The manifest of a base backup whose pages were read between `after` and `upto`, into `part` objects.
    #[default]
    Base,
    /// Sealed pages of the base backup with the same `after`, `epoch` and `serial`.
    Images,
    /// The name of a restore point at `upto`.
    Point,
    /// The records in `(after, upto]`. No commit above `upto` was acknowledged before `time`.
    Log,
    /// Nothing: the records in `(after, upto]` were gone before they could be archived.
    Gap,
    /// The configuration files as they were at `upto`.
    Files,
    /// In an origin: records up to `upto` for the pages of one `part`.
    Changes,
    /// In an origin: which objects make up each part as of `upto`.
    Index,
    /// The ends of the objects that were merged into the one of the log with the same name.
    Times,
    /// Nothing: a clone still reads from the base backup with the same name but for `time`, and from its head.
    Hold,
    /// Where the clone is that has the hold of the same name, once it is made.
    Clone,
    /// The names and sizes of the log's objects that begin below `after`.
    Listing,
}

impl Kind {
    pub(crate) fn folder(self) -> &'static str {
        FOLDERS[self as usize].1
    }
}

const FOLDERS: [(Kind, &str); 12] = [
    (Kind::Base, "bases"),
    (Kind::Images, "images"),
    (Kind::Point, "points"),
    (Kind::Log, "log"),
    (Kind::Gap, "gaps"),
    (Kind::Files, "files"),
    (Kind::Changes, "changes"),
    (Kind::Index, "index"),
    (Kind::Times, "times"),
    (Kind::Hold, "holds"),
    (Kind::Clone, "clones"),
    (Kind::Listing, "listings"),
];

/// An object's name. Within a kind, names are in the order of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    /// What it holds, and what the other fields mean.
    pub kind: Kind,
    /// Where it begins.
    pub after: Lsn,
    /// Where it ends.
    pub upto: Lsn,
    /// Which writer wrote it.
    pub epoch: VolumeEpoch,
    /// Counts that writer's attempts, so that no name is used twice.
    pub serial: u64,
    /// See [`Kind::Base`] and [`Name::is_final`].
    pub part: u64,
    /// When.
    pub time: Time,
    /// For an incremental base backup and its images: the full one, which has the pages that have not changed since.
    pub parent: Option<FullBase>,
}

/// Identifies the images of a full base backup. They outlive its manifest for as long as an incremental one needs them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FullBase {
    after: Lsn,
    epoch: VolumeEpoch,
    serial: u64,
    parts: u64,
    time: Time,
}

impl Name {
    /// Where and when it ends.
    pub fn end(&self) -> Moment {
        Moment { lsn: self.upto, time: self.time }
    }

    pub(crate) fn stamp(&self) -> Stamp {
        Stamp { lsn: self.upto, time_us: self.time.0, epoch: self.epoch }
    }

    /// Orders objects as their names were given out, whatever the clock said.
    pub(crate) fn sequence(&self) -> (Lsn, VolumeEpoch, u64) {
        (self.upto, self.epoch, self.serial)
    }

    /// Whether this object of the log is the last one of a cluster that was stopped.
    pub fn is_final(&self) -> bool {
        self.kind == Kind::Log && self.part == 1
    }

    /// How often the records in this object of the log have been merged.
    pub(crate) fn level(&self) -> u64 {
        self.part.saturating_sub(1)
    }

    /// Whether this object of the log was merged from others, and makes `other` superfluous.
    pub(crate) fn replaces(&self, other: &Self) -> bool {
        self.level() > other.level()
            && self.after <= other.after
            && self.after < other.upto
            && (other.upto, other.epoch, other.serial) <= (self.upto, self.epoch, self.serial)
    }

    /// What goes with a merged object of the log.
    pub(crate) fn times(&self) -> Self {
        Self { kind: Kind::Times, ..*self }
    }

    /// Whether these are images of a base backup, rather than something that an origin has made.
    pub(crate) fn is_of_base(&self) -> bool {
        self.kind == Kind::Images && self.time == Time(0)
    }

    /// One part of the pages of this base backup.
    pub(crate) fn images(&self, part: u64) -> Self {
        Self { kind: Kind::Images, upto: self.after, part, time: Time(0), ..*self }
    }

    /// This base backup if it is full, or else its parent, but for where that ends.
    pub(crate) fn full(&self) -> Self {
        self.parent.map_or(*self, |FullBase { after, epoch, serial, parts, time }| Self {
            kind: Kind::Base,
            after,
            upto: after,
            epoch,
            serial,
            part: parts,
            time,
            parent: None,
        })
    }

    /// The parent of an incremental base backup that follows this one.
    pub(crate) fn as_parent(&self) -> FullBase {
        let Self { after, epoch, serial, part, time, .. } = self.full();
        FullBase { after, epoch, serial, parts: part, time }
    }

    /// The parent's object for a part, if there is one.
    pub(crate) fn parent_images(&self, part: u64) -> Option<Self> {
        self.parent.filter(|parent| part < parent.parts).map(|_| self.full().images(part))
    }

    /// The objects that this base backup may have, by parts. Pages in a later one replace those in an earlier one.
    pub(crate) fn possible_images(&self) -> impl Iterator<Item = Self> {
        (0..self.part).flat_map(|part| self.parent_images(part).into_iter().chain([self.images(part)]))
    }

    /// Nothing for what is not ours.
    pub(crate) fn parse(path: &str) -> Option<Self> {
        let (folder, rest) = path.split_once('/')?;
        let mut fields = rest.split('-');
        let mut next = |radix| u64::from_str_radix(fields.next()?, radix).ok();
        let name = Self {
            kind: FOLDERS.iter().find(|(_, known)| *known == folder)?.0,
            after: Lsn::new(next(16)?),
            upto: Lsn::new(next(16)?),
            epoch: VolumeEpoch::new(next(10)?),
            serial: next(10)?,
            part: next(10)?,
            time: Time(next(10)?.try_into().ok()?),
            parent: next(16).and_then(|after| {
                let (epoch, serial, parts) = (VolumeEpoch::new(next(10)?), next(10)?, next(10)?);
                Some(FullBase {
                    after: Lsn::new(after),
                    epoch,
                    serial,
                    parts,
                    time: Time(next(10)?.try_into().ok()?),
                })
            }),
        };
        (name.after <= name.upto && name.to_string() == path).then_some(name)
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, after, upto, epoch, serial, part, time, parent } = *self;
        let (folder, after, upto) = (kind.folder(), after.get(), upto.get());
        write!(f, "{folder}/{after:016X}-{upto:016X}-{epoch}-{serial}-{part}-{}", time.0)?;
        parent.map_or(Ok(()), |FullBase { after, epoch, serial, parts, time }| {
            write!(f, "-{:016X}-{epoch}-{serial}-{parts}-{}", after.get(), time.0)
        })
    }
}

impl Serialize for Name {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Name {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::parse(&String::deserialize(deserializer)?)
            .ok_or_else(|| de::Error::custom("not an object's name"))
    }
}
