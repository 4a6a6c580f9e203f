//! Gathers new rows, so that a page's rows share one latch and one record.

use redoubt_error::PgResult;
use redoubt_functions::{Datum, TupleDesc};
use redoubt_page::PAGE_BYTES;
use redoubt_txn::Txn;

use crate::heap::shorten::INLINE_BYTES;
use crate::heap::{Heap, InsertOptions};
use crate::tuple::{Tid, form_tuple};

/// Also bounds the memory that stays: no kept vector has held more than [`INLINE_BYTES`].
const MAX_ROWS: usize = 256;
const MAX_BYTES: usize = 8 * PAGE_BYTES;

/// Rows for a table without indexes. Nobody sees them before [`InsertBuffer::flush`].
pub struct InsertBuffer<'a> {
    heap: &'a Heap,
    txn: &'a Txn,
    options: InsertOptions<'a>,
    /// The first `rows` of them are waiting.
    tuples: Vec<Vec<u8>>,
    rows: usize,
    bytes: usize,
    tids: Vec<Tid>,
}

impl<'a> InsertBuffer<'a> {
    /// An empty one.
    pub fn new(heap: &'a Heap, txn: &'a Txn, options: InsertOptions<'a>) -> Self {
        Self { heap, txn, options, tuples: vec![Vec::new(); MAX_ROWS], rows: 0, bytes: 0, tids: Vec::new() }
    }

    /// Adds a row. A long one is stored at once, so that its error comes before those of later rows.
    ///
    /// # Errors
    /// As [`form_tuple`] and [`Heap::multi_insert`].
    pub fn push(&mut self, desc: &TupleDesc, values: &[Datum]) -> PgResult<()> {
        let at = self.rows;
        form_tuple(desc, values, &mut self.tuples[at])?;
        let bytes = self.tuples[at].len();
        (self.rows, self.bytes) = (at + 1, self.bytes + bytes);
        if bytes > INLINE_BYTES {
            self.flush()?;
            self.tuples[at] = Vec::new();
        } else if self.rows == MAX_ROWS || self.bytes >= MAX_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Stores the rows that are waiting.
    ///
    /// # Errors
    /// As [`Heap::multi_insert`].
    pub fn flush(&mut self) -> PgResult<()> {
        let rows = std::mem::take(&mut self.rows);
        self.bytes = 0;
        self.tids.clear();
        match &mut self.tuples[..rows] {
            [] => Ok(()),
            tuples => self.heap.multi_insert(self.txn, tuples, self.options, &mut self.tids),
        }
    }
}
