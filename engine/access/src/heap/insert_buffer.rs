//! Buffers new rows, so that the rows of one page share one latch and one redo record.

use redoubt_error::PgResult;
use redoubt_functions::{Datum, TupleDesc};
use redoubt_page::PAGE_BYTES;
use redoubt_txn::{CommandId, Txn};

use crate::heap::insert::MultiInsertKind;
use crate::heap::toast::TOAST_THRESHOLD_BYTES;
use crate::heap::{Heap, InsertOptions};
use crate::tuple::{Tid, form_tuple, init_header};

/// The maximum number of buffered rows. This also bounds the memory kept for reuse, because a row's buffer is freed if
/// the row was larger than [`TOAST_THRESHOLD_BYTES`]. Even the shortest rows fill several pages, so that most pages
/// get all their rows from one batch.
const MAX_BUFFERED_ROWS: usize = 1024;
const MAX_BUFFERED_BYTES: usize = 8 * PAGE_BYTES;

/// How the headers of the rows are filled in.
#[derive(Clone, Copy)]
enum TupleHeaderMode {
    CurrentTxn,
    Frozen,
    Preserved,
}

/// Buffers rows for a table without indexes. They are not visible until [`InsertBuffer::flush`].
pub struct InsertBuffer<'a> {
    heap: &'a Heap,
    txn: &'a Txn,
    options: InsertOptions<'a>,
    header_mode: TupleHeaderMode,
    /// One buffer per row. The first `pending_rows` of them hold rows that have not been inserted yet.
    tuples: Vec<Vec<u8>>,
    pending_rows: usize,
    pending_bytes: usize,
    tids: Vec<Tid>,
}

impl<'a> InsertBuffer<'a> {
    /// Creates an empty buffer.
    pub fn new(heap: &'a Heap, txn: &'a Txn, options: InsertOptions<'a>) -> Self {
        let tuples = vec![Vec::new(); MAX_BUFFERED_ROWS];
        Self {
            heap,
            txn,
            options,
            header_mode: TupleHeaderMode::CurrentTxn,
            tuples,
            pending_rows: 0,
            pending_bytes: 0,
            tids: Vec::new(),
        }
    }

    /// Makes the rows visible to every snapshot, as [`Heap::insert_frozen`] does.
    #[must_use]
    pub fn with_frozen_rows(self) -> Self {
        Self { header_mode: TupleHeaderMode::Frozen, ..self }
    }

    /// Makes the buffer store the rows with their existing MVCC headers, instead of filling in new ones.
    pub(super) fn with_preserved_headers(self) -> Self {
        Self { header_mode: TupleHeaderMode::Preserved, ..self }
    }

    /// Adds a row. A large row is stored immediately, so that its errors are reported before those of later rows.
    ///
    /// # Errors
    /// Same as [`form_tuple`] and [`Heap::multi_insert`].
    pub fn push(&mut self, desc: &TupleDesc, values: &[Datum]) -> PgResult<()> {
        form_tuple(desc, values, &mut self.tuples[self.pending_rows])?;
        self.count_row_and_flush_if_full()
    }

    /// Adds a row built by [`form_tuple`]. Takes the contents of `tuple`, and leaves a previously used vector in its
    /// place for reuse.
    ///
    /// # Errors
    /// Same as [`Heap::multi_insert`].
    pub fn push_tuple(&mut self, tuple: &mut Vec<u8>) -> PgResult<()> {
        std::mem::swap(tuple, &mut self.tuples[self.pending_rows]);
        self.count_row_and_flush_if_full()
    }

    fn count_row_and_flush_if_full(&mut self) -> PgResult<()> {
        let at = self.pending_rows;
        let bytes = self.tuples[at].len();
        (self.pending_rows, self.pending_bytes) = (at + 1, self.pending_bytes + bytes);
        if bytes > TOAST_THRESHOLD_BYTES {
            self.flush()?;
            self.tuples[at] = Vec::new();
        } else if self.pending_rows == MAX_BUFFERED_ROWS || self.pending_bytes >= MAX_BUFFERED_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Returns the TIDs of the rows that the last call has inserted, if any.
    pub(super) fn take_tids(&mut self) -> std::vec::Drain<'_, Tid> {
        self.tids.drain(..)
    }

    /// Inserts the pending rows.
    ///
    /// # Errors
    /// Same as [`Heap::multi_insert`].
    pub fn flush(&mut self) -> PgResult<()> {
        let rows = std::mem::take(&mut self.pending_rows);
        self.pending_bytes = 0;
        self.tids.clear();
        let tuples = &mut self.tuples[..rows];
        match self.header_mode {
            _ if tuples.is_empty() => return Ok(()),
            TupleHeaderMode::CurrentTxn => {
                return self.heap.multi_insert(self.txn, tuples, self.options, &mut self.tids);
            }
            TupleHeaderMode::Frozen => {
                let xid = self.heap.xid_for_write(self.txn)?;
                tuples
                    .iter_mut()
                    .for_each(|tuple| init_header(tuple, xid, CommandId::FIRST, crate::tuple::mask::FROZEN))
            }
            TupleHeaderMode::Preserved => {}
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
