//! Buffers new rows, so that the rows of one page share one latch and one redo record.

use redoubt_error::PgResult;
use redoubt_functions::{Datum, TupleDesc};
use redoubt_page::PAGE_BYTES;
use redoubt_txn::{CommandId, Txn, Xid};

use crate::heap::insert::MultiInsertKind;
use crate::heap::toast::TOAST_THRESHOLD_BYTES;
use crate::heap::{Heap, InsertOptions};
use crate::tuple::{Tid, form_tuple, init_header};

/// The maximum number of buffered rows. This also bounds the memory kept for reuse, because a row's buffer is freed if
/// the row was larger than [`TOAST_THRESHOLD_BYTES`].
const MAX_ROWS: usize = 256;
const MAX_BYTES: usize = 8 * PAGE_BYTES;

/// How the headers of the rows are filled in.
#[derive(Clone, Copy)]
enum HeaderMode {
    CurrentTxn,
    Frozen,
    Preserved,
}

/// Buffers rows for a table without indexes. They are not visible until [`InsertBuffer::flush`].
pub struct InsertBuffer<'a> {
    heap: &'a Heap,
    txn: &'a Txn,
    options: InsertOptions<'a>,
    stamps: HeaderMode,
    /// One buffer per row. The first `pending_rows` of them hold rows that have not been inserted yet.
    tuples: Vec<Vec<u8>>,
    rows: usize,
    bytes: usize,
    tids: Vec<Tid>,
}

impl<'a> InsertBuffer<'a> {
    /// Creates an empty buffer.
    pub fn new(heap: &'a Heap, txn: &'a Txn, options: InsertOptions<'a>) -> Self {
        let tuples = vec![Vec::new(); MAX_ROWS];
        Self {
            heap,
            txn,
            options,
            stamps: HeaderMode::CurrentTxn,
            tuples,
            rows: 0,
            bytes: 0,
            tids: Vec::new(),
        }
    }

    /// Makes the rows visible to every snapshot, as [`Heap::insert_frozen`] does.
    #[must_use]
    pub fn frozen(self) -> Self {
        Self { stamps: HeaderMode::Frozen, ..self }
    }

    /// Makes the buffer store the rows with their existing MVCC headers, instead of filling in new ones.
    pub(super) fn preserving_headers(self) -> Self {
        Self { stamps: HeaderMode::Preserved, ..self }
    }

    /// Adds a row. A large row is stored immediately, so that its errors are reported before those of later rows.
    ///
    /// # Errors
    /// Same as [`form_tuple`] and [`Heap::multi_insert`].
    pub fn push(&mut self, desc: &TupleDesc, values: &[Datum]) -> PgResult<()> {
        form_tuple(desc, values, &mut self.tuples[self.rows])?;
        self.count_row()
    }

    /// Adds a row built by [`form_tuple`], swapping `tuple` with a previously used vector.
    ///
    /// # Errors
    /// Same as [`Heap::multi_insert`].
    pub fn push_tuple(&mut self, tuple: &mut Vec<u8>) -> PgResult<()> {
        std::mem::swap(tuple, &mut self.tuples[self.rows]);
        self.count_row()
    }

    fn count_row(&mut self) -> PgResult<()> {
        let at = self.rows;
        let bytes = self.tuples[at].len();
        (self.rows, self.bytes) = (at + 1, self.bytes + bytes);
        if bytes > TOAST_THRESHOLD_BYTES {
            self.flush()?;
            self.tuples[at] = Vec::new();
        } else if self.rows == MAX_ROWS || self.bytes >= MAX_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Inserts the pending rows.
    ///
    /// # Errors
    /// Same as [`Heap::multi_insert`].
    pub fn flush(&mut self) -> PgResult<()> {
        let rows = std::mem::take(&mut self.rows);
        self.bytes = 0;
        self.tids.clear();
        let tuples = &mut self.tuples[..rows];
        match self.stamps {
            _ if tuples.is_empty() => return Ok(()),
            HeaderMode::CurrentTxn => {
                return self.heap.multi_insert(self.txn, tuples, self.options, &mut self.tids);
            }
            HeaderMode::Frozen => {
                tuples.iter_mut().for_each(|tuple| init_header(tuple, Xid::FROZEN, CommandId::FIRST, 0))
            }
            HeaderMode::Preserved => {}
        }
        self.heap.multi_insert_with_headers(
            self.txn,
            MultiInsertKind::Copied,
            tuples,
            self.options,
            &mut self.tids,
        )
    }
}
