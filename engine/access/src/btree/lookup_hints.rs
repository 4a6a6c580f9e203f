//! Single-entry lookups that first try the position where the entry was last found, which reads one page instead of
//! descending the tree.
//!
//! A hint is used only if a live leaf has the key in the hinted slot, so hints never need to be invalidated.

use std::hash::BuildHasher;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use redoubt_buffer::BlockNo;
use redoubt_error::PgResult;
use rustc_hash::FxBuildHasher;

use crate::btree::BTree;
use crate::btree::descend::right_sibling;
use crate::btree::item::LeafItem;
use crate::btree::node::{FIRST_SLOT, Node};
use crate::cycle_detector::CycleDetector;

const HINTS_PER_BLOCK: usize = 32;
/// The maximum number of lookup hints for one tree, which limits their memory to 16 MiB.
const MAX_HINTS: usize = 1 << 21;
/// The associativity of the hint table: the number of cells in which a key's hint may be stored. With only one cell per
/// key, a quarter of the keys would evict each other.
const HINT_TABLE_ASSOCIATIVITY: usize = 8;
const HASH_TAG_MASK: u64 = 0xffff << 48;

/// A table of hints at the positions of index entries. A key's hash selects the cell. Each cell holds 16 other bits of
/// that hash, and the entry's block number and slot. Zero marks an empty cell.
#[derive(Clone, Default)]
pub(crate) struct EntryPositionHints(Arc<[AtomicU64]>);

impl EntryPositionHints {
    /// Returns the hint table cell to use for a key's hash: the cell that already holds the key's hint, otherwise an
    /// empty cell, otherwise a cell to overwrite.
    fn cell_for_hash(&self, hash: u64) -> &AtomicU64 {
        let at = hash as usize & (self.0.len() - 1);
        let is_usable = |hint: u64| hint == 0 || hint & HASH_TAG_MASK == hash & HASH_TAG_MASK;
        let mut cells = (0..HINT_TABLE_ASSOCIATIVITY).map(|way| &self.0[at ^ way]);
        cells.find(|cell| is_usable(cell.load(Ordering::Relaxed))).unwrap_or(&self.0[at])
    }
}

impl BTree {
    /// Returns the tree's shared hint table. It is replaced by an empty, larger one whenever the tree has doubled in
    /// size.
    pub(crate) fn lookup_hints(&self) -> EntryPositionHints {
        let wanted = (self.nblocks() as usize * HINTS_PER_BLOCK)
            .next_power_of_two()
            .clamp(HINT_TABLE_ASSOCIATIVITY, MAX_HINTS);
        let mut hints = self.lookup_hints.lock();
        if hints.0.len() < wanted {
            *hints = EntryPositionHints((0..wanted).map(|_| AtomicU64::new(0)).collect());
        }
        hints.clone()
    }

    /// Calls `read`, under a latch, with the key and payload of the single entry that starts with `prefix`.
    pub(crate) fn read_with_hint<T>(
        &self,
        hints: &EntryPositionHints,
        prefix: &[u8],
        read: impl FnOnce(&[u8], &[u8]) -> T,
    ) -> PgResult<Option<T>> {
        let hash = FxBuildHasher.hash_one(prefix);
        let cell = hints.cell_for_hash(hash);
        let hint = cell.load(Ordering::Relaxed);
        let (block, slot) = ((hint >> 16) as BlockNo, hint as u16);
        if hint & HASH_TAG_MASK == hash & HASH_TAG_MASK && slot >= FIRST_SLOT && block < self.nblocks() {
            let pin = self.pin(block)?;
            let page = pin.read();
            if let Some(item) =
                Node::new(&page).ok().and_then(|node| matching_entry_at_slot(node, slot, prefix))
            {
                return Ok(Some(read(item.key, item.payload)));
            }
        }
        let mut steps = CycleDetector::default();
        let mut found = self.find_node(prefix, 0)?;
        loop {
            let page = found.pin.read();
            let node = Node::new(&page)?;
            let slot = node.lower_bound(prefix);
            if let Some(item) = matching_entry_at_slot(node, slot, prefix) {
                cell.store(
                    hash & HASH_TAG_MASK | u64::from(found.block) << 16 | u64::from(slot),
                    Ordering::Relaxed,
                );
                return Ok(Some(read(item.key, item.payload)));
            }
            if !(node.is_left_of_key(prefix) || node.high_key().is_some_and(|high| high.starts_with(prefix)))
            {
                return Ok(None);
            }
            let block = right_sibling(node, &page)?;
            drop(page);
            found = self.step_right(block, &mut steps)?;
        }
    }
}

fn matching_entry_at_slot<'a>(node: Node<'a>, slot: u16, prefix: &[u8]) -> Option<LeafItem<'a>> {
    if node.level() > 0 || node.is_deleted() || node.is_free() || slot >= node.end_slot() {
        return None;
    }
    LeafItem::parse(node.item(slot)).filter(|item| item.key.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_hash_to_one_cell_keep_their_hints() {
        let hints = EntryPositionHints((0..64).map(|_| AtomicU64::new(0)).collect());
        let hashes = [1, 2, 3, 4].map(|tag| tag << 48 | 63);
        for hash in hashes {
            hints.cell_for_hash(hash).store(hash, Ordering::Relaxed);
        }
        assert_eq!(hashes.map(|hash| hints.cell_for_hash(hash).load(Ordering::Relaxed)), hashes);
    }
}
