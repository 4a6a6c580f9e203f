//! Finds the pages that have records in the log. This is done one page range at a time, because the indexes of a full
//! log have tens of millions of entries.

use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

use redoubt_io::Storage;
use redoubt_page::PageId;

use super::entry::IndexEntry;
use super::error::LogError;
use super::ring::{Chunk, ChunkIndex, Log};
use crate::signal::yield_now;

/// The number of index blocks read before yielding to the shard's other work.
const BLOCKS_PER_YIELD: usize = 64;

/// The pages within a range of page numbers that have records in the log.
pub(crate) struct ChangedPages {
    pub page_range: Range<u64>,
    pub pages: BTreeSet<PageId>,
}

impl ChangedPages {
    /// Adds the pages that the index entries refer to. If that would make more than `limit` pages, lowers the end of
    /// the page range and drops the highest pages.
    fn add<'a>(&mut self, entries: impl Iterator<Item = &'a IndexEntry>, limit: usize) {
        let mut previous = None;
        for page in entries.map(|entry| entry.page).filter(|page| previous.replace(*page) != Some(*page)) {
            if self.page_range.contains(&page.get()) && self.pages.insert(page) && self.pages.len() > limit {
                self.page_range.end = self.pages.pop_last().expect("one was just added").get();
            }
        }
    }
}

impl<S: Storage> Log<S> {
    /// Returns the first `limit` changed pages in a range. A page counts as changed if one of the log chunks in
    /// `chunks` has a record for it that matches `filter`.
    pub(crate) async fn changed_pages(
        &self,
        chunks: Vec<Rc<Chunk>>,
        range: Range<u64>,
        limit: usize,
        filter: impl Fn(&&IndexEntry) -> bool,
    ) -> Result<ChangedPages, LogError> {
        let mut changed = ChangedPages { page_range: range, pages: BTreeSet::new() };
        let mut blocks_read = 0_usize;
        for chunk in chunks {
            let blocks = match &*chunk.index.borrow() {
                ChunkIndex::Sealed(index) => Some(index.blocks_for_range(&changed.page_range)),
                ChunkIndex::Open(_) => None,
            };
            let Some(blocks) = blocks else {
                let entries = self.index_entries_for_pages(&chunk, &changed.page_range).await?;
                changed.add(entries.iter().filter(&filter), limit);
                continue;
            };
            for block in blocks {
                let entries = self.load_index_block(&chunk, block).await?;
                changed.add(entries.iter().filter(&filter), limit);
                blocks_read += 1;
                if blocks_read.is_multiple_of(BLOCKS_PER_YIELD) {
                    yield_now().await;
                }
                if entries.last().is_some_and(|last| last.page.get() >= changed.page_range.end) {
                    break;
                }
            }
        }
        Ok(changed)
    }
}
