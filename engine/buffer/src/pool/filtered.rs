//! Reads of pages filtered by the storage nodes. Such pages bypass the pool.

use redoubt_error::PgResult;
use redoubt_interrupts::memory;
use redoubt_page::{PAGE_BYTES, Page, PageId};

use super::BufferPool;
use crate::{FilteredScanState, UsageCounter, WaitEvent};

impl BufferPool {
    /// Returns each page with only the rows that pass the filter, or `None` for a page that is cached or could not be
    /// read, which the caller must pin instead. May block.
    ///
    /// # Errors
    /// Fails if the statement is interrupted. A scan that gets no rows would not otherwise check for interrupts.
    pub fn read_filtered(
        &self,
        ids: &[PageId],
        filtering: &FilteredScanState,
    ) -> PgResult<Vec<Option<Page>>> {
        redoubt_interrupts::check()?;
        let missing: Vec<PageId> = ids.iter().copied().filter(|id| !self.is_cached_locally(*id)).collect();
        let mut pages = Vec::new();
        if !missing.is_empty() {
            // The read point is taken after the cache lookup: a page that was not cached has no earlier change above
            // this point.
            let point = self.register_read_point();
            let read = || self.inner.volume.read_filtered(&missing, point.lsn, filtering);
            pages = WaitEvent::PageFetch.report_while_blocking(|| memory::without_memory_accounting(read));
            memory::adjust_session_memory_charge(
                (pages.len() * PAGE_BYTES + pages.capacity() * size_of::<Page>()) as i64,
            );
            self.end_read(point, pages.len());
            UsageCounter::BlocksRead.record(pages.len() as u64);
        }
        let mut pages = pages.into_iter().peekable();
        Ok(ids.iter().map(|id| pages.next_if(|page| page.page_id() == *id)).collect())
    }
}
