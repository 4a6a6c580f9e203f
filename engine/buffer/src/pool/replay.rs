//! Log replay in a reader's pool, where pages are changed by the writer's records instead of by mini-transactions.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::{Mutex, MutexGuard};
use redoubt_client::{ReaderCore, StreamError};
use redoubt_error::{PgError, PgResult};
use redoubt_page::{Lsn, RecordRef, apply};

use super::BufferPool;
use crate::kinds;
use crate::latch::{PinnedPage, WriteLatch};

#[derive(Default)]
pub(super) struct ReplayState {
    is_enabled: AtomicBool,
    /// The replay state machine. It is locked while records are applied and while a page is added to the pool (rule 7
    /// in this crate's `README.md`).
    pub(super) state_machine: Mutex<ReaderCore>,
    /// The LSN up to which records have been applied to the pages in memory. Snapshots may be behind it.
    applied_lsn: AtomicU64,
    visibility_map_changes: AtomicU64,
}

impl ReplayState {
    /// Locks the reader's replay state. Returns `None` on the writer.
    pub(super) fn lock(&self) -> Option<MutexGuard<'_, ReaderCore>> {
        self.is_enabled.load(Ordering::Acquire).then(|| self.state_machine.lock())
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
        let mut core = self.inner.replay.lock().expect("only a reader replays");
        let accepted = core.accept(records, vdl).map_err(replay_error)?;
        observe(accepted.records());
        accepted.mtrs().try_for_each(|mtr| self.replay_mtr(mtr)).map_err(replay_error)?;
        self.inner.replay.applied_lsn.store(vdl.get(), Ordering::Release);
        Ok(())
    }

    fn replay_mtr(&self, mtr: &[RecordRef<'_>]) -> Result<(), StreamError> {
        let mut pins: Vec<PinnedPage> = Vec::new();
        for id in mtr.iter().map(|record| record.header().page_id) {
            let table = self.shard(id).table.read();
            match (table.slot_by_page.get(&id), self.inner.file_cache.get()) {
                (Some(_), _) if pins.iter().any(|pin| pin.id() == id) => {}
                (Some(place), _) => pins.push(PinnedPage::new(id, table.slots[*place].frame.clone())),
                (None, Some(cache)) => cache.invalidate(id),
                (None, None) => {}
            }
        }
        let mut latches = latch_all(&mut pins);
        // The kind of an uncached page is unknown, so it may be a visibility map page.
        if latches.len() < mtr.len() || latches.iter().any(|page| page.guard.kind() == kinds::VISIBILITY_MAP)
        {
            self.inner.replay.visibility_map_changes.fetch_add(1, Ordering::SeqCst);
        }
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
