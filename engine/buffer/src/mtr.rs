//! Mini-transactions: the only way to change a page.
//!
//! An [`Mtr`] latches pages, applies operations to them immediately through [`redoubt_page::apply_op`], and collects
//! the operations in one record per page. Its commit appends all records under consecutive LSNs, sets the page LSNs,
//! and releases the latches. Other threads see all of its changes or none, and so does recovery.

use std::cell::{Cell, RefCell};
use std::mem;

use redoubt_client::must_wait_for_throttle;
use redoubt_error::PgResult;
use redoubt_page::{
    Lsn, MAX_MTR_BYTES, MAX_MTR_PAGES, Op, Page, apply_op, encode_delta, set_lsn_after_record,
};

use crate::latch::{PinnedPage, WriteLatch};
use crate::pool::BufferPool;
use crate::temporary::FIRST_TEMPORARY_PAGE;
use crate::volume::{LogReservation, PageChange};
use crate::{UsageCounter, WaitEvent};

mod image;
mod inherited;
mod replace;

/// A handle to a page latched by an [`Mtr`]. It is valid only with that MTR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LatchHandle(usize);

/// A mini-transaction.
///
/// # Panics
/// If it is dropped uncommitted after changing a page, because the page in memory would differ from the log. If that
/// happens during another panic, the process aborts, which is the only safe outcome.
pub struct Mtr<'p> {
    pool: &'p BufferPool,
    log_reservation: Option<LogReservation>,
    reserved_bytes: usize,
    reserved_record_count: usize,
    operation_bytes: usize,
    pages: Vec<LatchedPage>,
    /// The changes of each page. The first `change_count` entries belong to this MTR. The rest are kept so that the
    /// next MTR can reuse their allocations.
    changes: Vec<PageChange>,
    change_count: usize,
    /// Whether the commit checks that redo reproduces the changed pages.
    is_redo_check_enabled: bool,
}

struct LatchedPage {
    latch: Option<WriteLatch>,
    change_index: Option<usize>,
    /// The page as it was before this mini-transaction first changed it. It is saved only if changes are verified by
    /// replaying their redo records.
    before_image: Option<Page>,
}

/// Returns the consistency point (the LSN of the last record) of this thread's last mini-transaction.
pub fn last_appended_lsn() -> Lsn {
    LAST_APPENDED_LSN.get()
}

thread_local! {
    static LAST_APPENDED_LSN: Cell<Lsn> = const { Cell::new(Lsn::ZERO) };
    /// A scratch buffer for [`Mtr::insert_with_delta`].
    static DELTA_BUFFER: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    /// Empty vectors left by this thread's last mini-transaction. The next one reuses them, so that it allocates
    /// nothing.
    static SPARE_VECTORS: RefCell<(Vec<LatchedPage>, Vec<PageChange>)> = const { RefCell::new((Vec::new(), Vec::new())) };
}

/// Reserves log space for a mini-transaction that has to wait for the throttle or for free log space.
#[cold]
fn wait_for_log_reservation(pool: &BufferPool, records: u32, bytes: u32) -> PgResult<LogReservation> {
    if pool.is_temporary() {
        return WaitEvent::BufFileWrite.report_while_blocking(|| pool.volume().reserve(records, bytes));
    }
    if must_wait_for_throttle() {
        pool.wait_for_admission()?;
        if let Some(budget) = pool.volume().try_reserve(records, bytes)? {
            return Ok(budget);
        }
    }
    WaitEvent::WalWrite.report_while_blocking(|| pool.volume().reserve(records, bytes))
}

impl<'p> Mtr<'p> {
    #[inline]
    pub(crate) fn begin(pool: &'p BufferPool, max_records: usize, max_bytes: usize) -> PgResult<Self> {
        assert!(max_records <= MAX_MTR_PAGES, "an MTR changes at most {MAX_MTR_PAGES} pages");
        assert!(max_bytes <= MAX_MTR_BYTES, "an MTR has at most {MAX_MTR_BYTES} bytes");
        let volume = pool.volume();
        // Both are bounded above; the casts are exact.
        let (records, bytes) = (max_records as u32, max_bytes as u32);
        let budget = match volume.try_reserve(records, bytes)? {
            Some(budget) => budget,
            None => wait_for_log_reservation(pool, records, bytes)?,
        };
        let (pages, changes) = SPARE_VECTORS.with(|spare| mem::take(&mut *spare.borrow_mut()));
        Ok(Self {
            pool,
            log_reservation: Some(budget),
            reserved_bytes: max_bytes,
            reserved_record_count: max_records,
            operation_bytes: 0,
            pages,
            changes,
            change_count: 0,
            is_redo_check_enabled: pool.is_redo_check_enabled(),
        })
    }

    /// Latches a page exclusively until the MTR ends. The caller follows the latching order of the
    /// structure that the page belongs to.
    ///
    /// # Panics
    /// When this MTR has the page already, which would otherwise be a deadlock with itself.
    pub fn latch(&mut self, pin: &PinnedPage) -> LatchHandle {
        self.assert_not_latched(pin);
        self.add_latch(pin.latch_exclusively())
    }

    /// Like [`Mtr::latch`], but returns the existing handle if this MTR has already latched the page.
    pub fn get_or_latch(&mut self, pin: &PinnedPage) -> LatchHandle {
        let is_it =
            |page: &LatchedPage| page.latch.as_ref().is_some_and(|latch| latch.guard.page_id() == pin.id());
        match self.pages.iter().position(is_it) {
            Some(place) => LatchHandle(place),
            None => self.add_latch(pin.latch_exclusively()),
        }
    }

    /// Returns the page, including the changes made so far.
    #[inline]
    pub fn page(&self, page: LatchHandle) -> &Page {
        &self.pages[page.0].latch.as_ref().expect("the page was released").guard
    }

    /// Releases the latch of a page that this MTR has not changed.
    ///
    /// # Panics
    /// If this MTR has changed the page.
    pub fn release(&mut self, page: LatchHandle) {
        let latched = &mut self.pages[page.0];
        assert!(latched.change_index.is_none(), "a changed page stays latched until the MTR commits");
        latched.latch = None;
    }

    /// Applies one operation to the page immediately and records it.
    ///
    /// # Panics
    /// If the operation cannot be applied to the page, or the MTR's budget is used up. The caller must check both
    /// before its first change, because changes cannot be undone.
    pub fn change(&mut self, page: LatchHandle, op: &Op<'_>) {
        let latched = &mut self.pages[page.0];
        let image = &mut latched.latch.as_mut().expect("the page was released").guard;
        if self.is_redo_check_enabled && latched.before_image.is_none() {
            latched.before_image = Some((**image).clone());
        }
        let change = match latched.change_index {
            Some(change) => change,
            None => {
                assert!(
                    self.change_count < self.reserved_record_count,
                    "the MTR changes more pages than it reserved"
                );
                if self.change_count == self.changes.len() {
                    self.changes.push(PageChange::default());
                }
                let change = &mut self.changes[self.change_count];
                change.page = image.page_id();
                change.prev_page_lsn = image.lsn();
                latched.change_index = Some(self.change_count);
                self.change_count += 1;
                self.change_count - 1
            }
        };
        if let Err(error) = apply_op(image, op) {
            panic!("page {} cannot take {}: {error}", image.page_id(), redoubt_page::describe_op(op));
        }
        let ops = &mut self.changes[change].ops;
        let len_before = ops.len_bytes();
        ops.push(op);
        self.operation_bytes += ops.len_bytes() - len_before;
        assert!(self.operation_bytes <= self.reserved_bytes, "the MTR has more bytes than it reserved");
    }

    /// Inserts an item without shifting slots. Logs the item as a delta against the one in `source_slot` if the delta
    /// is shorter than the item.
    ///
    /// # Panics
    /// See [`Mtr::change`].
    pub fn insert_with_delta(&mut self, page: LatchHandle, slot: u16, source_slot: u16, bytes: &[u8]) {
        DELTA_BUFFER.with_borrow_mut(|delta| {
            delta.clear();
            encode_delta(self.page(page).item(source_slot).unwrap_or_default(), bytes, delta);
            if delta.len() + size_of_val(&source_slot) < bytes.len() {
                self.change(page, &Op::CopyItem { slot, source_slot, delta });
            } else {
                self.change(page, &Op::InsertItem { slot, bytes, shifts_slots: false });
            }
        });
    }

    /// Latches a page and discards its content. The page's record, including any later changes in this MTR, does not
    /// depend on an earlier page version.
    pub fn discard(&mut self, pin: &PinnedPage) -> LatchHandle {
        let page = self.latch(pin);
        self.change(page, &Op::Discard);
        self.changes[self.change_count - 1].prev_page_lsn = Lsn::ZERO;
        page
    }

    /// Whether this mini-transaction has changed any page.
    #[inline]
    pub fn is_changed(&self) -> bool {
        self.change_count > 0
    }

    /// Bytes of operations recorded so far.
    pub fn operation_bytes(&self) -> usize {
        self.operation_bytes
    }

    /// Appends the records, sets the page LSNs, releases the latches, and returns the consistency point. If nothing was
    /// changed, or only pages of temporary relations, logs nothing and returns [`Lsn::ZERO`].
    pub fn commit(self) -> Lsn {
        self.commit_with_callback(|_| ())
    }

    /// Like [`Mtr::commit`], but calls `on_cpl` with the consistency point before the VDL can pass it. The callback
    /// runs inside the append, so it must be short and must not wait.
    pub fn commit_with_callback(mut self, on_cpl: impl FnOnce(Lsn)) -> Lsn {
        if self.change_count == 0 {
            return Lsn::ZERO;
        }
        let budget = self.log_reservation.take().expect("an MTR commits once");
        self.log_inherited_pages_as_full_images(&budget);
        let mut on_cpl = Some(on_cpl);
        let (pages, used) = (&mut self.pages, self.change_count);
        let appended = self.pool.volume().append(budget, &mut self.changes[..used], &mut |index, lsn| {
            let latched = pages
                .iter_mut()
                .find(|page| page.change_index == Some(index))
                .expect("each change has a page");
            let page = &mut latched.latch.as_mut().expect("a changed page is latched").guard;
            set_lsn_after_record(page, lsn);
            self.pool.last_change_lsns().record(page.page_id(), lsn);
            if index + 1 == used {
                on_cpl.take().expect("the last record is stamped once")(lsn);
            }
        });
        assert!(on_cpl.is_none(), "the volume stamps every record");
        if self.pool.is_temporary() {
            self.clear_changes();
            return Lsn::ZERO;
        }
        if self.is_redo_check_enabled {
            self.check_against_redo();
        }
        self.pool.count_mtr_and_advance_floor();
        UsageCounter::RedoRecords.record(self.change_count as u64);
        UsageCounter::RedoBytes.record(self.operation_bytes as u64);
        self.clear_changes();
        LAST_APPENDED_LSN.set(appended.consistency_point);
        appended.consistency_point
    }

    #[inline]
    fn add_latch(&mut self, latch: WriteLatch) -> LatchHandle {
        debug_assert_eq!(
            latch.guard.page_id().get() >= FIRST_TEMPORARY_PAGE,
            self.pool.is_temporary(),
            "a mini-transaction changes only the pages of its own pool"
        );
        self.pages.push(LatchedPage { latch: Some(latch), change_index: None, before_image: None });
        LatchHandle(self.pages.len() - 1)
    }

    #[inline]
    fn assert_not_latched(&self, pin: &PinnedPage) {
        assert!(
            self.pages.iter().flat_map(|page| &page.latch).all(|latch| latch.guard.page_id() != pin.id()),
            "{pin:?} is latched already"
        );
    }

    /// Asserts that applying the records to the pages' before-images reproduces the current pages byte for byte.
    #[cold]
    fn check_against_redo(&self) {
        use redoubt_page::{PgId, RecordFlags, RecordHeader, apply, decode_record, encode_record};
        for page in &self.pages {
            let (Some(change), Some(before)) = (page.change_index, &page.before_image) else { continue };
            let after: &Page = &page.latch.as_ref().expect("a changed page is latched").guard;
            let change = &self.changes[change];
            let header = RecordHeader {
                lsn: after.lsn(),
                page_id: change.page,
                pg: PgId::new(0),
                prev_pg_lsn: Lsn::ZERO,
                prev_page_lsn: change.prev_page_lsn,
                prev_volume_lsn: Lsn::ZERO,
                flags: RecordFlags::NONE,
            };
            let mut record = Vec::new();
            encode_record(&header, change.ops.as_bytes(), &mut record);
            let mut redone = before.clone();
            let record = decode_record(&record).expect("what was encoded decodes");
            apply(&mut redone, &record).expect("what was done can be redone");
            assert!(redone == *after, "redo of page {} differs from what was done", change.page);
        }
    }

    #[inline]
    fn clear_changes(&mut self) {
        for change in &mut self.changes[..self.change_count] {
            change.ops.clear();
        }
        self.change_count = 0;
    }
}

impl Drop for Mtr<'_> {
    fn drop(&mut self) {
        assert!(self.change_count == 0, "an MTR that has changed pages was dropped without being committed");
        self.pages.clear();
        let (pages, changes) = (mem::take(&mut self.pages), mem::take(&mut self.changes));
        // The thread-local may already be destroyed if the thread is exiting. Then there is no next MTR to reuse the
        // vectors.
        let _ = SPARE_VECTORS.try_with(|spare| *spare.borrow_mut() = (pages, changes));
    }
}
