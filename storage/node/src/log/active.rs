//! The index of a chunk that is still being written: page to records, in memory.

use std::collections::{BTreeMap, HashMap};

use redoubt_page::{Lsn, PageId, PgId, RecordOutline};

use super::entry::IndexEntry;
use super::page_hash::PageHash;

/// No entry: the end of a page's list.
const NONE: u32 = u32::MAX;

/// The lowest and highest record of each protection group in a chunk, in the order of their numbers: whoever goes through
/// them must come to the same end each time.
pub type LsnRanges = BTreeMap<PgId, (Lsn, Lsn)>;

/// Page to records of one chunk. Its size is bounded by the chunk's, as every entry has a record there.
#[derive(Debug, Default)]
pub struct ActiveIndex {
    /// Every entry, with the place of the one before it of the same page.
    entries: Vec<(IndexEntry, u32)>,
    /// The newest entry of each page.
    newest: HashMap<PageId, u32, PageHash>,
    ranges: LsnRanges,
    /// Discard records that the shard has not taken yet.
    pub(super) discards: Vec<(PgId, PageId, Lsn)>,
}

impl ActiveIndex {
    /// Adds an entry whose record is durable.
    pub fn add(&mut self, pg: PgId, entry: IndexEntry) {
        let place = u32::try_from(self.entries.len()).expect("a chunk has fewer than 2^32 records");
        let before = self.newest.insert(entry.page, place).unwrap_or(NONE);
        self.entries.push((entry, before));
        widen(&mut self.ranges, pg, entry.lsn);
    }

    /// Remembers a durable record if it is a discard.
    pub fn note_discard(&mut self, record: &RecordOutline) {
        if record.is_discard {
            self.discards.push((record.header.pg, record.header.page_id, record.header.lsn));
        }
    }

    /// How many entries there are.
    pub fn entry_count(&self) -> usize {
        self.entries.len()
    }

    /// How many groups have records here.
    pub fn group_count(&self) -> usize {
        self.ranges.len()
    }

    /// The lowest and highest record of each group.
    pub fn ranges(&self) -> &LsnRanges {
        &self.ranges
    }

    /// Calls `visit` for each entry of the page, the one added last first.
    pub fn for_each_of(&self, page: PageId, mut visit: impl FnMut(&IndexEntry)) {
        let mut place = self.newest.get(&page).copied().unwrap_or(NONE);
        while place != NONE {
            let (entry, before) = &self.entries[place as usize];
            visit(entry);
            place = *before;
        }
    }

    /// The entries from the one that was added in this place on.
    pub fn entries_from(&self, first: usize) -> impl Iterator<Item = IndexEntry> {
        self.entries[first..].iter().map(|(entry, _)| *entry)
    }

    /// The entries by page and, within a page, by record number.
    pub fn sorted(&self) -> Vec<IndexEntry> {
        let mut entries: Vec<IndexEntry> = self.entries_from(0).collect();
        entries.sort_unstable_by_key(index_order);
        entries
    }

    /// The entries of some pages, unsorted.
    pub fn entries_in(&self, pages: &std::ops::Range<u64>) -> Vec<IndexEntry> {
        self.entries_from(0).filter(|entry| pages.contains(&entry.page.get())).collect()
    }
}

/// The key by which an index is sorted.
pub fn index_order(entry: &IndexEntry) -> (PageId, Lsn, u32) {
    (entry.page, entry.lsn, entry.first_sector)
}

/// Takes a record number into a group's range.
pub fn widen(ranges: &mut LsnRanges, pg: PgId, lsn: Lsn) {
    let range = ranges.entry(pg).or_insert((lsn, lsn));
    *range = (range.0.min(lsn), range.1.max(lsn));
}
