//! Reads of pages filtered by the storage nodes. Such pages bypass the pool.

use redoubt_error::PgResult;
use redoubt_interrupts::memory;
use redoubt_page::{PAGE_BYTES, Page, PageId};

use super::BufferPool;
use crate::{Count, FilteredScan, WaitEvent};

impl BufferPool {
    /// Returns each page with only the rows that pass the filter, or `None` for a page that is cached or could not be
    /// read, which the caller must pin instead. May block.
    ///
    /// # Errors
    /// Fails if the statement is interrupted. A scan that gets no rows would not otherwise check for interrupts.
    pub fn read_filtered(&self, ids: &[PageId], filtering: &FilteredScan) -> PgResult<Vec<Option<Page>>> {
        redoubt_interrupts::check()?;
        let missing: Vec<PageId> = ids.iter().copied().filter(|id| !self.is_local(*id)).collect();
        let mut pages = Vec::new();
        if !missing.is_empty() {
            // The read point is taken after the cache lookup: a page that was not cached has no earlier change above
            // this point.
            let point = self.begin_read();
            let read = || self.inner.volume.read_filtered(&missing, point.at, filtering);
            pages = WaitEvent::PageFetch.blocking(|| memory::uncharged(read));
            memory::adjust((pages.len() * PAGE_BYTES + pages.capacity() * size_of::<Page>()) as i64);
            self.end_read(point, pages.len());
            Count::BlocksRead.record(pages.len() as u64);
        }
        let mut pages = pages.into_iter().peekable();
        Ok(ids.iter().map(|id| pages.next_if(|page| page.page_id() == *id)).collect())
    }
}
