//! Log replay in a reader's pool, where pages are changed by the writer's records instead of by mini-transactions.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use redoubt_client::{PagesBeingFetched, ReaderCore, StreamError};
use redoubt_error::{PgError, PgResult};
use redoubt_page::{Lsn, PageId, RecordRef, apply};

use super::BufferPool;
use crate::kinds;
use crate::latch::{PinnedPage, WriteLatch};

#[derive(Default)]
pub(super) struct ReplayState {
    is_enabled: AtomicBool,
    /// The replay state machine. It is locked while a frame of the stream is applied, and never by a miss.
    state_machine: Mutex<ReaderCore>,
    /// Locked while replay passes a mini-transaction, and while a page is added to the pool (rule 7 in this crate's
    /// `README.md`).
    pub(super) fetches: Mutex<PagesBeingFetched>,
    /// The end of the last mini-transaction that replay has passed. Every page in memory is as of this LSN, or is latched
    /// until it is. Snapshots may be behind it.
    applied_lsn: AtomicU64,
    visibility_map_changes: AtomicU64,
}

impl ReplayState {
    /// Locks the reader's fetches. Returns `None` on the writer.
    pub(super) fn lock_fetches(&self) -> Option<MutexGuard<'_, PagesBeingFetched>> {
        self.is_enabled.load(Ordering::Acquire).then(|| self.fetches.lock())
    }

    pub(super) fn applied_lsn(&self) -> Lsn {
        Lsn::new(self.applied_lsn.load(Ordering::Acquire))
    }
}

impl BufferPool {
    /// Puts a new pool into replay mode, starting at its volume's VDL.
    pub fn begin_replay(&self) {
        *self.inner.replay.state_machine.lock() = ReaderCore::new(self.vdl());
        self.inner.replay.is_enabled.store(true, Ordering::Release);
    }

    /// Ends replay mode when the reader is promoted to writer.
    pub fn end_replay(&self) {
        self.inner.replay.is_enabled.store(false, Ordering::Release);
    }

    /// Whether this buffer pool belongs to a read replica, and so replays the writer's log.
    #[inline]
    pub fn is_replaying(&self) -> bool {
        self.inner.replay.is_enabled.load(Ordering::Acquire)
    }

    pub(crate) fn has_replayed_log(&self) -> bool {
        self.inner.replay.applied_lsn() > Lsn::ZERO
    }

    /// Returns a counter that is incremented each time log replay is about to change a visibility map page.
    pub fn visibility_map_change_count(&self) -> u64 {
        self.inner.replay.visibility_map_changes.load(Ordering::SeqCst)
    }

    /// On a reader, applies the writer's log records up to `vdl` to the cached pages. Passes the records to `observe`
    /// before any page can be read as of `vdl`.
    ///
    /// # Errors
    /// `XX001` if the records are out of sequence or cannot be applied. The pool must not be used afterwards.
    pub fn replay(&self, records: &[u8], vdl: Lsn, observe: impl FnOnce(&[RecordRef<'_>])) -> PgResult<()> {
        assert!(self.is_replaying(), "only a reader replays");
        let mut core = self.inner.replay.state_machine.lock();
        let accepted = core.accept(records, vdl).map_err(replay_error)?;
        observe(accepted.records());
        accepted.mtrs().try_for_each(|mtr| self.replay_mtr(mtr)).map_err(replay_error)?;
        self.inner.replay.applied_lsn.store(vdl.get(), Ordering::Release);
        Ok(())
    }

    fn replay_mtr(&self, mtr: &[RecordRef<'_>]) -> Result<(), StreamError> {
        let mut absent = Vec::from_iter(mtr.iter().map(RecordRef::page_id));
        absent.sort_unstable();
        absent.dedup();
        let mut pins = Vec::new();
        self.pin_those_in_memory(&mut absent, &mut pins);
        // Misses go on while this waits for latches. Each further round has one of their pages more.
        let (mut latches, mut fetches) = loop {
            let latches = latch_all(&mut pins);
            let fetches = self.inner.replay.fetches.lock();
            self.pin_those_in_memory(&mut absent, &mut pins);
            if pins.len() == latches.len() {
                break (latches, fetches);
            }
        };
        // The kind of an uncached page is unknown, so it may be a visibility map page.
        if !absent.is_empty() || latches.iter().any(|page| page.guard.kind() == kinds::VISIBILITY_MAP) {
            self.inner.replay.visibility_map_changes.fetch_add(1, Ordering::SeqCst);
        }
        if let Some(cache) = self.inner.file_cache.get() {
            absent.iter().for_each(|id| cache.invalidate(*id));
        }
        fetches.buffer_records(mtr);
        let end = mtr.last().expect("a mini-transaction has a record").lsn();
        self.inner.replay.applied_lsn.store(end.get(), Ordering::Release);
        // From here on, no thread can read one of the pages as it was before.
        drop(fetches);
        for record in mtr {
            self.last_change_lsns().record(record.header().page_id, record.header().lsn);
            if let Some(page) =
                latches.iter_mut().find(|page| page.guard.page_id() == record.header().page_id)
            {
                apply(&mut page.guard, record)?;
            }
        }
        Ok(())
    }

    /// Moves the pages that are in memory from `absent` to `pins`. This does not count as a use of them.
    fn pin_those_in_memory(&self, absent: &mut Vec<PageId>, pins: &mut Vec<PinnedPage>) {
        absent.retain(|id| {
            let table = self.shard(*id).table.read();
            let place = table.slot_by_page.get(id);
            pins.extend(place.map(|place| PinnedPage::new(*id, table.slots[*place].frame.clone())));
            place.is_none()
        });
    }
}

/// Latches all the pages. Log records do not give the order in which to latch them. To avoid deadlock, this waits only
/// for the first latch, and starts over if any other latch is busy.
fn latch_all(pins: &mut [PinnedPage]) -> Vec<WriteLatch> {
    loop {
        let Some((first, others)) = pins.split_first() else { return Vec::new() };
        let mut latches = vec![first.latch_exclusively()];
        latches.extend(others.iter().map_while(PinnedPage::try_latch_exclusively));
        if latches.len() == pins.len() {
            return latches;
        }
        pins.swap(0, latches.len());
    }
}

pub(super) fn replay_error(error: StreamError) -> PgError {
    PgError::data_corrupted(format!("the writer's records cannot be applied: {error}"))
}
