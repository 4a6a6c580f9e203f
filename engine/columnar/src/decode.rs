//! From blocks of rows to arrays. Row versions are judged by the row executor's scan.

use crate::cache::ColumnId;
use crate::repr::{Collector, Repr};
use crate::run::BATCH_ROWS;
use crate::user_types::{BaseTypes, base_type, base_types};
use arrow::array::ArrayRef;
use redoubt_access::value::{Values, encode};
use redoubt_access::{Direction, Heap, HeapScan, PartialTuple, Pushdown, StoredValue};
use redoubt_buffer::BlockNo;
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Env, TupleDesc};
use redoubt_txn::Snapshot;
use std::ops::Range;
use std::sync::Arc;

/// Batches end when their rows have this many bytes, with long values.
const MAX_BATCH_BYTES: usize = 8 << 20;
/// Long values that are not read count too, as so many times their stored size: a cached batch may get their column later.
const ASSUMED_COMPRESSION: usize = 8;

impl ColumnId {
    /// Those of a table's columns that have a layout.
    pub(crate) fn all(desc: &TupleDesc, env: &dyn Env) -> PgResult<Vec<ColumnId>> {
        let attributes = (0..desc.attrs.len()).filter(|attribute| !desc.attrs[*attribute].dropped);
        let bases = base_types(attributes.clone().map(|attribute| desc.attrs[attribute].type_oid), env)?;
        Ok(attributes.filter_map(|attribute| ColumnId::of(desc, attribute, &bases)).collect())
    }

    /// Nothing if the column's type has no layout.
    pub(crate) fn of(desc: &TupleDesc, attribute: usize, bases: &BaseTypes) -> Option<ColumnId> {
        let (attr, mut missing) = (&desc.attrs[attribute], Vec::new());
        encode(attr.missing.as_ref().filter(|_| !attr.dropped).unwrap_or(&Datum::Null), &mut missing).ok()?;
        let (attribute, repr) = if attr.dropped {
            (usize::MAX, Repr::Encoded)
        } else {
            (attribute, Repr::of_type(base_type(bases, attr.type_oid))?)
        };
        Some(ColumnId { attribute, repr, missing: missing.into() })
    }
}

pub(crate) struct Decoder {
    heap: Arc<Heap>,
    scan: HeapScan,
    is_filtered: bool,
    blocks: std::vec::IntoIter<BlockNo>,
    rows_left_in_block: usize,
    met: Vec<(usize, bool)>,
}

impl Decoder {
    pub(crate) fn new(heap: &Arc<Heap>, snapshot: &Snapshot, within: &Range<BlockNo>) -> Decoder {
        let scan = HeapScan::over(heap.clone(), snapshot.clone(), within.start, within.end);
        let scan = if heap.is_large(heap.nblocks()) { scan.once() } else { scan };
        Decoder {
            heap: heap.clone(),
            scan,
            is_filtered: false,
            blocks: Vec::new().into_iter(),
            rows_left_in_block: 0,
            met: Vec::new(),
        }
    }

    /// Batches are of these blocks from now on, which storage may filter.
    pub(crate) fn start(&mut self, blocks: Vec<BlockNo>, pushdown: Option<&Pushdown>) {
        if std::mem::replace(&mut self.is_filtered, pushdown.is_some()) != pushdown.is_some() {
            self.scan.rewind();
            pushdown.into_iter().for_each(|pushdown| self.scan.push_down(pushdown));
        }
        (self.blocks, self.rows_left_in_block) = (blocks.into_iter(), 0);
        self.met.clear();
    }

    /// For each block since the start, what [`HeapScan::enter`] has said.
    pub(crate) fn met(&self) -> &[(usize, bool)] {
        &self.met
    }

    #[inline]
    fn has_row(&mut self) -> PgResult<bool> {
        while self.rows_left_in_block == 0 {
            if self.met.len().is_multiple_of(self.heap.most_ahead()) {
                self.scan.read_ahead(self.blocks.as_slice().iter().copied());
            }
            let Some(block) = self.blocks.next() else { return Ok(false) };
            let met = self.scan.enter(block)?;
            self.rows_left_in_block = met.0;
            self.met.push(met);
        }
        Ok(true)
    }

    /// Columns, in the order of their attributes, of the next rows; of `known_rows` where they have to match cached ones.
    pub(crate) fn batch(
        &mut self,
        columns: &[ColumnId],
        known_rows: Option<usize>,
    ) -> PgResult<(usize, Vec<ArrayRef>)> {
        if !self.has_row()? {
            return Ok((0, Vec::new()));
        }
        let (max_rows, max_bytes) =
            known_rows.map_or((BATCH_ROWS, MAX_BATCH_BYTES), |rows| (rows.max(1), usize::MAX));
        let expected_rows = max_rows.min((self.blocks.len() + 1) * (self.rows_left_in_block + 4));
        let mut collectors: Vec<_> =
            columns.iter().map(|id| Collector::new(id.repr, expected_rows)).collect();
        let (mut rows, mut bytes, mut unread_bytes) = (0, 0, 0);
        while rows < max_rows && bytes + unread_bytes < max_bytes && self.has_row()? {
            let (_, row) = self.scan.next_partial(Direction::Forward)?.expect("the block has a row left");
            self.rows_left_in_block -= 1;
            rows += 1;
            let Some(tuple) = row.whole() else {
                let (read, unread) = collect_with_long_values(&self.heap, row, columns, &mut collectors)?;
                (bytes, unread_bytes) = (bytes + read, unread_bytes + unread);
                continue;
            };
            bytes += tuple.bytes().len();
            let (mut values, stored, mut next) = (tuple.values(), tuple.natts(), 0);
            for (collector, id) in collectors.iter_mut().zip(columns) {
                if id.attribute >= stored {
                    collector.push_stored(&mut Values::new(&id.missing))?;
                    continue;
                }
                for _ in next..id.attribute {
                    values.skip()?;
                }
                next = id.attribute + 1;
                collector.push_stored(&mut values)?;
            }
        }
        redoubt_functions::memory::check()?;
        Ok((rows, collectors.into_iter().map(Collector::finish).collect()))
    }
}

/// Returns how many bytes it has read, and about how many the row's other columns have.
fn collect_with_long_values(
    heap: &Heap,
    row: PartialTuple<'_>,
    columns: &[ColumnId],
    collectors: &mut [Collector],
) -> PgResult<(usize, usize)> {
    let size = |value: &StoredValue<'_>| match value {
        StoredValue::Inline(bytes) => bytes.len(),
        StoredValue::Compressed(form) => redoubt_access::compression::expanded_bytes(form),
        StoredValue::Unread(unread) => unread.stored_bytes as usize * ASSUMED_COMPRESSION,
    };
    let values = heap.stored_values(row)?;
    let (mut read_bytes, mut other_bytes) = (0, values.iter().map(size).sum::<usize>());
    for (collector, id) in collectors.iter_mut().zip(columns) {
        let stored = values.get(id.attribute);
        let bytes = heap.bytes_of(stored.copied().unwrap_or(StoredValue::Inline(&id.missing)))?;
        collector.push_stored(&mut Values::new(&bytes))?;
        read_bytes += bytes.len();
        other_bytes -= stored.map_or(0, size);
    }
    Ok((read_bytes, other_bytes))
}
