//! Replacing a page whose copies on the storage nodes differ (decision 95).

use redoubt_error::{PgError, PgResult, code};
use redoubt_page::{Lsn, Op, PAGE_BYTES, Page};

use crate::pool::{AccessHint, BufferPool};

impl BufferPool {
    /// Replaces the page's contents with `image`, using a record that depends on no earlier version, so that every copy
    /// can apply it. Returns false and writes nothing if the page has changed after `read_at`. In both cases the page
    /// is durable on return.
    ///
    /// The caller must have tried to pin the page before `read_at`, and must still hold that pin. Otherwise a change
    /// could be missed.
    ///
    /// # Errors
    /// `XX001` if the image is malformed, or any error from the volume.
    pub fn replace_page(&self, image: &Page, read_at: Lsn) -> PgResult<bool> {
        if !image.is_initialised() || image.validate().is_err() {
            let message = format!("the image of page {} is malformed", image.page_id());
            return Err(PgError::new(code::DATA_CORRUPTED, message));
        }
        let mut mtr = self.begin_mtr(1, PAGE_BYTES + 16)?;
        let pin = self.pin_without_fetch(&mtr, image.page_id(), AccessHint::Normal);
        let page = mtr.latch(&pin);
        let current = mtr.page(page).lsn();
        if current > read_at {
            drop(mtr);
            return self.wait_durable(current).map(|()| false);
        }
        let op = if image.is_blank() { Op::Discard } else { Op::FullImage { bytes: image.bytes() } };
        mtr.change(page, &op);
        mtr.changes[0].prev_page_lsn = Lsn::ZERO;
        self.wait_durable(mtr.commit()).map(|()| true)
    }
}
