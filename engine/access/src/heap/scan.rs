//! Sequential scans, a page at a time.
//!
//! Each page is copied under one short latch. Visibility checks, which may have to load status pages, and returning
//! rows both use the copy. So a scan never holds a latch between rows, and pruning never has to wait for a scan.

use std::cell::Cell;
use std::sync::Arc;

use redoubt_buffer::{AccessHint, BlockNo};
use redoubt_error::PgResult;
use redoubt_page::{Lsn, Page, PageId};
use redoubt_txn::{ReadTarget, Snapshot, VisibilityCache, XidVisibility};

use crate::heap::Heap;
use crate::heap::page::{Item, item, items};
use crate::heap::partial::MaybeToastedTuple;
use crate::heap::pushdown::{PrefetchedFilteredPages, Pushdown};
use crate::heap::read_ahead::ScanReadAhead;
use crate::heap::synthetic_rows::SyntheticRows;
use crate::tuple::{Tid, TupleRef, mask};

const PAGES_PER_INTERRUPT_CHECK: u32 = 16;

thread_local! {
    /// A page buffer for the next scan on this thread to reuse.
    static REUSABLE_PAGE_BUFFER: Cell<Option<Page>> = const { Cell::new(None) };
}

/// The direction of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Towards higher TIDs or keys.
    Forward,
    /// Towards lower TIDs or keys.
    Backward,
}

/// A scan over a range of a table's blocks. It can change direction at any row, as cursors require.
pub struct HeapScan {
    heap: Arc<Heap>,
    snapshot: Snapshot,
    access_strategy: AccessHint,
    first_block: BlockNo,
    /// The block after the last one to scan.
    end_block: BlockNo,
    /// The block whose copy is in `page`.
    block: Option<BlockNo>,
    page: Page,
    /// The detoasted copy of the last returned row, if it had TOASTed values.
    detoasted_row: Vec<u8>,
    /// The rows of the current block that are visible to the snapshot.
    visible_rows: Vec<RowLocation>,
    /// The index in `visible_rows` of the last returned row. It is out of range when the block is finished.
    visible_row_index: isize,
    read_ahead: ScanReadAhead,
    filtered_pages: Option<PrefetchedFilteredPages>,
    /// If a storage node has pre-aggregated the current block, the generated rows that the scan returns instead of the
    /// real ones. There is one for each element of `visible_rows`.
    synthetic_rows: SyntheticRows,
    /// The direction in which all rows have been returned, if any.
    exhausted_direction: Option<Direction>,
    visibility_cache: VisibilityCache,
    /// Counts pages, to check for interrupts periodically.
    pages_read: u32,
}

/// The position of a row in the scan's copy of a page.
#[derive(Clone, Copy)]
pub(super) struct RowLocation {
    /// The one-based slot.
    pub slot: u16,
    offset: u16,
    len: u16,
}

impl RowLocation {
    /// Returns the location of `tuple`, which must be an item of `page`.
    #[inline(always)]
    fn new(page: &Page, slot: u16, tuple: TupleRef<'_>) -> Self {
        // Offsets and lengths within a page fit in 16 bits.
        let offset = tuple.bytes().as_ptr().addr().wrapping_sub(page.bytes().as_ptr().addr());
        RowLocation { slot, offset: offset as u16, len: tuple.bytes().len() as u16 }
    }

    #[inline(always)]
    fn bytes(self, page: &Page) -> &[u8] {
        &page.bytes()[usize::from(self.offset)..usize::from(self.offset) + usize::from(self.len)]
    }
}

impl Heap {
    /// Returns, for each block, an LSN that changes whenever the block is modified
    /// ([`redoubt_buffer::LastChangeLsns`]).
    ///
    /// # Errors
    /// Fails if the relation's block map cannot be read from the volume.
    pub fn last_change_lsns(&self, blocks: std::ops::Range<BlockNo>) -> PgResult<Vec<Lsn>> {
        let changes = self.pool().last_change_lsns();
        blocks.map(|block| Ok(changes.get(self.space.block_page_id(&self.main_fork, block)?))).collect()
    }

    /// Returns the number of blocks that a full scan must read. Under SERIALIZABLE the table is predicate-locked first,
    /// so that an insertion into a later block conflicts with the lock.
    pub fn blocks_to_scan(&self, snapshot: &Snapshot) -> BlockNo {
        snapshot.serializable_reader(self.table).iter().for_each(|reader| reader.lock(ReadTarget::Table));
        self.nblocks()
    }

    /// Whether a scan of this many blocks is too large to cache. As in PostgreSQL, a scan of more than a quarter of the
    /// buffer pool must not evict everything else. A caller that splits a scan should test its total size, and then
    /// call [`HeapScan::with_bulk_read`] on each part.
    pub fn is_large_scan(&self, blocks: BlockNo) -> bool {
        blocks as usize > self.pool().capacity_pages() / 4
    }
}

impl HeapScan {
    /// Creates a scan over all blocks that the table currently has.
    pub fn new(heap: Arc<Heap>, snapshot: Snapshot) -> Self {
        let end = heap.blocks_to_scan(&snapshot);
        Self::for_blocks(heap, snapshot, 0, end)
    }

    /// Creates a scan over the blocks `first..end`.
    pub fn for_blocks(heap: Arc<Heap>, snapshot: Snapshot, first: BlockNo, end: BlockNo) -> Self {
        let end_block = end.min(heap.nblocks());
        let is_large = heap.is_large_scan(end_block.saturating_sub(first));
        let access_strategy = if is_large { AccessHint::Once } else { AccessHint::Normal };
        let read_ahead = ScanReadAhead::default();
        Self {
            heap,
            snapshot,
            access_strategy,
            first_block: first.min(end_block),
            end_block,
            block: None,
            page: REUSABLE_PAGE_BUFFER.take().unwrap_or_else(|| Page::never_written(PageId::new(0))),
            detoasted_row: Vec::new(),
            visible_rows: Vec::new(),
            visible_row_index: 0,
            read_ahead,
            filtered_pages: None,
            synthetic_rows: SyntheticRows::default(),
            exhausted_direction: None,
            visibility_cache: VisibilityCache::default(),
            pages_read: 0,
        }
    }

    /// Prevents the scan from evicting other pages from the buffer pool, even if the scan is small.
    pub fn with_bulk_read(mut self) -> Self {
        self.access_strategy = AccessHint::Once;
        self
    }

    /// Lets storage filter the pages that are not cached, until the scan is rewound. The caller must still check every
    /// row. Does nothing under SERIALIZABLE, where the scan must examine every version, nor for a temporary table.
    pub fn enable_pushdown(&mut self, pushdown: &Pushdown) {
        if !self.heap.is_temporary() && self.snapshot.serializable_reader(self.heap.table).is_none() {
            self.read_ahead.stop();
            self.filtered_pages = Some(PrefetchedFilteredPages::new(pushdown.clone()));
        }
    }

    /// Starts fetching blocks that will certainly be read, unless storage will filter them.
    pub fn read_ahead(&self, blocks: impl IntoIterator<Item = BlockNo>) {
        if self.filtered_pages.is_none() {
            self.heap
                .read_ahead(blocks.into_iter().take(self.heap.max_read_ahead_blocks()), self.access_strategy);
        }
    }

    /// Ends the scan, and saves its page buffer for the next scan on this thread.
    pub fn finish(self) {
        REUSABLE_PAGE_BUFFER.set(Some(self.page));
    }

    /// Restarts the scan, which can then begin at either end.
    pub fn rewind(&mut self) {
        self.read_ahead = ScanReadAhead::default();
        self.filtered_pages = None;
        self.block = None;
        self.exhausted_direction = None;
    }

    /// Restarts the scan on one block, and keeps its buffers.
    pub fn restart_at_block(&mut self, block: BlockNo) {
        self.end_block = block.saturating_add(1).min(self.heap.nblocks());
        self.first_block = block.min(self.end_block);
        self.rewind();
    }

    /// Returns the next row visible to the snapshot, or `None` at the end. Reversing direction then starts from that
    /// end.
    ///
    /// # Errors
    /// Returns any error from the volume.
    #[inline]
    pub fn next(&mut self, direction: Direction) -> PgResult<Option<(Tid, TupleRef<'_>)>> {
        let Some((tid, row)) = self.advance(direction)? else { return Ok(None) };
        let mut tuple = row_at(&self.page, row, self.synthetic_rows.get(self.visible_row_index as usize));
        if tuple.has_flag(mask::HAS_EXTERNAL) {
            self.detoasted_row.clear();
            self.detoasted_row.extend_from_slice(tuple.bytes());
            self.heap.detoast_row(&mut self.detoasted_row)?;
            tuple = TupleRef::new(&self.detoasted_row).expect("completing leaves the header");
        }
        Ok(Some((tid, tuple)))
    }

    /// Like [`HeapScan::next`], but does not detoast the row.
    ///
    /// # Errors
    /// Returns any error from the volume.
    #[inline(always)]
    pub fn next_without_detoasting(
        &mut self,
        direction: Direction,
    ) -> PgResult<Option<(Tid, MaybeToastedTuple<'_>)>> {
        let Some((tid, row)) = self.advance(direction)? else { return Ok(None) };
        Ok(Some((
            tid,
            row_at(&self.page, row, self.synthetic_rows.get(self.visible_row_index as usize)).into(),
        )))
    }

    /// Returns the row that [`HeapScan::next_without_detoasting`] returned last.
    #[inline]
    pub fn current(&self) -> Option<MaybeToastedTuple<'_>> {
        let (_, row) = self.current_location()?;
        Some(row_at(&self.page, row, self.synthetic_rows.get(self.visible_row_index as usize)).into())
    }

    #[inline(always)]
    fn advance(&mut self, direction: Direction) -> PgResult<Option<(Tid, RowLocation)>> {
        self.visible_row_index += if direction == Direction::Forward { 1 } else { -1 };
        if self.current_location().is_none() {
            self.advance_to_next_page_row(direction)?;
        }
        Ok(self.current_location())
    }

    /// Loads blocks until one has a visible row, or until the scan ends.
    #[inline(never)]
    fn advance_to_next_page_row(&mut self, direction: Direction) -> PgResult<()> {
        while self.current_location().is_none() {
            // Check for interrupts here, because the caller may discard every row, or no row may be visible.
            self.pages_read = self.pages_read.wrapping_add(1);
            if self.pages_read.is_multiple_of(PAGES_PER_INTERRUPT_CHECK) {
                redoubt_functions::interrupts::check()?;
            }
            if !self.next_page(direction)? {
                break;
            }
        }
        Ok(())
    }

    /// Skips the following rows of the current block, up to the first whose stored bytes may satisfy the conditions.
    /// Returns the number skipped.
    pub fn skip_nonmatching_rows(&mut self, conditions: &Pushdown) -> usize {
        if self.current_location().is_none() || self.synthetic_rows.get(0).is_some() {
            return 0;
        }
        let rows =
            self.visible_rows[self.visible_row_index as usize + 1..].iter().map(|row| row.bytes(&self.page));
        let count = conditions.filtered_scan().filter().count_failing_rows(rows);
        self.visible_row_index += count as isize;
        count
    }

    /// Positions the scan before the first row of `block`. Returns the number of visible rows there, and whether every
    /// later snapshot will see the same rows until the block is modified.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn seek_to_block(&mut self, block: BlockNo) -> PgResult<(usize, bool)> {
        self.load_block(block)?;
        self.visible_row_index = -1;
        let snapshot = &self.snapshot;
        let mut is_settled = !(self.heap.is_temporary() && snapshot.may_see_temp_table_commits()
            || self.heap.unlogged_sequence_row.is_set());
        for slot in 1..=self.page.slot_count() {
            if let Item::Tuple(tuple) = item(&self.page, slot) {
                let stamps = tuple.mvcc_header();
                for xid in [stamps.xmin, stamps.xmax].into_iter().filter(|xid| *xid >= snapshot.xmin()) {
                    is_settled &= self.heap.retry_with_status_pages(|| snapshot.xid_visibility(xid))?
                        == XidVisibility::Committed;
                }
            }
        }
        Ok((self.visible_rows.len(), is_settled))
    }

    #[inline(always)]
    fn current_location(&self) -> Option<(Tid, RowLocation)> {
        // The cast turns a negative index into one that is out of range.
        let (block, row) = (self.block?, *self.visible_rows.get(self.visible_row_index as usize)?);
        Some((Tid::new(block, row.slot), row))
    }

    /// Loads the next block in `direction`. Returns false if there is none.
    fn next_page(&mut self, direction: Direction) -> PgResult<bool> {
        let next = match (self.block, direction) {
            (Some(block), Direction::Forward) => Some(block + 1),
            (Some(block), Direction::Backward) => block.checked_sub(1),
            // The scan is at one of its ends, and is either starting or reversing direction.
            (None, Direction::Forward) if self.exhausted_direction != Some(Direction::Forward) => {
                Some(self.first_block)
            }
            (None, Direction::Backward) if self.exhausted_direction != Some(Direction::Backward) => {
                self.end_block.checked_sub(1)
            }
            (None, _) => None,
        };
        match next.filter(|block| (self.first_block..self.end_block).contains(block)) {
            Some(block) => {
                if direction == Direction::Forward {
                    self.read_ahead.prefetch_before_read(
                        &self.heap,
                        block,
                        self.end_block,
                        self.access_strategy,
                    );
                }
                self.load_block(block)?;
                self.visible_row_index =
                    if direction == Direction::Forward { 0 } else { self.visible_rows.len() as isize - 1 };
                Ok(true)
            }
            None => {
                self.block = None;
                self.exhausted_direction = Some(direction);
                Ok(false)
            }
        }
    }

    fn load_block(&mut self, block: BlockNo) -> PgResult<()> {
        let reader = self.snapshot.serializable_reader(self.heap.table);
        reader.iter().for_each(|reader| reader.lock(ReadTarget::Page(self.heap.rel_node(), block)));
        match self
            .filtered_pages
            .as_mut()
            .map_or(Ok(None), |window| window.take_page(&self.heap, block, self.end_block))?
        {
            Some(page) => self.page = page,
            None => {
                let pin = self.heap.pin_with_access(block, self.access_strategy)?;
                let page = pin.read();
                self.page.copy_from(&page);
                if self.heap.unlogged_sequence_row.is_set() {
                    self.heap.unlogged_sequence_row.update_copied_page(&mut self.page)?;
                }
            }
        }
        self.block = Some(block);
        self.visible_rows.clear();
        self.visible_rows.reserve(self.page.slot_count().into());
        let (page, visible) = (&self.page, &mut self.visible_rows);
        collect_visible_rows(&self.heap, page, &self.snapshot, &mut self.visibility_cache, visible)?;
        self.synthetic_rows.generate_from_aggregates(page, visible)
    }
}

/// Appends the rows of a page that are visible to the snapshot. It is not inlined, so that its loop has the registers
/// to itself.
#[inline(never)]
fn collect_visible_rows(
    heap: &Heap,
    page: &Page,
    snapshot: &Snapshot,
    cache: &mut VisibilityCache,
    visible: &mut Vec<RowLocation>,
) -> PgResult<()> {
    let reader = snapshot.serializable_reader(heap.table);
    for (slot, item) in items(page) {
        if let Item::Tuple(tuple) = item {
            let is_visible =
                heap.retry_with_status_pages(|| snapshot.is_visible(&tuple.mvcc_header(), cache))?;
            if let Some(reader) = reader {
                reader.check_conflict_out(&tuple.mvcc_header(), is_visible)?;
            }
            if is_visible {
                visible.push(RowLocation::new(page, slot, tuple));
            }
        }
    }
    Ok(())
}

#[inline(always)]
fn row_at<'a>(page: &'a Page, row: RowLocation, substitute: Option<&'a [u8]>) -> TupleRef<'a> {
    TupleRef::new(substitute.unwrap_or_else(|| row.bytes(page))).expect("a row has a header")
}
