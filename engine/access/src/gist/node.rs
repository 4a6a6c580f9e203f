//! The page format of a GiST node.
//!
//! ```text
//! special   0 u32 right sibling (0: none), 4 u16 level (0: leaf), 6 u16 flags, 8 u64 split LSN,
//!           16 u64 deleting transaction
//! slots     leaf: u32 block and u16 slot of the row, then its key
//!           inner: u32 child, u16 0, then the key that covers the child's subtree
//! ```
//!
//! The split LSN (PostgreSQL's NSN, also called the split mark) is greater than the LSN that the parent's page had
//! before the node's last split. A search that read the parent before the split and reaches the node afterwards must
//! also visit the right sibling.

use redoubt_buffer::fields::{u16_at, u32_at, u64_at};
use redoubt_buffer::{BlockNo, kinds};
use redoubt_error::PgResult;
use redoubt_page::Page;
use redoubt_txn::Xid;

use crate::gist::corruption_error;
use crate::tuple::Tid;

pub(super) const SPECIAL_BYTES: usize = 24;
/// The right link of a node without a right sibling. Block 0 is the root, so it is never a sibling.
pub(super) const NO_SIBLING: BlockNo = 0;
/// The node was unlinked from the tree.
pub(super) const FLAG_DELETED: u16 = 1;
/// The block is not in use as a node.
pub(super) const FLAG_FREE: u16 = 4;
/// The size of the TID or child pointer that precedes an item's key.
pub(super) const POINTER_BYTES: usize = 6;

/// The decoded special area of a node's page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct NodeHeader {
    pub(super) right: BlockNo,
    pub(super) level: u16,
    pub(super) flags: u16,
    /// The node's split LSN (PostgreSQL's NSN). Each split of the node sets it above the LSN that the parent's page had
    /// until then. It lets a search detect that the node was split after the search read the parent.
    pub(super) split_lsn: u64,
    /// The next unassigned transaction ID at the time when the node was deleted.
    pub(super) deletion_xid: Xid,
}

impl NodeHeader {
    /// Returns the header of a node on `level` that has never been split.
    pub(super) fn for_level(level: u16) -> NodeHeader {
        NodeHeader { right: NO_SIBLING, level, flags: 0, split_lsn: 0, deletion_xid: Xid::INVALID }
    }

    pub(super) fn encode(self) -> [u8; SPECIAL_BYTES] {
        let mut special = [0; SPECIAL_BYTES];
        special[..4].copy_from_slice(&self.right.to_le_bytes());
        special[4..6].copy_from_slice(&self.level.to_le_bytes());
        special[6..8].copy_from_slice(&self.flags.to_le_bytes());
        special[8..16].copy_from_slice(&self.split_lsn.to_le_bytes());
        special[16..].copy_from_slice(&self.deletion_xid.get().to_le_bytes());
        special
    }
}

/// A read-only view of a page as a GiST node.
#[derive(Clone, Copy)]
pub(super) struct Node<'a> {
    page: &'a Page,
}

impl<'a> Node<'a> {
    pub(super) fn new(page: &'a Page) -> PgResult<Self> {
        if page.kind() != kinds::GIST_NODE || page.special().len() != SPECIAL_BYTES {
            return Err(corruption_error(page, "it is not a node of a generalized search tree"));
        }
        Ok(Self { page })
    }

    pub(super) fn header(self) -> NodeHeader {
        let special = self.page.special();
        NodeHeader {
            right: u32_at(special, 0),
            level: u16_at(special, 4),
            flags: u16_at(special, 6),
            split_lsn: u64_at(special, 8),
            deletion_xid: Xid::new(u64_at(special, 16)),
        }
    }

    pub(super) fn is_leaf(self) -> bool {
        self.header().level == 0
    }

    pub(super) fn is_deleted(self) -> bool {
        self.header().flags & (FLAG_DELETED | FLAG_FREE) != 0
    }

    /// Returns the right sibling if it was split off after the parent was read, given the parent's LSN at that time.
    pub(super) fn right_sibling_if_split_since(self, parent_lsn: u64) -> Option<BlockNo> {
        let links = self.header();
        (links.split_lsn > parent_lsn && links.right != NO_SIBLING).then_some(links.right)
    }

    pub(super) fn len(self) -> u16 {
        self.page.slot_count()
    }

    pub(super) fn item(self, slot: u16) -> &'a [u8] {
        self.page.item(slot).unwrap_or(&[])
    }

    pub(super) fn items(self) -> impl Iterator<Item = &'a [u8]> {
        (0..self.len()).map(move |slot| self.item(slot))
    }

    pub(super) fn key(self, slot: u16) -> &'a [u8] {
        item_key(self.item(slot))
    }

    pub(super) fn child(self, slot: u16) -> BlockNo {
        self.item(slot).first_chunk().map_or(NO_SIBLING, |bytes| u32::from_le_bytes(*bytes))
    }

    pub(super) fn tid(self, slot: u16) -> Tid {
        match self.item(slot).first_chunk::<POINTER_BYTES>() {
            Some([a, b, c, d, e, f]) => {
                Tid::new(u32::from_le_bytes([*a, *b, *c, *d]), u16::from_le_bytes([*e, *f]))
            }
            None => Tid::INVALID,
        }
    }
}

/// Returns the key of an item, which follows its TID or child pointer.
pub(super) fn item_key(item: &[u8]) -> &[u8] {
    item.get(POINTER_BYTES..).unwrap_or(&[])
}

/// Encodes a leaf item.
pub(super) fn leaf_item(tid: Tid, key: &[u8]) -> Vec<u8> {
    encode_item(tid.block, tid.slot, key)
}

/// Encodes an item of an inner node.
pub(super) fn inner_item(child: BlockNo, key: &[u8]) -> Vec<u8> {
    encode_item(child, 0, key)
}

fn encode_item(block: u32, slot: u16, key: &[u8]) -> Vec<u8> {
    let mut item = Vec::with_capacity(POINTER_BYTES + key.len());
    item.extend_from_slice(&block.to_le_bytes());
    item.extend_from_slice(&slot.to_le_bytes());
    item.extend_from_slice(key);
    item
}
