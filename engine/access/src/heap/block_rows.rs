//! Fetches the rows that several index entries point to in one block, under a single pin and latch.

use redoubt_error::PgResult;
use redoubt_page::Page;
use redoubt_txn::{Snapshot, StatusPageMissing, VisibilityCache};

use crate::heap::Heap;
use crate::heap::fetch::{FetchBuf, HotChain, find_in_hot_chain};
use crate::heap::partial::{MaybeToastedRow, MaybeToastedTuple};
use crate::tuple::{Tid, TupleRef};

/// The maximum capacity that each buffer retains between scans.
const MAX_RETAINED_BYTES: usize = 1024;

/// Copies of the visible row versions of one block. Reused for each block.
#[derive(Default)]
pub struct BlockRows {
    bytes: Vec<u8>,
    /// For each index entry: the TID of its row, and the row's start and end in `bytes`. The range is empty if no
    /// version is visible.
    tids_and_row_ranges: Vec<(Tid, u32, u32)>,
    consumed_count: usize,
}

impl BlockRows {
    /// Like [`Heap::fetch_from_index`], but fetches the rows for all TIDs at the start of `roots` that are in the same
    /// block. Returns the number of those TIDs.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn fetch_same_block(
        &mut self,
        heap: &Heap,
        roots: &[Tid],
        snapshot: &Snapshot,
        buf: &mut FetchBuf<MaybeToastedRow>,
    ) -> PgResult<usize> {
        self.clear();
        let Some(first) = roots.first() else { return Ok(0) };
        let roots = &roots[..roots.iter().take_while(|root| root.block == first.block).count()];
        let Some(pin) = heap.pin_block_for_index_fetch(first.block, buf)? else {
            self.tids_and_row_ranges.resize(roots.len(), (Tid::INVALID, 0, 0));
            return Ok(roots.len());
        };
        heap.retry_with_status_pages(|| {
            let page = pin.read();
            self.copy_visible_rows(&page, roots, snapshot, &mut buf.visibility_cache)?;
            if snapshot.serializable_reader(heap.table).is_none() {
                return Ok(Ok(()));
            }
            Ok(roots.iter().zip(&self.tids_and_row_ranges).try_for_each(|(root, (tid, ..))| {
                heap.record_serializable_read(
                    snapshot,
                    HotChain::new(&page, root.slot),
                    tid.is_valid().then_some(*tid),
                )
            }))
        })??;
        buf.last_page = Some(pin);
        Ok(roots.len())
    }

    /// Copies the visible version of each HOT chain in `roots`. If this function reports a missing transaction status
    /// page and is called again, it resumes where it stopped.
    #[inline(never)]
    fn copy_visible_rows(
        &mut self,
        page: &Page,
        roots: &[Tid],
        snapshot: &Snapshot,
        cache: &mut VisibilityCache,
    ) -> Result<(), StatusPageMissing> {
        self.tids_and_row_ranges.reserve(roots.len());
        for root in &roots[self.tids_and_row_ranges.len()..] {
            let (mut tid, start) = (Tid::INVALID, self.bytes.len());
            if let Some((slot, row)) =
                find_in_hot_chain(page, root.slot, |row| snapshot.is_visible(&row.mvcc_header(), cache))?
            {
                if self.bytes.capacity() - start < row.bytes().len() {
                    self.reserve_for_rows(roots.len(), row.bytes().len());
                }
                self.bytes.extend_from_slice(row.bytes());
                tid = Tid::new(root.block, slot);
            }
            self.tids_and_row_ranges.push((tid, start as u32, self.bytes.len() as u32));
        }
        Ok(())
    }

    #[cold]
    fn reserve_for_rows(&mut self, rows: usize, row_bytes: usize) {
        let wanted = (self.bytes.len() + rows * row_bytes).next_power_of_two();
        let wanted = if wanted > MAX_RETAINED_BYTES && rows > 1 { redoubt_page::PAGE_BYTES } else { wanted };
        self.bytes.reserve_exact(wanted.saturating_sub(self.bytes.len()));
    }

    /// Returns the number of entries not yet consumed.
    #[inline]
    pub fn remaining_count(&self) -> usize {
        self.tids_and_row_ranges.len().saturating_sub(self.consumed_count)
    }

    /// Advances to the next index entry, and returns its row if that has a visible version.
    #[inline]
    pub fn pop(&mut self) -> Option<(Tid, MaybeToastedTuple<'_>)> {
        let &(tid, start, end) = self.tids_and_row_ranges.get(self.consumed_count)?;
        self.consumed_count += 1;
        Some((tid, TupleRef::new(&self.bytes[start as usize..end as usize])?.into()))
    }

    /// Returns the row of the index entry that was most recently consumed.
    #[inline]
    pub fn current(&self) -> Option<MaybeToastedTuple<'_>> {
        let &(_, start, end) = self.tids_and_row_ranges[..self.consumed_count].last()?;
        TupleRef::new(&self.bytes[start as usize..end as usize]).map(Into::into)
    }

    /// Discards all rows, and frees large buffers.
    #[inline]
    pub fn reset(&mut self) {
        self.clear();
        if self.bytes.capacity() > MAX_RETAINED_BYTES {
            self.bytes = Vec::new();
        }
        if self.tids_and_row_ranges.capacity() > MAX_RETAINED_BYTES / size_of::<(Tid, u32, u32)>() {
            self.tids_and_row_ranges = Vec::new();
        }
    }

    /// Discards the remaining rows.
    #[inline]
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.tids_and_row_ranges.clear();
        self.consumed_count = 0;
    }
}
