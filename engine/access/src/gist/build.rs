//! Builds a new tree bottom-up, from entries sorted along a space-filling curve.

use redoubt_buffer::PinnedPage;
use redoubt_error::PgResult;
use redoubt_page::{PAGE_BYTES, SLOT_BYTES};

use crate::gist::insert::try_encode_leaf_item;
use crate::gist::keys::GistColumns;
use crate::gist::node::{NodeHeader, inner_item};
use crate::gist::split::{NODE_CAPACITY_BYTES, NodeItems, check_items_fit, covering_key, init_node};
use crate::gist::{Gist, ROOT_BLOCK};
use crate::tuple::Tid;

/// Bulk-loads an empty tree. The tree must not be used concurrently.
pub struct GistBuilder<'a> {
    tree: &'a Gist,
    columns: &'a GistColumns,
    free_bytes_per_node: usize,
    /// For each level, starting with the leaves: the items of the node being filled, and their total size.
    pending_nodes: Vec<(NodeItems, usize)>,
}

impl<'a> GistBuilder<'a> {
    /// Creates a builder that leaves `free_bytes_per_node` free on each leaf, and up to a tenth on other nodes.
    pub fn new(tree: &'a Gist, columns: &'a GistColumns, free_bytes_per_node: usize) -> Self {
        GistBuilder { tree, columns, free_bytes_per_node, pending_nodes: vec![Default::default()] }
    }

    /// Adds an entry. The tree is correct regardless of the order of entries.
    ///
    /// # Errors
    /// Same as [`Gist::insert`].
    pub fn add(&mut self, key: &[u8], tid: Tid) -> PgResult<()> {
        self.push(0, try_encode_leaf_item(tid, key)?)
    }

    /// Writes the remaining nodes, ending with the root.
    ///
    /// # Errors
    /// Same as [`Gist::insert`].
    pub fn finish(mut self) -> PgResult<()> {
        let mut level = 0;
        while level + 1 < self.pending_nodes.len() {
            self.finish_node(level)?;
            level += 1;
        }
        self.write_node(&self.tree.pin(ROOT_BLOCK)?, level)
    }

    fn push(&mut self, level: usize, item: Vec<u8>) -> PgResult<()> {
        if level == self.pending_nodes.len() {
            self.pending_nodes.push(Default::default());
        }
        let ((items, bytes), added) = (&self.pending_nodes[level], item.len() + SLOT_BYTES);
        // Inner nodes gain entries rarely, and sparse ones would make the tree deep.
        let most_free_bytes = if level == 0 { NODE_CAPACITY_BYTES } else { PAGE_BYTES / 10 };
        if items.len() >= 2
            && bytes + added + self.free_bytes_per_node.min(most_free_bytes) > NODE_CAPACITY_BYTES
        {
            self.finish_node(level)?;
        }
        let (items, bytes) = &mut self.pending_nodes[level];
        items.push(item);
        *bytes += added;
        Ok(())
    }

    fn finish_node(&mut self, level: usize) -> PgResult<()> {
        let (block, pin) = self.tree.allocate_block()?;
        self.write_node(&pin, level)?;
        self.tree.free_blocks.mark_linked_into_tree(block);
        let (items, _) = std::mem::take(&mut self.pending_nodes[level]);
        self.push(level + 1, inner_item(block, &covering_key(self.columns, &items)))
    }

    fn write_node(&self, pin: &PinnedPage, level: usize) -> PgResult<()> {
        let (items, _) = &self.pending_nodes[level];
        check_items_fit(items)?;
        self.tree.pool().throttle()?;
        let mut mtr = self.tree.pool().begin_mtr(1, 2 * PAGE_BYTES)?;
        let page = mtr.latch(pin);
        init_node(&mut mtr, page, NodeHeader::for_level(level as u16), items);
        mtr.log_as_compressed_image(page);
        mtr.commit();
        Ok(())
    }
}
