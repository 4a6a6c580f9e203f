//! TID groups, the unit in which row locks are stored. A TID group is a bitmap of 4 slots on each of 64 consecutive
//! blocks.
//!
//! A bitmap per page would be nearly empty for wide rows. This shape is fully used whether a page has 4 rows or 200.

use redoubt_buffer::RelNode;

use super::RowKey;

const BLOCKS_PER_TID_GROUP: u32 = u64::BITS;
const SLOTS_PER_TID_GROUP_BLOCK: u16 = 4;

/// Identifies a group of row positions in a table: 4 slots on each of 64 consecutive blocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct TidGroup {
    rel_node: RelNode,
    first_block: u32,
    first_slot: u16,
}

/// The position of one row in the lock bitmap of its [`TidGroup`] (a group of 4 slots on each of 64 blocks).
#[derive(Clone, Copy)]
pub(crate) struct TidGroupBitPosition {
    word_index: usize,
    bit_mask: u64,
}

/// A set of rows within a [`TidGroup`] (a group of 4 slots on each of 64 blocks). It has one word per slot, with one
/// bit per block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct Bitmap([u64; SLOTS_PER_TID_GROUP_BLOCK as usize]);

impl TidGroup {
    /// Returns the group of row positions that contains a row version, and the row's position in that group's bitmap.
    #[inline]
    pub(crate) fn containing_row(key: RowKey) -> (Self, TidGroupBitPosition) {
        // Slots count from 1.
        let (word, bit) =
            (key.slot.wrapping_sub(1) % SLOTS_PER_TID_GROUP_BLOCK, key.block % BLOCKS_PER_TID_GROUP);
        let tid_group = Self {
            rel_node: key.node,
            first_block: key.block - bit,
            first_slot: key.slot.wrapping_sub(word),
        };
        (tid_group, TidGroupBitPosition { word_index: word.into(), bit_mask: 1 << bit })
    }

    /// Returns the first row position in this TID group. Passing it to [`TidGroup::containing_row`] yields the same TID
    /// group again.
    pub(crate) fn first_row(self) -> RowKey {
        RowKey { node: self.rel_node, block: self.first_block, slot: self.first_slot }
    }

    /// Calls `visit` for each row version whose bit is set in `rows`, a bitmap over this group of row positions.
    #[inline]
    pub(crate) fn for_each_row(self, rows: &Bitmap, mut visit: impl FnMut(RowKey)) {
        for word in 0..SLOTS_PER_TID_GROUP_BLOCK {
            let mut bits = rows.0[usize::from(word)];
            while bits != 0 {
                let block = self.first_block + bits.trailing_zeros();
                visit(RowKey { node: self.rel_node, block, slot: self.first_slot.wrapping_add(word) });
                bits &= bits - 1;
            }
        }
    }

    /// Returns the row versions whose bits are set in `rows`, a bitmap over this group of row positions.
    pub(crate) fn row_keys(self, rows: &Bitmap) -> Vec<RowKey> {
        let mut keys = Vec::new();
        self.for_each_row(rows, |key| keys.push(key));
        keys
    }
}

impl Bitmap {
    #[inline]
    pub(crate) fn with_single_row(position: TidGroupBitPosition) -> Self {
        let mut rows = Self::default();
        rows.insert(position);
        rows
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    #[inline]
    pub(crate) fn contains(&self, position: TidGroupBitPosition) -> bool {
        self.0[position.word_index] & position.bit_mask != 0
    }

    #[inline]
    pub(crate) fn insert(&mut self, position: TidGroupBitPosition) {
        self.0[position.word_index] |= position.bit_mask;
    }

    pub(crate) fn remove(&mut self, position: TidGroupBitPosition) {
        self.0[position.word_index] &= !position.bit_mask;
    }

    pub(crate) fn insert_all(&mut self, other: &Self) {
        self.0.iter_mut().zip(&other.0).for_each(|(own, other)| *own |= other);
    }

    pub(crate) fn intersect(&mut self, other: &Self) {
        self.0.iter_mut().zip(&other.0).for_each(|(own, other)| *own &= other);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_has_a_distinct_tid_group_position() {
        for block in [0, 1, 63, 64, 1000, u32::MAX] {
            for slot in [0, 1, 4, 5, 291, u16::MAX] {
                let key = RowKey { node: RelNode(7), block, slot };
                let (tid_group, place) = TidGroup::containing_row(key);
                assert_eq!(tid_group.row_keys(&Bitmap::with_single_row(place)), [key]);
                assert_eq!(TidGroup::containing_row(tid_group.first_row()).0, tid_group);
            }
        }
    }
}
