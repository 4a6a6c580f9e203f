//! The catalog of an archive's objects, and the points in time that can be restored from them. It uses only object
//! names and sizes.

use std::collections::BTreeMap;
use std::fmt;

use redoubt_page::Lsn;

use crate::moment::{Moment, Time};
use crate::name::{Kind, Name};

/// Object sizes are rounded up to this, because a small file takes a whole block and a quiet server writes many small
/// files.
const BLOCK_BYTES: u64 = 4096;

/// A range in which every point in time can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// The earliest restorable point.
    pub from: Moment,
    /// The latest restorable point.
    pub to: Moment,
}

impl fmt::Display for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} to {}", self.from, self.to)
    }
}

/// The objects of one volume's archive, with their sizes.
#[derive(Clone, Debug, Default)]
pub struct Catalog {
    objects: BTreeMap<Name, u64>,
    bytes: u64,
}

impl Extend<(Name, u64)> for Catalog {
    fn extend<T: IntoIterator<Item = (Name, u64)>>(&mut self, objects: T) {
        for (name, bytes) in objects {
            let bytes = bytes.next_multiple_of(BLOCK_BYTES);
            self.bytes += bytes;
            self.bytes -= self.objects.insert(name, bytes).unwrap_or(0);
        }
    }
}

impl Catalog {
    /// Returns the total size of all objects.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the names of all objects, ordered by kind.
    pub fn names(&self) -> impl ExactSizeIterator<Item = &Name> {
        self.objects.keys()
    }

    /// The objects of one kind, oldest first.
    pub fn of(&self, kind: Kind) -> impl DoubleEndedIterator<Item = &Name> {
        let first = Name { kind, ..Name::default() };
        self.objects.range(first..Name { after: Lsn::MAX, ..first }).map(|(name, _)| name)
    }

    /// Returns the size of a base backup's image objects, excluding its parent's.
    pub fn base_bytes(&self, base: &Name) -> u64 {
        self.objects.range(base.images(0)..base.images(base.part)).map(|(_, bytes)| bytes).sum()
    }

    /// Returns the restore windows, oldest first. There are several if the log has gaps.
    pub fn windows(&self) -> Vec<Window> {
        let mut windows: Vec<Window> = Vec::new();
        for base in self.of(Kind::Base) {
            if windows.last().is_none_or(|last| last.to.lsn < base.after) {
                windows.extend(self.window_of(base));
            }
        }
        windows
    }

    pub(crate) fn bytes_of(&self, name: &Name) -> u64 {
        self.objects.get(name).copied().unwrap_or(0)
    }

    pub(crate) fn contains(&self, name: &Name) -> bool {
        self.objects.contains_key(name)
    }

    pub(crate) fn remove(&mut self, name: &Name) {
        self.bytes -= self.objects.remove(name).unwrap_or(0);
    }

    /// Adds the objects of another catalog.
    pub(crate) fn absorb(&mut self, other: Catalog) {
        self.extend(other.objects);
    }

    /// Removes and returns the objects that a merge has replaced or left unfinished.
    pub(crate) fn remove_merged(&mut self) -> Vec<Name> {
        let replaced_by = |merged: &Name| {
            let (merged, first) = (*merged, Name { kind: Kind::Log, after: merged.after, ..Name::default() });
            let within = self.objects.range(first..=Name { after: merged.upto, upto: Lsn::MAX, ..first });
            within.map(|(name, _)| *name).filter(move |name| merged.replaces(name))
        };
        let mut gone: Vec<_> =
            self.of(Kind::Log).filter(|log| log.level() > 0).flat_map(replaced_by).collect();
        gone.iter().for_each(|name| self.remove(name));
        gone.extend(
            self.of(Kind::Times).filter(|times| !self.contains(&Name { kind: Kind::Log, ..**times })),
        );
        gone.iter().for_each(|name| self.remove(name));
        gone
    }

    /// Returns the highest archived LSN, whether or not it is restorable.
    pub fn end(&self) -> Lsn {
        self.names().map(|name| name.upto).max().unwrap_or_default()
    }

    /// Returns the log objects from an LSN up to the first hole. Objects of a deposed writer may overlap those of its
    /// successor.
    pub(crate) fn log_from(&self, mut end: Lsn) -> impl Iterator<Item = &Name> {
        self.of(Kind::Log).filter(move |log| {
            let goes_on = (log.after..=log.upto).contains(&end);
            if goes_on {
                end = log.upto;
            }
            goes_on
        })
    }

    /// Returns the restore window that starts at a base backup, or `None` if the log written during the backup is
    /// missing.
    pub(crate) fn window_of(&self, base: &Name) -> Option<Window> {
        let later = |a: Moment, b: Moment| if b.time == Time::MARK { Moment { lsn: b.lsn, ..a } } else { b };
        let ends = self.log_from(base.after).map(Name::end).filter(|end| end.lsn >= base.upto);
        Some(Window { from: base.end(), to: ends.reduce(later)? })
    }

    /// Returns an interrupted base backup, with `part` set to its number of finished parts, and the end of the log
    /// since it started.
    pub(crate) fn unfinished_base(&self) -> Option<(Name, Moment)> {
        let first = self.of(Kind::Images).next_back()?.images(0);
        let end = self.log_from(first.after).last()?.end();
        let part = (0..).take_while(|part| self.contains(&first.images(*part))).count() as u64;
        (self.of(Kind::Base).all(|base| base.images(0) < first) && end.lsn == self.end())
            .then_some((Name { kind: Kind::Base, part, ..first }, end))
    }

    /// Returns the LSN ranges that were once archived but are now missing.
    pub(crate) fn holes(&self) -> Vec<(Lsn, Lsn)> {
        let Some(mut end) = self.of(Kind::Base).next().map(|base| base.after) else { return Vec::new() };
        let known = self.of(Kind::Log).chain(self.of(Kind::Gap)).map(|name| (name.after, name.upto));
        let mut known: Vec<_> = known.chain([(self.end(), self.end())]).collect();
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
