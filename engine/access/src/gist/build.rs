//! Filling a new tree from its leaves up, with entries that come in the order of a space-filling curve.

use redoubt_buffer::PinnedPage;
use redoubt_error::PgResult;
use redoubt_page::{PAGE_BYTES, SLOT_BYTES};

use crate::gist::insert::checked_item;
use crate::gist::keys::GistColumns;
use crate::gist::node::{Links, inner_item};
use crate::gist::split::{CAPACITY, Items, check_room, key_over, write};
use crate::gist::{Gist, ROOT};
use crate::tuple::Tid;

/// Fills an empty tree that nobody else uses meanwhile.
pub struct GistBuilder<'a> {
    tree: &'a Gist,
    columns: &'a GistColumns,
    spare_bytes: usize,
    /// From the leaves up: the items of the node that is being filled, and their bytes.
    levels: Vec<(Items, usize)>,
}

impl<'a> GistBuilder<'a> {
    /// Each node keeps `spare_bytes` free.
    pub fn new(tree: &'a Gist, columns: &'a GistColumns, spare_bytes: usize) -> Self {
        GistBuilder { tree, columns, spare_bytes, levels: vec![Default::default()] }
    }

    /// Adds an entry. Any order gives a correct tree.
    ///
    /// # Errors
    /// As [`Gist::insert`].
    pub fn add(&mut self, key: &[u8], tid: Tid) -> PgResult<()> {
        self.push(0, checked_item(tid, key)?)
    }

    /// Writes what is left, the root last.
    ///
    /// # Errors
    /// As [`Gist::insert`].
    pub fn finish(mut self) -> PgResult<()> {
        let mut level = 0;
        while level + 1 < self.levels.len() {
            self.close(level)?;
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
            self.close(level)?;
        }
        let (items, bytes) = &mut self.levels[level];
        items.push(item);
        *bytes += added;
        Ok(())
    }

    fn close(&mut self, level: usize) -> PgResult<()> {
        let (block, pin) = self.tree.allocate()?;
        self.write_node(&pin, level)?;
        self.tree.free.was_used(block);
        let (items, _) = std::mem::take(&mut self.levels[level]);
        self.push(level + 1, inner_item(block, &key_over(self.columns, &items)))
    }

    fn write_node(&self, pin: &PinnedPage, level: usize) -> PgResult<()> {
        let (items, _) = &self.levels[level];
        check_room(items)?;
        self.tree.pool().throttle()?;
        let mut mtr = self.tree.pool().begin_mtr(1, 2 * PAGE_BYTES)?;
        let page = mtr.latch(pin);
        write(&mut mtr, page, Links::at_level(level as u16), items);
        mtr.commit();
        Ok(())
    }
}
