//! Borrowed snapshots, which let a read replica run part of another instance's query under that instance's snapshot.
//!
//! A borrowed snapshot does not hold back the removal of row versions, because the writer already retains them for the
//! instance that took the snapshot. If the writer stops retaining them, it reports that in the replication stream
//! before any record that removes a version.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use redoubt_buffer::Lsn;
use redoubt_error::{PgError, PgResult, code};

use crate::backend::{Backend, BackendId};
use crate::horizon::{HeldSnapshot, OpenSnapshots};
use crate::manager::TxnManager;
use crate::snapshot::{Snapshot, SnapshotData};
use crate::xid::{CommandId, Xid};

/// The backend ID used for snapshots borrowed from another instance. No transaction ever has this backend ID.
const BORROWED_SNAPSHOT_BACKEND: BackendId = BackendId::new(u32::MAX - 2);

impl TxnManager {
    /// Sets the lowest LSN at which this instance can still use another instance's snapshot. An older snapshot may need
    /// row versions that have been removed. It may also need commit LSNs that are no longer in the transaction table,
    /// to tell which commits it must not see.
    pub fn set_min_remote_snapshot_lsn(&self, lsn: Lsn) {
        self.inner.min_remote_snapshot_lsn.fetch_max(lsn.get(), Ordering::SeqCst);
    }

    /// Records the snapshots for which the writer still retains row versions. No other can be borrowed.
    pub fn set_retained_snapshots(&self, snapshots: Option<OpenSnapshots>) {
        *self.inner.retained_snapshots.lock() = snapshots;
    }

    /// Reconstructs another instance's snapshot of `database`. Data read through it is valid only if
    /// [`Snapshot::check_borrowed_not_too_old`] succeeds afterwards.
    ///
    /// # Errors
    /// `72000` if this instance has not replayed that far, or no longer has the state for that point.
    pub fn borrow_remote_snapshot(&self, lsn: Lsn, xmin: Xid, database: u32) -> PgResult<Snapshot> {
        if self.inner.space.pool().vdl() < lsn {
            return Err(PgError::new(code::SNAPSHOT_TOO_OLD, "the reader is behind the snapshot"));
        }
        let (xmax, directory) = (self.next_xid(), self.inner.commit_table.directory());
        if !directory.covers_xids_since(xmin) {
            return Err(snapshot_too_old_error());
        }
        let backend = Arc::new(Backend::new(BORROWED_SNAPSHOT_BACKEND, 0));
        backend.snapshots.lock().push(HeldSnapshot::new(lsn, xmin, database));
        let shared = SnapshotData {
            txns: self.inner.clone(),
            backend,
            database,
            is_for_rows_only: false,
            lsn,
            durable_lsn: lsn,
            xmin,
            xmax,
            xid_chunk_directory: directory,
            temporary_commits: Default::default(),
        };
        let snapshot = Snapshot::new(shared, CommandId::FIRST);
        snapshot.check_borrowed_not_too_old().map(|()| snapshot)
    }
}

impl Snapshot {
    /// Checks that a snapshot borrowed from another instance has not become too old, so that the data read through it
    /// so far is valid.
    ///
    /// # Errors
    /// `72000` if it is too old.
    pub fn check_borrowed_not_too_old(&self) -> PgResult<()> {
        let from = self.shared.txns.min_remote_snapshot_lsn.load(Ordering::SeqCst);
        let retained = self.shared.txns.retained_snapshots.lock();
        let is_retained = retained.as_ref().is_none_or(|open| open.contains(self.lsn(), self.database()));
        if self.lsn().get() >= from && is_retained { Ok(()) } else { Err(snapshot_too_old_error()) }
    }
}

fn snapshot_too_old_error() -> PgError {
    PgError::new(code::SNAPSHOT_TOO_OLD, "the snapshot is too old for the reader")
}
