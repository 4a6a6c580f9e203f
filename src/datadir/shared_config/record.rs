//! The cluster's configuration as a last-writer-wins map, and a member's replica of it. This module uses no files,
//! clocks or sockets.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The timestamp given to a default value in the shared configuration, so that any other value overrides it.
pub(super) const DEFAULT_VALUE_TIMESTAMP: u64 = 0;
/// The timestamp of a value that a directory had before it began sharing its configuration. Every real change has a
/// higher timestamp.
pub(super) const BEFORE_SHARING_TIMESTAMP: u64 = 1;

/// A versioned value in the shared configuration. When two entries for the same key are merged, the one that compares
/// greater is kept, starting with their timestamps.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Entry {
    /// The time of the change in microseconds since 1970, or the previous entry's timestamp plus one if that is higher.
    pub(super) stamp: u64,
    /// The ID of the member that made the change.
    pub(super) by: u16,
    /// The value, or `None` if the key was removed. The removal is recorded so that merging an older copy does not
    /// restore the value.
    pub(super) value: Option<String>,
}

/// The member that makes a change, and the time of the change.
#[derive(Clone, Copy)]
pub(super) struct ChangeAuthor {
    pub(super) id: u16,
    pub(super) now_us: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ConfigRecord(pub(super) BTreeMap<String, Entry>);

impl ConfigRecord {
    pub(super) fn value(&self, key: &str) -> Option<&str> {
        self.0.get(key)?.value.as_deref()
    }

    pub(super) fn merge(&mut self, other: &ConfigRecord) {
        for (key, entry) in &other.0 {
            if self.0.get(key) < Some(entry) {
                self.0.insert(key.clone(), entry.clone());
            }
        }
    }

    pub(super) fn set(&mut self, key: &str, value: Option<&str>, author: ChangeAuthor) {
        let before = self
            .0
            .get(key)
            .map_or(BEFORE_SHARING_TIMESTAMP, |entry| entry.stamp.max(BEFORE_SHARING_TIMESTAMP));
        let stamp = author.now_us.max(before.saturating_add(1));
        self.0.insert(key.into(), Entry { stamp, by: author.id, value: value.map(String::from) });
    }

    /// Sets a key, unless it already has an entry with this timestamp or a higher one.
    pub(super) fn set_unless_newer(&mut self, key: &str, value: &str, stamp: u64) {
        if self.0.get(key).is_none_or(|entry| entry.stamp < stamp) {
            self.0.insert(key.into(), Entry { stamp, by: 0, value: Some(value.into()) });
        }
    }
}

/// A directory's local copy of the cluster's configuration, and the state of its configuration files relative to that
/// copy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct LocalConfigState {
    pub(super) record: ConfigRecord,
    /// The cluster's configuration as it was when the local files last matched it. Where `record` differs from this, a
    /// change has yet to be applied to the files.
    applied: ConfigRecord,
    /// The values last seen in the local files. A value in the files that differs from these is a local edit.
    pub(super) seen: BTreeMap<String, String>,
    /// Whether this data directory predates the sharing of configuration across its cluster. If so, only explicit
    /// changes replace the values in its files; defaults and other members' initial values do not.
    pub(super) keeps_own: bool,
    /// The archive settings on this instance's command line.
    pub(super) arguments: BTreeMap<String, String>,
}

/// The action that reconciles one key between a local configuration file and the cluster's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SyncAction {
    /// The local file and the cluster's configuration have the same value.
    InSync,
    /// The local file and the cluster's configuration have different values, and both are left as they are.
    LeaveDifferent,
    /// The local file has an edit to publish to the cluster's configuration.
    PublishLocalEdit,
    /// The cluster's configuration has a change to write to the local file. `overwrites_local` is whether this replaces
    /// a value in the file that the cluster never had.
    Write { overwrites_local: bool },
}

impl LocalConfigState {
    /// Decides how to reconcile a key. `local` is the file's value, and `edited_us` is the file's modification time if
    /// the file is valid. If there is both a local edit and an incoming change, the later one wins.
    pub(super) fn sync_action(&self, key: &str, local: Option<&str>, edited_us: Option<u64>) -> SyncAction {
        if local == self.record.value(key) {
            return SyncAction::InSync;
        }
        let edit_us = edited_us.filter(|_| local != self.seen.get(key).map(String::as_str));
        let news = self.record.0.get(key).filter(|entry| Some(*entry) != self.applied.0.get(key));
        match news
            .map(|entry| entry.stamp)
            .filter(|stamp| !self.keeps_own || *stamp > BEFORE_SHARING_TIMESTAMP)
        {
            news_us if edit_us > news_us => SyncAction::PublishLocalEdit,
            Some(_) => {
                SyncAction::Write { overwrites_local: local.is_some() && local != self.applied.value(key) }
            }
            None => SyncAction::LeaveDifferent,
        }
    }

    /// Records that the local file now matches the cluster's configuration for this key.
    pub(super) fn mark_in_sync(&mut self, key: &str) {
        self.applied.0.extend(self.record.0.get(key).map(|entry| (key.into(), entry.clone())));
        self.seen.remove(key);
        self.seen.extend(self.record.value(key).map(|value| (key.into(), value.into())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn author_at(now_us: u64) -> ChangeAuthor {
        ChangeAuthor { id: 1, now_us }
    }

    #[test]
    fn merging_an_older_copy_undoes_nothing_even_if_a_clock_is_behind() {
        let mut old = ConfigRecord::default();
        old.set_unless_newer("rules", "trust", DEFAULT_VALUE_TIMESTAMP);
        old.set("work_mem", Some("1MB"), author_at(500));
        let mut new = old.clone();
        new.set("rules", Some("reject"), author_at(0));
        new.set("work_mem", None, author_at(100));
        // The store has reverted to the old copy, which is then changed.
        old.set("timezone", Some("UTC"), author_at(900));
        new.merge(&old);
        old.merge(&new);
        assert_eq!(old, new);
        assert_eq!(
            ["rules", "work_mem", "timezone"].map(|key| new.value(key)),
            [Some("reject"), None, Some("UTC")]
        );
    }

    #[test]
    fn the_later_of_a_local_edit_and_a_remote_change_wins() {
        let mut replica = LocalConfigState::default();
        replica.record.set("key", Some("a"), author_at(10));
        replica.mark_in_sync("key");
        assert_eq!(replica.sync_action("key", Some("edit"), Some(5)), SyncAction::PublishLocalEdit);
        assert_eq!(replica.sync_action("key", Some("invalid"), None), SyncAction::LeaveDifferent);
        replica.record.set("key", Some("b"), author_at(20));
        assert_eq!(
            replica.sync_action("key", Some("a"), Some(30)),
            SyncAction::Write { overwrites_local: false }
        );
        assert_eq!(replica.sync_action("key", Some("edit"), Some(30)), SyncAction::PublishLocalEdit);
        assert_eq!(
            replica.sync_action("key", Some("edit"), Some(15)),
            SyncAction::Write { overwrites_local: true }
        );
        assert_eq!(
            replica.sync_action("key", Some("invalid"), None),
            SyncAction::Write { overwrites_local: true }
        );
    }
}
