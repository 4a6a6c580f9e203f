//! Decodes heap blocks into Arrow arrays. The row executor's heap scan decides visibility.

use crate::cache::ColumnId;
use crate::repr::{ArrowRepr, ColumnBuilder};
use crate::run::BATCH_ROWS;
use crate::user_types::{BaseTypes, arrow_layout_type, base_types};
use arrow::array::ArrayRef;
use redoubt_access::value::{ValueReader, encode};
use redoubt_access::{Direction, Heap, HeapScan, MaybeToastedTuple, Pushdown, StoredValue};
use redoubt_buffer::BlockNo;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Env, TupleDesc};
use redoubt_txn::Snapshot;
use std::ops::Range;
use std::sync::Arc;

/// The maximum total size of the rows in one decoded batch, including TOASTed values.
const MAX_BATCH_BYTES: usize = 8 << 20;
/// The compression ratio that is assumed in order to estimate the size of TOASTed values that a scan does not read.
/// Such values still count towards the batch size limit, because their column may be added to the cached batch later.
const ASSUMED_COMPRESSION_RATIO: usize = 8;

impl ColumnId {
    /// Returns the IDs of a table's columns that have an Arrow layout.
    pub(crate) fn for_supported_columns(desc: &TupleDesc, env: &dyn Env) -> PgResult<Vec<ColumnId>> {
        let attributes = (0..desc.attrs.len()).filter(|attribute| !desc.attrs[*attribute].dropped);
        let bases = base_types(attributes.clone().map(|attribute| desc.attrs[attribute].type_oid), env)?;
        Ok(attributes.filter_map(|attribute| ColumnId::for_attribute(desc, attribute, &bases)).collect())
    }

    /// Returns the ID of a column, or `None` if its type has no Arrow layout.
    pub(crate) fn for_attribute(desc: &TupleDesc, attribute: usize, bases: &BaseTypes) -> Option<ColumnId> {
        let (attr, mut missing) = (&desc.attrs[attribute], Vec::new());
        encode(attr.missing_value.as_ref().filter(|_| !attr.dropped).unwrap_or(&Datum::Null), &mut missing)
            .ok()?;
        let (attribute, repr) = if attr.dropped {
            (usize::MAX, ArrowRepr::Encoded)
        } else {
            (attribute, ArrowRepr::for_type(arrow_layout_type(bases, attr.type_oid))?)
        };
        Some(ColumnId { attribute, repr, missing_value: missing.into() })
    }
}

pub(crate) struct BlockDecoder {
    heap: Arc<Heap>,
    scan: HeapScan,
    is_filtered: bool,
    blocks: std::vec::IntoIter<BlockNo>,
    rows_left_in_block: usize,
    visited_block_visibility: Vec<(usize, bool)>,
}

impl BlockDecoder {
    pub(crate) fn new(heap: &Arc<Heap>, snapshot: &Snapshot, blocks: &Range<BlockNo>) -> BlockDecoder {
        let scan = HeapScan::for_blocks(heap.clone(), snapshot.clone(), blocks.start, blocks.end);
        let scan = if heap.is_large_scan(heap.nblocks()) { scan.with_bulk_read() } else { scan };
        BlockDecoder {
            heap: heap.clone(),
            scan,
            is_filtered: false,
            blocks: Vec::new().into_iter(),
            rows_left_in_block: 0,
            visited_block_visibility: Vec::new(),
        }
    }

    /// Starts decoding the given blocks. With `pushdown`, storage nodes may filter their rows.
    pub(crate) fn start(&mut self, blocks: Vec<BlockNo>, pushdown: Option<&Pushdown>) {
        if std::mem::replace(&mut self.is_filtered, pushdown.is_some()) != pushdown.is_some() {
            self.scan.rewind();
            pushdown.into_iter().for_each(|pushdown| self.scan.enable_pushdown(pushdown));
        }
        (self.blocks, self.rows_left_in_block) = (blocks.into_iter(), 0);
        self.visited_block_visibility.clear();
    }

    /// Returns the result of [`HeapScan::seek_to_block`] for each block visited in the current scan: its number of
    /// visible rows, and whether later snapshots see the same rows.
    pub(crate) fn visited_block_visibility(&self) -> &[(usize, bool)] {
        &self.visited_block_visibility
    }

    #[inline]
    fn ensure_row_available(&mut self) -> PgResult<bool> {
        while self.rows_left_in_block == 0 {
            if self.visited_block_visibility.len().is_multiple_of(self.heap.max_read_ahead_blocks()) {
                self.scan.read_ahead(self.blocks.as_slice().iter().copied());
            }
            let Some(block) = self.blocks.next() else { return Ok(false) };
            let met = self.scan.seek_to_block(block)?;
            self.rows_left_in_block = met.0;
            self.visited_block_visibility.push(met);
        }
        Ok(true)
    }

    /// Decodes the next batch of `columns`, which must be in attribute order. If the batch must have the same length as
    /// a batch of already cached columns, `known_rows` gives that length.
    pub(crate) fn next_batch(
        &mut self,
        columns: &[ColumnId],
        known_rows: Option<usize>,
    ) -> PgResult<(usize, Vec<ArrayRef>)> {
        if !self.ensure_row_available()? {
            return Ok((0, Vec::new()));
        }
        let (max_rows, max_bytes) =
            known_rows.map_or((BATCH_ROWS, MAX_BATCH_BYTES), |rows| (rows.max(1), usize::MAX));
        let expected_rows = max_rows.min((self.blocks.len() + 1) * (self.rows_left_in_block + 4));
        let mut builders: Vec<_> =
            columns.iter().map(|id| ColumnBuilder::new(id.repr, expected_rows)).collect();
        let (mut rows, mut bytes, mut unread_bytes) = (0, 0, 0);
        while rows < max_rows && bytes + unread_bytes < max_bytes && self.ensure_row_available()? {
            let (_, row) =
                self.scan.next_without_detoasting(Direction::Forward)?.expect("the block has a row left");
            self.rows_left_in_block -= 1;
            rows += 1;
            let Some(tuple) = row.as_plain() else {
                let (read, unread) = append_toasted_row(&self.heap, row, columns, &mut builders)?;
                (bytes, unread_bytes) = (bytes + read, unread_bytes + unread);
                continue;
            };
            bytes += tuple.bytes().len();
            let (mut values, stored, mut next) = (tuple.values(), tuple.natts(), 0);
            for (builder, id) in builders.iter_mut().zip(columns) {
                if id.attribute >= stored {
                    builder.push_heap_encoded(&mut ValueReader::new(&id.missing_value))?;
                    continue;
                }
                for _ in next..id.attribute {
                    values.skip()?;
                }
                next = id.attribute + 1;
                builder.push_heap_encoded(&mut values)?;
            }
        }
        redoubt_functions::memory::check_memory_limit()?;
        Ok((rows, builders.into_iter().map(ColumnBuilder::finish).collect()))
    }
}

/// Appends the columns of a row that has TOASTed values. Returns the bytes read, and the approximate size of the row's
/// other columns.
fn append_toasted_row(
    heap: &Heap,
    row: MaybeToastedTuple<'_>,
    columns: &[ColumnId],
    builders: &mut [ColumnBuilder],
) -> PgResult<(usize, usize)> {
    let size = |value: &StoredValue<'_>| match value {
        StoredValue::Inline(bytes) => bytes.len(),
        StoredValue::Compressed(form) => redoubt_access::compression::uncompressed_len(form),
        StoredValue::OutOfLine(unread) => unread.stored_bytes as usize * ASSUMED_COMPRESSION_RATIO,
    };
    let values = heap.stored_column_values(row)?;
    let (mut read_bytes, mut other_bytes) = (0, values.iter().map(size).sum::<usize>());
    for (builder, id) in builders.iter_mut().zip(columns) {
        let stored = values.get(id.attribute);
        let bytes =
            heap.read_stored_value(stored.copied().unwrap_or(StoredValue::Inline(&id.missing_value)))?;
        builder.push_heap_encoded(&mut ValueReader::new(&bytes))?;
        read_bytes += bytes.len();
        other_bytes -= stored.map_or(0, size);
    }
    Ok((read_bytes, other_bytes))
}
