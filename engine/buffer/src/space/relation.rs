//! One relation fork: its length, and the mapping from its blocks to pages.
//!
//! The root page is the first page of the relation's first extent, so block `b` is page `b + 1` of the relation,
//! counted through its extents in order. The root's items are extent numbers, 8 bytes each:
//!
//! ```text
//! slots 0..48     data extents
//! slots 48..80    map pages, each with 672 extents
//! slots 80..656   map pages, each with 672 map pages
//! ```
//!
//! A map page is the first page of its own extent. The other 15 pages are unused, which wastes only page numbers.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use parking_lot::Mutex;
use redoubt_error::{PgError, PgResult};
use redoubt_page::{Page, PageId};

use crate::fields::{u32_at, u64_at};
use crate::kinds;
use crate::pool::BufferPool;
use crate::space::control::CONTROL_PAGE;
use crate::space::{BlockNo, EXTENT_PAGES, RelKey, RelNode, Space, corrupt_page_error};

pub(super) const DIRECT_SLOT_COUNT: u64 = 48;
pub(super) const SINGLE_INDIRECT_SLOTS: u64 = 32;
pub(super) const DOUBLE_INDIRECT_SLOTS: u64 = 576;
pub(super) const ENTRIES_PER_MAP_PAGE: u64 = 672;

/// The flag in an extent map entry that means that none of the extent's pages had ever been written when it was added
/// to the relation.
pub(super) const NEVER_WRITTEN_FLAG: u64 = 1 << 63;

const NODE_OFFSET: usize = 0;
const FORK_OFFSET: usize = 4;
pub(super) const NBLOCKS_OFFSET: u16 = 8;
const HIGH_WATER_OFFSET: usize = 12;
pub(super) const FIRST_BLOCK_OFFSET: u16 = 16;
/// The offset of the root page's field that counts recycled extents. An extent is recycled when it is truncated from
/// the front of the relation and reattached at the end. The extent that contains the root page is never recycled.
pub(super) const RECYCLED_EXTENT_COUNT_OFFSET: u16 = 20;
pub(super) const ROOT_SPECIAL_BYTES: usize = 32;

/// An open relation fork. All users of one volume share one handle per fork, through [`Space::relation`].
pub struct Relation {
    /// The fork's read statistics.
    pub read_stats: crate::RelationReadStats,
    key: RelKey,
    pool: BufferPool,
    /// The backend that owns the relation, if it is temporary.
    temporary_owner: Option<u32>,
    /// The root page. A temporary relation has none, and names the control page instead.
    root: PageId,
    nblocks: AtomicU32,
    /// The high-water mark: blocks with this number or a higher one were never written in this relation.
    high_water_mark: AtomicU32,
    pub(super) first_block: AtomicU32,
    extents: ExtentNumberCache,
    /// Held while the relation is extended or truncated (rule 5 in this crate's `README.md`).
    pub(super) extension_lock: Mutex<()>,
}

/// The location of an extent's entry in a relation's extent map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExtentMapLocation {
    /// The extent's entry is in the relation's root page.
    Direct { slot: u16 },
    /// The extent's entry is in a map page that the root page points to.
    SingleIndirect { root_slot: u16, slot: u16 },
    /// The extent's entry is in a second-level map page, which is reached through another map page.
    DoubleIndirect { root_slot: u16, middle_slot: u16, slot: u16 },
}

impl ExtentMapLocation {
    /// Returns the location of the entry for a relation's `index`th extent, or `None` if that exceeds the map's
    /// capacity.
    pub(super) fn from_extent_index(index: u64) -> Option<Self> {
        // Each quotient is bounded by the constants above; the casts are exact.
        if index < DIRECT_SLOT_COUNT {
            return Some(ExtentMapLocation::Direct { slot: index as u16 });
        }
        let index = index - DIRECT_SLOT_COUNT;
        if index < SINGLE_INDIRECT_SLOTS * ENTRIES_PER_MAP_PAGE {
            return Some(ExtentMapLocation::SingleIndirect {
                root_slot: (DIRECT_SLOT_COUNT + index / ENTRIES_PER_MAP_PAGE) as u16,
                slot: (index % ENTRIES_PER_MAP_PAGE) as u16,
            });
        }
        let index = index - SINGLE_INDIRECT_SLOTS * ENTRIES_PER_MAP_PAGE;
        let (map, slot) = (index / ENTRIES_PER_MAP_PAGE, (index % ENTRIES_PER_MAP_PAGE) as u16);
        (map < DOUBLE_INDIRECT_SLOTS * ENTRIES_PER_MAP_PAGE).then_some(ExtentMapLocation::DoubleIndirect {
            root_slot: (DIRECT_SLOT_COUNT + SINGLE_INDIRECT_SLOTS + map / ENTRIES_PER_MAP_PAGE) as u16,
            middle_slot: (map % ENTRIES_PER_MAP_PAGE) as u16,
            slot,
        })
    }
}

impl Relation {
    pub(super) fn new(key: RelKey, pool: BufferPool, root: PageId) -> Self {
        Self {
            key,
            pool,
            temporary_owner: None,
            root,
            nblocks: AtomicU32::new(0),
            high_water_mark: AtomicU32::new(0),
            first_block: AtomicU32::new(0),
            extents: ExtentNumberCache::default(),
            extension_lock: Mutex::new(()),
            read_stats: crate::RelationReadStats::default(),
        }
    }

    pub(super) fn temporary(key: RelKey, pool: BufferPool, owner: u32) -> Self {
        Self { temporary_owner: Some(owner), ..Self::new(key, pool, CONTROL_PAGE) }
    }

    /// Returns the pool that holds the relation's pages. They must be pinned and changed through this pool.
    #[inline]
    pub fn pool(&self) -> &BufferPool {
        &self.pool
    }

    /// Returns the ID of the backend that owns the relation, if it is temporary.
    #[inline]
    pub fn temporary_owner(&self) -> Option<u32> {
        self.temporary_owner
    }

    pub(super) fn reload(&self) -> PgResult<()> {
        self.load(&self.pool.pin(self.root)?.read())
    }

    /// Loads the relation's length, and the extents that are listed directly in its root page. The page must be
    /// latched.
    pub(super) fn load(&self, page: &Page) -> PgResult<()> {
        let Self { key, root, .. } = *self;
        let special = page.special();
        if page.kind() != kinds::RELATION_ROOT || special.len() != ROOT_SPECIAL_BYTES {
            return Err(corrupt_page_error(root, "it is not a relation's root"));
        }
        if u32_at(special, NODE_OFFSET) != key.node.0 || special[FORK_OFFSET] != key.fork as u8 {
            return Err(corrupt_page_error(root, "it is another relation's root"));
        }
        for slot in 0..page.slot_count().min(DIRECT_SLOT_COUNT as u16) {
            self.extents.set(u64::from(slot), extent_entry(page, slot)?);
        }
        self.first_block.store(u32_at(special, usize::from(FIRST_BLOCK_OFFSET)), Ordering::Release);
        self.high_water_mark.store(u32_at(special, HIGH_WATER_OFFSET), Ordering::Release);
        self.nblocks.store(u32_at(special, usize::from(NBLOCKS_OFFSET)), Ordering::Release);
        Ok(())
    }

    /// Returns the fork's key.
    #[inline]
    pub fn key(&self) -> RelKey {
        self.key
    }

    /// Returns the fork's length in blocks.
    #[inline]
    pub fn nblocks(&self) -> BlockNo {
        self.nblocks.load(Ordering::Acquire)
    }

    /// Returns the first existing block. Lower blocks were removed by [`Space::truncate_leading_blocks`].
    #[inline]
    pub fn first_block(&self) -> BlockNo {
        self.first_block.load(Ordering::Acquire)
    }

    pub(super) fn root(&self) -> PageId {
        self.root
    }

    pub(super) fn high_water_mark(&self) -> BlockNo {
        self.high_water_mark.load(Ordering::Acquire)
    }

    /// Encodes a length of `nblocks` as the bytes to store at [`NBLOCKS_OFFSET`] in the special area.
    pub(super) fn encode_length(&self, nblocks: BlockNo) -> [u8; 8] {
        let mut bytes = [0; 8];
        bytes[..4].copy_from_slice(&nblocks.to_le_bytes());
        bytes[4..].copy_from_slice(&self.high_water_mark().max(nblocks).to_le_bytes());
        bytes
    }

    /// Publishes a new length. The caller must hold `extension_lock`.
    pub(super) fn set_length(&self, nblocks: BlockNo) {
        self.high_water_mark.store(self.high_water_mark().max(nblocks), Ordering::Release);
        self.nblocks.store(nblocks, Ordering::Release);
    }

    #[inline]
    pub(super) fn block_page_id(&self, block: BlockNo) -> PgResult<PageId> {
        if block >= self.nblocks() {
            self.check_read_past_cached_length(block)?;
        }
        self.block_page_id_unchecked(block)
    }

    /// Checks whether a block beyond the cached length of the relation may be read. That is legitimate on a reader
    /// instance in two cases. First, other pages can point to a new block before the length has been reloaded. Second,
    /// vacuum can truncate empty blocks that a running scan still reads, even after the reader has been promoted.
    #[cold]
    fn check_read_past_cached_length(&self, block: BlockNo) -> PgResult<()> {
        // The writer publishes lengths under this lock.
        let _tail = self.extension_lock.lock();
        if self.pool.is_replaying() {
            self.reload()?;
        }
        let end = if self.pool.has_replayed_log() { self.high_water_mark() } else { self.nblocks() };
        if block < end { Ok(()) } else { Err(self.no_such_block(block)) }
    }

    /// Returns the relation's blocks among the sorted `pages`, each with its index in `pages`. The cost is linear in
    /// the number of extents.
    pub fn find_blocks_for_pages(&self, pages: &[PageId]) -> PgResult<Vec<(usize, BlockNo)>> {
        let (blocks, mut found) = (u64::from(self.first_block())..u64::from(self.nblocks()), Vec::new());
        for index in (blocks.start + 1) / EXTENT_PAGES..=blocks.end / EXTENT_PAGES {
            let Some(extent) = self.extent(index)? else { continue };
            let first = (extent & !NEVER_WRITTEN_FLAG) * EXTENT_PAGES;
            let [start, end] =
                [first, first + EXTENT_PAGES].map(|bound| pages.partition_point(|page| page.get() < bound));
            found.extend((start..end).filter_map(|at| {
                let block = (index * EXTENT_PAGES + pages[at].get() - first).checked_sub(1)?;
                blocks.contains(&block).then_some((at, block as BlockNo))
            }));
        }
        Ok(found)
    }

    pub(super) fn cached_block_page_id(&self, block: BlockNo) -> Option<PageId> {
        let position = u64::from(block) + 1;
        let extent = self.extents.get(position / EXTENT_PAGES) & !NEVER_WRITTEN_FLAG;
        (extent != 0).then(|| PageId::new(extent * EXTENT_PAGES + position % EXTENT_PAGES))
    }

    #[inline]
    pub(super) fn block_page_id_unchecked(&self, block: BlockNo) -> PgResult<PageId> {
        let position = u64::from(block) + 1;
        let extent = self.extent(position / EXTENT_PAGES)?.ok_or_else(|| self.no_such_block(block))?;
        Ok(PageId::new((extent & !NEVER_WRITTEN_FLAG) * EXTENT_PAGES + position % EXTENT_PAGES))
    }

    /// Returns the map entry of the relation's `index`th extent, including the `NEVER_WRITTEN_FLAG` bit, or `None` if
    /// the relation does not have that extent yet.
    #[inline]
    pub(super) fn extent(&self, index: u64) -> PgResult<Option<u64>> {
        match self.extents.get(index) {
            0 => self.load_extent(index),
            entry => Ok(Some(entry)),
        }
    }

    pub(super) fn set_extent(&self, index: u64, entry: u64) {
        self.extents.set(index, entry);
    }

    /// Removes the `index`th extent from a temporary relation, and returns it.
    pub(super) fn take_extent(&self, index: u64) -> Option<u64> {
        let extent = Some(self.extents.get(index)).filter(|extent| *extent != 0)?;
        self.extents.set(index, 0);
        Some(extent)
    }

    /// Reads the extent map page that has the entry of the `index`th extent, and caches all of that page's entries.
    #[cold]
    fn load_extent(&self, index: u64) -> PgResult<Option<u64>> {
        // A temporary relation's extents are all in the cache.
        if self.temporary_owner.is_some() {
            return Ok(None);
        }
        let Some(place) = ExtentMapLocation::from_extent_index(index) else { return Ok(None) };
        let Some((map, slot)) = self.locate_map_page(place)? else { return Ok(None) };
        let pin = self.pool.pin(map)?;
        let page = pin.read();
        if map != self.root && page.kind() != kinds::EXTENT_MAP {
            return Err(corrupt_page_error(map, "it is not an extent map"));
        }
        let first = index - u64::from(slot);
        let entries = if map == self.root {
            page.slot_count().min(DIRECT_SLOT_COUNT as u16)
        } else {
            page.slot_count()
        };
        for at in 0..entries {
            self.extents.set(first + u64::from(at), extent_entry(&page, at)?);
        }
        Ok((slot < entries).then(|| self.extents.get(index)))
    }

    /// Returns the page and slot that hold, or will hold, the entry at `location` in the relation's extent map. Returns
    /// `None` if that page of the map does not exist yet.
    pub(super) fn locate_map_page(&self, location: ExtentMapLocation) -> PgResult<Option<(PageId, u16)>> {
        let child = |page: PageId, slot: u16| -> PgResult<Option<PageId>> {
            let pin = self.pool.pin(page)?;
            let guard = pin.read();
            if slot >= guard.slot_count() {
                return Ok(None);
            }
            Ok(Some(Space::extent_first_page(extent_entry(&guard, slot)? & !NEVER_WRITTEN_FLAG)))
        };
        Ok(match location {
            ExtentMapLocation::Direct { slot } => Some((self.root, slot)),
            ExtentMapLocation::SingleIndirect { root_slot, slot } => {
                child(self.root, root_slot)?.map(|map| (map, slot))
            }
            ExtentMapLocation::DoubleIndirect { root_slot, middle_slot, slot } => {
                match child(self.root, root_slot)? {
                    Some(middle) => child(middle, middle_slot)?.map(|map| (map, slot)),
                    None => None,
                }
            }
        })
    }

    #[cold]
    fn no_such_block(&self, block: BlockNo) -> PgError {
        let RelNode(node) = self.key.node;
        let message =
            format!("block {block} of relation storage {node} does not exist ({} blocks)", self.nblocks());
        PgError::data_corrupted(message)
    }
}

impl std::fmt::Debug for Relation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Relation({:?}, {} blocks)", self.key, self.nblocks())
    }
}

/// Reads the extent number that a page stores as the item in `slot`. The result still includes the `NEVER_WRITTEN_FLAG`
/// bit.
pub(super) fn extent_entry(page: &Page, slot: u16) -> PgResult<u64> {
    match page.item(slot) {
        Some(bytes)
            if bytes.len() == 8
                && u64_at(bytes, 0) & !NEVER_WRITTEN_FLAG <= PageId::MAX.get() / EXTENT_PAGES =>
        {
            Ok(u64_at(bytes, 0))
        }
        _ => Err(corrupt_page_error(page.page_id(), "an extent number is missing")),
    }
}

/// A cache of extent numbers by index, readable without a lock. Unknown entries are 0. It grows by adding parts of
/// doubling size, which never move.
#[derive(Default)]
struct ExtentNumberCache {
    lazy_chunks: [OnceLock<Box<[AtomicU64]>>; 26],
}

const FIRST_PART_ENTRY_COUNT: u64 = 16;

/// Returns which part of an `ExtentNumberCache` contains `index`, and the position within that part.
#[inline]
fn extent_table_part_and_offset(index: u64) -> (usize, usize) {
    let part = (index / FIRST_PART_ENTRY_COUNT + 1).ilog2();
    (part as usize, (index - FIRST_PART_ENTRY_COUNT * ((1 << part) - 1)) as usize)
}

impl ExtentNumberCache {
    #[inline]
    fn get(&self, index: u64) -> u64 {
        let (part, at) = extent_table_part_and_offset(index);
        match self.lazy_chunks.get(part).and_then(OnceLock::get) {
            Some(entries) => entries[at].load(Ordering::Acquire),
            None => 0,
        }
    }

    fn set(&self, index: u64, entry: u64) {
        let (part, at) = extent_table_part_and_offset(index);
        let entries = self.lazy_chunks[part]
            .get_or_init(|| (0..FIRST_PART_ENTRY_COUNT << part).map(|_| AtomicU64::new(0)).collect());
        entries[at].store(entry, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_extent_has_one_map_location() {
        for (index, expect) in [
            (0, Some(ExtentMapLocation::Direct { slot: 0 })),
            (47, Some(ExtentMapLocation::Direct { slot: 47 })),
            (48, Some(ExtentMapLocation::SingleIndirect { root_slot: 48, slot: 0 })),
            (48 + 672, Some(ExtentMapLocation::SingleIndirect { root_slot: 49, slot: 0 })),
            (48 + 32 * 672 - 1, Some(ExtentMapLocation::SingleIndirect { root_slot: 79, slot: 671 })),
            (
                48 + 32 * 672,
                Some(ExtentMapLocation::DoubleIndirect { root_slot: 80, middle_slot: 0, slot: 0 }),
            ),
            (
                48 + 32 * 672 + 672 * 672,
                Some(ExtentMapLocation::DoubleIndirect { root_slot: 81, middle_slot: 0, slot: 0 }),
            ),
            (48 + 32 * 672 + 576 * 672 * 672, None),
        ] {
            assert_eq!(ExtentMapLocation::from_extent_index(index), expect, "{index}");
        }
    }

    #[test]
    fn extent_table_parts_are_contiguous() {
        let (mut part, mut at) = (0, 0);
        for index in 0..10_000 {
            assert_eq!(extent_table_part_and_offset(index), (part, at));
            at += 1;
            if at == (FIRST_PART_ENTRY_COUNT as usize) << part {
                (part, at) = (part + 1, 0);
            }
        }
        // The table has enough parts for the last extent that a root can address.
        assert!(
            extent_table_part_and_offset(
                DIRECT_SLOT_COUNT
                    + SINGLE_INDIRECT_SLOTS * ENTRIES_PER_MAP_PAGE
                    + DOUBLE_INDIRECT_SLOTS * ENTRIES_PER_MAP_PAGE * ENTRIES_PER_MAP_PAGE
            )
            .0 < 26
        );
    }
}
