//! The cluster's configuration as a map that merges, and a member's replica of it. No files, clocks or sockets.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The stamp of a value that nobody has chosen.
pub(super) const DEFAULT: u64 = 0;
/// The stamp of a value that a directory had before it shared any. Every real change has a higher one.
pub(super) const INHERITED: u64 = 1;

/// Of two entries for one key the greater counts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Entry {
    /// Microseconds since 1970, or one more than the stamp before if that is higher.
    pub(super) stamp: u64,
    /// The member that made it.
    pub(super) by: u16,
    /// A removed value keeps its entry, or an older copy would bring it back.
    pub(super) value: Option<String>,
}

/// Who makes a change, and when.
#[derive(Clone, Copy)]
pub(super) struct Author {
    pub(super) id: u16,
    pub(super) now_us: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record(pub(super) BTreeMap<String, Entry>);

impl Record {
    pub(super) fn value(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.value.as_deref()
    }

    pub(super) fn merge(&mut self, other: &Record) {
        for (key, entry) in &other.0 {
            if self.0.get(key) < Some(entry) {
                self.0.insert(key.clone(), entry.clone());
            }
        }
    }

    pub(super) fn set(&mut self, key: &str, value: Option<&str>, author: Author) {
        let before = self.0.get(key).map_or(INHERITED, |entry| entry.stamp.max(INHERITED));
        let stamp = author.now_us.max(before.saturating_add(1));
        self.0.insert(key.into(), Entry { stamp, by: author.id, value: value.map(String::from) });
    }

    /// Sets a key that has no entry of this stamp or a higher one.
    pub(super) fn seed(&mut self, key: &str, value: &str, stamp: u64) {
        if self.0.get(key).is_none_or(|entry| entry.stamp < stamp) {
            self.0.insert(key.into(), Entry { stamp, by: 0, value: Some(value.into()) });
        }
    }
}

/// What a directory knows of the record, and how its files stand to that.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Replica {
    pub(super) record: Record,
    /// The entries that the files last agreed with. Any other is news.
    applied: Record,
    /// What the files last said. Anything else is an edit.
    pub(super) seen: BTreeMap<String, String>,
    /// The directory is older than the record. Only real changes replace what its files say.
    pub(super) keeps_own: bool,
    /// The archive's settings on this instance's command line.
    pub(super) arguments: BTreeMap<String, String>,
}

/// What is to be done about one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The file and the record say the same.
    Agree,
    /// They differ, and go on differing.
    Keep,
    /// The file has an edit for the record.
    Publish,
    /// The record has news for the file, which may lose a value that the cluster never had.
    Write { loses_own: bool },
}

impl Replica {
    /// `local` is what the file says, and `edited_us` when it was written, if it is valid. Of an edit and news the later counts.
    pub(super) fn compare(&self, key: &str, local: Option<&str>, edited_us: Option<u64>) -> Step {
        if local == self.record.value(key) {
            return Step::Agree;
        }
        let edit_us = edited_us.filter(|_| local != self.seen.get(key).map(String::as_str));
        let news = self.record.0.get(key).filter(|entry| Some(*entry) != self.applied.0.get(key));
        match news.map(|entry| entry.stamp).filter(|stamp| !self.keeps_own || *stamp > INHERITED) {
            news_us if edit_us > news_us => Step::Publish,
            Some(_) => Step::Write { loses_own: local.is_some() && local != self.applied.value(key) },
            None => Step::Keep,
        }
    }

    /// The file says what the record says.
    pub(super) fn agree(&mut self, key: &str) {
        self.applied.0.extend(self.record.0.get(key).map(|entry| (key.into(), entry.clone())));
        self.seen.remove(key);
        self.seen.extend(self.record.value(key).map(|value| (key.into(), value.into())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(now_us: u64) -> Author {
        Author { id: 1, now_us }
    }

    #[test]
    fn an_older_copy_undoes_nothing_although_a_clock_is_behind() {
        let mut old = Record::default();
        old.seed("rules", "trust", DEFAULT);
        old.set("work_mem", Some("1MB"), at(500));
        let mut new = old.clone();
        new.set("rules", Some("reject"), at(0));
        new.set("work_mem", None, at(100));
        // The store has gone back to the old copy, and is changed there.
        old.set("timezone", Some("UTC"), at(900));
        new.merge(&old);
        old.merge(&new);
        assert_eq!(old, new);
        assert_eq!(
            ["rules", "work_mem", "timezone"].map(|key| new.value(key)),
            [Some("reject"), None, Some("UTC")]
        );
    }

    #[test]
    fn of_an_edit_and_news_the_later_counts() {
        let mut replica = Replica::default();
        replica.record.set("key", Some("a"), at(10));
        replica.agree("key");
        assert_eq!(replica.compare("key", Some("edit"), Some(5)), Step::Publish);
        assert_eq!(replica.compare("key", Some("invalid"), None), Step::Keep);
        replica.record.set("key", Some("b"), at(20));
        assert_eq!(replica.compare("key", Some("a"), Some(30)), Step::Write { loses_own: false });
        assert_eq!(replica.compare("key", Some("edit"), Some(30)), Step::Publish);
        assert_eq!(replica.compare("key", Some("edit"), Some(15)), Step::Write { loses_own: true });
        assert_eq!(replica.compare("key", Some("invalid"), None), Step::Write { loses_own: true });
    }
}
