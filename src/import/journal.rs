//! The record of an import's progress: a table in the target database, written in the same transactions as the work
//! itself.

use super::connection::Connection;
use crate::error::Result;
use redoubt_functions::quote_literal;
use std::collections::{BTreeMap, BTreeSet};

/// The name prefix of the slot, the publications and the subscription.
pub(super) const NAME_PREFIX: &str = "redoubt_import_";
pub(super) const DROP_JOURNAL_SQL: &str = "DROP TABLE redoubt_import.journal; DROP SCHEMA redoubt_import";

/// The kind of a journal row. The variant names, and those of [`Phase`], are stored in the table.
#[derive(Clone, Copy, Debug)]
pub(super) enum RowKind {
    Source,
    Slot,
    Phase,
    Excluded,
    /// An object named with `--assume`, which the user has handled on the target. It is recorded so that a later run
    /// accepts the name even if the object has been dropped.
    Assumed,
    /// An object that was created, with the digest of its definition.
    Created,
    Copied,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Phase {
    /// The import has not started, so there is no journal.
    New,
    Copying,
    Following,
    /// The cutover has verified the data, and only the cleanup is left.
    Verified,
}

/// The record of an import's progress: the digests of the recorded objects, by row kind and name. A name can have
/// several digests, because overloaded operators share a name.
#[derive(Clone, Default)]
pub(super) struct Journal(BTreeMap<String, BTreeMap<String, Vec<String>>>);

/// Returns the statement that adds a row to the journal.
pub(super) fn insert_sql(kind: RowKind, name: &str, digest: &str) -> String {
    format!("INSERT INTO redoubt_import.journal VALUES ('{kind:?}', {}, '{digest}');", quote_literal(name))
}

pub(super) fn delete_sql(kind: RowKind, name: &str) -> String {
    format!("DELETE FROM redoubt_import.journal WHERE kind = '{kind:?}' AND name = {};", quote_literal(name))
}

pub(super) fn record_phase_sql(phase: Phase) -> String {
    insert_sql(RowKind::Phase, &format!("{phase:?}"), "")
}

/// Returns whether this is a name that this or another import has given to a schema or a publication on the source.
pub(super) fn is_generated_name(name: &str) -> bool {
    let digits = name.strip_suffix("_inserts").unwrap_or(name).strip_prefix(NAME_PREFIX);
    digits.is_some_and(|digits| digits.len() == 16 && digits.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

impl Journal {
    pub(super) fn read(target: &mut Connection) -> Result<Journal> {
        let mut journal = Journal::default();
        if target.is_true("to_regclass('redoubt_import.journal') IS NOT NULL")? {
            for [kind, name, digest] in target.query_rows("TABLE redoubt_import.journal")? {
                journal.0.entry(kind).or_default().entry(name).or_default().push(digest);
            }
        }
        Ok(journal)
    }

    /// Creates an in-memory journal for reverse replication, which does not store one. `slot` is the hexadecimal part
    /// of the slot's name.
    pub(super) fn in_memory(slot: &str, excluded: &BTreeSet<String>) -> Journal {
        let mut journal = Journal::default();
        for (kind, name) in
            excluded.iter().map(|name| (RowKind::Excluded, name.as_str())).chain([(RowKind::Slot, slot)])
        {
            journal.0.entry(format!("{kind:?}")).or_default().insert(name.into(), vec![String::new()]);
        }
        journal
    }

    /// Creates the journal table. It records the replication slot's name durably before the slot is created, so that an
    /// interrupted import never leaves an unknown slot behind.
    pub(super) fn create(target: &mut Connection, source: &str) -> Result<Journal> {
        let slot = format!("{:016x}", getrandom::u64()?);
        let rows = [
            insert_sql(RowKind::Source, source, ""),
            insert_sql(RowKind::Slot, &slot, ""),
            record_phase_sql(Phase::Copying),
        ];
        target.run(&format!(
            "CREATE SCHEMA redoubt_import; CREATE TABLE redoubt_import.journal (kind text, name text, digest text); {}",
            rows.concat()
        ))?;
        Journal::read(target)
    }

    /// Removes a row from this in-memory copy only, for a dry run.
    pub(super) fn remove_in_memory(&mut self, kind: RowKind, name: &str) {
        self.0.entry(format!("{kind:?}")).or_default().remove(name);
    }

    pub(super) fn names(&self, kind: RowKind) -> impl Iterator<Item = &String> {
        self.0.get(&format!("{kind:?}")).into_iter().flat_map(BTreeMap::keys)
    }

    pub(super) fn digests(&self, kind: RowKind, name: &str) -> &[String] {
        self.0.get(&format!("{kind:?}")).and_then(|names| names.get(name)).map_or(&[], Vec::as_slice)
    }

    pub(super) fn contains(&self, kind: RowKind, name: &str) -> bool {
        !self.digests(kind, name).is_empty()
    }

    pub(super) fn phase(&self) -> Phase {
        let is_reached = |phase: &Phase| self.contains(RowKind::Phase, &format!("{phase:?}"));
        [Phase::Verified, Phase::Following, Phase::Copying].into_iter().find(is_reached).unwrap_or(Phase::New)
    }

    /// Returns the name of the slot, which is also the subscription's name. It needs no quoting.
    pub(super) fn slot_name(&self) -> String {
        let digits = self.names(RowKind::Slot).flat_map(|name| name.chars()).filter(char::is_ascii_hexdigit);
        NAME_PREFIX.chars().chain(digits).collect()
    }

    pub(super) fn check_source(&self, source: &str) -> Result<()> {
        if self.phase() == Phase::New || self.contains(RowKind::Source, source) {
            return Ok(());
        }
        Err("the target holds an import from another source".into())
    }
}
