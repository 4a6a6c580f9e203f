//! Removing entries of dead rows, and nodes that have become empty.
//!
//! An empty leaf goes in one mini-transaction: its left neighbour points past it, and its parent gives its
//! range to the right sibling. It keeps its own right link, so whoever is on his way to it goes on from there; the
//! block is used again only when nobody can be on his way any more. The last child of a parent stays.

use parking_lot::MutexGuard;
use redoubt_buffer::{Access, BlockNo, PinnedPage, ReadAhead};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use redoubt_page::{Op, PatchTarget};
use redoubt_txn::Horizon;

use crate::btree::BTree;
use crate::btree::cleanup::{Edits, without};
use crate::btree::descend::Found;
use crate::btree::item::LeafItem;
use crate::btree::long_keys::AUXILIARY;
use crate::btree::node::{DELETED, FIRST, NONE, Node, patch_links, special_of};
use crate::link_steps::LinkSteps;
use crate::tuple::Tid;

/// What a pass over an index found and did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexVacuum {
    /// Entries that stay.
    pub entries_left: u64,
    /// Entries that went.
    pub entries_removed: u64,
    /// Nodes taken out of the tree.
    pub pages_deleted: u32,
    /// Blocks that can be used again.
    pub pages_free: u32,
}

impl BTree {
    /// Removes the entries whose rows `is_dead` names, takes empty leaves out, and finds blocks to use again. One at a
    /// time per index.
    ///
    /// # Errors
    /// `XX002` when the index is damaged, or what the volume says.
    pub fn vacuum(&self, horizon: &Horizon, is_dead: &mut dyn FnMut(Tid) -> bool) -> PgResult<IndexVacuum> {
        let mut stats = IndexVacuum::default();
        let mut steps = LinkSteps::default();
        let mut at = self.find(&[], 0)?;
        let (mut visited, mut fetched) = (vec![false; self.nblocks() as usize], Vec::new());
        // A split moves entries only to the right, and empty leaves give their range to the right as well: following
        // right links from the first leaf meets every entry that was there at the start.
        loop {
            interrupts::check()?;
            self.pool().throttle()?;
            let right = self.vacuum_leaf(&at, is_dead, &mut stats)?;
            if let Some(visited) = visited.get_mut(at.block as usize) {
                *visited = true;
            }
            if right == NONE {
                break;
            }
            if !fetched.contains(&right) {
                fetched = self.fetch_leaves_behind(&at)?;
            }
            at = self.step_right(right, &mut steps)?;
        }
        self.end_vacuum_cycle();
        let others: Vec<BlockNo> =
            (1..visited.len() as BlockNo).filter(|block| !visited[*block as usize]).collect();
        for blocks in others.chunks(ReadAhead::max_window(self.pool())) {
            interrupts::check()?;
            self.find_free_blocks(blocks, horizon)?;
        }
        stats.pages_free = self.free.len();
        Ok(stats)
    }

    /// A pass of vacuum after entries were removed one by one.
    pub(crate) fn delete_empty_leaves(&self) -> PgResult<()> {
        self.vacuum(&self.txns.horizon(), &mut |_| false).map(drop)
    }

    /// Fetches the next leaves together, as far as one parent names them, and returns them.
    fn fetch_leaves_behind(&self, leaf: &Found) -> PgResult<Vec<BlockNo>> {
        let Some(high) = self.high_of(&leaf.pin)?.filter(|_| self.height() > 0) else {
            return Ok(Vec::new());
        };
        let mut blocks = self.leaves_from(&high, &super::KeyRange::all(), crate::Direction::Forward);
        blocks.truncate(ReadAhead::max_window(self.pool()));
        self.space.read_ahead(&self.main, blocks.iter().copied(), Access::Normal);
        Ok(blocks)
    }

    /// Removes one entry, unless it has gone.
    pub(crate) fn remove(&self, key: &[u8], tid: Tid) -> PgResult<()> {
        self.pool().throttle()?;
        let (mut full, mut has_moved) = (Vec::new(), true);
        super::full_key(key, tid, &mut full);
        while has_moved {
            self.edit(&self.find(&full, 0)?, |node| {
                has_moved = node.is_left_of(&full);
                let slot = node.seek(&full);
                let item = node.leaf_items(slot).next().filter(|item| item.key == key);
                let rest = |item: LeafItem<'_>| {
                    item.with_tids(&Vec::from_iter(item.tids().filter(|other| *other != tid)))
                };
                Edits::from_iter(item.map(|item| (slot, rest(item))))
            })?;
        }
        Ok(())
    }

    /// Cleans one leaf, and returns the one that was next when it was clean.
    fn vacuum_leaf(
        &self,
        leaf: &Found,
        is_dead: &mut dyn FnMut(Tid) -> bool,
        stats: &mut IndexVacuum,
    ) -> PgResult<BlockNo> {
        let (clean_entries, mut right, mut auxiliary) = {
            let page = leaf.pin.read();
            let node = Node::new(&page)?;
            if node.is_deleted() {
                return Ok(node.right());
            }
            let mut tids = node.leaf_items(FIRST).flat_map(LeafItem::tids);
            (
                tids.try_fold(0, |count, tid| (!is_dead(tid)).then_some(count + 1)),
                node.right(),
                auxiliary_places(node).count() as u64,
            )
        };
        let mut left = clean_entries.unwrap_or(0);
        if clean_entries.is_none() {
            self.edit(leaf, |node| {
                right = node.right();
                // Entries are asked about in order, the auxiliary ones last.
                let mut keys =
                    node.leaf_items(FIRST).flat_map(LeafItem::tids).count() - auxiliary_places(node).count();
                auxiliary = 0;
                without(node, |_| true, &mut |tid| {
                    let goes = is_dead(tid);
                    stats.entries_removed += u64::from(goes && keys > 0);
                    auxiliary += u64::from(!goes && keys == 0);
                    keys = keys.saturating_sub(1);
                    left += u64::from(!goes);
                    goes
                })
            })?;
        }
        stats.entries_left += left - auxiliary;
        if left == 0 && right != NONE && self.delete_leaf(leaf, &self.leaf_deletion.lock())? {
            stats.pages_deleted += 1;
        }
        Ok(right)
    }

    /// Takes an empty leaf out of the tree, if it still is empty and its parent has a child behind it.
    pub(super) fn delete_leaf(&self, leaf: &Found, _alone: &MutexGuard<'_, ()>) -> PgResult<bool> {
        let Some(high) = self.high_of(&leaf.pin)? else { return Ok(false) };
        let (found, low) = self.find_before(Some(&high))?;
        if found.block != leaf.block || self.height() == 0 {
            return Ok(false);
        }
        let left = match &low {
            Some(low) => Some(self.find_before(Some(low))?.0),
            None => None,
        };
        let low = low.unwrap_or_default();
        let parent = self.find(&low, 1)?;

        let mut mtr = self.pool().begin_mtr(3, 256 + high.len())?;
        let left_page = left.as_ref().map(|left| mtr.latch(&left.pin));
        let page = mtr.latch(&leaf.pin);
        let parent_page = mtr.latch(&parent.pin);
        let node = Node::new(mtr.page(page))?;
        let right = node.right();
        if node.len() > 0 || node.is_deleted() || node.has_incomplete_split() || right == NONE {
            return Ok(false);
        }
        if let Some(left_page) = left_page {
            let left_node = Node::new(mtr.page(left_page))?;
            let is_left = left_node.right() == leaf.block && left_node.high() == Some(&low[..]);
            if !is_left || left_node.is_deleted() || left_node.has_incomplete_split() {
                return Ok(false);
            }
        }
        let parent_node = Node::new(mtr.page(parent_page))?;
        let slot = parent_node.child_slot(&low);
        let has_both = slot + 1 < parent_node.end()
            && parent_node.child(slot) == leaf.block
            && parent_node.child(slot + 1) == right;
        if parent_node.is_left_of(&low) || !has_both {
            return Ok(false);
        }

        // The entry keeps its bound and leads to the right sibling; that one's own entry goes.
        let target = PatchTarget::Slot(slot);
        mtr.change(parent_page, &Op::PatchBytes { target, offset: 0, bytes: &right.to_le_bytes() });
        mtr.change(parent_page, &Op::DeleteItem { slot: slot + 1, shift: true });
        if let Some(left_page) = left_page {
            patch_links(right, 0, 0, |op| mtr.change(left_page, op));
        }
        let mut special = special_of(right, 0, DELETED);
        special[8..].copy_from_slice(&self.txns.next_xid().get().to_le_bytes());
        let target = PatchTarget::Special;
        mtr.change(page, &Op::PatchBytes { target, offset: 0, bytes: &special });
        mtr.commit();
        Ok(true)
    }

    fn high_of(&self, pin: &PinnedPage) -> PgResult<Option<Vec<u8>>> {
        let page = pin.read();
        Ok(Node::new(&page)?.high().map(<[u8]>::to_vec))
    }

    /// Lists those of some blocks as free that are outside the tree and that nobody can be on the way to any more.
    fn find_free_blocks(&self, blocks: &[BlockNo], horizon: &Horizon) -> PgResult<()> {
        self.space.read_ahead(&self.main, blocks.iter().copied(), Access::Normal);
        for &block in blocks {
            let pin = self.pin(block)?;
            // Held while the page is read: a block that is taken now is not found by us, and one that was used
            // does not look free.
            let mut free = self.free.hold();
            let page = pin.read();
            let node = Node::new(&page)?;
            if (node.is_deleted() || node.is_free()) && horizon.may_recycle(node.deleted_by(), page.lsn()) {
                free.found(block);
            }
        }
        Ok(())
    }
}

/// The places in a leaf's digests and chunks of long keys.
fn auxiliary_places(node: Node<'_>) -> impl Iterator<Item = Tid> {
    node.leaf_items(node.lower_bound(AUXILIARY)).flat_map(LeafItem::tids)
}
