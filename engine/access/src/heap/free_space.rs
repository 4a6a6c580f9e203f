//! The free-space map: one byte per block, in units of 32 bytes, as in PostgreSQL.
//!
//! The map is kept in memory and is only a hint, so callers must check the page itself. Consecutive blocks form groups,
//! each with a stored maximum of its free space. Insertions do not update that maximum, so the space that they record
//! is found only by searches within the group. Vacuum does update it, so that all searches find the freed space. Vacuum
//! also saves the map to a fork for the next writer instance.

use parking_lot::Mutex;
use redoubt_buffer::{BlockNo, Fork, RelKey, kinds};
use redoubt_error::PgResult;
use redoubt_page::{Op, PAGE_BYTES, PatchTarget};

use crate::heap::Heap;

/// The number of bytes per free-space category.
pub(super) const BYTES_PER_CATEGORY: usize = PAGE_BYTES / 256;
/// The number of consecutive blocks that form one group of the free-space map. The map stores the maximum free space of
/// each group, to speed up searches.
const BLOCKS_PER_GROUP: usize = 4000;
/// The number of blocks that a search tests at once.
const SEARCH_CHUNK_BLOCKS: usize = 64;

/// The free-space map of one table.
#[derive(Default)]
pub(super) struct FreeSpaceMap {
    state: Mutex<FreeSpaceState>,
}

#[derive(Default)]
struct FreeSpaceState {
    /// Whether the free-space map that an earlier writer instance saved has been loaded.
    is_loaded: bool,
    /// The free-space category of each block, rounded down. Zero if unknown.
    block_categories: Vec<u8>,
    /// The highest free-space category in each group of blocks, as of the last [`FreeSpaceMap::update_group_maximums`].
    group_maximums: Vec<u8>,
    /// The group of blocks at which the next search over all groups starts, which is where the last one ended.
    next_block_group: usize,
}

impl FreeSpaceMap {
    /// Records the free space of a block, and returns a block with `needed_bytes` free from the same group of the
    /// free-space map, if one is known.
    pub(super) fn record_and_find(
        &self,
        block: BlockNo,
        free: usize,
        needed_bytes: usize,
    ) -> Option<BlockNo> {
        let mut state = self.state.lock();
        state.record(block, free);
        let group = block as usize / BLOCKS_PER_GROUP;
        state.find_in_group(group, required_category(needed_bytes)?)
    }

    /// Returns up to `count` blocks that are known to have `needed_bytes` free. Searches from `first` to the end of its
    /// group in the free-space map.
    pub(super) fn find_several_in_group(
        &self,
        first: BlockNo,
        needed_bytes: usize,
        count: usize,
    ) -> Vec<BlockNo> {
        let (state, Some(wanted)) = (self.state.lock(), required_category(needed_bytes)) else {
            return Vec::new();
        };
        let rest_of_group = state
            .block_categories
            .iter()
            .skip(first as usize)
            .take(BLOCKS_PER_GROUP - first as usize % BLOCKS_PER_GROUP);
        rest_of_group
            .zip(first..)
            .filter(|(free, _)| **free >= wanted)
            .map(|(_, block)| block)
            .take(count)
            .collect()
    }

    /// Returns a block with `needed_bytes` free. Searches only the groups of blocks whose recorded maximum free space
    /// is high enough.
    pub(super) fn find(&self, needed_bytes: usize) -> Option<BlockNo> {
        let wanted = required_category(needed_bytes)?;
        let mut state = self.state.lock();
        let groups = state.group_maximums.len();
        for step in 0..groups {
            let group = (state.next_block_group + step) % groups;
            if state.group_maximums[group] < wanted {
                continue;
            }
            if let Some(found) = state.find_in_group(group, wanted) {
                state.next_block_group = group;
                return Some(found);
            }
            // The group's free space has been used up since it was published.
            state.group_maximums[group] = state.max_category_in_group(group);
        }
        None
    }

    /// Records the free space of a block.
    pub(super) fn record(&self, block: BlockNo, free: usize) {
        self.state.lock().record(block, free);
    }

    /// Recomputes the maximum free space of each group of blocks, which makes the recorded free space visible to all
    /// searches.
    pub(super) fn update_group_maximums(&self) {
        let mut state = self.state.lock();
        let groups = state.block_categories.len().div_ceil(BLOCKS_PER_GROUP);
        state.group_maximums = (0..groups).map(|group| state.max_category_in_group(group)).collect();
        state.next_block_group = 0;
    }

    /// Removes the entries of truncated blocks.
    pub(super) fn truncate(&self, nblocks: BlockNo) {
        self.state.lock().block_categories.truncate(nblocks as usize);
        self.update_group_maximums();
    }

    fn is_loaded(&self) -> bool {
        self.state.lock().is_loaded
    }

    /// Merges in the free-space map that an earlier writer instance saved, for the blocks that have no newer value.
    fn merge_saved_map(&self, mut categories: Vec<u8>) {
        let mut state = self.state.lock();
        if !state.is_loaded {
            let known = categories.len().max(state.block_categories.len());
            categories.resize(known, 0);
            for (old, &new) in categories.iter_mut().zip(&state.block_categories) {
                *old = if new > 0 { new } else { *old };
            }
            state.block_categories = categories;
            state.is_loaded = true;
        }
        drop(state);
        self.update_group_maximums();
    }
}

/// The number of map bytes on one page of the fork.
const MAP_BYTES_PER_PAGE: usize = 8000;

impl Heap {
    fn free_space_key(&self) -> RelKey {
        let fork = if self.is_overflow_fork { Fork::OverflowFreeSpace } else { Fork::FreeSpace };
        RelKey { node: self.rel_node(), fork }
    }

    /// Loads the free-space map that an earlier writer instance saved, unless it is already loaded.
    pub(super) fn load_free_space(&self) -> PgResult<()> {
        if self.free_space.is_loaded() {
            return Ok(());
        }
        let mut steps = Vec::new();
        if let Some(fork) = self.space.relation(self.free_space_key())? {
            for block in 0..fork.nblocks() {
                steps.extend_from_slice(self.space.pin(&fork, block)?.read().special());
            }
        }
        steps.truncate(self.nblocks() as usize);
        self.free_space.merge_saved_map(steps);
        Ok(())
    }

    /// Saves the free-space map to its fork, for the next writer instance. Insertions do not save it, since their
    /// updates are only hints and are cheap to rediscover.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn save_free_space(&self) -> PgResult<()> {
        self.load_free_space()?;
        let steps = self.free_space.state.lock().block_categories.clone();
        if steps.is_empty() {
            return Ok(());
        }
        let key = self.free_space_key();
        let fork = match self.space.relation(key)? {
            Some(fork) => fork,
            None => self.space.create_relation(key, 0)?,
        };
        for (block, steps) in (0..).zip(steps.chunks(MAP_BYTES_PER_PAGE)) {
            self.pool().throttle()?;
            while fork.nblocks() <= block {
                self.space.extend(&fork, kinds::FREE_SPACE_MAP, &[0; MAP_BYTES_PER_PAGE])?;
            }
            let pin = self.space.pin(&fork, block)?;
            let mut mtr = self.pool().begin_mtr(1, MAP_BYTES_PER_PAGE + 64)?;
            let page = mtr.latch(&pin);
            let old = mtr.page(page).special();
            let differs = |at: &usize| old.get(*at) != Some(&steps[*at]);
            let (Some(first), Some(last)) = ((0..steps.len()).find(differs), (0..steps.len()).rfind(differs))
            else {
                continue;
            };
            // A special area is shorter than a page; the cast is exact.
            let (offset, bytes) = (first as u16, &steps[first..=last]);
            mtr.change(page, &Op::PatchBytes { target: PatchTarget::Special, offset, bytes });
            mtr.commit();
        }
        Ok(())
    }
}

impl FreeSpaceState {
    fn record(&mut self, block: BlockNo, free: usize) {
        let block = block as usize;
        if block >= self.block_categories.len() {
            self.block_categories.resize(block + 1, 0);
        }
        self.block_categories[block] = (free / BYTES_PER_CATEGORY).min(255) as u8;
    }

    fn find_in_group(&self, group: usize, min_category: u8) -> Option<BlockNo> {
        let first = group * BLOCKS_PER_GROUP;
        let end = (first + BLOCKS_PER_GROUP).min(self.block_categories.len());
        let blocks = self.block_categories.get(first..end)?;
        // Nearly all blocks are full, and the maximum of a chunk can be computed without branches.
        let are_full = |part: &&[u8; SEARCH_CHUNK_BLOCKS]| {
            part.iter().fold(0, |most, &free| free.max(most)) < min_category
        };
        let full = SEARCH_CHUNK_BLOCKS * blocks.as_chunks().0.iter().take_while(are_full).count();
        let place = full + blocks[full..].iter().position(|&free| free >= min_category)?;
        BlockNo::try_from(first + place).ok()
    }

    fn max_category_in_group(&self, group: usize) -> u8 {
        let first = group * BLOCKS_PER_GROUP;
        let end = (first + BLOCKS_PER_GROUP).min(self.block_categories.len());
        self.block_categories[first..end].iter().copied().max().unwrap_or(0)
    }
}

/// Returns the lowest free-space category that guarantees `needed_bytes`, or `None` if no page can have that many free.
fn required_category(needed_bytes: usize) -> Option<u8> {
    u8::try_from(needed_bytes.div_ceil(BYTES_PER_CATEGORY).max(1)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_space_in_other_groups_is_found_only_after_group_maximums_are_updated() {
        let free = FreeSpaceMap::default();
        free.record(9000, 500);
        free.record(3, 100);
        assert_eq!(free.find(64), None);
        assert_eq!(free.record_and_find(4, 10, 96), Some(3));
        assert_eq!(free.record_and_find(4, 10, 97), None);
        free.update_group_maximums();
        assert_eq!(free.find(96), Some(3));
        assert_eq!(free.find(97), Some(9000));
        assert_eq!(free.find(500), None, "steps are rounded down");
        free.record(9000, 0);
        assert_eq!(free.find(97), None);
        assert_eq!(free.find(9000), None);
        free.truncate(3);
        assert_eq!(free.find(1), None);
        free.merge_saved_map(vec![7; 10]);
        assert_eq!(free.find(200), Some(0));
    }
}
