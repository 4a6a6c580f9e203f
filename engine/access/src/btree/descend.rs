//! Finding nodes. One latch at a time, and none while a page is fetched: a node that was split meanwhile is found by
//! going right, as Lehman and Yao have it. Nodes above the wanted level are read without pin or latch.

use redoubt_buffer::{BlockNo, PinnedPage};
use redoubt_error::{PgError, PgResult};
use redoubt_page::Page;

use crate::btree::node::{NONE, Node};
use crate::btree::{BTree, META_BLOCK, corrupted, root_of};
use crate::link_steps::LinkSteps;

/// A node that was found, not latched.
pub(super) struct Found {
    pub(super) block: BlockNo,
    pub(super) pin: PinnedPage,
}

/// Where a descent goes from a node: a block and its level. Nothing if it has arrived.
type Step = Option<(BlockNo, u16)>;

impl BTree {
    /// The node at `level` where `key` belongs.
    pub(super) fn find(&self, key: &[u8], level: u16) -> PgResult<Found> {
        self.descend(level, |node, page| {
            if node.is_left_of(key) {
                Ok(Some((right_of(node, page)?, node.level())))
            } else if node.level() > level {
                Ok(Some((node.child(node.child_slot(key)), node.level() - 1)))
            } else if node.level() == level {
                Ok(None)
            } else {
                Err(corrupted(page, "a level is missing above it"))
            }
        })
    }

    /// The leaf with the last entry below `key` (nothing: the last of all), if there is one, and that leaf's lower
    /// bound (nothing: it is the first). Whatever is below `key` and not on it is below the bound.
    pub(super) fn find_before(&self, key: Option<&[u8]>) -> PgResult<(Found, Option<Vec<u8>>)> {
        let mut bound = Vec::new();
        let found = self.descend(0, |node, page| {
            if node.is_passed_by(key) {
                // What a deleted node had between its bounds belongs to its right sibling now.
                if !node.is_deleted() {
                    bound = node.high().unwrap_or_default().to_vec();
                }
                Ok(Some((right_of(node, page)?, node.level())))
            } else if node.level() > 0 {
                let slot = match key {
                    Some(key) => node.child_slot_before(key),
                    None => node.end() - 1,
                };
                // The first child of a node starts where the node does.
                if !node.bound(slot).is_empty() {
                    bound = node.bound(slot).to_vec();
                }
                Ok(Some((node.child(slot), node.level() - 1)))
            } else {
                Ok(None)
            }
        })?;
        Ok((found, (!bound.is_empty()).then_some(bound)))
    }

    /// The leaf that a leaf's right link leads to. No latch may be held.
    pub(super) fn step_right(&self, block: BlockNo, steps: &mut LinkSteps) -> PgResult<Found> {
        let pin = self.pin(block)?;
        let page = pin.read();
        steps.count(&self.main, &page)?;
        if Node::new(&page)?.level() > 0 && !self.pool().is_replaying() {
            return Err(corrupted(&page, "a leaf's right link leads to it, but it is no leaf"));
        }
        drop(page);
        Ok(Found { block, pin })
    }

    /// Goes where `step` says, from the root to a node at `level`.
    #[inline]
    fn descend(
        &self,
        level: u16,
        mut step: impl FnMut(Node<'_>, &Page) -> PgResult<Step>,
    ) -> PgResult<Found> {
        let ((mut block, mut block_level), mut steps) = (self.root_for(level)?, LinkSteps::default());
        let mut visit = |page: &Page| {
            steps.count(&self.main, page)?;
            step(Node::new(page)?, page)
        };
        while block_level > level
            && let Some(next) = self.space.read_unlatched(&self.main, block, &mut visit)?
        {
            (block, block_level) = next;
        }
        loop {
            let pin = self.pin(block)?;
            let next = visit(&pin.read())?;
            match next {
                Some((next, _)) => block = next,
                None => return Ok(Found { block, pin }),
            }
        }
    }

    /// Where to start looking for a node at `level`, and the level there.
    #[inline]
    fn root_for(&self, level: u16) -> PgResult<(BlockNo, u16)> {
        // A reader is not told of a new root, and an old one may have been recycled.
        let is_known = !self.pool().is_replaying();
        let root = self.cached_root();
        if root.1 >= level
            && (is_known || root == self.space.read_unlatched(&self.main, META_BLOCK, root_of)?)
        {
            return Ok(root);
        }
        let (block, root_level) = self.reload_root()?;
        if root_level >= level {
            return Ok((block, root_level));
        }
        Err(PgError::damaged_index(format!("an index has no level {level}, only {root_level}")))
    }
}

/// The right sibling of a node that has one.
pub(super) fn right_of(node: Node<'_>, page: &Page) -> PgResult<BlockNo> {
    match node.right() {
        NONE => Err(corrupted(page, "it has no right sibling")),
        right => Ok(right),
    }
}
