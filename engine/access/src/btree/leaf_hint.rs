//! Insertions that begin at the leaf of the one before: ascending keys, and statements that change rows in an index's order.

use redoubt_buffer::BlockNo;
use redoubt_error::PgResult;

use crate::btree::BTree;
use crate::btree::descend::Found;
use crate::btree::node::{FIRST, Node};

/// Where one caller's last insertion into one tree began. It may be of any age: the leaf's own entries say whether it is right.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeafHint {
    block: BlockNo,
    /// The insertion before began there too. Scattered keys thus pay for no look at a wrong leaf.
    is_repeated: bool,
}

impl BTree {
    /// The leaf where `key` belongs.
    pub(super) fn find_near(&self, key: &[u8], hint: &mut LeafHint) -> PgResult<Found> {
        if hint.is_repeated && hint.block < self.nblocks() {
            let pin = self.pin(hint.block)?;
            if Node::new(&pin.read()).is_ok_and(|node| is_leaf_of(node, key)) {
                return Ok(Found { block: hint.block, pin });
            }
        }
        let found = self.find(key, 0)?;
        *hint = LeafHint { block: found.block, is_repeated: found.block == hint.block };
        Ok(found)
    }
}

/// A leaf does not know its lower bound, but that is not above its first entry.
fn is_leaf_of(node: Node<'_>, key: &[u8]) -> bool {
    node.level() == 0
        && !node.is_free()
        && node.len() > 0
        && !node.is_left_of(key)
        && node.leaf_key(FIRST) < key
}
