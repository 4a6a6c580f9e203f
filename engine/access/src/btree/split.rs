//! Node splits. A split takes two mini-transactions: the first writes the node and its new right sibling, and the
//! second updates the parent. In between, the left node is flagged, searches reach the new node through the right link,
//! and any writer that needs to modify the left node finishes the split first (as in nbtree since PostgreSQL 9.4). A
//! crash in between needs no special handling.

use redoubt_buffer::{BlockNo, Mtr};
use redoubt_error::PgResult;
use redoubt_page::{Op, PAGE_BYTES, PatchTarget, SLOT_BYTES};

use crate::btree::node::{
    FIRST_SLOT, FLAG_INCOMPLETE_SPLIT, NO_SIBLING, Node, inner_item, patch_flags, patch_right_link_and_flags,
    separator, write_node,
};
use crate::btree::unique::key_may_continue_right;
use crate::btree::{BTree, META_ROOT_OFFSET, decode_root, encode_root};

/// The mini-transaction (MTR) space needed for a split: the complete right half, plus a small overhead.
const SPLIT_MTR_BYTES: usize = 2 * PAGE_BYTES;

/// The fill factor of the left node after a split, in percent, when entries arrive in ascending order.
const ASCENDING_FILL_PERCENT: usize = 90;

impl BTree {
    /// Splits a node so that an item of `item_len` bytes for `key` will fit. Does nothing if the split is no longer
    /// appropriate. The caller must retry its insertion in either case.
    pub(super) fn split(&self, block: BlockNo, key: &[u8], item_len: usize) -> PgResult<()> {
        let pin = self.pin(block)?;
        let (new_block, new_pin) = self.allocate_block()?;
        let mut mtr = self.pool().begin_mtr(2, SPLIT_MTR_BYTES)?;
        let left = mtr.latch(&pin);
        let node = Node::new(mtr.page(left))?;
        // An entry is at most a third of a page, so it always fits on a node that has only one other.
        if node.len() < 2
            || node.is_left_of_key(key)
            || node.has_incomplete_split()
            || mtr.page(left).fits(item_len)
        {
            drop(mtr);
            self.release_unused_block(new_block);
            return Ok(());
        }
        let at = split_point(node, key, item_len);
        let bound = match node.level() {
            0 => separator(&node.leaf_item(at - 1).last_full_key(), node.leaf_key(at)).to_vec(),
            _ => node.child_bound(at).to_vec(),
        };
        let (right, level) = (node.right_link(), node.level());
        let high = node.high_key().unwrap_or_default().to_vec();
        let moved: Vec<Vec<u8>> = (at..node.end_slot()).map(|slot| node.item(slot).to_vec()).collect();

        let new = mtr.latch(&new_pin);
        write_node(&mut mtr, new, right, level, &high, &moved);
        mtr.change(left, &Op::TruncateItems { from_slot: at });
        mtr.change(left, &Op::ReplaceItem { slot: 0, bytes: &bound });
        patch_right_link_and_flags(new_block, level, FLAG_INCOMPLETE_SPLIT, |op| mtr.change(left, op));
        mtr.commit();
        self.mark_block_used(new_block);
        self.finish_split(block)
    }

    /// Inserts the new right sibling of a split node into the parent, unless another thread has already done so.
    pub(super) fn finish_split(&self, block: BlockNo) -> PgResult<()> {
        loop {
            let pin = self.pin(block)?;
            let (bound, right, level) = {
                let page = pin.read();
                let node = Node::new(&page)?;
                if !node.has_incomplete_split() {
                    return Ok(());
                }
                (node.high_key().unwrap_or_default().to_vec(), node.right_link(), node.level())
            };
            let (root, root_level) = self.reload_root()?;
            if root_level <= level {
                if root == block {
                    self.create_new_root(block)?;
                } else {
                    // The node is a right sibling of the root, so the root's own split must be finished first.
                    self.finish_split(root)?;
                }
                continue;
            }
            if self.insert_downlink_in_parent(block, &bound, right, level)? {
                return Ok(());
            }
        }
    }

    /// Inserts the right sibling of `block` into the parent. Returns false if the caller must retry, because the parent
    /// has changed or had to be split first.
    fn insert_downlink_in_parent(
        &self,
        block: BlockNo,
        bound: &[u8],
        right: BlockNo,
        level: u16,
    ) -> PgResult<bool> {
        let parent = self.find_node(bound, level + 1)?;
        let pin = self.pin(block)?;
        let item = inner_item(right, bound);
        let mut mtr = self.pool().begin_mtr(2, item.len() + 64)?;
        // Latch the child before the parent, as everywhere else.
        let left_page = mtr.latch(&pin);
        if !Node::new(mtr.page(left_page))?.has_incomplete_split() {
            return Ok(true);
        }
        let page = mtr.latch(&parent.pin);
        let node = Node::new(mtr.page(page))?;
        if node.is_left_of_key(bound) {
            return Ok(false);
        }
        if node.has_incomplete_split() {
            drop(mtr);
            self.finish_split(parent.block)?;
            return Ok(false);
        }
        if !mtr.page(page).fits(item.len()) {
            drop(mtr);
            self.split(parent.block, bound, item.len())?;
            return Ok(false);
        }
        let slot = node.lower_bound(bound);
        mtr.change(page, &Op::InsertItem { slot, bytes: &item, shifts_slots: true });
        clear_incomplete_split_flag(&mut mtr, left_page);
        mtr.commit();
        Ok(true)
    }

    /// Creates a new root above a root that was split.
    fn create_new_root(&self, old: BlockNo) -> PgResult<()> {
        let (pin, meta_pin) = (self.pin(old)?, self.pin_meta()?);
        let (new_block, new_pin) = self.allocate_block()?;
        let mut mtr = self.pool().begin_mtr(3, PAGE_BYTES)?;
        let left = mtr.latch(&pin);
        let new = mtr.latch(&new_pin);
        let meta = mtr.latch(&meta_pin);
        let node = Node::new(mtr.page(left))?;
        if !node.has_incomplete_split() || decode_root(mtr.page(meta))?.0 != old {
            drop(mtr);
            self.release_unused_block(new_block);
            return Ok(());
        }
        let level = node.level() + 1;
        let items =
            [inner_item(old, &[]), inner_item(node.right_link(), node.high_key().unwrap_or_default())];
        write_node(&mut mtr, new, NO_SIBLING, level, &[], &items);
        let bytes = encode_root(new_block, level);
        let target = PatchTarget::Special;
        mtr.change(meta, &Op::PatchBytes { target, offset: META_ROOT_OFFSET as u16, bytes: &bytes });
        clear_incomplete_split_flag(&mut mtr, left);
        mtr.commit();
        self.mark_block_used(new_block);
        self.reload_root()?;
        Ok(())
    }
}

fn clear_incomplete_split_flag(mtr: &mut Mtr<'_>, page: redoubt_buffer::LatchHandle) {
    patch_flags(0, |op| mtr.change(page, op));
}

/// Returns the first slot of the right half. Both halves get at least one entry. They are made as equally full as
/// possible, counting the new item, unless entries arrive in ascending order.
fn split_point(node: Node<'_>, key: &[u8], item_len: usize) -> u16 {
    let new_at = node.lower_bound(key);
    if node.level() > 0 && node.len() == 3 {
        // Where possible, leave two children on each side, which keeps the tree's height logarithmic.
        return new_at.clamp(FIRST_SLOT + 1, FIRST_SLOT + 2);
    }
    let size = |slot| node.item(slot).len() + SLOT_BYTES;
    let total: usize = (FIRST_SLOT..node.end_slot()).map(size).sum();
    let new = item_len + SLOT_BYTES;
    // New rows usually have the highest TIDs, so the entries for one key also arrive in ascending order.
    let has_key =
        |slot| node.level() == 0 && slot < node.end_slot() && key.starts_with(node.leaf_item(slot).key);
    let run: usize = (FIRST_SLOT..new_at).rev().take_while(|slot| has_key(*slot)).map(size).sum();
    let ends_long_run =
        run > total / 2 && !has_key(new_at) && !key_may_continue_right(node, node.leaf_item(new_at - 1).key);
    if ends_long_run && new_at < node.end_slot() {
        return new_at;
    }
    let ascending = ends_long_run || node.high_key().is_none() && new_at == node.end_slot();
    if ascending {
        let limit = PAGE_BYTES * ASCENDING_FILL_PERCENT / 100;
        let mut left = 0;
        for at in FIRST_SLOT..node.end_slot() {
            left += size(at);
            if left > limit {
                return at.max(FIRST_SLOT + 1);
            }
        }
        return node.end_slot() - 1;
    }
    let mut left = 0;
    let (mut best, mut best_fullest) = (FIRST_SLOT + 1, usize::MAX);
    for at in FIRST_SLOT + 1..node.end_slot() {
        left += size(at - 1);
        let (left, right) = if new_at < at { (left + new, total - left) } else { (left, total - left + new) };
        if left.max(right) < best_fullest {
            (best, best_fullest) = (at, left.max(right));
        }
    }
    best
}
