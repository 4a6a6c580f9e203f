//! Pages that the pool has dropped, in a local file: the next miss costs a `pread` instead of a trip to storage.
//!
//! The file is believed in nothing. The index, in memory, has the LSN that each page had when it left the pool, and what
//! is read counts only if it is that page at that LSN with a good checksum. So reads and writes need no lock and may race,
//! fail or rot: the worst outcome is a miss.
//!
//! Entries that an earlier process saved are *unverified*, and are not read until the pages that changed since are known.

use std::fs::File;
use std::io::IoSliceMut;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use redoubt_crypto::ScratchFile;
use redoubt_page::{Lsn, Page, PageId};
use rustc_hash::FxHashMap;
use rustix::io::{ReadWriteFlags, preadv2};

use crate::blocking::blocking;

/// Prime, so that pages at any regular distance spread over all of them.
const SHARDS: usize = 31;
/// A smaller cache has one shard.
const MIN_SHARDED_PAGES: usize = 2048;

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
    file: ScratchFile,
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
    /// The slot is free, and its block may still take space.
    is_garbage: bool,
}

/// A page that the index names, and the file has yet to get.
pub(crate) struct Unwritten {
    place: usize,
    page: Page,
}

impl FileCache {
    /// Of `saved`, what does not fit is left out.
    pub(crate) fn new(file: ScratchFile, capacity_pages: usize, saved: &[CachedPage]) -> Self {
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
        Self { file, shards: indexes.into_iter().map(shard).collect() }
    }

    /// Notes the version in which a page leaves the pool. Called before anybody can miss it there: from then on no older
    /// version is read.
    pub(crate) fn admit(&self, page: Page) -> Option<Unwritten> {
        let version = Some((page.page_id(), page.lsn()));
        let mut index = self.shard(page.page_id()).index.lock();
        let place = index.place_for(page.page_id())?;
        let slot = &mut index.slots[place];
        let is_news = slot.page != version;
        *slot = Slot { page: version, was_read: slot.was_read, ..Slot::default() };
        drop(index);
        is_news.then_some(Unwritten { place, page })
    }

    /// Writes a page. A disk that fails or is full gets its space back, and the cache starts again at half its size.
    pub(crate) fn write(&self, Unwritten { place, mut page }: Unwritten) {
        page.seal(page.page_id());
        let id = page.page_id();
        if self.file.write(self.block(id.get(), place), page.bytes()).is_ok()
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
        let _in_vain = self.file.clear();
    }

    /// The page as it left the pool. The caller keeps others from bringing it into the pool meanwhile.
    pub(crate) fn read(&self, id: PageId) -> Option<Page> {
        let (place, lsn) = {
            let mut index = self.shard(id).index.lock();
            let (place, lsn) = index.find(id)?;
            index.slots[place].was_read = true;
            (place, lsn)
        };
        let mut bytes = Page::absent(id).into_box();
        let read = |file: &File, bytes: &mut [u8], offset| match preadv2(
            file,
            &mut [IoSliceMut::new(bytes)],
            offset,
            ReadWriteFlags::NOWAIT,
        ) {
            Ok(count) if count == bytes.len() => Ok(()),
            _ => blocking(|| file.read_exact_at(bytes, offset)),
        };
        let is_read = self.file.read_by(self.block(id.get(), place), &mut *bytes, read).is_ok();
        let mut page = Page::from_box(bytes);
        if is_read && page.unseal(id).is_ok() && page.lsn() == lsn {
            self.shard(id).hits.fetch_add(1, Ordering::Relaxed);
            return Some(page);
        }
        self.forget(id);
        None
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

    /// The blocks that have become free since the last call.
    pub(crate) fn take_garbage(&self) -> Vec<u64> {
        let mut blocks = Vec::new();
        for (number, shard) in (0..).zip(&self.shards) {
            let Index { free, slots, .. } = &mut *shard.index.lock();
            let garbage = free.iter().filter(|place| std::mem::take(&mut slots[**place].is_garbage));
            blocks.extend(garbage.map(|place| self.block(number, *place)));
        }
        blocks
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
