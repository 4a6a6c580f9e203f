//! Pages that storage has filtered. They go past the pool.

use redoubt_error::PgResult;
use redoubt_interrupts::memory;
use redoubt_page::{PAGE_BYTES, Page, PageId};

use super::BufferPool;
use crate::{Count, Filtering, Wait};

impl BufferPool {
    /// What a filter leaves of each page. Nothing for one that is cached or could not be read: the caller pins that. May block.
    ///
    /// # Errors
    /// When the statement is to end: a scan that gets no rows would not notice.
    pub fn read_filtered(&self, ids: &[PageId], filtering: &Filtering) -> PgResult<Vec<Option<Page>>> {
        redoubt_interrupts::check()?;
        let missing: Vec<PageId> = ids.iter().copied().filter(|id| !self.is_local(*id)).collect();
        let mut pages = Vec::new();
        if !missing.is_empty() {
            // Taken after the look: a page that was not here has no earlier change above this point.
            let point = self.begin_read();
            let read = || self.inner.volume.read_filtered(&missing, point.at, filtering);
            pages = Wait::PageFetch.blocking(|| memory::uncharged(read));
            memory::adjust((pages.len() * PAGE_BYTES + pages.capacity() * size_of::<Page>()) as i64);
            self.end_read(point, pages.len());
            Count::BlocksRead.note(pages.len() as u64);
        }
        let mut pages = pages.into_iter().peekable();
        Ok(ids.iter().map(|id| pages.next_if(|page| page.page_id() == *id)).collect())
    }
}
