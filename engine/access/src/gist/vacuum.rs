//! Removes the entries of dead rows, and leaves that have become empty.
//!
//! Vacuum traverses the tree like a search that matches everything. An empty leaf and its downlink are removed in one
//! mini-transaction. The leaf keeps its split LSN and right link, so a search that is about to visit it can continue
//! from there, and the block is reused only when no search can still reach it. Inner keys are not narrowed, and a
//! node's last child is never deleted.

use std::collections::HashSet;

use redoubt_buffer::{BlockNo, run_blocking};
use redoubt_error::PgResult;
use redoubt_page::{Op, PAGE_BYTES, PatchTarget};
use redoubt_txn::Horizon;

use crate::btree::IndexVacuumStats;
use crate::gist::node::{FLAG_DELETED, Node, NodeHeader};
use crate::gist::search::{Traversal, VisitedNode};
use crate::gist::{Gist, ROOT_BLOCK};
use crate::tuple::Tid;

impl Gist {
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
        let mut walk = Traversal::new();
        let mut empty = HashSet::new();
        while let Some(visit) = walk.next(self)? {
            let left = match self.inspect_node(&mut walk, &visit, is_dead)? {
                NodeInspection::NotLeaf => continue,
                NodeInspection::AllLiveLeaf(entries) => entries,
                NodeInspection::HasDeadEntries => self.vacuum_leaf(&mut walk, &visit, is_dead, &mut stats)?,
            };
            stats.entries_remaining += left;
            if left == 0 && visit.block != ROOT_BLOCK {
                empty.insert(visit.block);
            }
        }
        if !empty.is_empty() {
            stats.pages_deleted = self.delete_leaves(&empty)?;
        }
        stats.pages_free = self.find_free_blocks(horizon)?;
        Ok(stats)
    }

    /// Examines a node under a shared latch. If it is a leaf with entries of dead rows, reports that without removing
    /// them, since removal needs an exclusive latch.
    fn inspect_node(
        &self,
        walk: &mut Traversal,
        visit: &VisitedNode,
        is_dead: &mut dyn FnMut(Tid) -> bool,
    ) -> PgResult<NodeInspection> {
        let page = visit.pin.read();
        let node = Node::new(&page)?;
        if node.is_leaf() && (0..node.len()).any(|slot| is_dead(node.tid(slot))) {
            return Ok(NodeInspection::HasDeadEntries);
        }
        let leaf = walk.enter_node(visit, &page, &mut |_| true)?;
        Ok(leaf.map_or(NodeInspection::NotLeaf, |leaf| NodeInspection::AllLiveLeaf(u64::from(leaf.len()))))
    }

    /// Visits a node and, if it is a leaf, removes the entries of dead rows under the same latch, so that a concurrent
    /// split cannot hide any. Returns the number of remaining entries.
    fn vacuum_leaf(
        &self,
        walk: &mut Traversal,
        visit: &VisitedNode,
        is_dead: &mut dyn FnMut(Tid) -> bool,
        stats: &mut IndexVacuumStats,
    ) -> PgResult<u64> {
        self.pool().throttle()?;
        let mut mtr = self.pool().begin_mtr(1, PAGE_BYTES)?;
        let page = mtr.latch(&visit.pin);
        // The root may have become an inner node, in which case its children are queued instead.
        let Some(leaf) = walk.enter_node(visit, mtr.page(page), &mut |_| true)? else { return Ok(1) };
        let dead: Vec<u16> = (0..leaf.len()).filter(|&slot| is_dead(leaf.tid(slot))).collect();
        let left = usize::from(leaf.len()) - dead.len();
        for &slot in dead.iter().rev() {
            mtr.change(page, &Op::DeleteItem { slot, shifts_slots: true });
        }
        mtr.commit();
        stats.entries_removed += dead.len() as u64;
        Ok(left as u64)
    }

    /// Unlinks those of the given leaves that are still empty, and returns how many. Their parents are processed one at
    /// a time, and an insertion may split a node in between. A leaf that thereby gets a new parent remains until the
    /// next vacuum.
    fn delete_leaves(&self, empty: &HashSet<BlockNo>) -> PgResult<u32> {
        let mut deleted = 0;
        let mut inner = vec![ROOT_BLOCK];
        while let Some(block) = inner.pop() {
            let _deferred = self.pool().throttle_and_begin_exemption()?;
            let _structure = match self.structure_lock.try_lock() {
                Some(guard) => guard,
                None => run_blocking(|| self.structure_lock.lock()),
            };
            let (level, children) = {
                let pin = self.pin(block)?;
                let page = pin.read();
                let node = Node::new(&page)?;
                let children: Vec<BlockNo> = (0..node.len()).map(|slot| node.child(slot)).collect();
                (node.header().level, children)
            };
            match level {
                0 => (),
                1 => {
                    for leaf in children.into_iter().filter(|child| empty.contains(child)) {
                        deleted += u32::from(self.delete_leaf(block, leaf)?);
                    }
                }
                _ => inner.extend(children),
            }
        }
        Ok(deleted)
    }

    /// Unlinks one leaf. Returns false if it is no longer empty or is its parent's only child. The caller must hold the
    /// tree's `structure_lock`, which serializes changes to inner nodes.
    fn delete_leaf(&self, parent: BlockNo, leaf: BlockNo) -> PgResult<bool> {
        let (leaf_pin, parent_pin) = (self.pin(leaf)?, self.pin(parent)?);
        let deletion_xid = self.txns.next_xid();
        let mut mtr = self.pool().begin_mtr(2, 256)?;
        let leaf_page = mtr.latch(&leaf_pin);
        let parent_page = mtr.latch(&parent_pin);
        let node = Node::new(mtr.page(leaf_page))?;
        let above = Node::new(mtr.page(parent_page))?;
        let slot = (0..above.len()).find(|&slot| above.child(slot) == leaf);
        let Some(slot) = slot.filter(|_| above.len() > 1 && node.len() == 0 && !node.is_deleted()) else {
            return Ok(false);
        };
        let special = NodeHeader { flags: FLAG_DELETED, deletion_xid, ..node.header() }.encode();
        mtr.change(leaf_page, &Op::PatchBytes { target: PatchTarget::Special, offset: 0, bytes: &special });
        mtr.change(parent_page, &Op::DeleteItem { slot, shifts_slots: true });
        mtr.commit();
        Ok(true)
    }

    /// Scans all blocks and adds deleted nodes that no search can still reach to the free list. Returns the length of
    /// the list.
    fn find_free_blocks(&self, horizon: &Horizon) -> PgResult<u32> {
        for block in ROOT_BLOCK + 1..self.nblocks() {
            let pin = self.pin(block)?;
            // Lock the free list while reading the page, so that a block being allocated right now is not listed again,
            // and a block that was just used does not look free.
            let mut free = self.free_blocks.lock();
            let page = pin.read();
            let node = Node::new(&page)?;
            if node.is_deleted() && horizon.may_recycle_index_page(node.header().deletion_xid, page.lsn()) {
                free.add_reusable(block);
            }
        }
        Ok(self.free_blocks.len())
    }
}

/// The result of vacuum's inspection of a node.
enum NodeInspection {
    /// The node is not a leaf of the tree.
    NotLeaf,
    /// A leaf with this many entries, all for live rows.
    AllLiveLeaf(u64),
    /// A leaf with entries for dead rows.
    HasDeadEntries,
}
