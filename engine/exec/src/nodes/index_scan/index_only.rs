//! Index-only scans, which return rows from index entries whose heap blocks are all-visible.
//!
//! The visibility map is checked after the entry has been read. In between, vacuum may have removed the entry and its
//! row and marked the block all-visible. So the check is valid only if no block of the table was marked since the leaf
//! was read ([`redoubt_access::Heap::visibility_map_generation`]). PostgreSQL instead blocks vacuum by keeping the leaf
//! pinned.

use crate::index_key::{decodable_key_column_count, decode_entry};
use redoubt_access::{Heap, IndexEntry, VisibilityMapPin};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::Slot;
use redoubt_plan::metadata::IndexInfo;
use redoubt_plan::scan::IndexScan;
use redoubt_txn::{ReadTarget, Snapshot};

/// The state of an index-only scan.
pub(super) struct IndexOnlyState {
    /// For each index column, up to the last one that the scan needs, the slot to fill, or `None` if the column is not
    /// needed.
    slots: Vec<Option<Slot>>,
    /// The number of leading index columns that can be decoded from the key; see [`decodable_key_column_count`].
    decodable_leading_column_count: usize,
    /// The B-tree scan's generation number, which identifies the leaf page that entries currently come from.
    leaf_generation: u64,
    last_visibility_map_generation: u64,
    /// The last heap block checked and whether it is all-visible. Applies only while the scan is on the current index
    /// leaf page.
    last_block_visibility: Option<(u32, bool)>,
    visibility_map_pin: VisibilityMapPin,
    /// The number of rows that had to be fetched from the heap.
    pub heap_fetches: u64,
}

impl IndexOnlyState {
    /// Creates the state for an index-only scan. Returns `None` for other scans, and if a column is needed that the
    /// index cannot return.
    pub(super) fn new(node: &IndexScan) -> Option<Self> {
        if !node.index_only || !node.scan.system_columns.is_empty() || node.scan.whole_row_slot.is_some() {
            return None;
        }
        Some(IndexOnlyState {
            slots: index_column_slots(node, &node.scan.columns)?,
            decodable_leading_column_count: decodable_key_column_count(&node.index),
            leaf_generation: u64::MAX,
            last_visibility_map_generation: 0,
            last_block_visibility: None,
            visibility_map_pin: VisibilityMapPin::default(),
            heap_fetches: 0,
        })
    }

    /// Sets which of the scan's columns are filled from index entries from now on.
    pub(super) fn set_columns(&mut self, node: &IndexScan, columns: &[(i16, Slot)]) {
        self.slots = index_column_slots(node, columns).expect("the index has all the scan's columns");
    }

    pub(super) fn needs_keys(&self) -> bool {
        !self.slots.is_empty()
    }

    /// Whether the last entry's block is all-visible.
    pub(super) fn is_block_visible(&self) -> bool {
        matches!(self.last_block_visibility, Some((_, true)))
    }

    pub(super) fn reset(&mut self) {
        (self.visibility_map_pin, self.heap_fetches) = (VisibilityMapPin::default(), 0);
    }

    /// Clears the per-leaf state, because the scan restarts and numbers its leaves from the beginning.
    pub(super) fn restart(&mut self) {
        (self.leaf_generation, self.last_block_visibility) = (u64::MAX, None);
    }

    /// Records that an entry was read from the leaf that `leaf_generation` identifies. `last_visibility_map_generation`
    /// is the table's [`redoubt_access::Heap::visibility_map_generation`] from before the read.
    pub(super) fn record_entry_read(&mut self, leaf_generation: u64, map_generation: u64) {
        if self.leaf_generation != leaf_generation {
            (self.leaf_generation, self.last_visibility_map_generation, self.last_block_visibility) =
                (leaf_generation, map_generation, None);
        }
    }

    /// Writes the row's columns from the index entry into their slots. Returns false if the row must be fetched from
    /// the heap.
    pub(super) fn load_from_entry(
        &mut self,
        heap: &Heap,
        snapshot: &Snapshot,
        index: &IndexInfo,
        entry: &IndexEntry<'_>,
        frame: &mut [Datum],
    ) -> PgResult<bool> {
        let block = entry.tid.block;
        let visible = match self.last_block_visibility {
            Some((known, visible)) if known == block => visible,
            _ => {
                let mut visible = heap.is_all_visible_cached(block, &mut self.visibility_map_pin)?;
                if visible && let Some(reader) = snapshot.serializable_reader(heap.table_id()) {
                    reader.lock(ReadTarget::Page(heap.rel_node(), block));
                    // A transaction that changed the block before the predicate lock was taken has cleared its
                    // all-visible bit.
                    visible = heap.is_all_visible_cached(block, &mut self.visibility_map_pin)?;
                }
                visible &= heap.visibility_map_generation() == self.last_visibility_map_generation;
                self.last_block_visibility = Some((block, visible));
                visible
            }
        };
        Ok(visible && decode_entry(index, self.decodable_leading_column_count, entry, &self.slots, frame)?)
    }
}

fn index_column_slots(node: &IndexScan, columns: &[(i16, Slot)]) -> Option<Vec<Option<Slot>>> {
    let (index, mut slots) = (&node.index, Vec::new());
    for &(attno, slot) in columns.iter().filter(|(attno, _)| !node.predicate_only_columns.contains(attno)) {
        let at =
            (0..index.columns.len()).find(|at| index.columns[*at].attno == attno && index.can_return(*at))?;
        slots.resize(slots.len().max(at + 1), None);
        slots[at] = Some(slot);
    }
    Some(slots)
}
