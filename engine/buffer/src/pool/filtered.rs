//! Pages that storage has filtered. They go past the pool.

use redoubt_error::PgResult;
use redoubt_page::{Page, PageId};

use super::BufferPool;
use crate::blocking::check_interrupts;
use crate::{Count, Filtering, Wait};

impl BufferPool {
    /// What a filter leaves of each page. Nothing for one that is cached or could not be read: the caller pins that. May block.
    ///
    /// # Errors
    /// When the statement is to end: a scan that gets no rows would not notice.
    pub fn read_filtered(&self, ids: &[PageId], filtering: &Filtering) -> PgResult<Vec<Option<Page>>> {
        check_interrupts()?;
        let missing: Vec<PageId> = ids.iter().copied().filter(|id| !self.is_local(*id)).collect();
        let mut pages = Vec::new();
        if !missing.is_empty() {
            // Taken after the look: a page that was not here has no earlier change above this point.
            let point = self.begin_read();
            pages =
                Wait::PageFetch.blocking(|| self.inner.volume.read_filtered(&missing, point.at, filtering));
            self.end_read(point, pages.len());
            Count::BlocksRead.note(pages.len() as u64);
        }
        let mut pages = pages.into_iter().peekable();
        Ok(ids.iter().map(|id| pages.next_if(|page| page.page_id() == *id)).collect())
    }
}
