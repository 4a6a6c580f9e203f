//! Inserts several entries that belong on the same leaf, with one descent and one redo record.

use redoubt_error::PgResult;
use redoubt_page::PAGE_BYTES;

use crate::btree::insert::{Entry, LeafInsertResult};
use crate::btree::node::Node;
use crate::btree::unique::key_may_continue_right;
use crate::btree::{BTree, LongKey};
use crate::tuple::Tid;

impl BTree {
    /// Inserts a prefix of `entries` (key, TID, payload) and returns how many were inserted, possibly zero. Stops at
    /// the first entry that belongs on another leaf, needs a split, has a long key, or duplicates a key in a `unique`
    /// index. The caller inserts that one with [`BTree::insert`] or [`BTree::insert_unique`].
    ///
    /// # Errors
    /// `XX002` if the index is corrupt, or an error from the volume.
    pub fn insert_batch_on_leaf<'e>(
        &self,
        entries: impl Iterator<Item = (&'e [u8], Tid, &'e [u8])>,
        unique: bool,
    ) -> PgResult<usize> {
        let mut entries = entries
            .take_while(|(key, ..)| LongKey::new(key).is_none())
            .map_while(|(key, tid, payload)| Some((key, Entry::new(key, tid, payload).ok()?)))
            .peekable();
        // A leaf does not store its lower bound, but the bound cannot be above the key used to find the leaf.
        let Some(floor) = entries
            .peek()
            .map(|(key, entry)| if unique { key.to_vec() } else { entry.key_with_tid().to_vec() })
        else {
            return Ok(0);
        };
        self.pool().throttle()?;
        let found = self.find_node(&floor, 0)?;
        let mut mtr = self.pool().begin_mtr(1, 2 * PAGE_BYTES)?;
        let page = mtr.latch(&found.pin);
        let mut count = 0;
        for (key, entry) in entries {
            let Ok(node) = Node::new(mtr.page(page)) else { break };
            if mtr.operation_bytes() + entry.mtr_bytes_needed() > 2 * PAGE_BYTES
                || entry.key_with_tid() < &floor[..]
                || node.is_left_of_key(entry.key_with_tid())
                || unique && may_contain_key(node, key)
            {
                break;
            }
            // Do not return an error here, which would leave the earlier entries unlogged. The error recurs when this
            // entry is inserted on its own.
            let Ok(LeafInsertResult::Done) = self.try_insert(&mut mtr, page, &entry) else { break };
            count += 1;
        }
        if count > 0 {
            mtr.commit();
        }
        Ok(count)
    }
}

/// Whether the leaf `node` has an entry with `key`, or its right sibling might have one.
fn may_contain_key(node: Node<'_>, key: &[u8]) -> bool {
    let slot = node.lower_bound(key);
    slot < node.end_slot() && node.leaf_key(slot).starts_with(key) || key_may_continue_right(node, key)
}
