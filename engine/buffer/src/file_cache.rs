//! Pages that the pool has dropped, in a local file: the next miss costs a `pread` instead of a trip to storage.
//!
//! The file is believed in nothing. The index, in memory, has the LSN that each page had when it left the pool, and what
//! is read counts only if it is that page at that LSN with a good checksum. So reads and writes need no lock and may race,
//! fail or rot: the worst outcome is a miss.
//!
//! Entries that an earlier process saved are *unverified*, and are not read until the pages that changed since are known.

mod files;

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use redoubt_page::{Lsn, Page, PageId};
use rustc_hash::FxHashMap;

pub use files::CacheFiles;

/// Prime, so that pages at any regular distance spread over all of them.
const SHARDS: usize = 31;
/// A smaller cache has one shard.
const MIN_SHARDED_PAGES: usize = 2048;
/// A version that was read so often through its patch is written whole.
const PATCHED_READS: u8 = 4;

/// A version of a page, and the block of the file cache that holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CachedPage {
    /// Where it is.
    pub block: u64,
    /// The page.
    pub id: PageId,
    /// Its version.
    pub lsn: Lsn,
}

/// Pages and blocks are dealt out to the shards by their numbers.
pub(crate) struct FileCache {
    files: CacheFiles,
    shards: Box<[Shard]>,
}

#[repr(align(128))]
struct Shard {
    index: Mutex<Index>,
    hits: AtomicU64,
}

#[derive(Default)]
struct Index {
    capacity_pages: usize,
    places: FxHashMap<PageId, usize>,
    slots: Vec<Slot>,
    /// Slots without a page.
    free: Vec<usize>,
    hand: usize,
}

#[derive(Clone, Copy, Default)]
struct Slot {
    /// The page and its newest version outside the pool.
    page: Option<(PageId, Lsn)>,
    is_unverified: bool,
    was_read: bool,
    patched_reads: u8,
    /// The slot is free, and its block may still take space.
    is_garbage: bool,
}

/// A page that the index names, and the file has yet to get.
pub(crate) struct Unwritten {
    place: usize,
    page: Page,
    /// The slot has held an older version.
    may_patch: bool,
}

impl FileCache {
    /// Of `saved`, what does not fit is left out.
    pub(crate) fn new(files: CacheFiles, capacity_pages: usize, saved: &[CachedPage]) -> Self {
        let count = if capacity_pages < MIN_SHARDED_PAGES { 1 } else { SHARDS };
        let empty = |_| Index { capacity_pages: capacity_pages / count, ..Index::default() };
        let mut indexes: Vec<_> = (0..count).map(empty).collect();
        for page in saved.iter().filter(|page| page.block % count as u64 == page.id.get() % count as u64) {
            indexes[page.block as usize % count].adopt(page.block as usize / count, page);
        }
        let shard = |mut index: Index| {
            index.free = (0..index.slots.len()).filter(|place| index.slots[*place].page.is_none()).collect();
            Shard { index: Mutex::new(index), hits: AtomicU64::new(0) }
        };
        Self { files, shards: indexes.into_iter().map(shard).collect() }
    }

    /// Notes the version in which a page leaves the pool. Called before anybody can miss it there: from then on no older
    /// version is read.
    pub(crate) fn admit(&self, page: Page) -> Option<Unwritten> {
        let version = Some((page.page_id(), page.lsn()));
        let mut index = self.shard(page.page_id()).index.lock();
        let place = index.place_for(page.page_id())?;
        let slot = &mut index.slots[place];
        let may_patch = slot.page.is_some() && slot.page != version;
        let is_due = slot.page != version || slot.patched_reads >= PATCHED_READS;
        let patched_reads = if is_due { 0 } else { slot.patched_reads };
        *slot = Slot { page: version, was_read: slot.was_read, patched_reads, ..Slot::default() };
        drop(index);
        is_due.then_some(Unwritten { place, page, may_patch })
    }

    /// Writes a page. A disk that fails or is full gets its space back, and the cache starts again at half its size.
    pub(crate) fn write(&self, Unwritten { place, mut page, may_patch }: Unwritten) {
        page.seal(page.page_id());
        let id = page.page_id();
        if self.files.write(self.block(id.get(), place), &page, may_patch).is_ok()
            || place >= self.shard(id).index.lock().slots.len()
        {
            return;
        }
        for shard in &self.shards {
            let mut index = shard.index.lock();
            // Another thread whose write has failed may have been here.
            if !index.slots.is_empty() {
                *index = Index { capacity_pages: index.slots.len() / 2, ..Index::default() };
            }
        }
        let _in_vain = self.files.clear();
    }

    /// The page as it left the pool. The caller keeps others from bringing it into the pool meanwhile.
    pub(crate) fn read(&self, id: PageId) -> Option<Page> {
        let (place, lsn) = {
            let mut index = self.shard(id).index.lock();
            let (place, lsn) = index.find(id)?;
            index.slots[place].was_read = true;
            (place, lsn)
        };
        let Some((page, is_patched)) =
            self.files.read(CachedPage { block: self.block(id.get(), place), id, lsn })
        else {
            self.forget(id);
            return None;
        };
        if is_patched && let Some(slot) = self.shard(id).index.lock().slots.get_mut(place) {
            slot.patched_reads = slot.patched_reads.saturating_add(1);
        }
        self.shard(id).hits.fetch_add(1, Ordering::Relaxed);
        Some(page)
    }

    /// The page has changed outside the pool.
    pub(crate) fn forget(&self, id: PageId) {
        self.shard(id).index.lock().remove(id);
    }

    /// Keeps the unverified pages that are current, and forgets the others. Returns how many it keeps.
    pub(crate) fn verify(&self, is_current: &dyn Fn(PageId, Lsn) -> bool) -> usize {
        let mut kept = 0;
        for shard in &self.shards {
            let mut index = shard.index.lock();
            for place in 0..index.slots.len() {
                let slot = &mut index.slots[place];
                match slot.page.filter(|_| std::mem::take(&mut slot.is_unverified)) {
                    Some((id, lsn)) if is_current(id, lsn) => kept += 1,
                    Some((id, _)) => index.remove(id),
                    None => {}
                }
            }
        }
        kept
    }

    pub(crate) fn find(&self, id: PageId) -> Option<CachedPage> {
        let (place, lsn) = self.shard(id).index.lock().find(id)?;
        Some(CachedPage { block: self.block(id.get(), place), id, lsn })
    }

    /// The runs of free blocks in which one has become free since the last call. They are whole runs because
    /// neighbours share blocks of the disk, and a hole frees only those that it covers.
    pub(crate) fn take_garbage(&self) -> Vec<Range<u64>> {
        if !self.shards.iter().any(|shard| shard.index.lock().has_garbage()) {
            return Vec::new();
        }
        let mut blocks = Vec::new();
        for (number, shard) in (0..).zip(&self.shards) {
            let Index { free, slots, .. } = &mut *shard.index.lock();
            blocks
                .extend(free.iter().map(|place| {
                    (self.block(number, *place), std::mem::take(&mut slots[*place].is_garbage))
                }));
        }
        blocks.sort_unstable();
        let runs = blocks.chunk_by(|a, b| a.0 + 1 == b.0).filter(|run| run.iter().any(|(_, is_new)| *is_new));
        runs.map(|run| run[0].0..run[0].0 + run.len() as u64).collect()
    }

    pub(crate) fn pages(&self) -> Vec<PageId> {
        self.shards
            .iter()
            .flat_map(|shard| shard.index.lock().places.keys().copied().collect::<Vec<_>>())
            .collect()
    }

    pub(crate) fn page_count(&self) -> usize {
        self.shards.iter().map(|shard| shard.index.lock().places.len()).sum()
    }

    pub(crate) fn hits(&self) -> u64 {
        self.shards.iter().map(|shard| shard.hits.load(Ordering::Relaxed)).sum()
    }

    fn shard(&self, id: PageId) -> &Shard {
        &self.shards[id.get() as usize % self.shards.len()]
    }

    /// The block of a slot in the shard of the page with this number.
    fn block(&self, number: u64, place: usize) -> u64 {
        (place * self.shards.len() + number as usize % self.shards.len()) as u64
    }
}

impl Index {
    fn find(&self, id: PageId) -> Option<(usize, Lsn)> {
        let place = *self.places.get(&id)?;
        let slot = &self.slots[place];
        slot.page.filter(|_| !slot.is_unverified).map(|(_, lsn)| (place, lsn))
    }

    /// `free` is a stack, so the slots that were freed last are on top.
    fn has_garbage(&self) -> bool {
        self.free.last().is_some_and(|place| self.slots[*place].is_garbage)
    }

    fn adopt(&mut self, place: usize, page: &CachedPage) {
        if place >= self.capacity_pages || self.places.contains_key(&page.id) {
            return;
        }
        self.slots.resize(self.slots.len().max(place + 1), Slot { is_garbage: true, ..Slot::default() });
        if self.slots[place].page.is_none() {
            self.slots[place] =
                Slot { page: Some((page.id, page.lsn)), is_unverified: true, ..Slot::default() };
            self.places.insert(page.id, place);
        }
    }

    fn remove(&mut self, id: PageId) {
        if let Some(place) = self.places.remove(&id) {
            self.slots[place] = Slot { is_garbage: true, ..Slot::default() };
            self.free.push(place);
        }
    }

    /// The page's slot: its old one, a free one, a new one, or by the clock one that was not read since the hand last passed.
    fn place_for(&mut self, id: PageId) -> Option<usize> {
        if let Some(place) = self.places.get(&id) {
            return Some(*place);
        }
        if self.free.is_empty() && self.slots.len() < self.capacity_pages {
            self.hand = self.slots.len();
            self.free.push(self.hand);
            self.slots.push(Slot::default());
        }
        while self.free.is_empty() {
            self.hand = (self.hand + 1).checked_rem(self.slots.len())?;
            if !std::mem::take(&mut self.slots[self.hand].was_read) {
                self.remove(self.slots[self.hand].page?.0);
            }
        }
        let place = self.free.pop()?;
        self.places.insert(id, place);
        Some(place)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hole_covers_the_neighbours_that_were_freed_before() {
        let files = [(); 2].map(|()| tempfile::tempfile().expect("a file"));
        let pages = (0..100).map(|block| CachedPage { block, id: PageId::new(block), lsn: Lsn::new(1) });
        let cache = FileCache::new(CacheFiles::new(files, None), MIN_SHARDED_PAGES, &Vec::from_iter(pages));
        let forget = |pages: &[u64]| {
            pages.iter().for_each(|page| cache.forget(PageId::new(*page)));
            cache.take_garbage()
        };
        assert_eq!(forget(&[30, 32, 50]), [30..31, 32..33, 50..51]);
        assert_eq!(forget(&[]), []);
        assert_eq!(forget(&[31, 70]), [30..33, 70..71]);
    }
}
