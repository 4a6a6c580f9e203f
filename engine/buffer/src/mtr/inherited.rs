//! Pages that a clone inherits from its source volume. The clone's storage has no earlier version of such a page, so
//! the first record that the clone logs for the page must be a full page image.

use redoubt_error::PgResult;
use redoubt_page::{Lsn, Op, PAGE_BYTES, PageId};

use super::Mtr;
use crate::pool::{AccessHint, BufferPool};
use crate::volume::LogReservation;

impl LogReservation {
    #[inline]
    fn is_unchanged_since_clone(&self, page_lsn: Lsn) -> bool {
        self.reservation.as_ref().is_some_and(|reservation| reservation.is_unchanged_since_clone(page_lsn))
    }
}

impl Mtr<'_> {
    #[inline]
    pub(super) fn log_inherited_pages_as_full_images(&mut self, budget: &LogReservation) {
        for (change, latch) in self.pages.iter().filter_map(|page| page.change_index.zip(page.latch.as_ref()))
        {
            let change = &mut self.changes[change];
            if budget.is_unchanged_since_clone(change.prev_page_lsn) {
                change.ops.clear();
                change.ops.push(&Op::FullImage { bytes: latch.guard.bytes() });
            }
        }
    }
}

impl BufferPool {
    /// Copies the pages that a clone still reads from its source volume into the clone's own storage, by logging a full
    /// image of each. Returns the highest LSN that any of the pages has afterwards.
    pub fn copy_inherited_pages(&self, ids: &[PageId]) -> PgResult<Lsn> {
        self.fetch_ahead(ids, AccessHint::Once);
        ids.iter().try_fold(Lsn::ZERO, |highest, id| {
            self.throttle()?;
            let pin = self.pin_with_hint(*id, AccessHint::Once)?;
            let mut mtr = self.begin_mtr(1, PAGE_BYTES + 16)?;
            let latched = mtr.latch(&pin);
            let page = mtr.page(latched).clone();
            if mtr.log_reservation.as_ref().is_some_and(|budget| budget.is_unchanged_since_clone(page.lsn()))
            {
                mtr.change(latched, &Op::FullImage { bytes: page.bytes() });
            }
            Ok(highest.max(page.lsn()).max(mtr.commit()))
        })
    }
}
