//! Fast lookup of a TID in vacuum's list of dead rows, which is done for every entry of every index.

use crate::tuple::Tid;

/// The minimum average number of dead rows per block range in the lookup directory of [`DeadRows`]. The directory has
/// one entry per range, so this minimum bounds its memory.
const MIN_DEAD_ROWS_PER_RANGE: usize = 16;

/// The sorted TIDs of dead rows. To speed up lookups, a directory records where each of a series of equal-sized block
/// ranges starts in the list. Rows that are close enough together also get a bitmap.
pub(super) struct DeadRows<'a> {
    rows: &'a [Tid],
    first_block: u32,
    blocks_per_range: u32,
    /// The index in `rows` at which each block range starts, followed by the end of the last range.
    range_starts: Vec<usize>,
    /// A bit for each slot of each block from `first_block` on. It is empty if it would be larger than `rows`.
    bitmap: Vec<u64>,
    slots_per_block: usize,
}

impl<'a> DeadRows<'a> {
    pub(super) fn new(rows: &'a [Tid]) -> Self {
        let [first_block, last_block] = [rows.first(), rows.last()].map(|row| row.map_or(0, |row| row.block));
        let ranges = u32::try_from(rows.len() / MIN_DEAD_ROWS_PER_RANGE + 2).unwrap_or(u32::MAX);
        let blocks_per_range = (last_block - first_block) / ranges + 1;
        let (mut range_starts, mut at) = (Vec::new(), 0);
        for on_block in rows.chunk_by(|a, b| a.block == b.block) {
            range_starts.resize(((on_block[0].block - first_block) / blocks_per_range) as usize + 1, at);
            at += on_block.len();
        }
        range_starts.push(at);
        let slots_per_block = rows.iter().map(|row| usize::from(row.slot) + 1).max().unwrap_or(0);
        let words = (((last_block - first_block) as usize + 1) * slots_per_block).div_ceil(64);
        let mut bitmap = Vec::new();
        if words <= rows.len() {
            bitmap.resize(words, 0);
            for row in rows {
                let bit = (row.block - first_block) as usize * slots_per_block + usize::from(row.slot);
                bitmap[bit / 64] |= 1 << (bit % 64);
            }
        }
        Self { rows, first_block, blocks_per_range, range_starts, bitmap, slots_per_block }
    }

    #[inline]
    pub(super) fn contains(&self, tid: Tid) -> bool {
        let Some(offset) = tid.block.checked_sub(self.first_block) else { return false };
        if !self.bitmap.is_empty() {
            let bit = offset as usize * self.slots_per_block + usize::from(tid.slot);
            return usize::from(tid.slot) < self.slots_per_block
                && self.bitmap.get(bit / 64).is_some_and(|word| word >> (bit % 64) & 1 == 1);
        }
        let range = (offset / self.blocks_per_range) as usize;
        let Some(&[start, end, ..]) = self.range_starts.get(range..) else { return false };
        let word = |tid: &Tid| u64::from(tid.block) << 16 | u64::from(tid.slot);
        self.rows[start..end].binary_search_by_key(&word(&tid), word).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dead_row_set_contains_exactly_the_given_tids() {
        let blocks = [0, 1, 2, 5, 6, 1000, u32::MAX];
        let places = |block: u32| (1..60).map(move |slot| Tid::new(block, slot));
        for chosen in 0..1_u32 << blocks.len() {
            let some = (0..blocks.len()).filter(|at| (chosen >> *at) & 1 == 1);
            let rows: Vec<Tid> = some.flat_map(|at| places(blocks[at]).step_by(1 + at % 3)).collect();
            let dead = DeadRows::new(&rows);
            for tid in blocks.into_iter().flat_map(places) {
                assert_eq!(dead.contains(tid), rows.binary_search(&tid).is_ok(), "{tid:?} of {chosen:b}");
            }
        }
    }
}
