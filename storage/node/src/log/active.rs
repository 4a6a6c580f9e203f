//! The in-memory index of a log chunk that is still being written. It maps each page to its records.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};

use redoubt_page::{Lsn, PageId, PgId, RecordSummary};

use super::entry::IndexEntry;
use super::page_hash::PageIdBuildHasher;

/// Marks the end of a page's linked list of entries.
const END_OF_LIST: u32 = u32::MAX;
const ENTRIES_LINKED_PER_STEP: usize = 8192;

/// The lowest and highest LSN of each protection group in a chunk. An ordered map, so that iteration is deterministic.
pub type LsnRanges = BTreeMap<PgId, (Lsn, Lsn)>;

/// The in-memory index from page to records for one log chunk. The index cannot grow without bound, because each entry
/// belongs to a record in the fixed-size chunk.
#[derive(Debug, Default)]
pub struct ActiveIndex {
    entries: Vec<IndexEntry>,
    page_lists: RefCell<EntryListsByPage>,
    lsn_ranges: LsnRanges,
    /// The page-discarding records in this log chunk that the shard has not yet taken in order to free their pages'
    /// disk space.
    pub(super) discards: Vec<(PgId, PageId, Lsn)>,
}

/// A linked list of index entries for each page. The lists are built lazily on lookup, so a chunk that is never read
/// needs none.
#[derive(Debug, Default)]
struct EntryListsByPage {
    /// For each page, its newest entry in the log chunk's index.
    newest_entry_by_page: HashMap<PageId, u32, PageIdBuildHasher>,
    /// For each entry in the log chunk's index, the previous entry for the same page.
    previous_entry: Vec<u32>,
}

impl ActiveIndex {
    /// Returns an empty index with capacity for about as many entries as this one, so that it need not grow while
    /// commits are waiting.
    pub fn empty_with_similar_capacity(&self) -> Self {
        Self { entries: Vec::with_capacity(self.entries.len() + self.entries.len() / 8), ..Self::default() }
    }

    /// Adds a durable record's entry to the index of the log chunk that is being written.
    pub fn add(&mut self, pg: PgId, entry: IndexEntry) {
        self.entries.push(entry);
        extend_lsn_range(&mut self.lsn_ranges, pg, entry.lsn);
    }

    /// Remembers a durable record if it discards a page, so that the shard can free the page's space.
    pub fn track_discard(&mut self, record: &RecordSummary) {
        if record.is_discard {
            self.discards.push((record.header.pg, record.header.page_id, record.header.lsn));
        }
    }

    /// Returns the number of index entries.
    pub fn entry_count(&self) -> usize {
        self.entries.len()
    }

    /// Returns the number of protection groups that have records in this chunk.
    pub fn group_count(&self) -> usize {
        self.lsn_ranges.len()
    }

    /// Returns, for each protection group, the lowest and highest LSN of its records in this log chunk.
    pub fn lsn_ranges(&self) -> &LsnRanges {
        &self.lsn_ranges
    }

    /// Links the next batch of index entries into the per-page lists. Returns whether unlinked entries remain.
    pub fn link_next_entry_batch(&self) -> bool {
        let EntryListsByPage { newest_entry_by_page: newest_entry, previous_entry } =
            &mut *self.page_lists.borrow_mut();
        for entry in self.entries[previous_entry.len()..].iter().take(ENTRIES_LINKED_PER_STEP) {
            let place = u32::try_from(previous_entry.len()).expect("a chunk has fewer than 2^32 records");
            previous_entry.push(newest_entry.insert(entry.page, place).unwrap_or(END_OF_LIST));
        }
        previous_entry.len() < self.entries.len()
    }

    /// Calls `visit` for each entry of the page, newest first.
    pub fn for_each_page_entry(&self, page: PageId, mut visit: impl FnMut(&IndexEntry)) {
        while self.link_next_entry_batch() {}
        let EntryListsByPage { newest_entry_by_page: newest_entry, previous_entry } =
            &*self.page_lists.borrow();
        let mut place = newest_entry.get(&page).copied().unwrap_or(END_OF_LIST);
        while place != END_OF_LIST {
            visit(&self.entries[place as usize]);
            place = previous_entry[place as usize];
        }
    }

    /// The entries in the order in which they were added.
    pub fn entries(&self) -> &[IndexEntry] {
        &self.entries
    }

    /// Returns the entries sorted by page and then by LSN.
    pub fn sorted_entries(&self) -> Vec<IndexEntry> {
        let mut entries: Vec<IndexEntry> = self.entries.clone();
        entries.sort_unstable_by_key(index_sort_key);
        entries
    }

    /// Returns the entries for a range of pages, unsorted.
    pub fn entries_for_pages(&self, pages: &std::ops::Range<u64>) -> Vec<IndexEntry> {
        self.entries.iter().copied().filter(|entry| pages.contains(&entry.page.get())).collect()
    }
}

/// The key by which an index is sorted.
pub fn index_sort_key(entry: &IndexEntry) -> (PageId, Lsn, u32) {
    (entry.page, entry.lsn, entry.first_sector)
}

/// Extends a protection group's LSN range to include `lsn`.
pub fn extend_lsn_range(ranges: &mut LsnRanges, pg: PgId, lsn: Lsn) {
    let range = ranges.entry(pg).or_insert((lsn, lsn));
    *range = (range.0.min(lsn), range.1.max(lsn));
}
