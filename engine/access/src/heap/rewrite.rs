//! Copying a table's row versions into new storage with their stamps, for VACUUM FULL, CLUSTER and ALTER TABLE.
//!
//! An older snapshot may still lock a replaced version FOR KEY SHARE, and that lock has to reach the row's later versions.
//! So the update chains are linked again in the new storage.

use redoubt_error::PgResult;
use redoubt_page::{Op, PatchTarget};
use redoubt_txn::{Horizon, Txn, Xid, XidState};
use rustc_hash::FxHashMap;

use crate::heap::page::tuple;
use crate::heap::{Heap, InsertBuffer, InsertOptions};
use crate::tuple::{AT_XMAX, Tid, TupleRef, copy_stamps, detach, encode_end, mask};

/// At most so many updates wait for their other version, which takes 17 MB. An update that finds no room stays unlinked and
/// looks like a deletion, so that a transaction that would follow it fails with `40001`.
const MAX_OPEN_LINKS: usize = 400_000;

/// The version of an update that was copied first, at its new place.
enum Half {
    Replaced { place: Tid, changes_key: bool },
    Successor(Tid),
}

/// One copy of a table under way. Other transactions that have made or ended its versions are over.
pub struct Rewrite<'a> {
    heap: &'a Heap,
    txn: &'a Txn,
    options: InsertOptions<'a>,
    horizon: Horizon,
    /// Versions that need no link, so that their new places do not matter.
    buffer: InsertBuffer<'a>,
    /// By the old place of an update's new version, and the transaction that made it.
    open_links: FxHashMap<(Tid, Xid), Half>,
}

impl<'a> Rewrite<'a> {
    /// Begins a copy into `heap`, which is new. The copy is complete only after [`Rewrite::finish`].
    pub fn new(heap: &'a Heap, txn: &'a Txn, options: InsertOptions<'a>) -> Self {
        let buffer = InsertBuffer::new(heap, txn, options).keeping_stamps();
        Self { heap, txn, options, buffer, horizon: heap.txns.horizon(), open_links: FxHashMap::default() }
    }

    /// Stores `row` with the stamps of `version`, which lay at `from`. `row` is a copy of that version, or is made by
    /// [`crate::form_tuple`].
    ///
    /// # Errors
    /// As [`Heap::insert`].
    pub fn insert(&mut self, from: Tid, version: TupleRef<'_>, row: &mut Vec<u8>) -> PgResult<()> {
        copy_stamps(version, row);
        detach(row);
        let heap = self.heap;
        let (xmin, xmax) = (version.xmin(), version.xmax());
        // If everybody sees its maker, the version before it is dead and is not copied.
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

    /// Stores the last rows.
    ///
    /// # Errors
    /// As [`Heap::insert`].
    pub fn finish(mut self) -> PgResult<()> {
        self.buffer.flush()
    }

    /// Links the two versions of an update if the other has been copied, and else remembers this one.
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
