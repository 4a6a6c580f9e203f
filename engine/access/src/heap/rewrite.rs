//! Copies a table's row versions into new storage with their MVCC headers, for VACUUM FULL, CLUSTER and ALTER TABLE.
//!
//! An older snapshot may still lock a replaced version FOR KEY SHARE, and that lock has to reach the row's later
//! versions. So the update chains are linked again in the new storage.

use redoubt_error::PgResult;
use redoubt_page::{Op, PatchTarget};
use redoubt_txn::{Horizon, Txn, Xid, XidState};
use rustc_hash::FxHashMap;

use crate::heap::page::tuple;
use crate::heap::{Heap, InsertBuffer, InsertOptions};
use crate::tuple::{
    Tid, TupleRef, XMAX_OFFSET, copy_header, detach_from_update_chain, encode_xmax_fields, mask,
};

/// The maximum number of updates for which a table rewrite has copied one row version and is still waiting for the
/// other. Tracking that many takes 17 MB. The versions of further updates are not linked, so the updates look like
/// deletions. A transaction that tries to follow one fails with `40001`.
const MAX_UNRESOLVED_LINKS: usize = 400_000;

/// One of the two row versions of an update, when a table rewrite has copied it but not yet the other. Holds the TID of
/// the copy in the new storage.
enum UnpairedVersion {
    OldVersion { tid: Tid, changes_key: bool },
    NewVersion(Tid),
}

/// An in-progress rewrite of a table. All other transactions that inserted, updated or deleted its rows have ended.
pub struct HeapRewrite<'a> {
    heap: &'a Heap,
    txn: &'a Txn,
    options: InsertOptions<'a>,
    horizon: Horizon,
    /// Buffers the row versions that need not be linked into an update chain. They can be inserted later, because their
    /// new TIDs are not needed.
    buffer: InsertBuffer<'a>,
    /// The copied row versions that still have to be linked to the other version of their update. The key identifies
    /// the update: the original TID of its new version, and the updating transaction.
    unpaired_versions: FxHashMap<(Tid, Xid), UnpairedVersion>,
}

impl<'a> HeapRewrite<'a> {
    /// Starts a rewrite into the new table `heap`. It is complete only after [`HeapRewrite::finish`].
    pub fn new(heap: &'a Heap, txn: &'a Txn, options: InsertOptions<'a>) -> Self {
        let buffer = InsertBuffer::new(heap, txn, options).with_preserved_headers();
        Self { heap, txn, options, buffer, horizon: heap.horizon(), unpaired_versions: FxHashMap::default() }
    }

    /// Stores `row` with the MVCC header of `version`, whose TID in the old storage is `from`. `row` is a copy of that
    /// version, or is built by [`crate::form_tuple`].
    ///
    /// # Errors
    /// Same as [`Heap::insert`].
    pub fn insert(&mut self, from: Tid, version: TupleRef<'_>, row: &mut Vec<u8>) -> PgResult<()> {
        copy_header(version, row);
        detach_from_update_chain(row);
        let heap = self.heap;
        let (xmin, xmax) = (version.xmin(), version.xmax());
        // If its `xmin` is visible to every snapshot, the previous version is dead and is not copied.
        let has_predecessor = version.has_flag(mask::UPDATED)
            && !heap.retry_with_status_pages(|| self.horizon.is_visible_to_all(xmin))?;
        let has_successor =
            version.ctid().is_valid() && heap.txns.xid_state_blocking(xmax)? != XidState::Aborted;
        if !has_predecessor && !has_successor {
            return self.buffer.push_tuple(row);
        }
        self.buffer.flush()?;
        let tid = heap.insert_with_header(self.txn, row, self.options)?;
        if has_predecessor {
            self.link_or_record_version((from, xmin), UnpairedVersion::NewVersion(tid))?;
        }
        if has_successor {
            let changes_key = version.has_flag(mask::KEYS_UPDATED);
            self.link_or_record_version(
                (version.ctid(), xmax),
                UnpairedVersion::OldVersion { tid, changes_key },
            )?;
        }
        Ok(())
    }

    /// Stores the remaining buffered rows.
    ///
    /// # Errors
    /// Same as [`Heap::insert`].
    pub fn finish(mut self) -> PgResult<()> {
        self.buffer.flush()
    }

    /// Records that one of an update's two row versions has been copied. If the other was copied earlier, links the old
    /// version to the new one.
    fn link_or_record_version(&mut self, update: (Tid, Xid), version: UnpairedVersion) -> PgResult<()> {
        match (self.unpaired_versions.remove(&update), version) {
            (Some(UnpairedVersion::OldVersion { tid, changes_key }), UnpairedVersion::NewVersion(next))
            | (Some(UnpairedVersion::NewVersion(next)), UnpairedVersion::OldVersion { tid, changes_key }) => {
                self.link_versions(tid, next, changes_key)
            }
            (_, half) => {
                if self.unpaired_versions.len() < MAX_UNRESOLVED_LINKS {
                    self.unpaired_versions.insert(update, half);
                }
                Ok(())
            }
        }
    }

    fn link_versions(&self, place: Tid, next: Tid, changes_key: bool) -> PgResult<()> {
        let pin = self.heap.pin(place.block)?;
        let mut mtr = self.heap.pool().begin_mtr(1, 64)?;
        let page = mtr.latch(&pin);
        let old = tuple(mtr.page(page), place.slot).expect("nobody else knows the new storage");
        let infomask = if changes_key { old.infomask() } else { old.infomask() & !mask::KEYS_UPDATED };
        let end = encode_xmax_fields(old.xmax(), old.mvcc_header().command, next, infomask);
        let slot = PatchTarget::Slot(place.slot - 1);
        mtr.change(page, &Op::PatchBytes { target: slot, offset: XMAX_OFFSET, bytes: &end });
        mtr.commit();
        Ok(())
    }
}
