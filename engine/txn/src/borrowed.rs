//! Borrowed snapshots, which let a read replica run part of another instance's query under that instance's snapshot.
//!
//! A borrowed snapshot does not hold back the horizon, because the writer retains row versions for the instance that
//! took it. If the writer stops doing so for that instance, the replication stream reports it before any record that
//! removes a version.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use redoubt_buffer::Lsn;
use redoubt_error::{PgError, PgResult, code};

use crate::backend::{Backend, BackendId};
use crate::manager::TxnManager;
use crate::snapshot::{Snapshot, SnapshotData};
use crate::xid::{CommandId, Xid};

/// The backend ID for borrowed snapshots, which never owns a transaction.
const BORROWED_SNAPSHOT_BACKEND: BackendId = BackendId::new(u32::MAX - 2);

impl TxnManager {
    /// Prevents borrowing snapshots below `lsn` from now on, because the pages may lack their row versions, or the
    /// transaction table may lack the LSNs of later commits.
    pub fn set_min_borrowable_lsn(&self, lsn: Lsn) {
        self.inner.min_borrowable_lsn.fetch_max(lsn.get(), Ordering::SeqCst);
    }

    /// Returns a snapshot that sees the same commits as the one with this `lsn` and `xmin`. Data read through it is
    /// valid only if [`Snapshot::check_borrowed`] succeeds afterwards.
    ///
    /// # Errors
    /// `72000` if this instance has not replayed that far, or no longer has the state for that point.
    pub fn borrow_snapshot(&self, lsn: Lsn, xmin: Xid) -> PgResult<Snapshot> {
        if self.inner.space.pool().vdl() < lsn {
            return Err(PgError::new(code::SNAPSHOT_TOO_OLD, "the reader is behind the snapshot"));
        }
        let (xmax, directory) = (self.next_xid(), self.inner.table.directory());
        if !directory.reaches_back_to(xmin) {
            return Err(snapshot_too_old_error());
        }
        let backend = Arc::new(Backend::new(BORROWED_SNAPSHOT_BACKEND, 0));
        backend.snapshots.lock().push((lsn, xmin));
        let shared = SnapshotData {
            txns: self.inner.clone(),
            backend,
            lsn,
            durable: lsn,
            xmin,
            xmax,
            directory,
            temporary: Default::default(),
        };
        let snapshot = Snapshot::new(shared, CommandId::FIRST);
        snapshot.check_borrowed().map(|()| snapshot)
    }
}

impl Snapshot {
    /// Checks that a borrowed snapshot has been valid so far.
    ///
    /// # Errors
    /// `72000` if it has not.
    pub fn check_borrowed(&self) -> PgResult<()> {
        let from = self.shared.txns.min_borrowable_lsn.load(Ordering::SeqCst);
        if self.lsn().get() < from { Err(snapshot_too_old_error()) } else { Ok(()) }
    }
}

fn snapshot_too_old_error() -> PgError {
    PgError::new(code::SNAPSHOT_TOO_OLD, "the snapshot is too old for the reader")
}
