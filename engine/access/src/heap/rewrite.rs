//! Copies a table's row versions into new storage with their MVCC headers, for VACUUM FULL, CLUSTER, REPACK and ALTER
//! TABLE.
//!
//! An older snapshot may still lock a replaced version FOR KEY SHARE, and that lock has to reach the row's later
//! versions. So the update chains are linked again in the new storage.

use redoubt_error::{PgError, PgResult};
use redoubt_page::{Op, PatchTarget};
use redoubt_txn::{Horizon, Txn, Xid, XidState};
use rustc_hash::FxHashMap;

use crate::heap::overflow::toast_pointers;
use crate::heap::page::{mark_prunable, tuple};
use crate::heap::toast::TOAST_THRESHOLD_BYTES;
use crate::heap::{CopiedVersions, Heap, InsertBuffer, InsertOptions};
use crate::tuple::{
    Tid, TupleRef, XMAX_OFFSET, clear_xmax, copy_header, detach_from_update_chain, encode_xmax_fields, mask,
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

/// An in-progress rewrite of a table, or one round of an online rewrite. All other transactions whose IDs it copies
/// have ended.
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
    /// Where an online rewrite records its copies.
    copies: Option<&'a mut CopiedVersions>,
    /// The original TIDs of the versions in `buffer`, if copies are recorded.
    buffered_tids: Vec<Tid>,
}

impl<'a> HeapRewrite<'a> {
    /// Starts a rewrite into the new table `heap`. It is complete only after [`HeapRewrite::finish`].
    pub fn new(heap: &'a Heap, txn: &'a Txn, options: InsertOptions<'a>) -> Self {
        let buffer = InsertBuffer::new(heap, txn, options).with_preserved_headers();
        let (horizon, unpaired_versions) = (heap.horizon(), FxHashMap::default());
        Self {
            heap,
            txn,
            options,
            buffer,
            horizon,
            unpaired_versions,
            copies: None,
            buffered_tids: Vec::new(),
        }
    }

    /// Makes this a round of an online rewrite. It records each copy in `copies`, where
    /// [`HeapRewrite::end_version`] finds it in a later round, and links only what snapshots above `horizon` need.
    #[must_use]
    pub fn online(self, copies: &'a mut CopiedVersions, horizon: Horizon) -> Self {
        Self { copies: Some(copies), horizon, ..self }
    }

    /// Stores `row` with the MVCC header of `version`, whose TID in the old storage is `from`. `row` is a copy of that
    /// version, or is built by [`crate::form_tuple`].
    ///
    /// # Errors
    /// Same as [`Heap::insert`].
    pub fn insert(&mut self, from: Tid, version: TupleRef<'_>, row: &mut Vec<u8>) -> PgResult<()> {
        let xmax = version.xmax();
        let has_ended = xmax.is_valid() && self.heap.txns.xid_state_blocking(xmax)? != XidState::Aborted;
        copy_header(version, row);
        self.store(from, version, row, has_ended)
    }

    /// Like [`HeapRewrite::insert`], but the copy is live even if the version has been deleted or updated.
    ///
    /// # Errors
    /// Same as [`Heap::insert`].
    pub fn insert_live(&mut self, from: Tid, version: TupleRef<'_>, row: &mut Vec<u8>) -> PgResult<()> {
        copy_header(version, row);
        clear_xmax(row);
        self.store(from, version, row, false)
    }

    fn store(
        &mut self,
        from: Tid,
        version: TupleRef<'_>,
        row: &mut Vec<u8>,
        has_ended: bool,
    ) -> PgResult<()> {
        detach_from_update_chain(row);
        // If its `xmin` is visible to every snapshot, the previous version is dead and is not copied.
        let has_predecessor = version.has_flag(mask::UPDATED) && !self.is_visible_to_all(version.xmin())?;
        let may_be_toasted = row.len() > TOAST_THRESHOLD_BYTES;
        let needs_tid = has_predecessor || has_ended && (version.ctid().is_valid() || may_be_toasted);
        if !needs_tid {
            self.buffered_tids.extend(self.copies.is_some().then_some(from));
            self.buffer.push_tuple(row)?;
            self.record_flushed_copies();
            return Ok(());
        }
        self.flush()?;
        let tid = self.heap.insert_with_header(self.txn, row, self.options)?;
        self.copies.iter_mut().for_each(|copies| copies.record(from, tid));
        if has_predecessor {
            self.link_or_record_version((from, version.xmin()), UnpairedVersion::NewVersion(tid))?;
        }
        if has_ended { self.finish_ended_version(tid, version) } else { Ok(()) }
    }

    /// Marks the copy of `version`, which an earlier round stored as live, as deleted or updated like that version.
    ///
    /// # Errors
    /// `XX000` if there is no such copy, or an error from the volume.
    pub fn end_version(&mut self, from: Tid, version: TupleRef<'_>) -> PgResult<()> {
        let missing = || PgError::internal(format!("the rewrite has no live copy of row version {from}"));
        let tid = self.copies.as_ref().and_then(|copies| copies.find(from)).ok_or_else(missing)?;
        self.heap.pool().throttle()?;
        let pin = self.heap.pin(tid.block)?;
        let mut mtr = self.heap.pool().begin_mtr(1, 128)?;
        let page = mtr.latch(&pin);
        let copy = tuple(mtr.page(page), tid.slot);
        let copy = copy.filter(|copy| copy.xmin() == version.xmin() && !copy.xmax().is_valid());
        let infomask = copy.ok_or_else(missing)?.infomask() | mask::KEYS_UPDATED;
        let end = encode_xmax_fields(version.xmax(), version.mvcc_header().command, Tid::INVALID, infomask);
        let slot = PatchTarget::Slot(tid.slot - 1);
        mtr.change(page, &Op::PatchBytes { target: slot, offset: XMAX_OFFSET, bytes: &end });
        mark_prunable(&mut mtr, page, version.xmax());
        mtr.commit();
        self.finish_ended_version(tid, version)
    }

    /// Deletes the TOASTed values of the copy at `tid`, which no other copy shares, and links it to its successor. The
    /// values remain until every snapshot sees this transaction, and therefore the version's end.
    fn finish_ended_version(&mut self, tid: Tid, version: TupleRef<'_>) -> PgResult<()> {
        let pin = self.heap.pin(tid.block)?;
        let values =
            toast_pointers(tuple(&pin.read(), tid.slot).expect("nobody else knows the new storage"))?;
        self.heap.delete_toast_values(self.txn, &values)?;
        if !version.ctid().is_valid() || self.is_visible_to_all(version.xmax())? {
            return Ok(());
        }
        let changes_key = version.has_flag(mask::KEYS_UPDATED);
        self.link_or_record_version(
            (version.ctid(), version.xmax()),
            UnpairedVersion::OldVersion { tid, changes_key },
        )
    }

    /// Stores the remaining buffered rows.
    ///
    /// # Errors
    /// Same as [`Heap::insert`].
    pub fn finish(mut self) -> PgResult<()> {
        self.flush()
    }

    fn flush(&mut self) -> PgResult<()> {
        self.buffer.flush()?;
        self.record_flushed_copies();
        Ok(())
    }

    fn record_flushed_copies(&mut self) {
        let flushed = self.buffer.take_tids();
        if let Some(copies) = &mut self.copies {
            let originals = self.buffered_tids.drain(..flushed.len());
            originals.zip(flushed).for_each(|(from, copy)| copies.record(from, copy));
        }
    }

    fn is_visible_to_all(&self, xid: Xid) -> PgResult<bool> {
        self.heap.retry_with_status_pages(|| self.horizon.is_visible_to_all(xid))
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
