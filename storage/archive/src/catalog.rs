//! What an archive holds, and which moments can be restored from that. Only names and sizes are looked at.

use std::collections::BTreeMap;
use std::fmt;

use redoubt_page::Lsn;

use crate::moment::{Moment, Time};
use crate::name::{Kind, Name};

/// A small file takes a whole block, and a quiet server writes many.
const BLOCK_BYTES: u64 = 4096;

/// Every moment from one to another can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// The first.
    pub from: Moment,
    /// The last.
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
    /// What all objects take.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// All objects, by kind.
    pub fn names(&self) -> impl ExactSizeIterator<Item = &Name> {
        self.objects.keys()
    }

    /// The objects of one kind, oldest first.
    pub fn of(&self, kind: Kind) -> impl DoubleEndedIterator<Item = &Name> {
        let first = Name { kind, ..Name::default() };
        self.objects.range(first..Name { after: Lsn::MAX, ..first }).map(|(name, _)| name)
    }

    /// What the pages of a base backup take, without its parent's.
    pub fn base_bytes(&self, base: &Name) -> u64 {
        self.objects.range(base.images(0)..base.images(base.part)).map(|(_, bytes)| bytes).sum()
    }

    /// What can be restored, oldest first. There are several windows when records are missing between them.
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

    /// Adds what another listing has.
    pub(crate) fn absorb(&mut self, other: Catalog) {
        self.extend(other.objects);
    }

    /// Takes out the objects that a merge has made superfluous or left unfinished, and returns them.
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

    /// The highest record, whether it can be reached or not.
    pub fn end(&self) -> Lsn {
        self.names().map(|name| name.upto).max().unwrap_or_default()
    }

    /// The log from a position on, up to its first hole. Objects of a deposed writer may overlap its successor's.
    pub(crate) fn log_from(&self, mut end: Lsn) -> impl Iterator<Item = &Name> {
        self.of(Kind::Log).filter(move |log| {
            let goes_on = (log.after..=log.upto).contains(&end);
            if goes_on {
                end = log.upto;
            }
            goes_on
        })
    }

    /// What can be restored from a base backup: nothing without the records of the time in which it was made.
    pub(crate) fn window_of(&self, base: &Name) -> Option<Window> {
        let later = |a: Moment, b: Moment| if b.time == Time::MARK { Moment { lsn: b.lsn, ..a } } else { b };
        let ends = self.log_from(base.after).map(Name::end).filter(|end| end.lsn >= base.upto);
        Some(Window { from: base.end(), to: ends.reduce(later)? })
    }

    /// A base backup that was interrupted, with the number of its parts that are done, and the end of the log since it began.
    pub(crate) fn unfinished_base(&self) -> Option<(Name, Moment)> {
        let first = self.of(Kind::Images).next_back()?.images(0);
        let end = self.log_from(first.after).last()?.end();
        let part = (0..).take_while(|part| self.contains(&first.images(*part))).count() as u64;
        (self.of(Kind::Base).all(|base| base.images(0) < first) && end.lsn == self.end())
            .then_some((Name { kind: Kind::Base, part, ..first }, end))
    }

    /// Stretches of the log that were archived once and are not there.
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
