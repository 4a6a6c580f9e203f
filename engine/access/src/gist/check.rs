//! What must hold in an index that nobody is changing.

use std::collections::BTreeSet;

use redoubt_buffer::{Access, BlockNo};
use redoubt_error::PgResult;

use crate::census::{Census, visit_blocks};
use crate::gist::keys::{GistColumns, united};
use crate::gist::node::Node;
use crate::gist::{Gist, ROOT, corrupted};
use crate::tuple::Tid;

impl Gist {
    /// Counts pages and entries, also beside writers.
    ///
    /// # Errors
    /// `XX002` when the index is damaged, or what the volume says.
    pub fn census(&self) -> PgResult<Census> {
        let mut census = Census { blocks: self.nblocks(), ..Census::default() };
        visit_blocks(&self.space, &self.main, ROOT..census.blocks, Access::Once, |_, page| {
            match Node::new(page)? {
                node if node.is_deleted() => census.deleted_pages += 1,
                node if node.is_leaf() => census.add_leaf(page, node.items()),
                _ => census.inner_pages += 1,
            }
            Ok(())
        })?;
        Ok(census)
    }

    /// Reads the whole index, and gives its entries as they come. Every node is reached once, its level is one below
    /// its parent's, and its parent's key stands for all it has.
    ///
    /// # Errors
    /// `XX002` when the index is damaged, or what the volume says.
    pub fn check(&self, columns: &GistColumns) -> PgResult<Vec<(Vec<u8>, Tid)>> {
        let mut entries = Vec::new();
        let mut seen: BTreeSet<BlockNo> = BTreeSet::new();
        // Each with its parent's level, and the key that leads from there to it.
        let mut nodes = vec![(ROOT, None::<(u16, Vec<u8>)>)];
        while let Some((block, parent)) = nodes.pop() {
            let pin = self.pin(block)?;
            let page = pin.read();
            let node = Node::new(&page)?;
            if !seen.insert(block) {
                return Err(corrupted(&page, "two entries lead to it"));
            }
            if node.is_deleted() {
                return Err(corrupted(&page, "it is in the tree and deleted"));
            }
            let level = node.links().level;
            for slot in 0..node.len() {
                if let Some((above, key)) = &parent {
                    if level + 1 != *above {
                        return Err(corrupted(&page, "it is not on the level below its parent's"));
                    }
                    if united(columns, key, node.key(slot)) != *key {
                        return Err(corrupted(&page, "its parent's key does not stand for all it has"));
                    }
                }
                match level {
                    0 => entries.push((node.key(slot).to_vec(), node.tid(slot))),
                    _ => nodes.push((node.child(slot), Some((level, node.key(slot).to_vec())))),
                }
            }
        }
        Ok(entries)
    }
}
