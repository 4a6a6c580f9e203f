//! The interface that the pool needs from a volume: reading pages as of an LSN, reserving log space, appending, and the
//! VDL.

use std::sync::Arc;

use redoubt_client::{FilteredScanState, ThrottleStatus, ThrottleWait};
use redoubt_error::PgResult;
use redoubt_page::{Lsn, Page, PageId};

/// The change of one page within a mini-transaction, before it has an LSN: the page, the version of it that
/// the operations were applied to, and the operations.
pub use redoubt_client::PendingRecord as PageChange;

/// A reservation of log space for a number of records and bytes of operations. It is obtained before any latch is
/// taken.
#[derive(Debug)]
pub struct LogReservation {
    /// Records that may be appended.
    pub max_records: u32,
    /// Encoded bytes of operations that may be appended.
    pub max_bytes: u32,
    /// The reservation from a volume on storage nodes. `None` for an in-memory volume.
    pub(crate) reservation: Option<redoubt_client::Reservation>,
}

/// The LSN range of an appended mini-transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendedRange {
    /// The LSN of the mini-transaction's first record.
    pub first_lsn: Lsn,
    /// The LSN of the mini-transaction's last record, which is its consistency point.
    pub consistency_point: Lsn,
}

/// A closure that waits for requested pages and returns them in request order.
pub type WaitForPagesFn = Box<dyn FnOnce() -> Vec<PgResult<Page>> + Send>;

/// The volume interface used by the pool. It is implemented by `redoubt_client::Volume` and [`crate::MemVolume`].
pub trait PageVolume: Send + Sync + 'static {
    /// Reads the page as of `at`, which must be an LSN that this instance knows to be durable. May block, and calls
    /// [`crate::run_blocking`] itself before a long wait.
    ///
    /// # Errors
    /// Fails if this instance is fenced, no segment can serve the read, or all copies of the page are damaged.
    fn read_page(&self, id: PageId, at: Lsn) -> PgResult<Page>;

    /// Starts reading several pages, each as by [`PageVolume::read_page`]. Never blocks.
    fn start_read(self: Arc<Self>, ids: &[PageId], at: Lsn) -> WaitForPagesFn {
        let ids = ids.to_vec();
        Box::new(move || ids.iter().map(|id| self.read_page(*id, at)).collect())
    }

    /// Reads several pages through a row filter, so a returned page may lack the rows that fail the filter. A page that
    /// cannot be read is omitted. May block.
    fn read_filtered(&self, ids: &[PageId], at: Lsn, _filtering: &FilteredScanState) -> Vec<Page> {
        ids.iter().flat_map(|id| self.read_page(*id, at)).collect()
    }

    /// Reserves log space, waiting until it is available. No latch may be held.
    ///
    /// # Errors
    /// Fails if this instance is fenced, or the volume cannot be written.
    fn reserve(&self, records: u32, bytes: u32) -> PgResult<LogReservation>;

    /// Like [`PageVolume::reserve`], but returns `None` instead of waiting.
    ///
    /// # Errors
    /// See [`PageVolume::reserve`].
    fn try_reserve(&self, records: u32, bytes: u32) -> PgResult<Option<LogReservation>> {
        self.reserve(records, bytes).map(Some)
    }

    /// Asks the write throttle to let this thread's session write. Returns the wait that the session must complete
    /// first, or `None` if it may continue immediately.
    fn request_write_admission(&self) -> Option<ThrottleWait<'_>> {
        None
    }

    /// Returns the throttle's status, or `None` on an instance that does not write.
    fn throttle_status(&self) -> Option<ThrottleStatus> {
        None
    }

    /// Appends one mini-transaction, and calls `stamp(i, lsn)` with each record's index and LSN, in order and before
    /// that record can be durable. The caller has the pages latched, so this never waits and cannot fail.
    fn append(
        &self,
        budget: LogReservation,
        changes: &mut [PageChange],
        stamp: &mut dyn FnMut(usize, Lsn),
    ) -> AppendedRange;

    /// Returns the VDL: the highest consistency point that no crash can lose. This is a single atomic load.
    fn vdl(&self) -> Lsn;

    /// Waits until the VDL has reached `lsn`. May block.
    ///
    /// # Errors
    /// Fails if this instance is fenced. That does not imply that `lsn` is not durable.
    fn wait_durable_blocking(&self, lsn: Lsn) -> PgResult<()>;

    /// Sets the read floor: the caller will no longer read any page at an LSN below `lsn`.
    fn set_read_floor(&self, lsn: Lsn);

    /// Makes sure that the volume has pages up to and including `up_to`. May block.
    ///
    /// # Errors
    /// When the volume cannot grow.
    fn reserve_pages(&self, up_to: PageId) -> PgResult<()>;
}
