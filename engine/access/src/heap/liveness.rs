//! Determines whether the row that an index entry points to is live, for unique checks. Corresponds to PostgreSQL's
//! dirty snapshot.

use redoubt_error::PgResult;
use redoubt_txn::{StatusPageMissing, Txn, Xid, XidState};

use crate::heap::Heap;
use crate::heap::fetch::HotChain;
use crate::heap::modify::depend_on_commit;
use crate::tuple::{Tid, TupleRef};

/// Whether a row has a live version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    /// No version is live, and none can become live.
    Dead,
    /// The version with this TID is live.
    Live(Tid),
    /// The version with this TID may or may not be live, depending on the outcome of the in-progress transaction with
    /// this ID.
    InProgress(Xid, Tid),
}

impl Heap {
    /// Determines the current liveness, as seen by `txn`, of the row whose HOT chain starts at `root`.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn row_liveness(&self, txn: &Txn, root: Tid) -> PgResult<Liveness> {
        if root.block >= self.nblocks() {
            return Ok(Liveness::Dead);
        }
        let pin = self.pin(root.block)?;
        self.retry_with_status_pages(|| {
            let page = pin.read();
            let mut undecided = Liveness::Dead;
            for (slot, tuple) in HotChain::new(&page, root.slot) {
                match version_liveness(txn, tuple)? {
                    Liveness::Dead => (),
                    Liveness::Live(_) => return Ok(Liveness::Live(Tid::new(root.block, slot))),
                    Liveness::InProgress(xid, _) => {
                        undecided = Liveness::InProgress(xid, Tid::new(root.block, slot));
                    }
                }
            }
            Ok(undecided)
        })
    }
}

fn version_liveness(txn: &Txn, tuple: TupleRef<'_>) -> Result<Liveness, StatusPageMissing> {
    let own = txn.backend().id();
    let (xmin, xmax) = (tuple.xmin(), tuple.xmax());
    match txn.xid_state(xmin)? {
        XidState::Aborted => return Ok(Liveness::Dead),
        XidState::Running(backend) if backend != own => return Ok(Liveness::InProgress(xmin, Tid::INVALID)),
        XidState::Running(_) => (),
        XidState::Committed(lsn) => depend_on_commit(txn, xmin, lsn),
    }
    if !xmax.is_valid() {
        return Ok(Liveness::Live(Tid::INVALID));
    }
    Ok(match txn.xid_state(xmax)? {
        XidState::Aborted => Liveness::Live(Tid::INVALID),
        XidState::Running(backend) if backend == own => Liveness::Dead,
        XidState::Running(_) => Liveness::InProgress(xmax, Tid::INVALID),
        XidState::Committed(lsn) => {
            depend_on_commit(txn, xmax, lsn);
            Liveness::Dead
        }
    })
}
