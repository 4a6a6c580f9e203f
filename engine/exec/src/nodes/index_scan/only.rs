//! Index-only scans: rows from entries whose blocks everybody sees all of.
//!
//! The map of such blocks is looked at after the entry was read. In between, vacuum may have removed the entry and its
//! row and marked the block. So an answer counts only if no block of the table was marked since the leaf
//! was read ([`redoubt_access::Heap::visibility_marks`]); PostgreSQL keeps vacuum off by a pin on the leaf instead.

use crate::index_key::{columns_in_key, decode_entry};
use redoubt_access::{Heap, IndexEntry, MapPin};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::Slot;
use redoubt_plan::facts::IndexFacts;
use redoubt_plan::scan::IndexScan;
use redoubt_txn::{Read, Snapshot};

/// The state of an index-only scan.
pub(super) struct IndexOnly {
    /// Where the index's columns are wanted, up to the last that is.
    slots: Vec<Option<Slot>>,
    /// See [`columns_in_key`].
    in_key: usize,
    /// The leaf that entries come from, and the table's marks before it was read.
    leaf: u64,
    marks: u64,
    /// What was found of the block looked at last; good for the leaf.
    known: Option<(u32, bool)>,
    map: MapPin,
    /// Rows that had to be looked up in the table.
    pub heap_fetches: u64,
}

impl IndexOnly {
    /// For a scan that is to read the index alone; nothing if it wants what no index has.
    pub(super) fn new(node: &IndexScan) -> Option<Self> {
        if !node.index_only || !node.scan.system.is_empty() || node.scan.whole_row.is_some() {
            return None;
        }
        Some(IndexOnly {
            slots: slots_of(node, &node.scan.columns)?,
            in_key: columns_in_key(&node.index),
            leaf: u64::MAX,
            marks: 0,
            known: None,
            map: MapPin::default(),
            heap_fetches: 0,
        })
    }

    /// From now on it delivers these of the scan's columns.
    pub(super) fn choose(&mut self, node: &IndexScan, columns: &[(i16, Slot)]) {
        self.slots = slots_of(node, columns).expect("the index has all the scan's columns");
    }

    pub(super) fn needs_keys(&self) -> bool {
        !self.slots.is_empty()
    }

    /// Whether everybody sees all of the last entry's block.
    pub(super) fn is_block_visible(&self) -> bool {
        matches!(self.known, Some((_, true)))
    }

    pub(super) fn reset(&mut self) {
        (self.map, self.heap_fetches) = (MapPin::default(), 0);
    }

    /// The scan starts over, and numbers leaves anew.
    pub(super) fn forget(&mut self) {
        (self.leaf, self.known) = (u64::MAX, None);
    }

    /// An entry was read, of this leaf; `marks` are the table's from before that.
    pub(super) fn entry_read(&mut self, leaf: u64, marks: u64) {
        if self.leaf != leaf {
            (self.leaf, self.marks, self.known) = (leaf, marks, None);
        }
    }

    /// Writes the row's columns into their slots; false if it has to be looked up in the table.
    pub(super) fn deliver(
        &mut self,
        heap: &Heap,
        snapshot: &Snapshot,
        index: &IndexFacts,
        entry: &IndexEntry<'_>,
        frame: &mut [Datum],
    ) -> PgResult<bool> {
        let block = entry.tid.block;
        let visible = match self.known {
            Some((known, visible)) if known == block => visible,
            _ => {
                let mut visible = heap.is_all_visible_by(block, &mut self.map)?;
                if visible && let Some(reader) = snapshot.serial_reader(heap.table()) {
                    reader.lock(Read::Page(heap.node(), block));
                    // Whoever changed the block before the lock was there has cleared its mark.
                    visible = heap.is_all_visible_by(block, &mut self.map)?;
                }
                visible &= heap.visibility_marks() == self.marks;
                self.known = Some((block, visible));
                visible
            }
        };
        Ok(visible && decode_entry(index, self.in_key, entry, &self.slots, frame)?)
    }
}

fn slots_of(node: &IndexScan, columns: &[(i16, Slot)]) -> Option<Vec<Option<Slot>>> {
    let (index, mut slots) = (&node.index, Vec::new());
    for &(attno, slot) in columns.iter().filter(|(attno, _)| !node.unread.contains(attno)) {
        let at =
            (0..index.columns.len()).find(|at| index.columns[*at].attno == attno && index.returns(*at))?;
        slots.resize(slots.len().max(at + 1), None);
        slots[at] = Some(slot);
    }
    Some(slots)
}
