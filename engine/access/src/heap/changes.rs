//! Finds the row versions that other transactions create and end while a table is rewritten online (decision 113).
//!
//! Writers only mark the blocks that they change. What has changed in a block follows from two snapshots and the
//! versions' own `xmin` and `xmax`, so rollbacks, savepoints and prepared transactions need no handling. The earlier
//! snapshot is held meanwhile. So no version that it sees, or that is newer, is pruned, and its TID names it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use redoubt_buffer::{AccessHint, BlockNo};
use redoubt_error::PgResult;
use redoubt_page::{Page, PageId};
use redoubt_txn::{Horizon, Snapshot, Txn, Xid, XidState, XidVisibility};
use rustc_hash::FxHashMap;

use crate::heap::Heap;
use crate::heap::page::{Item, items};
use crate::tuple::{Tid, TupleRef};

/// The blocks of a table that have changed since its [`ChangeTracker`] last looked.
#[derive(Default)]
pub(super) struct ChangedBlocks {
    is_tracked: AtomicBool,
    bitmap: Mutex<Vec<u64>>,
    /// How long a writer pauses before each change, in microseconds.
    writer_delay_us: AtomicU64,
}

impl ChangedBlocks {
    /// Called under the block's exclusive latch, so that whoever finds the mark also finds the change.
    #[inline]
    pub(super) fn mark(&self, block: BlockNo) {
        if self.is_tracked.load(Ordering::SeqCst) {
            self.set_bit(block);
        }
    }

    #[cold]
    fn set_bit(&self, block: BlockNo) {
        let (mut bitmap, word) = (self.bitmap.lock(), block as usize / 64);
        if bitmap.len() <= word {
            bitmap.resize(word + 1, 0);
        }
        bitmap[word] |= 1 << (block % 64);
    }

    fn take(&self) -> Vec<BlockNo> {
        let (bitmap, mut blocks) = (std::mem::take(&mut *self.bitmap.lock()), Vec::new());
        for (at, word) in (0..).zip(bitmap).filter(|(_, word)| *word != 0) {
            blocks.extend((0..64).filter(|bit| word >> bit & 1 != 0).map(|bit: BlockNo| at * 64 + bit));
        }
        blocks
    }
}

/// What [`ChangeTracker::advance`] reports.
#[derive(Clone, Copy)]
pub enum VersionChange<'a> {
    /// A version that was live has been deleted or updated. Only its header may be read.
    Ended(Tid, TupleRef<'a>),
    /// A new version that is live.
    Live(Tid, TupleRef<'a>),
    /// A new version that has ended already, but that some snapshot may see.
    Superseded(Tid, TupleRef<'a>),
}

/// Follows the changes of a table, from one snapshot to the next. The caller's lock must exclude VACUUM and other
/// trackers.
pub struct ChangeTracker {
    heap: Arc<Heap>,
    snapshot: Snapshot,
    /// The blocks with changes that `snapshot` does not see yet, by the transaction that made them.
    undecided: FxHashMap<Xid, Vec<BlockNo>>,
}

impl ChangeTracker {
    /// Starts tracking, and then gets the first snapshot from `first_snapshot`. That must see the outcome of every
    /// transaction that has changed the table so far.
    ///
    /// # Errors
    /// Returns any error from `first_snapshot`.
    pub fn start(heap: Arc<Heap>, first_snapshot: impl FnOnce() -> PgResult<Snapshot>) -> PgResult<Self> {
        let was_tracked = heap.changed_blocks.is_tracked.swap(true, Ordering::SeqCst);
        assert!(!was_tracked, "a table has one online rewrite at a time");
        let snapshot = first_snapshot().inspect_err(|_| heap.stop_tracking())?;
        Ok(Self { heap, snapshot, undecided: FxHashMap::default() })
    }

    /// Returns the table.
    pub fn heap(&self) -> &Arc<Heap> {
        &self.heap
    }

    /// Returns the snapshot up to which changes have been reported.
    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// Whether every change has been reported or rolled back.
    pub fn is_complete(&self) -> bool {
        self.undecided.is_empty() && self.heap.changed_blocks.bitmap.lock().is_empty()
    }

    /// Moves on to `snapshot` if there is no change to report, and returns whether it did.
    pub fn skip_to(&mut self, snapshot: &Snapshot) -> bool {
        let is_unchanged = self.is_complete();
        if is_unchanged {
            self.snapshot = snapshot.clone();
        }
        is_unchanged
    }

    /// Makes writers pause for `delay` before each change of a row.
    pub fn slow_writers(&self, delay: Duration) {
        self.heap.changed_blocks.writer_delay_us.store(delay.as_micros() as u64, Ordering::Relaxed);
    }

    /// Reports the changes that `to` sees and the last snapshot does not. Leaves out the versions that `horizon` shows
    /// to be dead. Calls `tick` for each block and each change.
    ///
    /// # Errors
    /// Returns any error from the volume or the callbacks. The tracker is then of no more use.
    pub fn advance(
        &mut self,
        to: Snapshot,
        horizon: &Horizon,
        tick: &mut dyn FnMut() -> PgResult<()>,
        report: &mut dyn FnMut(VersionChange<'_>) -> PgResult<()>,
    ) -> PgResult<()> {
        // A transaction that `to` sees had marked its blocks before it committed.
        let mut blocks = self.heap.changed_blocks.take();
        for (xid, waiting) in std::mem::take(&mut self.undecided) {
            if self.sees(&to, xid)? {
                blocks.extend(waiting);
            } else if !self.has_aborted(xid)? {
                self.undecided.insert(xid, waiting);
            }
        }
        blocks.sort_unstable();
        blocks.dedup();
        let (mut page, mut row) = (Page::never_written(PageId::new(0)), Vec::new());
        for block in blocks {
            tick()?;
            page.copy_from(&self.heap.pin_with_access(block, AccessHint::Normal)?.read());
            for (slot, item) in items(&page) {
                let Item::Tuple(version) = item else { continue };
                let (tid, xmin, xmax) = (Tid::new(block, slot), version.xmin(), version.xmax());
                if !self.is_decided(&to, xmin, block)? {
                    continue;
                }
                let has_ended = xmax.is_valid() && self.is_decided(&to, xmax, block)?;
                if self.sees(&self.snapshot, xmin)? {
                    if has_ended && !self.sees(&self.snapshot, xmax)? {
                        report(VersionChange::Ended(tid, version))?;
                    }
                } else if !has_ended
                    || !self.heap.retry_with_status_pages(|| horizon.is_visible_to_all(xmax))?
                {
                    tick()?;
                    version.bytes().clone_into(&mut row);
                    self.heap.detoast_row(&mut row)?;
                    let whole = TupleRef::new(&row).expect("it has the version's header");
                    report(if has_ended {
                        VersionChange::Superseded(tid, whole)
                    } else {
                        VersionChange::Live(tid, whole)
                    })?;
                }
            }
        }
        self.snapshot = to;
        Ok(())
    }

    /// Whether `to` sees `xid`. If a later snapshot may, `block` will be read again then.
    fn is_decided(&mut self, to: &Snapshot, xid: Xid, block: BlockNo) -> PgResult<bool> {
        let is_seen = self.sees(to, xid)?;
        if !is_seen && !self.has_aborted(xid)? {
            let waiting = self.undecided.entry(xid).or_default();
            if waiting.last() != Some(&block) {
                waiting.push(block);
            }
        }
        Ok(is_seen)
    }

    fn sees(&self, snapshot: &Snapshot, xid: Xid) -> PgResult<bool> {
        Ok(self.heap.retry_with_status_pages(|| snapshot.xid_visibility(xid))? != XidVisibility::Invisible)
    }

    fn has_aborted(&self, xid: Xid) -> PgResult<bool> {
        Ok(self.heap.txns.xid_state_blocking(xid)? == XidState::Aborted)
    }
}

impl Drop for ChangeTracker {
    fn drop(&mut self) {
        self.heap.stop_tracking();
    }
}

impl Heap {
    fn stop_tracking(&self) {
        self.changed_blocks.is_tracked.store(false, Ordering::SeqCst);
        self.changed_blocks.writer_delay_us.store(0, Ordering::Relaxed);
        *self.changed_blocks.bitmap.lock() = Vec::new();
    }

    /// Called before a row is changed. Waits for the write throttle, and for an online rewrite that writers outrun.
    #[inline]
    pub(super) fn throttle(&self, txn: &Txn) -> PgResult<()> {
        if let delay_us @ 1.. = self.changed_blocks.writer_delay_us.load(Ordering::Relaxed) {
            pause(txn, Duration::from_micros(delay_us));
        }
        self.pool().throttle()
    }

    /// Computes the horizon without the snapshots of `txn`, which copies the table for others.
    pub fn horizon_of_others(&self, txn: &Txn) -> Horizon {
        match self.is_temporary() {
            true => self.horizon(),
            false => self.txns.horizon_of_others(self.table.database, txn.backend().id()),
        }
    }
}

#[cold]
fn pause(txn: &Txn, delay: Duration) {
    redoubt_buffer::run_blocking(|| txn.backend().interrupts().wait(Some(Instant::now() + delay), || false));
}
