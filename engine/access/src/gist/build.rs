//! Builds a new tree bottom-up, from entries sorted along a space-filling curve.

use redoubt_buffer::PinnedPage;
use redoubt_error::PgResult;
use redoubt_page::{PAGE_BYTES, SLOT_BYTES};

use crate::gist::insert::checked_leaf_item;
use crate::gist::keys::GistColumns;
use crate::gist::node::{NodeHeader, inner_item};
use crate::gist::split::{CAPACITY, Items, check_items_fit, covering_key, write};
use crate::gist::{Gist, ROOT};
use crate::tuple::Tid;

/// Bulk-loads an empty tree. The tree must not be used concurrently.
pub struct GistBuilder<'a> {
    tree: &'a Gist,
    columns: &'a GistColumns,
    spare_bytes: usize,
    /// For each level, starting with the leaves: the items of the node being filled, and their total size.
    levels: Vec<(Items, usize)>,
}

impl<'a> GistBuilder<'a> {
    /// Creates a builder that leaves `spare_bytes` free on each node.
    pub fn new(tree: &'a Gist, columns: &'a GistColumns, spare_bytes: usize) -> Self {
        GistBuilder { tree, columns, spare_bytes, levels: vec![Default::default()] }
    }

    /// Adds an entry. The tree is correct regardless of the order of entries.
    ///
    /// # Errors
    /// Same as [`Gist::insert`].
    pub fn add(&mut self, key: &[u8], tid: Tid) -> PgResult<()> {
        self.push(0, checked_leaf_item(tid, key)?)
    }

    /// Writes the remaining nodes, ending with the root.
    ///
    /// # Errors
    /// Same as [`Gist::insert`].
    pub fn finish(mut self) -> PgResult<()> {
        let mut level = 0;
        while level + 1 < self.levels.len() {
            self.finish_node(level)?;
            level += 1;
        }
        self.write_node(&self.tree.pin(ROOT)?, level)
    }

    fn push(&mut self, level: usize, item: Vec<u8>) -> PgResult<()> {
        if level == self.levels.len() {
            self.levels.push(Default::default());
        }
        let ((items, bytes), added) = (&self.levels[level], item.len() + SLOT_BYTES);
        if items.len() >= 2 && bytes + added + self.spare_bytes > CAPACITY {
            self.finish_node(level)?;
        }
        let (items, bytes) = &mut self.levels[level];
        items.push(item);
        *bytes += added;
        Ok(())
    }

    fn finish_node(&mut self, level: usize) -> PgResult<()> {
        let (block, pin) = self.tree.allocate()?;
        self.write_node(&pin, level)?;
        self.tree.free.mark_used(block);
        let (items, _) = std::mem::take(&mut self.levels[level]);
        self.push(level + 1, inner_item(block, &covering_key(self.columns, &items)))
    }

    fn write_node(&self, pin: &PinnedPage, level: usize) -> PgResult<()> {
        let (items, _) = &self.levels[level];
        check_items_fit(items)?;
        self.tree.pool().throttle()?;
        let mut mtr = self.tree.pool().begin_mtr(1, 2 * PAGE_BYTES)?;
        let page = mtr.latch(pin);
        write(&mut mtr, page, NodeHeader::at_level(level as u16), items);
        mtr.commit();
        Ok(())
    }
}
