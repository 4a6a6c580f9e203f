//! The mapping from pages to slots for one shard of the file cache. While a block holds any page, all of its slots have
//! the same size.

use std::collections::BTreeSet;

use redoubt_page::{Lsn, PageId};
use rustc_hash::FxHashMap;

use super::CachedPage;
use super::admission::Admission;
use super::files::{CacheSlot, MAX_SLOTS_PER_BLOCK};

/// The number of times that the clock hand passes a block after its last use, before the block can be evicted.
const MAX_USAGE_COUNT: u8 = 4;

#[derive(Default)]
pub(super) struct Index {
    /// The first block of the cache file that this shard owns. Starting from that block, it owns every `stride`th one.
    first_block: usize,
    block_stride: usize,
    capacity_blocks: usize,
    pub(super) entries: FxHashMap<PageId, Entry>,
    blocks: Vec<Block>,
    /// Blocks without a page.
    free_blocks: Vec<usize>,
    /// Partly filled blocks, as (number of slots in the block, block index).
    partly_filled_blocks: BTreeSet<(u8, usize)>,
    /// How many compressed pages share a block of the cache file, as of the last allocation. The next allocation is
    /// expected to need the same size.
    last_slots_per_block: u8,
    clock_hand: usize,
    admission: Admission,
}

#[derive(Default)]
pub(super) struct Entry {
    /// The LSN of the newest version of the page that was evicted from the buffer pool.
    pub(super) lsn: Lsn,
    /// The page's location in the cache file, or `None` until the page has been compressed.
    pub(super) slot: Option<CacheSlot>,
    pub(super) is_unverified: bool,
    pub(super) patched_read_count: u8,
    /// Whether a prefetch of the page was started and the page has not been read since.
    pub(super) is_prefetched: bool,
}

#[derive(Clone, Copy, Default)]
struct Block {
    /// A bitmap of which of this file cache block's slots hold a page.
    occupied_mask: u8,
    slot_count: u8,
    page_numbers: [u64; MAX_SLOTS_PER_BLOCK as usize],
    usage_count: u8,
    /// Whether the block is free but may still use disk space.
    needs_hole_punch: bool,
}

impl Index {
    pub(super) fn new(first_block: usize, block_stride: usize, capacity_blocks: usize) -> Self {
        Self { first_block, block_stride, capacity_blocks, ..Self::default() }
    }

    pub(super) fn clear_and_halve_capacity(&mut self) {
        if !self.blocks.is_empty() {
            *self = Self::new(self.first_block, self.block_stride, self.blocks.len() / 2);
        }
    }

    /// Adds an entry saved by an earlier process, unless it conflicts with another entry.
    pub(super) fn restore_entry(&mut self, &CachedPage { slot, id, lsn }: &CachedPage) {
        let at = self.block_index(slot);
        if at >= self.capacity_blocks
            || self.file_block_number(at) != slot.block()
            || self.entries.contains_key(&id)
        {
            return;
        }
        self.blocks
            .resize(self.blocks.len().max(at + 1), Block { needs_hole_punch: true, ..Block::default() });
        let Block { occupied_mask, slot_count, .. } = self.blocks[at];
        if occupied_mask == 0
            || slot_count == slot.slots_per_block() && occupied_mask & 1 << slot.index_in_block() == 0
        {
            self.occupy_slot(slot, id);
            self.entries.insert(id, Entry { lsn, slot: Some(slot), is_unverified: true, ..Entry::default() });
        }
    }

    /// Builds the free list. Call it after the last [`Index::restore_entry`].
    pub(super) fn build_free_list(&mut self) {
        self.free_blocks = (0..self.blocks.len()).filter(|at| self.blocks[*at].occupied_mask == 0).collect();
    }

    pub(super) fn verify_saved_entries(&mut self, is_current: &dyn Fn(PageId, Lsn) -> bool) -> usize {
        let unverified = self
            .entries
            .iter_mut()
            .filter_map(|(id, entry)| std::mem::take(&mut entry.is_unverified).then_some((*id, entry.lsn)));
        let (kept, stale): (Vec<_>, Vec<_>) = unverified.partition(|(id, lsn)| is_current(*id, *lsn));
        stale.into_iter().for_each(|(id, _)| self.remove(id));
        kept.len()
    }

    pub(super) fn find(&self, id: PageId) -> Option<CachedPage> {
        let entry = self.entries.get(&id).filter(|entry| !entry.is_unverified)?;
        Some(CachedPage { slot: entry.slot?, id, lsn: entry.lsn })
    }

    pub(super) fn find_and_mark_read(&mut self, id: PageId) -> Option<CachedPage> {
        let cached = self.find(id)?;
        let at = self.block_index(cached.slot);
        self.blocks[at].usage_count = MAX_USAGE_COUNT;
        self.admission.record_hit();
        self.entries.get_mut(&id)?.is_prefetched = false;
        Some(cached)
    }

    pub(super) fn find_and_mark_prefetched(&mut self, id: PageId) -> Option<CacheSlot> {
        let entry = self.entries.get_mut(&id).filter(|entry| !entry.is_unverified)?;
        entry.is_prefetched = true;
        entry.slot
    }

    /// Whether another page probably fits without an eviction.
    pub(super) fn has_room(&self) -> bool {
        self.blocks.len() < self.capacity_blocks
            || !self.free_blocks.is_empty()
            || self.partly_filled_block(self.last_slots_per_block).is_some()
    }

    /// Decides whether the file cache should store a page evicted from the buffer pool that it does not have yet. In a
    /// full cache, each candidate moves the clock hand by at most one block, and is stored only if that block is
    /// unused.
    pub(super) fn admit(&mut self, id: PageId) -> bool {
        if self.has_room() {
            return true;
        }
        if self.blocks.is_empty() || !self.admission.is_candidate(id, self.entries.len()) {
            return false;
        }
        let next = (self.clock_hand + 1) % self.blocks.len();
        if self.blocks[next].usage_count == 0 || self.admission.has_working_set_moved() {
            return true;
        }
        self.blocks[next].usage_count -= 1;
        self.clock_hand = next;
        false
    }

    /// Allocates a slot of the given size for a page version, reusing the page's old slot if it has that size. Returns
    /// `None` if the version is no longer the newest.
    pub(super) fn allocate_slot(&mut self, id: PageId, lsn: Lsn, slots_per_block: u8) -> Option<CacheSlot> {
        let old = self.entries.get(&id).filter(|entry| entry.lsn == lsn)?.slot;
        if old.is_some_and(|slot| slot.slots_per_block() == slots_per_block) {
            return old;
        }
        self.remove(id);
        self.last_slots_per_block = slots_per_block;
        let at = self.partly_filled_block(slots_per_block).or_else(|| self.take_free_block())?;
        let slot = CacheSlot::new(
            self.file_block_number(at),
            slots_per_block,
            self.blocks[at].occupied_mask.trailing_ones() as u8,
        );
        self.occupy_slot(slot, id);
        self.entries.insert(id, Entry { lsn, slot: Some(slot), ..Entry::default() });
        Some(slot)
    }

    pub(super) fn remove(&mut self, id: PageId) {
        let Some(slot) = self.entries.remove(&id).and_then(|entry| entry.slot) else { return };
        let at = self.block_index(slot);
        let block = &mut self.blocks[at];
        block.occupied_mask &= !(1 << slot.index_in_block());
        if block.occupied_mask == 0 {
            self.partly_filled_blocks.remove(&(block.slot_count, at));
            *block = Block { needs_hole_punch: true, ..Block::default() };
            self.free_blocks.push(at);
        } else {
            self.partly_filled_blocks.insert((block.slot_count, at));
        }
    }

    /// Whether any free block of the cache file may still use disk space, because its hole has not been punched yet.
    /// The free list is a stack, so only the block freed last needs checking.
    pub(super) fn has_newly_freed_blocks(&self) -> bool {
        self.free_blocks.last().is_some_and(|at| self.blocks[*at].needs_hole_punch)
    }

    /// Returns all free blocks of the cache file, each with a flag that says whether it was freed since the last call.
    pub(super) fn take_freed_blocks(&mut self) -> Vec<(u64, bool)> {
        let free = self
            .free_blocks
            .iter()
            .map(|at| (self.file_block_number(*at), self.blocks[*at].needs_hole_punch))
            .collect();
        self.free_blocks.iter().for_each(|at| self.blocks[*at].needs_hole_punch = false);
        free
    }

    fn partly_filled_block(&self, slots_per_block: u8) -> Option<usize> {
        let mut blocks = self.partly_filled_blocks.range((slots_per_block, 0)..(slots_per_block + 1, 0));
        blocks.next().map(|(_, at)| *at)
    }

    fn occupy_slot(&mut self, slot: CacheSlot, id: PageId) {
        let at = self.block_index(slot);
        let block = &mut self.blocks[at];
        block.occupied_mask |= 1 << slot.index_in_block();
        block.usage_count = MAX_USAGE_COUNT;
        (block.slot_count, block.page_numbers[usize::from(slot.index_in_block())]) =
            (slot.slots_per_block(), id.get());
        if block.occupied_mask.count_ones() < block.slot_count.into() {
            self.partly_filled_blocks.insert((block.slot_count, at));
        } else {
            self.partly_filled_blocks.remove(&(block.slot_count, at));
        }
    }

    /// Allocates a block of the file cache, preferring a free block and then a never-used one. Failing both, it evicts
    /// the next block whose usage count is zero.
    fn take_free_block(&mut self) -> Option<usize> {
        if self.free_blocks.is_empty() && self.blocks.len() < self.capacity_blocks {
            self.clock_hand = self.blocks.len();
            self.free_blocks.push(self.clock_hand);
            self.blocks.push(Block::default());
        }
        while self.free_blocks.is_empty() {
            self.clock_hand = (self.clock_hand + 1).checked_rem(self.blocks.len())?;
            let Block { occupied_mask, page_numbers, usage_count, .. } = self.blocks[self.clock_hand];
            if usage_count > 0 {
                self.blocks[self.clock_hand].usage_count -= 1;
            } else {
                let held = (0..).zip(page_numbers).filter(|(slot, _)| occupied_mask & 1 << slot != 0);
                held.for_each(|(_, page)| self.remove(PageId::new(page)));
            }
        }
        self.free_blocks.pop()
    }

    fn block_index(&self, slot: CacheSlot) -> usize {
        slot.block() as usize / self.block_stride
    }

    fn file_block_number(&self, at: usize) -> u64 {
        (at * self.block_stride + self.first_block) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_never_overlap_and_blocks_can_change_slot_size() {
        let mut index = Index::new(1, 3, 10);
        let mut fill = |pages: &dyn Fn(u64) -> (u64, u8)| {
            for (page, slots) in (0..400).map(pages) {
                index.entries.entry(PageId::new(page)).or_default();
                index.allocate_slot(PageId::new(page), Lsn::ZERO, slots).expect("a slot");
                let mut quarters = BTreeSet::new();
                for slot in index.entries.values().filter_map(|entry| entry.slot) {
                    let width = MAX_SLOTS_PER_BLOCK / slot.slots_per_block();
                    assert!(slot.block() < 30 && slot.block() % 3 == 1);
                    assert!(
                        (0..width)
                            .all(|part| quarters.insert((slot.block(), slot.index_in_block() * width + part)))
                    );
                }
            }
            index.entries.len()
        };
        fill(&|turn| (turn * turn % 47, 1 << (turn % 3)));
        assert_eq!(fill(&|turn| (1000 + turn, 1)), 10);
        assert_eq!(fill(&|turn| (2000 + turn, 4)), 40);
        assert_eq!(fill(&|turn| (3000 + turn, 2)), 20);
    }

    const CACHE_PAGES: u64 = 2000;

    fn full_index() -> Index {
        let mut index = Index::new(0, 1, CACHE_PAGES as usize / 2);
        assert_eq!(simulate_page_accesses(&mut index, 0..CACHE_PAGES), (0, CACHE_PAGES));
        index
    }

    /// For each page, simulates a buffer pool miss and the page's later eviction. Returns the file cache's numbers of
    /// hits and writes.
    fn simulate_page_accesses(index: &mut Index, pages: impl Iterator<Item = u64>) -> (u64, u64) {
        let (mut hits, mut writes) = (0, 0);
        for id in pages.map(PageId::new) {
            if index.find_and_mark_read(id).is_some() {
                hits += 1;
            } else if index.admit(id) {
                index.entries.entry(id).or_default();
                index.allocate_slot(id, Lsn::ZERO, 2).expect("a slot");
                writes += 1;
            }
        }
        (hits, writes)
    }

    fn random_pages(pages: std::ops::Range<u64>, count: u64) -> impl Iterator<Item = u64> {
        let mut state = 1_u64;
        (0..count).map(move |_| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            pages.start + (state >> 33) % (pages.end - pages.start)
        })
    }

    #[test]
    fn uniform_reads_over_more_pages_than_fit_cause_few_cache_writes() {
        const READS: u64 = 100 * CACHE_PAGES;
        for times in [2, 4, 10] {
            let pages = random_pages(0..times * CACHE_PAGES, READS);
            let (hits, writes) = simulate_page_accesses(&mut full_index(), pages);
            assert!(hits > READS / times * 9 / 10 && writes < READS / 50, "{times}: {hits}, {writes}");
        }
    }

    #[test]
    fn a_one_time_scan_is_not_admitted_to_a_full_file_cache() {
        let (_, writes) = simulate_page_accesses(&mut full_index(), CACHE_PAGES..10 * CACHE_PAGES);
        assert!(writes < 10, "{writes}");
    }

    #[test]
    fn a_new_working_set_replaces_the_old_one() {
        let (mut index, new) = (full_index(), 10 * CACHE_PAGES..10 * CACHE_PAGES + CACHE_PAGES / 2);
        simulate_page_accesses(&mut index, random_pages(new.clone(), 10 * CACHE_PAGES));
        let (hits, _) = simulate_page_accesses(&mut index, new);
        assert!(hits > CACHE_PAGES / 2 * 9 / 10, "{hits}");
    }

    #[test]
    fn a_cache_without_blocks_admits_nothing() {
        assert_eq!(simulate_page_accesses(&mut Index::new(0, 1, 0), [1; 100].into_iter()), (0, 0));
    }
}
