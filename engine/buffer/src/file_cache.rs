//! Pages that the pool has dropped, in a local file: the next miss costs a `pread` instead of a trip to storage.
//!
//! The file is believed in nothing. The index, in memory, has the LSN that each page had when it left the pool, and what
//! is read counts only if it is that page at that LSN with a good checksum. So reads and writes need no lock and may race,
//! fail or rot: the worst outcome is a miss. The index ends with the process, and so with its volume epoch and history.

use std::fs::File;
use std::io::IoSliceMut;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use redoubt_crypto::ScratchFile;
use redoubt_page::{Lsn, PAGE_BYTES, Page, PageId};
use rustc_hash::FxHashMap;
use rustix::io::{ReadWriteFlags, preadv2};

use crate::blocking::blocking;

pub(crate) struct FileCache {
    file: ScratchFile,
    index: Mutex<Index>,
    hits: AtomicU64,
}

struct Index {
    capacity_pages: usize,
    places: FxHashMap<PageId, usize>,
    slots: Vec<Slot>,
    hand: usize,
}

struct Slot {
    id: PageId,
    /// The page's newest version outside the pool; nothing when the slot was found not to hold it.
    lsn: Option<Lsn>,
    was_read: bool,
}

/// A page that the index names, and the file has yet to get.
pub(crate) struct Unwritten {
    place: usize,
    page: Page,
}

impl FileCache {
    pub(crate) fn new(file: File, capacity_pages: usize) -> Self {
        let index = Index { capacity_pages, places: FxHashMap::default(), slots: Vec::new(), hand: 0 };
        Self { file: ScratchFile::new(file, PAGE_BYTES), index: Mutex::new(index), hits: AtomicU64::new(0) }
    }

    /// Notes the version in which a page leaves the pool. Called before anybody can miss it there: from then on no older
    /// version is read.
    pub(crate) fn admit(&self, page: Page) -> Option<Unwritten> {
        let mut index = self.index.lock();
        let place = index.place_for(page.page_id())?;
        let is_news = index.slots[place].lsn.replace(page.lsn()) != Some(page.lsn());
        drop(index);
        is_news.then_some(Unwritten { place, page })
    }

    /// Writes a page. A disk that fails or is full gets its space back, and the cache starts again at half its size.
    pub(crate) fn write(&self, Unwritten { place, mut page }: Unwritten) {
        page.seal(page.page_id());
        if self.file.write(place as u64, page.bytes()).is_ok() {
            return;
        }
        let mut index = self.index.lock();
        if place < index.slots.len() {
            index.capacity_pages = index.slots.len() / 2;
            index.places.clear();
            index.slots.clear();
            drop(index);
            // If even that fails, the space comes back when the process ends.
            let _ = self.file.clear();
        }
    }

    /// The page as it left the pool. The caller keeps others from bringing it into the pool meanwhile.
    pub(crate) fn read(&self, id: PageId) -> Option<Page> {
        let (place, lsn) = {
            let mut index = self.index.lock();
            let place = *index.places.get(&id)?;
            index.slots[place].was_read = true;
            (place, index.slots[place].lsn?)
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
        let is_read = self.file.read_by(place as u64, &mut *bytes, read).is_ok();
        let mut page = Page::from_box(bytes);
        if is_read && page.unseal(id).is_ok() && page.lsn() == lsn {
            self.hits.fetch_add(1, Ordering::Relaxed);
            return Some(page);
        }
        self.index.lock().slots.get_mut(place).filter(|slot| slot.id == id)?.lsn = None;
        None
    }

    /// The page has changed outside the pool.
    pub(crate) fn forget(&self, id: PageId) {
        let index = &mut *self.index.lock();
        if let Some(place) = index.places.get(&id) {
            index.slots[*place].lsn = None;
        }
    }

    pub(crate) fn contains(&self, id: PageId) -> bool {
        let index = self.index.lock();
        index.places.get(&id).is_some_and(|place| index.slots[*place].lsn.is_some())
    }

    pub(crate) fn pages(&self) -> Vec<PageId> {
        self.index.lock().slots.iter().map(|slot| slot.id).collect()
    }

    pub(crate) fn page_count(&self) -> usize {
        self.index.lock().slots.len()
    }

    pub(crate) fn hits(&self) -> u64 {
        self.hits.load(Ordering::Relaxed)
    }
}

impl Index {
    /// The page's slot: its old one, a new one, or by the clock one that was not read since the hand last passed.
    fn place_for(&mut self, id: PageId) -> Option<usize> {
        if let Some(place) = self.places.get(&id) {
            return Some(*place);
        }
        let slot = Slot { id, lsn: None, was_read: false };
        if self.slots.len() < self.capacity_pages {
            self.hand = self.slots.len();
            self.slots.push(slot);
        } else {
            loop {
                self.hand = (self.hand + 1).checked_rem(self.slots.len())?;
                if !std::mem::take(&mut self.slots[self.hand].was_read) {
                    break;
                }
            }
            self.places.remove(&std::mem::replace(&mut self.slots[self.hand], slot).id);
        }
        self.places.insert(id, self.hand);
        Some(self.hand)
    }
}
