//! Non-transactional, in-place updates of a row. The new values are visible to everyone immediately and are never
//! rolled back. Used for statistics in catalogs (PostgreSQL's `heap_inplace_update`) and for sequences.

use redoubt_buffer::Lsn;
use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{Op, PatchTarget};
use redoubt_txn::Xid;

use crate::heap::Heap;
use crate::heap::page::tuple;
use crate::tuple::{HEADER_BYTES, Tid, TupleRef};

/// The length of the header prefix that an in-place update preserves. The column count after it comes from the new row.
pub(super) const PRESERVED_HEADER_BYTES: usize = HEADER_BYTES - 2;

impl Heap {
    /// Replaces a row's values with those of `row`, built by [`crate::form_tuple`]. Returns false without any change if
    /// there is no row at `tid`, if `xmin` is given and does not match, or if the new row does not fit on the page.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn update_in_place(&self, tid: Tid, xmin: Option<Xid>, row: &[u8]) -> PgResult<bool> {
        redoubt_txn::log_timestamp_record_unless_recent(&self.space)?;
        let pin = self.pin(tid.block)?;
        let mut mtr = self.pool().begin_mtr(1, row.len() + 64)?;
        let page = mtr.latch(&pin);
        let old = tuple(mtr.page(page), tid.slot).filter(|old| xmin.is_none_or(|xmin| old.xmin() == xmin));
        let Some(old) = old else { return Ok(false) };
        if row.len() > mtr.page(page).reclaimable_free_bytes() + old.bytes().len() {
            return Ok(false);
        }
        let new = [&old.bytes()[..PRESERVED_HEADER_BYTES], &row[PRESERVED_HEADER_BYTES..]].concat();
        mtr.change(page, &Op::ReplaceItem { slot: tid.slot - 1, bytes: &new });
        mtr.commit();
        Ok(true)
    }

    /// Atomically reads a row and replaces it with the result of `change`. Returns the LSN of the change (for
    /// [`redoubt_txn::Backend::record_nontransactional_change`]), or `None` if there was none.
    ///
    /// `change` returns the new row, built by [`crate::form_tuple`] and at most `max_bytes` long, or `None` to leave
    /// the row unchanged. It runs under the page's latch, so it must be fast and must not block.
    ///
    /// The caller must first log the current time with [`redoubt_txn::log_current_timestamp_record`], so that a restore
    /// to an earlier time excludes the change.
    ///
    /// # Errors
    /// `XX001` if there is no row, `54000` if the new row does not fit on the page, or an error from `change` or from
    /// the volume.
    pub fn modify_in_place(
        &self,
        tid: Tid,
        max_bytes: usize,
        change: impl FnOnce(TupleRef<'_>) -> PgResult<Option<Vec<u8>>>,
    ) -> PgResult<Option<Lsn>> {
        let pin = self.pin(tid.block)?;
        let mut mtr = self.pool().begin_mtr(1, max_bytes + 64)?;
        let page = mtr.latch(&pin);
        let old = tuple(mtr.page(page), tid.slot)
            .ok_or_else(|| PgError::data_corrupted(format!("there is no row at {tid}")))?;
        let Some(mut row) = change(old)? else { return Ok(None) };
        let room = mtr.page(page).reclaimable_free_bytes() + old.bytes().len();
        if row.len() > room.min(max_bytes) {
            let message = format!("row is too big: size {}, maximum size {}", row.len(), room.min(max_bytes));
            return Err(PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message));
        }
        row[..PRESERVED_HEADER_BYTES].copy_from_slice(&old.bytes()[..PRESERVED_HEADER_BYTES]);
        // A sequence changes a few bytes for every value, so only those are logged.
        let slot = tid.slot - 1;
        let op = match row.iter().zip(old.bytes()).position(|(new, old)| new != old) {
            Some(first) if row.len() == old.bytes().len() => {
                Op::PatchBytes { target: PatchTarget::Slot(slot), offset: first as u16, bytes: &row[first..] }
            }
            _ => Op::ReplaceItem { slot, bytes: &row },
        };
        mtr.change(page, &op);
        Ok(Some(mtr.commit()))
    }
}
