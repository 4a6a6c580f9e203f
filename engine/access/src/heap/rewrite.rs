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
use crate::tuple::{AT_XMAX, Tid, TupleRef, copy_stamps, detach, encode_end, mask};

/// The maximum number of updates for which only one of the two versions has been copied; they take 17 MB. Beyond that,
/// an update stays unlinked and looks like a deletion, so a transaction that tries to follow it fails with `40001`.
const MAX_OPEN_LINKS: usize = 400_000;

/// The one of an update's two versions that was copied first, with its new TID.
enum Half {
    Replaced { place: Tid, changes_key: bool },
    Successor(Tid),
}

/// An in-progress rewrite of a table. All other transactions that inserted, updated or deleted its rows have ended.
pub struct Rewrite<'a> {
    heap: &'a Heap,
    txn: &'a Txn,
    options: InsertOptions<'a>,
    horizon: Horizon,
    /// Buffers the versions that need no link, whose new TIDs therefore do not matter.
    buffer: InsertBuffer<'a>,
    /// The unpaired versions, keyed by the old TID of the update's new version and the updating transaction.
    open_links: FxHashMap<(Tid, Xid), Half>,
}

impl<'a> Rewrite<'a> {
    /// Starts a rewrite into the new table `heap`. It is complete only after [`HeapRewrite::finish`].
    pub fn new(heap: &'a Heap, txn: &'a Txn, options: InsertOptions<'a>) -> Self {
        let buffer = InsertBuffer::new(heap, txn, options).keeping_stamps();
        Self { heap, txn, options, buffer, horizon: heap.txns.horizon(), open_links: FxHashMap::default() }
    }

    /// Stores `row` with the MVCC header of `version`, whose old TID is `from`. `row` is a copy of that version, or is
    /// built by [`crate::form_tuple`].
    ///
    /// # Errors
    /// Same as [`Heap::insert`].
    pub fn insert(&mut self, from: Tid, version: TupleRef<'_>, row: &mut Vec<u8>) -> PgResult<()> {
        copy_stamps(version, row);
        detach(row);
        let heap = self.heap;
        let (xmin, xmax) = (version.xmin(), version.xmax());
        // If its `xmin` is visible to every snapshot, the previous version is dead and is not copied.
        let has_predecessor = version.has(mask::UPDATED) && !heap.retry(|| self.horizon.all_see(xmin))?;
        let has_successor = version.ctid().is_valid() && heap.txns.state_blocking(xmax)? != XidState::Aborted;
        if !has_predecessor && !has_successor {
            return self.buffer.push_tuple(row);
        }
        self.buffer.flush()?;
        let place = heap.insert_stamped(self.txn, row, self.options)?;
        if has_predecessor {
            self.pair((from, xmin), Half::Successor(place))?;
        }
        if has_successor {
            let changes_key = version.has(mask::KEYS_UPDATED);
            self.pair((version.ctid(), xmax), Half::Replaced { place, changes_key })?;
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

    /// Links the two versions of an update if the other one has been copied. Otherwise records this one.
    fn pair(&mut self, update: (Tid, Xid), half: Half) -> PgResult<()> {
        match (self.open_links.remove(&update), half) {
            (Some(Half::Replaced { place, changes_key }), Half::Successor(next))
            | (Some(Half::Successor(next)), Half::Replaced { place, changes_key }) => {
                self.link(place, next, changes_key)
            }
            (_, half) => {
                if self.open_links.len() < MAX_OPEN_LINKS {
                    self.open_links.insert(update, half);
                }
                Ok(())
            }
        }
    }

    fn link(&self, place: Tid, next: Tid, changes_key: bool) -> PgResult<()> {
        let pin = self.heap.pin(place.block)?;
        let mut mtr = self.heap.pool().begin_mtr(1, 64)?;
        let page = mtr.latch(&pin);
        let old = tuple(mtr.page(page), place.slot).expect("nobody else knows the new storage");
        let infomask = if changes_key { old.infomask() } else { old.infomask() & !mask::KEYS_UPDATED };
        let end = encode_end(old.xmax(), old.stamps().command, next, infomask);
        let slot = PatchTarget::Slot(place.slot - 1);
        mtr.change(page, &Op::PatchBytes { target: slot, offset: AT_XMAX, bytes: &end });
        mtr.commit();
        Ok(())
    }
}
