//! Exported snapshots, which other transactions can import until the exporting transaction ends.

use std::collections::HashMap;
use std::sync::Arc;

use redoubt_error::{PgError, PgResult, code};

use crate::backend::{Backend, BackendId};
use crate::snapshot::Snapshot;
use crate::temporary_commits::CommitLsns;
use crate::transaction::{Isolation, Txn};

/// An exported snapshot.
pub(crate) struct ExportedSnapshot {
    name: String,
    pub(crate) exporter: BackendId,
    pub(crate) database: u32,
    pub(crate) snapshot: Snapshot,
    /// For each backend, the LSNs of its commits that changed only temporary tables. Lists only commits above the
    /// snapshot's LSN that were acknowledged before the export. A backend that imports the snapshot also sees the
    /// commits listed for it here.
    temporary_commits: HashMap<BackendId, CommitLsns>,
}

impl Txn {
    /// Exports one of this transaction's snapshots to the transactions of a database, and returns the name to import it
    /// by.
    ///
    /// # Errors
    /// `25001` in a subtransaction.
    pub fn export_snapshot(&self, snapshot: Snapshot, database: u32) -> PgResult<String> {
        if self.nesting_depth() > 1 {
            return Err(PgError::new(
                code::ACTIVE_SQL_TRANSACTION,
                "cannot export a snapshot from a subtransaction",
            ));
        }
        self.manager().space().pool().wait_durable(snapshot.lsn())?;
        let backend = self.backend();
        let name = format!(
            "{:08X}-{:08X}-{}",
            backend.pid(),
            backend.local_xid(),
            self.next_exported_snapshot_number()
        );
        let of_each =
            |other: Arc<Backend>| (other.id(), other.temporary_commits.commits_above_lsn(snapshot.lsn()));
        let temporary_commits = self
            .manager()
            .backends()
            .into_iter()
            .map(of_each)
            .filter(|(_, commits)| !commits.is_empty())
            .collect();
        let exported = ExportedSnapshot {
            name: name.clone(),
            exporter: backend.id(),
            database,
            snapshot,
            temporary_commits,
        };
        self.manager().inner.exported_snapshots.write().push(exported);
        Ok(name)
    }

    /// Implements `SET TRANSACTION SNAPSHOT`. This transaction then sees the same commits as the exported snapshot, but
    /// not the exporter's own changes.
    ///
    /// # Errors
    /// `25001` after the first query, `22023` for an unknown name, `0A000` if the snapshot cannot be shared.
    pub fn import_snapshot(&self, name: &str, database: u32) -> PgResult<()> {
        let refuse = |message: &str| Err(PgError::new(code::FEATURE_NOT_SUPPORTED, message));
        if self.has_transaction_snapshot() || self.top_xid().is_some() || self.nesting_depth() > 1 {
            let message = "SET TRANSACTION SNAPSHOT must be called before any query";
            return Err(PgError::new(code::ACTIVE_SQL_TRANSACTION, message));
        }
        if self.isolation() == Isolation::ReadCommitted {
            return refuse(
                "a snapshot-importing transaction must have isolation level SERIALIZABLE or REPEATABLE READ",
            );
        }
        let all = self.manager().inner.exported_snapshots.read();
        let Some(found) = all.iter().find(|exported| exported.name == name) else {
            return Err(PgError::new(
                code::INVALID_PARAMETER_VALUE,
                format!("invalid snapshot identifier: \"{name}\""),
            ));
        };
        if found.database != database {
            return refuse("cannot import a snapshot from a different database");
        }
        let options = self.serializable_options();
        let serial = match &found.snapshot.serializable_txn {
            _ if self.isolation() != Isolation::Serializable => None,
            None => {
                return refuse(
                    "a serializable transaction cannot import a snapshot from a non-serializable transaction",
                );
            }
            Some(source) if source.options.read_only && !options.read_only => {
                return refuse(
                    "a non-read-only serializable transaction cannot import a snapshot from a read-only transaction",
                );
            }
            Some(_) if options.waits_for_safe_snapshot() => {
                return refuse("a snapshot-importing transaction must not be READ ONLY DEFERRABLE");
            }
            Some(source) => Some(self.register_with_shared_snapshot(source, options)),
        };
        let temporary = found.temporary_commits.get(&self.backend().id()).cloned().unwrap_or_default();
        self.adopt_snapshot(
            &found
                .snapshot
                .copy_for_backend(self.backend(), self.command(), temporary)
                .with_conflict_tracking(serial),
        );
        self.share_pinned_snapshot_of(&found.snapshot.shared.backend);
        Ok(())
    }
}
