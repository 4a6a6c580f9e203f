//! The catalog of an archive's objects, and the points in time that can be restored from them. It uses only object
//! names and sizes.

use std::collections::BTreeMap;
use std::fmt;

use redoubt_page::Lsn;

use crate::name::{ArchiveObjectName, ObjectKind};
use crate::point_in_time::{PointInTime, Time};

/// The file system block size to which object sizes are rounded up. A small file takes a whole block, and a nearly idle
/// server writes many small files.
const FS_BLOCK_BYTES: u64 = 4096;

/// A range in which every point in time can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreWindow {
    /// The earliest restorable point.
    pub earliest: PointInTime,
    /// The latest restorable point.
    pub latest: PointInTime,
}

impl fmt::Display for RestoreWindow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.earliest, self.latest)
    }
}

/// The objects of one volume's archive, with their sizes.
#[derive(Clone, Debug, Default)]
pub struct ArchiveCatalog {
    size_by_object: BTreeMap<ArchiveObjectName, u64>,
    total_bytes: u64,
}

impl Extend<(ArchiveObjectName, u64)> for ArchiveCatalog {
    fn extend<T: IntoIterator<Item = (ArchiveObjectName, u64)>>(&mut self, objects: T) {
        for (name, bytes) in objects {
            let bytes = bytes.next_multiple_of(FS_BLOCK_BYTES);
            self.total_bytes += bytes;
            self.total_bytes -= self.size_by_object.insert(name, bytes).unwrap_or(0);
        }
    }
}

impl ArchiveCatalog {
    /// Returns the total size of all objects.
    pub fn total_bytes(&self) -> u64 {
        self.total_bytes
    }

    /// Returns the names of all objects, ordered by kind.
    pub fn names(&self) -> impl ExactSizeIterator<Item = &ArchiveObjectName> {
        self.size_by_object.keys()
    }

    /// The objects of one kind, oldest first.
    pub fn names_of_kind(&self, kind: ObjectKind) -> impl DoubleEndedIterator<Item = &ArchiveObjectName> {
        let first = ArchiveObjectName { kind, ..ArchiveObjectName::default() };
        self.size_by_object
            .range(first..ArchiveObjectName { after_lsn: Lsn::MAX, ..first })
            .map(|(name, _)| name)
    }

    /// Returns the size of a base backup's image objects, excluding its parent's.
    pub fn base_backup_bytes(&self, base: &ArchiveObjectName) -> u64 {
        self.size_by_object
            .range(base.image_object_name(0)..base.image_object_name(base.part))
            .map(|(_, bytes)| bytes)
            .sum()
    }

    /// Returns the restore windows, oldest first. There are several if the log has gaps.
    pub fn restore_windows(&self) -> Vec<RestoreWindow> {
        let mut windows: Vec<RestoreWindow> = Vec::new();
        for base in self.names_of_kind(ObjectKind::BaseBackup) {
            if windows.last().is_none_or(|last| last.latest.lsn < base.after_lsn) {
                windows.extend(self.restore_window_of_backup(base));
            }
        }
        windows
    }

    pub(crate) fn object_bytes(&self, name: &ArchiveObjectName) -> u64 {
        self.size_by_object.get(name).copied().unwrap_or(0)
    }

    pub(crate) fn contains(&self, name: &ArchiveObjectName) -> bool {
        self.size_by_object.contains_key(name)
    }

    pub(crate) fn remove(&mut self, name: &ArchiveObjectName) {
        self.total_bytes -= self.size_by_object.remove(name).unwrap_or(0);
    }

    /// Adds the objects of another catalog.
    pub(crate) fn merge_from(&mut self, other: ArchiveCatalog) {
        self.extend(other.size_by_object);
    }

    /// Removes from the catalog, and returns, the objects that a merge of log objects has replaced or left unfinished.
    pub(crate) fn remove_superseded_log_objects(&mut self) -> Vec<ArchiveObjectName> {
        let replaced_by = |merged: &ArchiveObjectName| {
            let (merged, first) = (
                *merged,
                ArchiveObjectName {
                    kind: ObjectKind::Log,
                    after_lsn: merged.after_lsn,
                    ..ArchiveObjectName::default()
                },
            );
            let within = self
                .size_by_object
                .range(first..=ArchiveObjectName { after_lsn: merged.upto_lsn, upto_lsn: Lsn::MAX, ..first });
            within.map(|(name, _)| *name).filter(move |name| merged.supersedes(name))
        };
        let mut gone: Vec<_> = self
            .names_of_kind(ObjectKind::Log)
            .filter(|log| log.merge_level() > 0)
            .flat_map(replaced_by)
            .collect();
        gone.iter().for_each(|name| self.remove(name));
        gone.extend(
            self.names_of_kind(ObjectKind::MergedObjectTimes)
                .filter(|times| !self.contains(&ArchiveObjectName { kind: ObjectKind::Log, ..**times })),
        );
        gone.iter().for_each(|name| self.remove(name));
        gone
    }

    /// Returns the highest archived LSN, whether or not it is restorable.
    pub fn end_lsn(&self) -> Lsn {
        self.names().map(|name| name.upto_lsn).max().unwrap_or_default()
    }

    /// Returns the log objects that continue the archived log from the LSN `end`, up to the first gap. The objects of a
    /// replaced writer may overlap those of its successor.
    pub(crate) fn contiguous_log_objects(&self, mut end: Lsn) -> impl Iterator<Item = &ArchiveObjectName> {
        self.names_of_kind(ObjectKind::Log).filter(move |log| {
            let goes_on = (log.after_lsn..=log.upto_lsn).contains(&end);
            if goes_on {
                end = log.upto_lsn;
            }
            goes_on
        })
    }

    /// Returns the restore window that starts at a base backup, or `None` if the log written during the backup is
    /// missing.
    pub(crate) fn restore_window_of_backup(&self, base: &ArchiveObjectName) -> Option<RestoreWindow> {
        let later = |a: PointInTime, b: PointInTime| {
            if b.time == Time::CLOCK_JUMP_MARKER { PointInTime { lsn: b.lsn, ..a } } else { b }
        };
        let ends = self
            .contiguous_log_objects(base.after_lsn)
            .map(ArchiveObjectName::end_point)
            .filter(|end| end.lsn >= base.upto_lsn);
        Some(RestoreWindow { earliest: base.end_point(), latest: ends.reduce(later)? })
    }

    /// Returns the name of an interrupted base backup, if any, and the point up to which the log has been archived
    /// since it started. The name's `part` field is the number of page ranges already copied.
    pub(crate) fn unfinished_base_backup(&self) -> Option<(ArchiveObjectName, PointInTime)> {
        let first = self.names_of_kind(ObjectKind::PageImages).next_back()?.image_object_name(0);
        let end = self.contiguous_log_objects(first.after_lsn).last()?.end_point();
        let part = (0..).take_while(|part| self.contains(&first.image_object_name(*part))).count() as u64;
        (self.names_of_kind(ObjectKind::BaseBackup).all(|base| base.image_object_name(0) < first)
            && end.lsn == self.end_lsn())
        .then_some((ArchiveObjectName { kind: ObjectKind::BaseBackup, part, ..first }, end))
    }

    /// Returns the LSN ranges that were once archived but are now missing.
    pub(crate) fn missing_lsn_ranges(&self) -> Vec<(Lsn, Lsn)> {
        let Some(mut end) = self.names_of_kind(ObjectKind::BaseBackup).next().map(|base| base.after_lsn)
        else {
            return Vec::new();
        };
        let known = self
            .names_of_kind(ObjectKind::Log)
            .chain(self.names_of_kind(ObjectKind::LogGapMarker))
            .map(|name| (name.after_lsn, name.upto_lsn));
        let mut known: Vec<_> = known.chain([(self.end_lsn(), self.end_lsn())]).collect();
        known.sort_unstable();
        let mut holes = Vec::new();
        for (after, upto) in known {
            if after > end {
                holes.push((end, after));
            }
            end = end.max(upto);
        }
        holes
    }
}
