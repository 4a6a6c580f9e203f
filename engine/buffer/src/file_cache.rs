//! Pages that the pool has dropped, in a local file: the next miss costs a `pread` instead of a trip to storage.
//!
//! The file is believed in nothing. The index, in memory, has the LSN that each page had when it left the pool, and what
//! is read counts only if it is that page at that LSN with a good checksum. So reads and writes need no lock and may race,
//! fail or rot: the worst outcome is a miss.
//!
//! Entries that an earlier process saved are *unverified*, and are not read until the pages that changed since are known.

mod compression;
mod files;
mod index;

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use redoubt_page::{Lsn, Page, PageId};

use crate::ColdReads;
use compression::Codec;
use files::Packed;
pub use files::{CacheFiles, CacheSlot};
use index::Index;

/// Prime, so that pages at any regular distance spread over all of them.
const SHARDS: usize = 31;
/// A smaller cache has one shard.
const MIN_SHARDED_BLOCKS: usize = 2048;
/// A version that was read so often through its patch is written whole.
const PATCHED_READS: u8 = 4;

/// A version of a page, and the slot of the file cache that holds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CachedPage {
    /// Where it is.
    pub slot: CacheSlot,
    /// The page.
    pub id: PageId,
    /// Its version.
    pub lsn: Lsn,
}

/// Pages and blocks are dealt out to the shards by their numbers.
pub(crate) struct FileCache {
    files: CacheFiles,
    shards: Box<[Shard]>,
    exceeds_memory: AtomicBool,
}

#[repr(align(128))]
struct Shard {
    index: Mutex<Index>,
    hits: AtomicU64,
}

/// A page that the index names, and the file has yet to get.
pub(crate) struct Unwritten {
    page: Page,
    /// The slot of an older version.
    older: Option<CacheSlot>,
}

impl FileCache {
    /// Of `saved`, what does not fit is left out.
    pub(crate) fn new(files: CacheFiles, capacity_blocks: usize, saved: &[CachedPage]) -> Self {
        let count = if capacity_blocks < MIN_SHARDED_BLOCKS { 1 } else { SHARDS };
        let mut indexes: Vec<_> =
            (0..count).map(|shard| Index::new(shard, count, capacity_blocks / count)).collect();
        saved.iter().for_each(|page| indexes[page.id.get() as usize % count].adopt(page));
        let shard = |mut index: Index| {
            index.list_free_blocks();
            Shard { index: Mutex::new(index), hits: AtomicU64::new(0) }
        };
        Self {
            files,
            shards: indexes.into_iter().map(shard).collect(),
            exceeds_memory: AtomicBool::new(false),
        }
    }

    /// While the kernel can cache the file, a miss should cost little processor time. Beyond that, it should cost one short read.
    pub(crate) fn set_exceeds_memory(&self, exceeds_memory: bool) {
        if self.exceeds_memory.swap(exceeds_memory, Ordering::Relaxed) != exceeds_memory {
            self.files.allow_readahead(!exceeds_memory);
        }
    }

    pub(crate) fn exceeds_memory(&self) -> bool {
        self.exceeds_memory.load(Ordering::Relaxed)
    }

    /// Notes the version in which a page leaves the pool. Called before anybody can miss it there: from then on no older
    /// version is read.
    pub(crate) fn admit(&self, page: Page) -> Option<Unwritten> {
        let mut index = self.shard(page.page_id()).index.lock();
        let entry = index.entries.entry(page.page_id()).or_default();
        let has_changed = std::mem::replace(&mut entry.lsn, page.lsn()) != page.lsn();
        entry.is_unverified = false;
        let may_patch = !self.exceeds_memory();
        let max_patched_reads = if may_patch { PATCHED_READS } else { 1 };
        (has_changed || entry.slot.is_none() || entry.patched_reads >= max_patched_reads).then(|| {
            entry.patched_reads = 0;
            Unwritten { page, older: entry.slot.filter(|_| has_changed && may_patch) }
        })
    }

    /// Writes a page. A disk that fails or is full gets its space back, and the cache starts again at half its size.
    pub(crate) fn write(&self, Unwritten { mut page, older }: Unwritten) {
        let id = page.page_id();
        page.seal(id);
        let written = older.and_then(|slot| self.files.write_patch(slot, &page)).unwrap_or_else(|| {
            let packed = Packed::of(&page, if self.exceeds_memory() { Codec::Zstd } else { Codec::Lz4 });
            let slot = self.shard(id).index.lock().place(id, page.lsn(), packed.slots_per_block());
            slot.map_or(Ok(()), |slot| self.files.write(slot, packed))
        });
        // Another thread whose write has failed may have emptied the cache.
        if written.is_err() && self.find(id).is_some() {
            self.shards.iter().for_each(|shard| shard.index.lock().clear_and_halve());
            let _in_vain = self.files.clear();
        }
    }

    /// The page as it left the pool. The caller keeps others from bringing it into the pool meanwhile.
    pub(crate) fn read(&self, id: PageId) -> Option<Page> {
        let cached = self.shard(id).index.lock().find_to_read(id)?;
        let Some((page, is_patched)) = self.files.read(cached) else {
            self.forget(id);
            return None;
        };
        if is_patched && let Some(entry) = self.shard(id).index.lock().entries.get_mut(&id) {
            entry.patched_reads = entry.patched_reads.saturating_add(1);
        }
        self.shard(id).hits.fetch_add(1, Ordering::Relaxed);
        if self.exceeds_memory() {
            ColdReads::note();
        }
        Some(page)
    }

    /// Starts to read those of the pages that it has from the disk, all at once.
    pub(crate) fn prefetch(&self, ids: impl Iterator<Item = PageId>) {
        self.files.prefetch(ids.filter_map(|id| self.shard(id).index.lock().find_to_prefetch(id)));
    }

    /// Whether it has the page, probably in the kernel's cache or on its way there.
    pub(crate) fn has_in_memory(&self, id: PageId) -> bool {
        let index = self.shard(id).index.lock();
        index.find(id).is_some() && (!self.exceeds_memory() || index.entries[&id].is_prefetched)
    }

    /// The page has changed outside the pool.
    pub(crate) fn forget(&self, id: PageId) {
        self.shard(id).index.lock().remove(id);
    }

    /// Keeps the unverified pages that are current, and forgets the others. Returns how many it keeps.
    pub(crate) fn verify(&self, is_current: &dyn Fn(PageId, Lsn) -> bool) -> usize {
        self.shards.iter().map(|shard| shard.index.lock().verify(is_current)).sum()
    }

    pub(crate) fn find(&self, id: PageId) -> Option<CachedPage> {
        self.shard(id).index.lock().find(id)
    }

    /// The runs of free blocks in which one has become free since the last call. They are whole runs because
    /// neighbours share blocks of the disk, and a hole frees only those that it covers.
    pub(crate) fn take_garbage(&self) -> Vec<Range<u64>> {
        if !self.shards.iter().any(|shard| shard.index.lock().has_garbage()) {
            return Vec::new();
        }
        let mut blocks: Vec<_> =
            self.shards.iter().flat_map(|shard| shard.index.lock().take_garbage()).collect();
        blocks.sort_unstable();
        let runs = blocks.chunk_by(|a, b| a.0 + 1 == b.0).filter(|run| run.iter().any(|(_, is_new)| *is_new));
        runs.map(|run| run[0].0..run[0].0 + run.len() as u64).collect()
    }

    pub(crate) fn pages(&self) -> Vec<PageId> {
        self.shards
            .iter()
            .flat_map(|shard| shard.index.lock().entries.keys().copied().collect::<Vec<_>>())
            .collect()
    }

    pub(crate) fn page_count(&self) -> usize {
        self.shards.iter().map(|shard| shard.index.lock().entries.len()).sum()
    }

    pub(crate) fn hits(&self) -> u64 {
        self.shards.iter().map(|shard| shard.hits.load(Ordering::Relaxed)).sum()
    }

    fn shard(&self, id: PageId) -> &Shard {
        &self.shards[id.get() as usize % self.shards.len()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hole_covers_the_neighbours_that_were_freed_before() {
        let files = [(); 2].map(|()| tempfile::tempfile().expect("a file"));
        let pages = (0..100).map(|block| CachedPage {
            slot: CacheSlot::new(block, 1, 0),
            id: PageId::new(block),
            lsn: Lsn::new(1),
        });
        let cache = FileCache::new(
            CacheFiles::new(files.each_ref(), None).expect("opened"),
            MIN_SHARDED_BLOCKS,
            &Vec::from_iter(pages),
        );
        let forget = |pages: &[u64]| {
            pages.iter().for_each(|page| cache.forget(PageId::new(*page)));
            cache.take_garbage()
        };
        assert_eq!(forget(&[30, 32, 50]), [30..31, 32..33, 50..51]);
        assert_eq!(forget(&[]), []);
        assert_eq!(forget(&[31, 70]), [30..33, 70..71]);
    }
}
