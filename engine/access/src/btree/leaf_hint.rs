//! Lets an insertion or a scan start at the leaf of the previous one. This helps with ascending keys, and with
//! statements that read or modify rows in index order.

use redoubt_buffer::BlockNo;
use redoubt_error::PgResult;

use crate::btree::BTree;
use crate::btree::descend::FoundNode;
use crate::btree::node::{FIRST_SLOT, Node};

/// The leaf at which a caller's last search of a tree ended. The hint may be arbitrarily stale, because it is
/// validated against the leaf's own entries.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeafHint {
    block: BlockNo,
    /// Whether the last two searches ended at the same leaf. The hint is tried only in that case, so that
    /// searches for random keys do not waste time reading the wrong leaf.
    hit_same_leaf_twice: bool,
}

impl BTree {
    /// Returns the leaf for `key`, trying the hinted leaf first.
    pub(super) fn find_with_hint(&self, key: &[u8], hint: &mut LeafHint) -> PgResult<FoundNode> {
        if hint.hit_same_leaf_twice && hint.block < self.nblocks() {
            let pin = self.pin(hint.block)?;
            if Node::new(&pin.read()).is_ok_and(|node| is_leaf_for_key(node, key)) {
                return Ok(FoundNode { block: hint.block, pin });
            }
        }
        let found = self.find_node(key, 0)?;
        *hint = LeafHint { block: found.block, hit_same_leaf_twice: found.block == hint.block };
        Ok(found)
    }
}

/// Whether `key` certainly belongs on this leaf. A leaf does not store its lower bound, so its first entry is used
/// instead.
fn is_leaf_for_key(node: Node<'_>, key: &[u8]) -> bool {
    node.level() == 0
        && !node.is_free()
        && node.len() > 0
        && !node.is_left_of_key(key)
        && node.leaf_key(FIRST_SLOT) < key
}
