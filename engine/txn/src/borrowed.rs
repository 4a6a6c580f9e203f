//! Another instance's snapshot on a reader that runs a part of that instance's query.
//!
//! It holds nothing back: the writer keeps row versions for the instance that took it. Should the writer have given that
//! instance up, the stream says so before any record that removes a version.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use redoubt_buffer::Lsn;
use redoubt_error::{PgError, PgResult, code};

use crate::backend::{Backend, BackendId};
use crate::manager::TxnManager;
use crate::snapshot::{Shared, Snapshot};
use crate::xid::{CommandId, Xid};

/// The backend of borrowed snapshots. It has no transactions.
const NOBODY: BackendId = BackendId::new(u32::MAX - 2);

impl TxnManager {
    /// Snapshots below this position cannot be borrowed from now on: the pages may lack their row versions, or the
    /// transaction table the positions of commits since.
    pub fn refuse_borrowing_below(&self, lsn: Lsn) {
        self.inner.borrowable_from.fetch_max(lsn.get(), Ordering::SeqCst);
    }

    /// A snapshot that sees what the one with this position and `xmin` sees of other transactions. What was read through
    /// it counts only if [`Snapshot::check_borrowed`] passes afterwards.
    ///
    /// # Errors
    /// `72000` if this instance has not come as far, or no longer knows that time.
    pub fn borrow_snapshot(&self, lsn: Lsn, xmin: Xid) -> PgResult<Snapshot> {
        if self.inner.space.pool().vdl() < lsn {
            return Err(PgError::new(code::SNAPSHOT_TOO_OLD, "the reader is behind the snapshot"));
        }
        let (xmax, directory) = (self.next_xid(), self.inner.table.directory());
        if !directory.reaches_back_to(xmin) {
            return Err(too_old());
        }
        let backend = Arc::new(Backend::new(NOBODY, 0));
        backend.snapshots.lock().push((lsn, xmin));
        let shared = Shared {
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
    /// Whether a borrowed snapshot has been right so far.
    ///
    /// # Errors
    /// `72000` if not.
    pub fn check_borrowed(&self) -> PgResult<()> {
        let from = self.shared.txns.borrowable_from.load(Ordering::SeqCst);
        if self.lsn().get() < from { Err(too_old()) } else { Ok(()) }
    }
}

fn too_old() -> PgError {
    PgError::new(code::SNAPSHOT_TOO_OLD, "the snapshot is too old for the reader")
}
