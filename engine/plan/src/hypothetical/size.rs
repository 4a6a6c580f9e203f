//! Estimates the size of an index that has just been built. The access methods that can be hypothetical are all stored
//! in a B-tree (`engine/access/src/btree/README.md`).

use crate::metadata::{IndexColumn, IndexForm, IndexInfo};
use redoubt_functions::brin::BrinClass;
use redoubt_functions::types;

/// The space that a node has for its items.
const NODE_BYTES: f64 = 8110.0;
const DEFAULT_FILLFACTOR: u8 = 90;
const INNER_FILL_FRACTION: f64 = 0.7;
/// An entry's slot, length and TID.
const ENTRY_OVERHEAD_BYTES: f64 = 12.0;
/// An inner item's slot and child, and a truncated bound.
const INNER_ITEM_BYTES: f64 = 20.0;
const POSTING_LIST_BYTES: f64 = 256.0;
const HASH_KEY_BYTES: f64 = 4.0;
/// How much wider a collated string or a `numeric` is in an index, which stores both its sort key and the value.
const KEY_AND_VALUE_FACTOR: f64 = 2.2;
/// The key of a block range, and the minimum and maximum with which each column's summary begins.
const BRIN_KEY_BYTES: f64 = 18.0;
const BRIN_BOUNDS_BYTES: f64 = 33.0;

/// What an index would hold.
pub(crate) struct IndexContents {
    pub table_pages: f64,
    pub rows: f64,
    /// The number of distinct combinations of the index's columns.
    pub distinct_rows: f64,
    /// The average width of each column's values, in bytes.
    pub widths: Vec<f64>,
    pub fillfactor: Option<u8>,
}

/// Returns the number of pages of an index, and the number of levels above its leaves.
pub(crate) fn estimate(index: &IndexInfo, contents: &IndexContents) -> (u32, u32) {
    let fill = f64::from(contents.fillfactor.unwrap_or(DEFAULT_FILLFACTOR)) / 100.0;
    let mut level = (leaf_bytes(index, contents) / (NODE_BYTES * fill)).ceil().max(1.0);
    // The first page is the meta page.
    let (mut pages, mut height) = (1.0 + level, 0);
    while level > 1.0 && level.is_finite() {
        level = (level * INNER_ITEM_BYTES / (NODE_BYTES * INNER_FILL_FRACTION)).ceil();
        pages += level;
        height += 1;
    }
    (pages as u32, height)
}

fn leaf_bytes(index: &IndexInfo, contents: &IndexContents) -> f64 {
    let IndexContents { table_pages, rows, distinct_rows, .. } = *contents;
    let key_bytes = match &index.form {
        IndexForm::Brin(layout) => {
            let summaries: f64 = layout.classes.iter().map(|class| brin_summary_bytes(*class)).sum();
            let ranges = (table_pages / f64::from(layout.pages_per_range)).ceil();
            return ranges * (ENTRY_OVERHEAD_BYTES + BRIN_KEY_BYTES + summaries);
        }
        IndexForm::Bloom(layout) => 2.0 + layout.signature_bytes as f64,
        IndexForm::Hash(_) => HASH_KEY_BYTES,
        _ => std::iter::zip(&index.columns, &contents.widths)
            .map(|(column, width)| column_bytes(column, *width))
            .sum(),
    };
    let items = if index.deduplicates && !index.unique { distinct_rows.min(rows) } else { rows };
    // A further TID of a posting list takes one byte in the same block. Otherwise it has a slot too.
    let blocks_between = table_pages * items / rows.max(1.0);
    let tid_bytes = 1.0 + blocks_between.min(1.0) * if blocks_between < 64.0 { 1.3 } else { 2.3 };
    let list_bytes = (rows - items) * tid_bytes;
    (items + (list_bytes / POSTING_LIST_BYTES - items / 2.0).max(0.0)) * (ENTRY_OVERHEAD_BYTES + key_bytes)
        + list_bytes
}

fn column_bytes(column: &IndexColumn, width: f64) -> f64 {
    let is_key = column.family != 0;
    let is_stored_twice = is_key && (column.collator.is_some() || column.type_oid == types::NUMERIC);
    1.0 + width * if is_stored_twice { KEY_AND_VALUE_FACTOR } else { 1.0 }
}

fn brin_summary_bytes(class: BrinClass) -> f64 {
    BRIN_BOUNDS_BYTES
        + match class {
            BrinClass::MinMax => 0.0,
            BrinClass::Intervals(most) => most as f64 * BRIN_BOUNDS_BYTES,
            BrinClass::Bloom(bytes, _) => bytes as f64,
            BrinClass::Inclusion(_) => BRIN_BOUNDS_BYTES,
        }
}
