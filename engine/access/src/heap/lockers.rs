//! Lists a table's locked rows and their lockers, for `pgrowlocks`.

use redoubt_buffer::AccessHint;
use redoubt_error::PgResult;
use redoubt_txn::{BackendId, RowLockMode, Snapshot, VisibilityCache, Xid, XidState};

use crate::heap::Heap;
use crate::heap::page::tuple;
use crate::page_stats::visit_blocks;
use crate::tuple::{Tid, mask};

/// A running transaction that holds a lock on a row.
#[derive(Clone, Copy)]
pub struct Locker {
    /// The transaction or subtransaction.
    pub xid: Xid,
    /// The backend that runs the transaction.
    pub backend: BackendId,
    /// The lock mode.
    pub mode: RowLockMode,
    /// Whether the transaction has updated or deleted the row.
    pub has_modified_row: bool,
}

impl Heap {
    /// Calls `visit` for each visible row that is locked. Each transaction is listed once, with its strongest lock.
    pub fn visit_lockers(
        &self,
        snapshot: &Snapshot,
        mut visit: impl FnMut(Tid, &[Locker]) -> PgResult<()>,
    ) -> PgResult<()> {
        let mut cache = VisibilityCache::default();
        visit_blocks(&self.space, &self.main_fork, 0..self.nblocks(), AccessHint::Once, |block, page| {
            for (slot, row) in (1..=page.slot_count()).filter_map(|slot| Some((slot, tuple(page, slot)?))) {
                let (tid, mut lockers) = (Tid::new(block, slot), Vec::<Locker>::new());
                let mut locks = self.txns.row_locks().holders(self.row_key(tid));
                let mode = if row.has_flag(mask::KEYS_UPDATED) {
                    RowLockMode::Update
                } else {
                    RowLockMode::NoKeyUpdate
                };
                locks.extend(row.xmax().is_valid().then_some((row.xmax(), mode)));
                for (xid, mode) in locks {
                    let XidState::Running(backend) = self.txns.xid_state_blocking(xid)? else { continue };
                    match lockers.iter_mut().find(|known| known.xid == xid) {
                        Some(known) => known.mode = known.mode.max(mode),
                        None => {
                            lockers.push(Locker { xid, backend, mode, has_modified_row: xid == row.xmax() })
                        }
                    }
                }
                if !lockers.is_empty()
                    && self.retry_with_status_pages(|| snapshot.is_visible(&row.mvcc_header(), &mut cache))?
                {
                    visit(tid, &lockers)?;
                }
            }
            Ok(())
        })
    }
}
