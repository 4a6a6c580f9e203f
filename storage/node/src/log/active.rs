//! The index of a chunk that is still being written: page to records, in memory.

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};

use redoubt_page::{Lsn, PageId, PgId, RecordOutline};

use super::entry::IndexEntry;
use super::page_hash::PageHash;

/// No entry: the end of a page's list.
const NONE: u32 = u32::MAX;
const LINKS_PER_STEP: usize = 8192;

/// The lowest and highest record of each protection group in a chunk, in the order of their numbers: whoever goes through
/// them must come to the same end each time.
pub type LsnRanges = BTreeMap<PgId, (Lsn, Lsn)>;

/// Page to records of one chunk. Its size is bounded by the chunk's, as every entry has a record there.
#[derive(Debug, Default)]
pub struct ActiveIndex {
    entries: Vec<IndexEntry>,
    links: RefCell<Links>,
    ranges: LsnRanges,
    /// Discard records that the shard has not taken yet.
    pub(super) discards: Vec<(PgId, PageId, Lsn)>,
}

/// The entries of each page as a list. A look-up brings the lists up to date, so a chunk that nobody reads needs none.
#[derive(Debug, Default)]
struct Links {
    /// The newest entry of each page.
    newest: HashMap<PageId, u32, PageHash>,
    /// For each entry, the one before it of the same page.
    previous: Vec<u32>,
}

impl ActiveIndex {
    /// An empty index with room for about as much as this one has, so that it need not grow while commits wait.
    pub fn successor(&self) -> Self {
        Self { entries: Vec::with_capacity(self.entries.len() + self.entries.len() / 8), ..Self::default() }
    }

    /// Adds an entry whose record is durable.
    pub fn add(&mut self, pg: PgId, entry: IndexEntry) {
        self.entries.push(entry);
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

    /// Prepares some more entries for look-ups. Returns whether any are left.
    pub fn link_some(&self) -> bool {
        let Links { newest, previous } = &mut *self.links.borrow_mut();
        for entry in self.entries[previous.len()..].iter().take(LINKS_PER_STEP) {
            let place = u32::try_from(previous.len()).expect("a chunk has fewer than 2^32 records");
            previous.push(newest.insert(entry.page, place).unwrap_or(NONE));
        }
        previous.len() < self.entries.len()
    }

    /// Calls `visit` for each entry of the page, the one added last first.
    pub fn for_each_of(&self, page: PageId, mut visit: impl FnMut(&IndexEntry)) {
        while self.link_some() {}
        let Links { newest, previous } = &*self.links.borrow();
        let mut place = newest.get(&page).copied().unwrap_or(NONE);
        while place != NONE {
            visit(&self.entries[place as usize]);
            place = previous[place as usize];
        }
    }

    /// The entries in the order in which they were added.
    pub fn entries(&self) -> &[IndexEntry] {
        &self.entries
    }

    /// The entries by page and, within a page, by record number.
    pub fn sorted(&self) -> Vec<IndexEntry> {
        let mut entries: Vec<IndexEntry> = self.entries.clone();
        entries.sort_unstable_by_key(index_order);
        entries
    }

    /// The entries of some pages, unsorted.
    pub fn entries_in(&self, pages: &std::ops::Range<u64>) -> Vec<IndexEntry> {
        self.entries.iter().copied().filter(|entry| pages.contains(&entry.page.get())).collect()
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
