//! Searches the tree for a node. At most one latch is held at a time, and none while a page is fetched. A concurrent
//! split is handled by following right links, as in Lehman and Yao. Nodes above the target level are read without a pin
//! or latch.

use redoubt_buffer::{BlockNo, PinnedPage};
use redoubt_error::{PgError, PgResult};
use redoubt_page::Page;

use crate::btree::node::{NO_SIBLING, Node};
use crate::btree::{BTree, META_BLOCK, corruption_error, decode_root};
use crate::cycle_detector::CycleDetector;

/// The node that a search ended at, pinned but not latched.
pub(super) struct FoundNode {
    pub(super) block: BlockNo,
    pub(super) pin: PinnedPage,
}

/// The block and level that a descent visits next, or `None` if it has reached its target.
type DescentStep = Option<(BlockNo, u16)>;

impl BTree {
    /// Returns the node at `level` whose key range contains `key`.
    pub(super) fn find_node(&self, key: &[u8], level: u16) -> PgResult<FoundNode> {
        self.descend(level, |node, page| {
            if node.is_left_of_key(key) {
                Ok(Some((right_sibling(node, page)?, node.level())))
            } else if node.level() > level {
                Ok(Some((node.child(node.child_slot(key)), node.level() - 1)))
            } else if node.level() == level {
                Ok(None)
            } else {
                Err(corruption_error(page, "a level is missing above it"))
            }
        })
    }

    /// Returns the leaf that holds the last entry below `key`, if there is such an entry, and that leaf's lower bound
    /// (`None` for the first leaf). If `key` is `None`, returns the last leaf. On all other leaves, any entry below
    /// `key` is also below the returned bound.
    pub(super) fn find_leaf_before(&self, key: Option<&[u8]>) -> PgResult<(FoundNode, Option<Vec<u8>>)> {
        let mut bound = Vec::new();
        let found = self.descend(0, |node, page| {
            if node.must_move_right_for_previous(key) {
                // The key range of a deleted node now belongs to its right sibling.
                if !node.is_deleted() {
                    bound = node.high_key().unwrap_or_default().to_vec();
                }
                Ok(Some((right_sibling(node, page)?, node.level())))
            } else if node.level() > 0 {
                let slot = match key {
                    Some(key) => node.child_slot_before_key(key),
                    None => node.end_slot() - 1,
                };
                // A node's first child has the same lower bound as the node itself.
                if !node.child_bound(slot).is_empty() {
                    bound = node.child_bound(slot).to_vec();
                }
                Ok(Some((node.child(slot), node.level() - 1)))
            } else {
                Ok(None)
            }
        })?;
        Ok((found, (!bound.is_empty()).then_some(bound)))
    }

    /// Follows a leaf's right link to `block`. The caller must not hold a latch.
    pub(super) fn step_right(&self, block: BlockNo, steps: &mut CycleDetector) -> PgResult<FoundNode> {
        let pin = self.pin(block)?;
        let page = pin.read();
        steps.count_step(&self.main_fork, &page)?;
        if Node::new(&page)?.level() > 0 && !self.pool().is_replaying() {
            return Err(corruption_error(&page, "a leaf's right link leads to it, but it is not a leaf"));
        }
        drop(page);
        Ok(FoundNode { block, pin })
    }

    /// Descends from the root to a node at `level`, calling `step` on each node to choose the next.
    #[inline]
    fn descend(
        &self,
        level: u16,
        mut step: impl FnMut(Node<'_>, &Page) -> PgResult<DescentStep>,
    ) -> PgResult<FoundNode> {
        let ((mut block, mut block_level), mut steps) =
            (self.start_node_for_level(level)?, CycleDetector::default());
        let mut visit = |page: &Page| {
            steps.count_step(&self.main_fork, page)?;
            step(Node::new(page)?, page)
        };
        while block_level > level
            && let Some(next) = self.space.read_unlatched(&self.main_fork, block, &mut visit)?
        {
            (block, block_level) = next;
        }
        loop {
            let pin = self.pin(block)?;
            let next = visit(&pin.read())?;
            match next {
                Some((next, _)) => block = next,
                None => return Ok(FoundNode { block, pin }),
            }
        }
    }

    /// Returns the block and level at which to start searching for a node at `level`.
    #[inline]
    fn start_node_for_level(&self, level: u16) -> PgResult<(BlockNo, u16)> {
        // A read replica is not notified of a new root, and the cached root's block may have been recycled.
        let is_known = !self.pool().is_replaying();
        let root = self.cached_root();
        if root.1 >= level
            && (is_known || root == self.space.read_unlatched(&self.main_fork, META_BLOCK, decode_root)?)
        {
            return Ok(root);
        }
        let (block, root_level) = self.reload_root()?;
        if root_level >= level {
            return Ok((block, root_level));
        }
        Err(PgError::index_corrupted(format!("an index has no level {level}, only {root_level}")))
    }
}

/// Returns the right sibling of a node that must have one.
pub(super) fn right_sibling(node: Node<'_>, page: &Page) -> PgResult<BlockNo> {
    match node.right_link() {
        NO_SIBLING => Err(corruption_error(page, "it has no right sibling")),
        right => Ok(right),
    }
}
