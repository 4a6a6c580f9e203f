//! The rows that index entries point to in one block, fetched under one pin and latch.

use std::ops::Range;

use redoubt_buffer::BlockNo;
use redoubt_error::PgResult;
use redoubt_txn::Snapshot;

use crate::heap::Heap;
use crate::heap::fetch::{Chain, FetchBuf, visible_in_chain};
use crate::heap::partial::PartialTuple;
use crate::tuple::{Tid, TupleRef};

/// Copies of the visible versions; reused from block to block.
#[derive(Default)]
pub struct BlockRows {
    bytes: Vec<u8>,
    /// Their places in the table and in `bytes`, the next one last.
    rows: Vec<(Tid, Range<usize>)>,
}

impl BlockRows {
    /// As [`Heap::fetch_from_index`] for each of the slots.
    ///
    /// # Errors
    /// What the volume says.
    pub fn fetch(
        &mut self,
        heap: &Heap,
        (block, roots): (BlockNo, &[u16]),
        snapshot: &Snapshot,
        buf: &mut FetchBuf,
    ) -> PgResult<()> {
        self.clear();
        let Some(pin) = heap.pin_indexed(block, buf)? else { return Ok(()) };
        let mut left = roots;
        heap.retry(|| {
            let page = pin.read();
            while let [root, rest @ ..] = left {
                let found =
                    visible_in_chain(&page, *root, |row| snapshot.sees(&row.stamps(), &mut buf.cache))?;
                let found = found.map(|(slot, row)| self.push(Tid::new(block, slot), row, left.len()));
                if let Err(error) = heap.note_read(snapshot, Chain::new(&page, *root), found) {
                    return Ok(Err(error));
                }
                left = rest;
            }
            Ok(Ok(()))
        })??;
        self.rows.reverse();
        Ok(())
    }

    fn push(&mut self, tid: Tid, row: TupleRef<'_>, expected_rows: usize) -> Tid {
        let start = self.bytes.len();
        if start == 0 {
            self.bytes.reserve((expected_rows * row.bytes().len()).min(redoubt_page::PAGE_BYTES));
            self.rows.reserve(expected_rows);
        }
        self.bytes.extend_from_slice(row.bytes());
        self.rows.push((tid, start..self.bytes.len()));
        tid
    }

    /// Takes the next row.
    #[inline]
    pub fn pop(&mut self) -> Option<(Tid, PartialTuple<'_>)> {
        let (tid, range) = self.rows.pop()?;
        Some((tid, TupleRef::new(&self.bytes[range]).expect("a row version was copied").into()))
    }

    /// Forgets the rows that are left.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.rows.clear();
    }
}
