//! Verifies a whole index concurrently with writers, as PostgreSQL's amcheck does, and counts its pages.
//!
//! Nodes are copied one at a time, so a writer may change one node before the next is copied. If two copies are
//! inconsistent, that proves corruption only if the node that was copied first is still unchanged. The caller's
//! snapshot prevents blocks from being reused.

use redoubt_buffer::{AccessHint, BlockNo, ReadAhead};
use redoubt_error::PgResult;
use redoubt_functions::interrupts;
use redoubt_page::{Page, PageId};

use crate::Direction;
use crate::btree::node::{FIRST_SLOT, NO_SIBLING, Node};
use crate::btree::{BTree, KeyRange, TID_BYTES, corruption_error};
use crate::page_stats::{RelationPageStats, visit_blocks};
use crate::tuple::Tid;

/// The optional checks to run, in addition to checking each node on its own and against its left sibling.
#[derive(Clone, Copy, Debug)]
pub struct TreeCheckOptions {
    /// Check that each inner node points to exactly its children, with the correct bounds.
    pub check_parents: bool,
    /// Check that a search from the root finds each item.
    pub check_root_descent: bool,
}

struct NodeCopy {
    block: BlockNo,
    page: Page,
}

impl BTree {
    /// Checks the order, bounds and links of every node, and returns all entries in order.
    ///
    /// # Errors
    /// Same as [`BTree::verify`].
    pub fn check_and_list_entries(&self) -> PgResult<Vec<(Vec<u8>, Tid)>> {
        let mut entries = Vec::new();
        self.verify(TreeCheckOptions { check_parents: true, check_root_descent: false }, &mut |key, tid| {
            entries.push((key.to_vec(), tid))
        })?;
        Ok(entries)
    }

    /// Checks each level from left to right, and calls `visit` for each entry.
    ///
    /// # Errors
    /// `XX002` for the first inconsistency found, or an error from the volume.
    pub fn verify(&self, check: TreeCheckOptions, visit: &mut dyn FnMut(&[u8], Tid)) -> PgResult<()> {
        let (mut first, top) = self.reload_root()?;
        let mut ahead = ReadAhead::default();
        for level in (0..=top).rev() {
            let (mut block, mut left) = (first, None::<NodeCopy>);
            for steps in 0.. {
                let copied = self.copy_and_validate_node(block, steps)?;
                let node = Node::new(&copied.page)?;
                check_node(&copied.page, node, level)?;
                if let Some(left) = &left {
                    self.ignore_error_if_nodes_changed(
                        &[left],
                        self.check_sibling(&left.page, &copied.page),
                    )?;
                }
                if level == 0 {
                    self.prefetch_following_leaves(node, &mut ahead);
                    self.check_leaf(&copied, check, visit)?;
                } else if check.check_parents {
                    self.check_children(&copied, &mut ahead)?;
                }
                if steps == 0 {
                    first = node.child(FIRST_SLOT);
                }
                block = node.right_link();
                if block == NO_SIBLING {
                    break;
                }
                left = (!node.is_deleted()).then_some(copied);
            }
        }
        Ok(())
    }

    /// Counts the pages and entries of the index.
    ///
    /// # Errors
    /// `XX002` if the index is corrupt, or an error from the volume.
    pub fn page_stats(&self) -> PgResult<RelationPageStats> {
        let mut census = RelationPageStats {
            block_count: self.nblocks(),
            root_block_and_level: self.reload_root()?,
            ..RelationPageStats::default()
        };
        visit_blocks(
            &self.space,
            &self.main_fork,
            1..census.block_count,
            AccessHint::Once,
            |block, page| {
                match Node::new(page)? {
                    node if node.is_deleted() || node.is_free() => census.deleted_pages += 1,
                    node if node.level() > 0 => census.inner_pages += 1,
                    node => {
                        census.add_leaf(page, (FIRST_SLOT..node.end_slot()).map(|slot| node.item(slot)));
                        census.entry_count +=
                            node.leaf_items(FIRST_SLOT).flat_map(|item| item.tids()).count() as u64;
                        census.leaves_out_of_order +=
                            u64::from(node.right_link() != NO_SIBLING && node.right_link() < block);
                    }
                }
                Ok(())
            },
        )?;
        Ok(census)
    }

    /// Copies and validates a node. `steps` is the number of right links followed so far, used to detect cycles.
    fn copy_and_validate_node(&self, block: BlockNo, steps: BlockNo) -> PgResult<NodeCopy> {
        interrupts::check()?;
        let mut page = Page::never_written(PageId::new(0));
        page.copy_from(&self.pin(block)?.read());
        if page.validate().is_err() {
            return Err(corruption_error(&page, "its slots are malformed"));
        }
        if steps > self.nblocks() {
            return Err(corruption_error(&page, "right links form a cycle"));
        }
        Ok(NodeCopy { block, page })
    }

    fn prefetch_following_leaves(&self, leaf: Node<'_>, ahead: &mut ReadAhead) {
        if let (window @ 1.., Some(high)) = (ahead.next_prefetch_count(self.pool()), leaf.high_key()) {
            let leaves = self.upcoming_leaves(high, &KeyRange::all(), Direction::Forward);
            ahead.shorten_window(leaves.len());
            self.space.read_ahead(&self.main_fork, leaves.into_iter().take(window), AccessHint::Normal);
        }
    }

    fn ignore_error_if_nodes_changed(&self, copies: &[&NodeCopy], result: PgResult<()>) -> PgResult<()> {
        for witness in copies.iter().filter(|_| result.is_err()) {
            if self.pin(witness.block)?.read().lsn() != witness.page.lsn() {
                return Ok(());
            }
        }
        result
    }

    fn check_sibling(&self, left: &Page, page: &Page) -> PgResult<()> {
        let (low, node) = (Node::new(left)?.high_key().unwrap_or_default(), Node::new(page)?);
        // Replay may have applied only part of the deletion.
        if node.is_deleted() && !self.pool().is_replaying() {
            return Err(corruption_error(page, "it is deleted, and its left sibling leads to it"));
        }
        if node.high_key().is_some_and(|high| high <= low) {
            return Err(corruption_error(page, "its high key is not above its left sibling's"));
        }
        check_order(page, node, low)
    }

    fn check_leaf(
        &self,
        leaf: &NodeCopy,
        check: TreeCheckOptions,
        visit: &mut dyn FnMut(&[u8], Tid),
    ) -> PgResult<()> {
        let node = Node::new(&leaf.page)?;
        for slot in FIRST_SLOT..node.end_slot() {
            let item = node.leaf_item(slot);
            let tids: Vec<Tid> = item.tids().collect();
            if item.with_tids(&tids).as_deref() != Some(node.item(slot)) {
                return Err(corruption_error(&leaf.page, "a posting list is malformed"));
            }
            if check.check_root_descent && self.find_node(node.leaf_key(slot), 0)?.block != leaf.block {
                self.ignore_error_if_nodes_changed(
                    &[leaf],
                    Err(corruption_error(&leaf.page, "a search from the root misses an entry")),
                )?;
            }
            tids.into_iter().for_each(|tid| visit(item.key, tid));
        }
        Ok(())
    }

    /// Checks that each child's key range ends where the next child's begins, and that its right link points to that
    /// next child. Nodes that were split off a child but are not in the parent yet count as part of that child.
    fn check_children(&self, parent: &NodeCopy, ahead: &mut ReadAhead) -> PgResult<()> {
        let node = Node::new(&parent.page)?;
        let sibling = (node.right_link() != NO_SIBLING)
            .then(|| self.copy_and_validate_node(node.right_link(), 0))
            .transpose()?;
        let witnesses = [parent, sibling.as_ref().unwrap_or(parent)];
        for slot in FIRST_SLOT..node.end_slot() {
            if let window @ 1.. = ahead.next_prefetch_count(self.pool()) {
                ahead.shorten_window(usize::from(node.end_slot() - slot));
                let children = (slot..node.end_slot()).take(window).map(|slot| node.child(slot));
                self.space.read_ahead(&self.main_fork, children, AccessHint::Normal);
            }
            let expected = match &sibling {
                _ if slot + 1 < node.end_slot() => (Some(node.child_bound(slot + 1)), node.child(slot + 1)),
                Some(sibling) => (node.high_key(), Node::new(&sibling.page)?.child(FIRST_SLOT)),
                None => (None, NO_SIBLING),
            };
            let (mut child, mut steps) = (self.copy_and_validate_node(node.child(slot), 0)?, 0);
            while Node::new(&child.page)?.has_incomplete_split() {
                steps += 1;
                child = self.copy_and_validate_node(Node::new(&child.page)?.right_link(), steps)?;
            }
            let last = Node::new(&child.page)?;
            if last.is_deleted() || (last.high_key(), last.right_link()) != expected {
                self.ignore_error_if_nodes_changed(
                    &witnesses,
                    Err(corruption_error(&child.page, "its parent level lists different children")),
                )?;
            }
        }
        Ok(())
    }
}

fn check_node(page: &Page, node: Node<'_>, level: u16) -> PgResult<()> {
    if node.level() != level || node.is_free() || node.is_deleted() && node.len() > 0 {
        return Err(corruption_error(page, "it does not belong to its level"));
    }
    if node.high_key().is_none() != (node.right_link() == NO_SIBLING) {
        return Err(corruption_error(page, "it has only one of a high key and a right sibling"));
    }
    check_order(page, node, &[])
}

/// Checks that the keys ascend, and are at or above `low` and below the high key.
fn check_order(page: &Page, node: Node<'_>, low: &[u8]) -> PgResult<()> {
    let mut last: Option<Vec<u8>> = None;
    for slot in FIRST_SLOT..node.end_slot() {
        let key = if node.level() == 0 { node.leaf_key(slot) } else { node.child_bound(slot) };
        let is_first_bound = node.level() > 0 && slot == FIRST_SLOT;
        if node.level() == 0 && key.len() < TID_BYTES {
            return Err(corruption_error(page, "an entry without a TID"));
        }
        if last.is_some_and(|last| &last[..] >= key) {
            return Err(corruption_error(page, "entries are out of order"));
        }
        let end = if node.level() == 0 { node.leaf_item(slot).last_full_key() } else { key.to_vec() };
        if key < low && !is_first_bound || node.high_key().is_some_and(|high| &end[..] >= high) {
            return Err(corruption_error(page, "an entry lies outside the node's bounds"));
        }
        last = Some(end);
    }
    if node.level() > 0 && node.len() == 0 {
        return Err(corruption_error(page, "an inner node without children"));
    }
    Ok(())
}
