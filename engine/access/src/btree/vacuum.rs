//! Removes the entries of dead rows, and leaves that have become empty.
//!
//! An empty leaf is unlinked in one mini-transaction: its left sibling's link skips it, and its parent assigns its key
//! range to the right sibling. The leaf keeps its own right link, so a search that is about to visit it can continue
//! from there. The block is reused only when no search can still reach it. The last child of a parent is never deleted.

use parking_lot::MutexGuard;
use redoubt_buffer::{AccessHint, BlockNo, PinnedPage, ReadAhead};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use redoubt_page::{Op, PatchTarget};
use redoubt_txn::Horizon;

use crate::btree::BTree;
use crate::btree::cleanup::{LeafEdits, removal_edits};
use crate::btree::descend::FoundNode;
use crate::btree::item::LeafItem;
use crate::btree::long_keys::AUXILIARY_KEY_PREFIX;
use crate::btree::node::{
    FIRST_SLOT, FLAG_DELETED, NO_SIBLING, Node, encode_special, patch_right_link_and_flags,
};
use crate::cycle_detector::CycleDetector;
use crate::tuple::Tid;

/// Statistics of one vacuum pass over an index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexVacuumStats {
    /// The number of remaining entries.
    pub entries_remaining: u64,
    /// The number of removed entries.
    pub entries_removed: u64,
    /// The number of nodes unlinked from the tree.
    pub pages_deleted: u32,
    /// The number of blocks available for reuse.
    pub pages_free: u32,
}

impl BTree {
    /// Removes the entries for whose TIDs `is_dead` returns true, unlinks empty leaves, and collects reusable blocks.
    /// Only one vacuum may run on an index at a time.
    ///
    /// # Errors
    /// `XX002` if the index is corrupt, or an error from the volume.
    pub fn vacuum(
        &self,
        horizon: &Horizon,
        is_dead: &mut dyn FnMut(Tid) -> bool,
    ) -> PgResult<IndexVacuumStats> {
        let mut stats = IndexVacuumStats::default();
        let mut steps = CycleDetector::default();
        let mut at = self.find_node(&[], 0)?;
        let (mut visited, mut fetched) = (vec![false; self.nblocks() as usize], Vec::new());
        // Splits move entries only to the right, and deleted leaves also pass their range to the right. So following
        // right links from the first leaf visits every entry that existed at the start.
        loop {
            interrupts::check()?;
            self.pool().throttle()?;
            let right = self.vacuum_leaf(&at, is_dead, &mut stats)?;
            if let Some(visited) = visited.get_mut(at.block as usize) {
                *visited = true;
            }
            if right == NO_SIBLING {
                break;
            }
            if !fetched.contains(&right) {
                fetched = self.prefetch_next_leaves(&at)?;
            }
            at = self.step_right(right, &mut steps)?;
        }
        self.end_vacuum_cycle();
        let others: Vec<BlockNo> =
            (1..visited.len() as BlockNo).filter(|block| !visited[*block as usize]).collect();
        for blocks in others.chunks(ReadAhead::max_window(self.pool())) {
            interrupts::check()?;
            self.collect_free_blocks(blocks, horizon)?;
        }
        stats.pages_free = self.free_blocks.len();
        Ok(stats)
    }

    /// Runs a vacuum pass that only deletes empty leaves, for use after entries were removed individually.
    pub(crate) fn delete_empty_leaves(&self) -> PgResult<()> {
        let horizon = self.txns.relation_horizon(&self.main_fork, redoubt_txn::ALL_DATABASES);
        self.vacuum(&horizon, &mut |_| false).map(drop)
    }

    /// Prefetches and returns the leaves after `leaf`, limited to the children of one parent.
    fn prefetch_next_leaves(&self, leaf: &FoundNode) -> PgResult<Vec<BlockNo>> {
        let Some(high) = self.read_high_key(&leaf.pin)?.filter(|_| self.height() > 0) else {
            return Ok(Vec::new());
        };
        let mut blocks = self.upcoming_leaves(&high, &super::KeyRange::all(), crate::Direction::Forward);
        blocks.truncate(ReadAhead::max_window(self.pool()));
        self.space.read_ahead(&self.main_fork, blocks.iter().copied(), AccessHint::Normal);
        Ok(blocks)
    }

    /// Removes one entry, if it still exists.
    pub(crate) fn remove(&self, key: &[u8], tid: Tid) -> PgResult<()> {
        self.pool().throttle()?;
        let (mut full, mut has_moved) = (Vec::new(), true);
        super::write_full_key(key, tid, &mut full);
        while has_moved {
            self.edit_leaf(&self.find_node(&full, 0)?, |node| {
                has_moved = node.is_left_of_key(&full);
                let slot = node.seek(&full);
                let item = node.leaf_items(slot).next().filter(|item| item.key == key);
                let rest = |item: LeafItem<'_>| {
                    item.with_tids(&Vec::from_iter(item.tids().filter(|other| *other != tid)))
                };
                LeafEdits::from_iter(item.map(|item| (slot, rest(item))))
            })?;
        }
        Ok(())
    }

    /// Removes the entries of dead rows from one leaf, and returns the right sibling that the leaf had at that time.
    fn vacuum_leaf(
        &self,
        leaf: &FoundNode,
        is_dead: &mut dyn FnMut(Tid) -> bool,
        stats: &mut IndexVacuumStats,
    ) -> PgResult<BlockNo> {
        let (clean_entries, mut right, mut auxiliary) = {
            let page = leaf.pin.read();
            let node = Node::new(&page)?;
            if node.is_deleted() {
                return Ok(node.right_link());
            }
            let mut tids = node.leaf_items(FIRST_SLOT).flat_map(LeafItem::tids);
            (
                tids.try_fold(0, |count, tid| (!is_dead(tid)).then_some(count + 1)),
                node.right_link(),
                long_key_entry_tids(node).count() as u64,
            )
        };
        let mut left = clean_entries.unwrap_or(0);
        if clean_entries.is_none() {
            self.edit_leaf(leaf, |node| {
                right = node.right_link();
                // The callback sees the entries in order, so the auxiliary ones come last.
                let mut keys = node.leaf_items(FIRST_SLOT).flat_map(LeafItem::tids).count()
                    - long_key_entry_tids(node).count();
                auxiliary = 0;
                removal_edits(node, |_| true, &mut |tid| {
                    let goes = is_dead(tid);
                    stats.entries_removed += u64::from(goes && keys > 0);
                    auxiliary += u64::from(!goes && keys == 0);
                    keys = keys.saturating_sub(1);
                    left += u64::from(!goes);
                    goes
                })
            })?;
        }
        stats.entries_remaining += left - auxiliary;
        if left == 0 && right != NO_SIBLING && self.delete_leaf(leaf, &self.leaf_deletion_lock.lock())? {
            stats.pages_deleted += 1;
        }
        Ok(right)
    }

    /// Unlinks an empty leaf, if it is still empty and is not the last child of its parent.
    pub(super) fn delete_leaf(
        &self,
        leaf: &FoundNode,
        _deletion_guard: &MutexGuard<'_, ()>,
    ) -> PgResult<bool> {
        let Some(high) = self.read_high_key(&leaf.pin)? else { return Ok(false) };
        let (found, low) = self.find_leaf_before(Some(&high))?;
        if found.block != leaf.block || self.height() == 0 {
            return Ok(false);
        }
        let left = match &low {
            Some(low) => Some(self.find_leaf_before(Some(low))?.0),
            None => None,
        };
        let low = low.unwrap_or_default();
        let parent = self.find_node(&low, 1)?;

        let mut mtr = self.pool().begin_mtr(3, 256 + high.len())?;
        let left_page = left.as_ref().map(|left| mtr.latch(&left.pin));
        let page = mtr.latch(&leaf.pin);
        let parent_page = mtr.latch(&parent.pin);
        let node = Node::new(mtr.page(page))?;
        let right = node.right_link();
        if node.len() > 0 || node.is_deleted() || node.has_incomplete_split() || right == NO_SIBLING {
            return Ok(false);
        }
        if let Some(left_page) = left_page {
            let left_node = Node::new(mtr.page(left_page))?;
            let is_left = left_node.right_link() == leaf.block && left_node.high_key() == Some(&low[..]);
            if !is_left || left_node.is_deleted() || left_node.has_incomplete_split() {
                return Ok(false);
            }
        }
        let parent_node = Node::new(mtr.page(parent_page))?;
        let slot = parent_node.child_slot(&low);
        let has_both = slot + 1 < parent_node.end_slot()
            && parent_node.child(slot) == leaf.block
            && parent_node.child(slot + 1) == right;
        if parent_node.is_left_of_key(&low) || !has_both {
            return Ok(false);
        }

        // Redirect the leaf's downlink, with its bound unchanged, to the right sibling, and delete the sibling's own
        // downlink.
        let target = PatchTarget::Slot(slot);
        mtr.change(parent_page, &Op::PatchBytes { target, offset: 0, bytes: &right.to_le_bytes() });
        mtr.change(parent_page, &Op::DeleteItem { slot: slot + 1, shifts_slots: true });
        if let Some(left_page) = left_page {
            patch_right_link_and_flags(right, 0, 0, |op| mtr.change(left_page, op));
        }
        let mut special = encode_special(right, 0, FLAG_DELETED);
        special[8..].copy_from_slice(&self.txns.next_xid().get().to_le_bytes());
        let target = PatchTarget::Special;
        mtr.change(page, &Op::PatchBytes { target, offset: 0, bytes: &special });
        mtr.commit();
        Ok(true)
    }

    fn read_high_key(&self, pin: &PinnedPage) -> PgResult<Option<Vec<u8>>> {
        let page = pin.read();
        Ok(Node::new(&page)?.high_key().map(<[u8]>::to_vec))
    }

    /// Adds to the free list those of `blocks` that are outside the tree and that no search can still reach.
    fn collect_free_blocks(&self, blocks: &[BlockNo], horizon: &Horizon) -> PgResult<()> {
        self.space.read_ahead(&self.main_fork, blocks.iter().copied(), AccessHint::Normal);
        for &block in blocks {
            let pin = self.pin(block)?;
            // Lock the free list while reading the page, so that a block being allocated right now is not listed again,
            // and a block that was just used does not look free.
            let mut free = self.free_blocks.lock();
            let page = pin.read();
            let node = Node::new(&page)?;
            if (node.is_deleted() || node.is_free())
                && horizon.may_recycle_index_page(node.deletion_xid(), page.lsn())
            {
                free.add_reusable(block);
            }
        }
        Ok(())
    }
}

/// Returns the TIDs of a leaf's auxiliary entries (the digests and chunks of long keys).
fn long_key_entry_tids(node: Node<'_>) -> impl Iterator<Item = Tid> {
    node.leaf_items(node.lower_bound(AUXILIARY_KEY_PREFIX)).flat_map(LeafItem::tids)
}
