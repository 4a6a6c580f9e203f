//! Logging a page that a bulk operation has filled as one compressed image (decision 112).

use redoubt_interrupts::memory::without_memory_accounting;
use redoubt_page::{MAX_IMAGE_FRAME_BYTES, Op, PAGE_BYTES, compress_image};

use super::{LatchHandle, Mtr, last_appended_lsn};

/// A page with more free space than this keeps its ordinary record, which is short.
const MAX_FREE_BYTES: usize = PAGE_BYTES / 4 * 3;
/// The encoded size of a compressed image without its frame: the tag, the kind, the checksum and the frame's length.
const IMAGE_OVERHEAD_BYTES: usize = 1 + 1 + 4 + 2;
/// A shorter frame is not logged while more than [`MAX_UNDURABLE_RECORDS`] wait for a quorum. Back-pressure counts the
/// log's bytes, so it would let gigabytes of such pages pile up, and none of them can be evicted.
const SHORT_FRAME_BYTES: usize = PAGE_BYTES / 4;
/// A load logs one to three records for each page, so this is 20 to 64 MB of pages.
const MAX_UNDURABLE_RECORDS: u64 = 8192;

impl Mtr<'_> {
    /// Replaces the page's record with a compressed image, which the nodes store without opening it. Does nothing unless
    /// the volume accepts such images, and this one is worthwhile and fits the reservation.
    ///
    /// Call this after the page's last change. The page is compressed under the MTR's latches, so none of them may be one
    /// that all sessions need. The page must belong to a table or an index: restores look for commit times and time marks
    /// only in ordinary records.
    pub fn log_as_compressed_image(&mut self, page: LatchHandle) {
        let reservation = self.log_reservation.as_ref().and_then(|budget| budget.reservation.as_ref());
        if let Some(reservation) = reservation.filter(|reservation| reservation.accepts_compressed_images())
            && let Some(change) = self.pages[page.0].change_index
            && !reservation.is_unchanged_since_clone(self.changes[change].prev_page_lsn)
            && self.page(page).free_bytes() <= MAX_FREE_BYTES
        {
            self.replace_with_image(page, change);
        }
    }

    // Not inlined, so that callers do not pay for its large stack frame.
    #[inline(never)]
    fn replace_with_image(&mut self, page: LatchHandle, change: usize) {
        let buffer = &mut [0; MAX_IMAGE_FRAME_BYTES];
        // All sessions share the compressor's memory.
        let image = without_memory_accounting(|| compress_image(self.page(page), buffer));
        let Some(image @ Op::CompressedImage { frame, .. }) = image else { return };
        if frame.len() < SHORT_FRAME_BYTES
            && last_appended_lsn().get().saturating_sub(self.pool.vdl().get()) > MAX_UNDURABLE_RECORDS
        {
            return;
        }
        let ops = &mut self.changes[change].ops;
        let other_bytes = self.operation_bytes - ops.len_bytes();
        if other_bytes + IMAGE_OVERHEAD_BYTES + frame.len() <= self.reserved_bytes {
            ops.clear();
            ops.push(&image);
            self.operation_bytes = other_bytes + ops.len_bytes();
        }
    }
}
