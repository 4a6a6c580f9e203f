//! The page format of a B-tree node.
//!
//! ```text
//! special   0 u32 right sibling (0: none), 4 u16 level (0: leaf), 6 u16 flags, 8 u64 deleting transaction (leaves)
//! slot 0    high key: the lower bound of the right sibling; empty on the rightmost node of a level
//! slots 1.. leaf: an entry or a posting list, see `item.rs`
//!           inner: u32 child, then the lower bound of the child's subtree, which may be empty in the first entry
//! ```
//!
//! Every key on a node is at or above the node's lower bound and below its high key. Bounds are truncated to the fewest
//! bytes that separate the two sides.

use super::interpolation::narrow_search;
use redoubt_buffer::fields::u64_at;
use redoubt_buffer::{BlockNo, LatchHandle, Mtr, kinds};
use redoubt_error::PgResult;
use redoubt_functions::key::leading_u64;
use redoubt_page::{Op, Page, PatchTarget};
use redoubt_txn::Xid;
use std::ops::Range;

use crate::btree::corruption_error;
use crate::btree::item::{LeafItem, first_full_key, single_tid};

pub(super) const SPECIAL_BYTES: usize = 16;
/// The size of an inner node's special area. Unlike a leaf's, it has no field for the deleting transaction, because
/// inner nodes are never deleted.
///
/// An inner node also omits the lower bound of its first child. Both savings let it fit three children with
/// maximum-size bounds. If it fit only two, every split could propagate to the root. Inner nodes written in on-disk
/// format 3 still have the field and the bound.
const INNER_SPECIAL_BYTES: usize = 8;
/// The size of the child block number that precedes the bound in an inner item.
pub(super) const CHILD_BLOCK_NUMBER_BYTES: usize = 4;
/// The right link of a node without a right sibling. Block 0 is the meta page, so it is never a sibling.
pub(super) const NO_SIBLING: BlockNo = 0;

/// The node was unlinked from the tree. A search that reaches it must move right.
pub(super) const FLAG_DELETED: u16 = 1;
/// The node was split, and its new right sibling is not in the parent yet.
pub(super) const FLAG_INCOMPLETE_SPLIT: u16 = 2;
/// The block is not in use as a node.
pub(super) const FLAG_FREE: u16 = 4;

/// The slot of the first item, after the high key.
pub(super) const FIRST_SLOT: u16 = 1;

const FLAGS_OFFSET: u16 = 6;

/// Encodes a node's special area.
pub(super) fn encode_special(right: BlockNo, level: u16, flags: u16) -> [u8; SPECIAL_BYTES] {
    let mut special = [0; SPECIAL_BYTES];
    special[..4].copy_from_slice(&right.to_le_bytes());
    special[4..6].copy_from_slice(&level.to_le_bytes());
    special[6..8].copy_from_slice(&flags.to_le_bytes());
    special
}

/// Initializes a page as a node with the given high key and items.
pub(super) fn write_node(
    mtr: &mut Mtr<'_>,
    page: LatchHandle,
    right: BlockNo,
    level: u16,
    high: &[u8],
    items: &[Vec<u8>],
) {
    let special =
        &encode_special(right, level, 0)[..if level == 0 { SPECIAL_BYTES } else { INNER_SPECIAL_BYTES }];
    mtr.change(page, &Op::Initialise { kind: kinds::BTREE_NODE, special });
    mtr.change(page, &Op::InsertItem { slot: 0, bytes: high, shifts_slots: false });
    for (slot, item) in (FIRST_SLOT..).zip(items) {
        let bytes =
            item.get(..CHILD_BLOCK_NUMBER_BYTES).filter(|_| level > 0 && slot == FIRST_SLOT).unwrap_or(item);
        mtr.change(page, &Op::InsertItem { slot, bytes, shifts_slots: false });
    }
}

/// Encodes the special area of an unused block. `next_xid` is the next transaction ID to be assigned.
pub(super) fn encode_free_block_special_area(next_xid: Xid) -> [u8; SPECIAL_BYTES] {
    let mut special = encode_special(NO_SIBLING, 0, FLAG_FREE);
    special[8..].copy_from_slice(&next_xid.get().to_le_bytes());
    special
}

/// A read-only view of a page as a B-tree node.
#[derive(Clone, Copy)]
pub(super) struct Node<'a> {
    page: &'a Page,
    /// The first eight bytes of the special area, which hold the node's right sibling, level and flags.
    header_word: u64,
}

impl<'a> Node<'a> {
    #[inline]
    pub(super) fn new(page: &'a Page) -> PgResult<Self> {
        let header_word = page.special().first_chunk().map_or(0, |links| u64::from_le_bytes(*links));
        let (node, bytes) = (Self { page, header_word }, page.special().len());
        let is_inner = || {
            bytes == INNER_SPECIAL_BYTES && node.level() > 0 && node.flags() & (FLAG_DELETED | FLAG_FREE) == 0
        };
        if page.kind() != kinds::BTREE_NODE || bytes != SPECIAL_BYTES && !is_inner() {
            return Err(corruption_error(page, "it is not a B-tree node"));
        }
        Ok(node)
    }

    /// Returns the right sibling, or [`NO_SIBLING`].
    pub(super) fn right_link(self) -> BlockNo {
        self.header_word as BlockNo
    }

    /// Returns the node's level, which is 0 for leaves.
    #[inline]
    pub(super) fn level(self) -> u16 {
        (self.header_word >> 32) as u16
    }

    fn flags(self) -> u16 {
        (self.header_word >> 48) as u16
    }

    #[inline]
    pub(super) fn is_deleted(self) -> bool {
        self.flags() & FLAG_DELETED != 0
    }

    pub(super) fn is_free(self) -> bool {
        self.flags() & FLAG_FREE != 0
    }

    pub(super) fn has_incomplete_split(self) -> bool {
        self.flags() & FLAG_INCOMPLETE_SPLIT != 0
    }

    /// Returns the transaction ID that was next to be assigned when the node was deleted. Transactions with this ID or
    /// a higher one cannot have seen the node in the tree.
    pub(super) fn deletion_xid(self) -> Xid {
        Xid::new(u64_at(self.page.special(), 8))
    }

    /// Returns the high key, which is the lower bound of the right sibling. The rightmost node has none.
    #[inline]
    pub(super) fn high_key(self) -> Option<&'a [u8]> {
        self.page.item(0).filter(|high| !high.is_empty())
    }

    /// Whether `key` belongs to a node further right.
    #[inline]
    pub(super) fn is_left_of_key(self, key: &[u8]) -> bool {
        self.is_deleted() || self.high_key().is_some_and(|high| !is_key_less(key, high))
    }

    /// Whether the last entry below `key` (or the last entry of all, if `key` is `None`) is on a node further right.
    pub(super) fn must_move_right_for_previous(self, key: Option<&[u8]>) -> bool {
        self.is_deleted() || self.high_key().is_some_and(|high| key.is_none_or(|key| high < key))
    }

    /// Returns the slot number one past the last item.
    #[inline]
    pub(super) fn end_slot(self) -> u16 {
        self.page.slot_count()
    }

    /// Returns the number of items, not counting the high key.
    pub(super) fn len(self) -> u16 {
        self.end_slot().saturating_sub(FIRST_SLOT)
    }

    #[inline]
    pub(super) fn item(self, slot: u16) -> &'a [u8] {
        self.page.item(slot).unwrap_or(&[])
    }

    /// Returns the key and first TID of a leaf item.
    #[inline]
    pub(super) fn leaf_key(self, slot: u16) -> &'a [u8] {
        first_full_key(self.item(slot))
    }

    #[inline]
    pub(super) fn leaf_item(self, slot: u16) -> LeafItem<'a> {
        LeafItem::new(self.item(slot))
    }

    /// Iterates over a leaf's items, starting at slot `from`.
    pub(super) fn leaf_items(self, from: u16) -> impl Iterator<Item = LeafItem<'a>> {
        (from..self.end_slot()).map(move |slot| self.leaf_item(slot))
    }

    /// Returns the first slot of a leaf that has an entry at or above `key`. A posting list in that slot may start
    /// below `key`.
    #[inline]
    pub(super) fn seek(self, key: &[u8]) -> u16 {
        let slot = self.lower_bound(key);
        let reaches = |item: LeafItem<'_>| {
            item.is_posting_list()
                && key
                    .strip_prefix(item.key)
                    .is_some_and(|place| place <= &super::tid_bytes(item.last_tid())[..])
        };
        slot - u16::from(
            slot > FIRST_SLOT
                && single_tid(self.item(slot - 1)).is_none()
                && reaches(self.leaf_item(slot - 1)),
        )
    }

    /// Returns the block number of the child that the inner item in `slot` points to.
    pub(super) fn child(self, slot: u16) -> BlockNo {
        self.item(slot).first_chunk().map_or(NO_SIBLING, |bytes| u32::from_le_bytes(*bytes))
    }

    /// Returns the lower bound of the keys in the child that the inner item in `slot` points to.
    #[inline]
    pub(super) fn child_bound(self, slot: u16) -> &'a [u8] {
        self.item(slot).get(4..).unwrap_or(&[])
    }

    /// Returns the first slot whose key is at or above `key`, or [`Node::end_slot`] if all keys are below it.
    pub(super) fn lower_bound(self, key: &[u8]) -> u16 {
        let (wanted, slots) = (AbbreviatedKey::new(key), FIRST_SLOT..self.end_slot());
        if self.level() == 0 {
            let slots = narrow_search(
                slots,
                key,
                |slot| self.leaf_key(slot),
                #[inline(always)]
                |slot| self.is_leaf_key_below(slot, wanted),
            );
            partition_point(slots, |slot| self.is_leaf_key_below(slot, wanted))
        } else {
            partition_point(slots, |slot| AbbreviatedKey::new(self.child_bound(slot)).is_below(wanted))
        }
    }

    #[inline(always)]
    fn is_leaf_key_below(self, slot: u16, key: AbbreviatedKey<'_>) -> bool {
        AbbreviatedKey::new(self.leaf_key(slot)).is_below(key)
    }

    /// Like [`Node::lower_bound`] on a leaf, but searches only from slot `from` onwards. Tries `from` and the next slot
    /// first, since the result is often one of the two.
    pub(super) fn lower_bound_from_slot(self, from: u16, key: &[u8]) -> u16 {
        let is_before = |slot| slot < self.end_slot() && is_key_less(self.leaf_key(slot), key);
        let near = from..from.saturating_add(2);
        near.clone().find(|slot| !is_before(*slot)).unwrap_or_else(|| self.lower_bound(key).max(near.end))
    }

    /// Returns the slot of the child whose range contains `key`: the last child whose bound is at or below `key`.
    pub(super) fn child_slot(self, key: &[u8]) -> u16 {
        let key = AbbreviatedKey::new(key);
        partition_point(FIRST_SLOT + 1..self.end_slot(), |slot| {
            !key.is_below(AbbreviatedKey::new(self.child_bound(slot)))
        }) - 1
    }

    /// Returns the slot of the child that holds the last key below `key`, if there is such a key.
    pub(super) fn child_slot_before_key(self, key: &[u8]) -> u16 {
        self.lower_bound(key).saturating_sub(1).max(FIRST_SLOT)
    }
}

/// Returns the first of `slots` for which `is_before` is false, or their end.
#[inline(always)]
fn partition_point(slots: Range<u16>, is_before: impl Fn(u16) -> bool) -> u16 {
    let (mut low, mut high) = (slots.start, slots.end);
    while low < high {
        let middle = ((u32::from(low) + u32::from(high)) / 2) as u16;
        if is_before(middle) {
            low = middle.wrapping_add(1);
        } else {
            high = middle;
        }
    }
    low
}

/// Computes `left < right`, usually without calling `memcmp`.
#[inline(always)]
pub(super) fn is_key_less(left: &[u8], right: &[u8]) -> bool {
    AbbreviatedKey::new(left).is_below(AbbreviatedKey::new(right))
}

/// A key together with its first eight bytes as an integer ([`leading_u64`]), which is enough to decide most
/// comparisons.
#[derive(Clone, Copy)]
struct AbbreviatedKey<'a>(u64, &'a [u8]);

impl<'a> AbbreviatedKey<'a> {
    #[inline(always)]
    fn new(key: &'a [u8]) -> Self {
        Self(leading_u64(key), key)
    }

    #[inline(always)]
    fn is_below(self, other: AbbreviatedKey<'_>) -> bool {
        if self.0 != other.0 {
            return self.0 < other.0;
        }
        // Compare the ninth byte directly, since a `bigint` key ends there.
        match (self.1.get(8), other.1.get(8)) {
            (Some(own), Some(others)) if own != others => own < others,
            (Some(_), Some(_)) => self.1 < other.1,
            _ => self.1.len() < other.1.len(),
        }
    }
}

/// Encodes an item of an inner node.
pub(super) fn inner_item(child: BlockNo, bound: &[u8]) -> Vec<u8> {
    let mut item = Vec::with_capacity(4 + bound.len());
    item.extend_from_slice(&child.to_le_bytes());
    item.extend_from_slice(bound);
    item
}

/// Returns the shortest byte string above `left` and at or below `right`, to use as the bound between them.
pub(super) fn separator<'a>(left: &[u8], right: &'a [u8]) -> &'a [u8] {
    assert!(left < right, "entries are different and in order");
    let common = left.iter().zip(right).take_while(|(a, b)| a == b).count();
    &right[..(common + 1).min(right.len())]
}

/// Sets a node's right sibling and flags.
pub(super) fn patch_right_link_and_flags(
    right: BlockNo,
    level: u16,
    flags: u16,
    apply: impl FnOnce(&Op<'_>),
) {
    let special = encode_special(right, level, flags);
    apply(&Op::PatchBytes { target: PatchTarget::Special, offset: 0, bytes: &special[..8] });
}

/// Sets a node's flags.
pub(super) fn patch_flags(flags: u16, apply: impl FnOnce(&Op<'_>)) {
    apply(&Op::PatchBytes {
        target: PatchTarget::Special,
        offset: FLAGS_OFFSET,
        bytes: &flags.to_le_bytes(),
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn separators_are_as_short_as_possible() {
        for (left, right, expect) in [
            ("a", "b", "b"),
            ("abcd", "abxy", "abx"),
            ("ab", "abc", "abc"),
            ("abc", "abd", "abd"),
            ("", "zzz", "z"),
        ] {
            let found = separator(left.as_bytes(), right.as_bytes());
            assert_eq!(found, expect.as_bytes());
            assert!(left.as_bytes() < found && found <= right.as_bytes());
        }
    }
}
