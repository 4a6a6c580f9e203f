//! Vacuum, which removes the row versions that no snapshot can see from a table and its indexes, and updates the
//! free-space and visibility maps.
//!
//! It has three passes, like PostgreSQL's lazy vacuum: prune each page, leaving dead line pointers (stubs) where index
//! entries point; remove those entries from every index; free the dead line pointers. The last two passes also run
//! early whenever the list of dead rows is full. Transaction IDs have 64 bits, so rows never need freezing.

use std::sync::Arc;

use redoubt_buffer::{AccessHint, BlockNo, LatchHandle, Mtr};
use redoubt_error::PgResult;
use redoubt_page::{Lsn, Op, Page};
use redoubt_txn::progress::ProgressParam;
use redoubt_txn::{Backend, Horizon, StatusPageMissing};

use crate::access_method::AccessMethod;
use crate::heap::Heap;
use crate::heap::dead_rows::DeadRows;
use crate::heap::page::{Item, item, items};
use crate::heap::prune::{PRUNING_MTR_BYTES, PrunePlan, free_bytes_for_map};
use crate::heap::visibility_map::is_all_visible;
use crate::tuple::{Tid, TupleRef};
use crate::workers::WorkerCount;

/// The number of the "scanning heap" phase in `pg_stat_progress_vacuum`.
const PHASE_SCANNING_HEAP: usize = 1;
const PHASE_VACUUMING_INDEXES: usize = 2;
const PHASE_VACUUMING_HEAP: usize = 3;
const PHASE_FINAL_CLEANUP: usize = 6;

/// Index vacuuming is skipped if fewer than one page in this many has dead rows, as in PostgreSQL.
const INDEX_BYPASS_PAGE_DIVISOR: usize = 50;
/// Index vacuuming is skipped only if there are fewer dead rows than this.
const INDEX_BYPASS_MAX_DEAD_ROWS: usize = 4 << 20;
/// The minimum size of an index that justifies a parallel worker.
const MIN_PARALLEL_INDEX_BLOCKS: BlockNo = 64;

/// Options for vacuuming a table.
#[derive(Clone, Copy, Debug)]
pub struct VacuumOptions {
    /// Whether to also scan the pages that the visibility map marks as all-visible.
    pub scan_all_pages: bool,
    /// The maximum number of dead TIDs to collect before vacuuming the indexes. Each takes 8 bytes.
    pub max_dead_rows: usize,
    /// Whether to remove the index entries of dead rows. If not, the rows' dead line pointers remain too. With `None`,
    /// the entries are removed unless there are only a few.
    pub index_cleanup: Option<bool>,
    /// The parallel workers, each of which vacuums one index at a time.
    pub workers: WorkerCount,
    /// The table size, in pages, above which vacuum avoids evicting other pages from the buffer pool. If `None`, the
    /// limit depends on the size of the pool.
    pub buffer_limit_pages: Option<u32>,
    /// The number of pages after which to pause, and the length of the pause.
    pub throttle_page_count_and_pause: Option<(u32, std::time::Duration)>,
}

impl Default for VacuumOptions {
    fn default() -> Self {
        Self {
            scan_all_pages: false,
            max_dead_rows: 8 << 20,
            index_cleanup: None,
            workers: WorkerCount(0),
            buffer_limit_pages: None,
            throttle_page_count_and_pause: None,
        }
    }
}

/// Statistics of one vacuum of a table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VacuumStats {
    /// The number of blocks in the table.
    pub total_pages: u32,
    /// The number of blocks scanned. The table's other blocks were skipped because they were known to need no work.
    pub pages_scanned: u32,
    /// The number of remaining rows on the scanned blocks, which are or may be visible to some snapshot.
    pub rows_remaining: u64,
    /// The number of remaining rows that are deleted but may still be visible to some snapshot.
    pub rows_recently_dead: u64,
    /// The number of row versions removed.
    pub rows_removed: u64,
    /// The number of index entries removed, over all indexes.
    pub index_entries_removed: u64,
    /// The number of passes over the indexes.
    pub index_passes: u32,
    /// The number of empty blocks at the end of the table; see [`Heap::truncate_empty_tail`].
    pub empty_tail_pages: u32,
}

/// The state of one in-progress vacuum.
struct Vacuum<'a> {
    heap: &'a Heap,
    backend: &'a Backend,
    indexes: &'a [Arc<dyn AccessMethod>],
    horizon: Horizon,
    /// The buffer access strategy, which keeps a large table from evicting all other pages.
    access_strategy: AccessHint,
    /// The sorted TIDs of the dead rows that index entries still point to.
    dead_tids: Vec<Tid>,
    stats: VacuumStats,
}

/// A summary of a page's contents after pruning.
#[derive(Default)]
struct PageSummary {
    row_count: u64,
    recently_dead_count: u64,
    dead_slots: Vec<u16>,
    /// Whether all remaining rows are visible to every snapshot.
    all_visible: bool,
}

impl Heap {
    /// Vacuums the table. The caller must pass all of its indexes and hold a `ShareUpdateExclusive` lock on it, so that
    /// only one vacuum runs at a time. Its [`Heap::overflow_fork`] is vacuumed separately, under the same lock.
    ///
    /// # Errors
    /// An interrupt, or an error from the volume. Work done before the error is not undone.
    pub fn vacuum(
        &self,
        backend: &Backend,
        indexes: &[Arc<dyn AccessMethod>],
        options: VacuumOptions,
    ) -> PgResult<VacuumStats> {
        let horizon = self.horizon();
        let stats = VacuumStats { total_pages: self.nblocks(), ..VacuumStats::default() };
        let is_large = options
            .buffer_limit_pages
            .map_or(self.is_large_scan(stats.total_pages), |limit| stats.total_pages > limit);
        let access_strategy = if is_large { AccessHint::Once } else { AccessHint::Normal };
        let mut vacuum =
            Vacuum { heap: self, backend, indexes, horizon, access_strategy, dead_tids: Vec::new(), stats };
        let mut fetched_to = 0;
        vacuum.report_progress(ProgressParam::VACUUM_HEAP_BLKS_TOTAL, stats.total_pages as usize);
        vacuum.report_progress(ProgressParam::VACUUM_MAX_DEAD_TUPLES, options.max_dead_rows);
        for block in 0..vacuum.stats.total_pages {
            backend.check_for_interrupts()?;
            vacuum.report_progress(ProgressParam::VACUUM_PHASE, PHASE_SCANNING_HEAP);
            if options.scan_all_pages || !self.is_all_visible(block)? {
                if block >= fetched_to {
                    fetched_to = vacuum.prefetch_blocks(block, options.scan_all_pages)?;
                }
                vacuum.prune_block(block)?;
                if let Some((pages, time)) = options.throttle_page_count_and_pause
                    && vacuum.stats.pages_scanned.is_multiple_of(pages)
                {
                    backend.interrupts().wait(Some(std::time::Instant::now() + time), || false);
                }
            }
            if options.index_cleanup == Some(false) && !indexes.is_empty() {
                vacuum.dead_tids.clear();
            }
            vacuum.report_progress(ProgressParam::VACUUM_HEAP_BLKS_SCANNED, block as usize + 1);
            vacuum.report_progress(ProgressParam::VACUUM_NUM_DEAD_TUPLES, vacuum.dead_tids.len());
            if vacuum.dead_tids.len() >= options.max_dead_rows {
                vacuum.remove_dead_rows(options.workers)?;
            }
        }
        if options.index_cleanup.is_some() || !vacuum.may_bypass_indexes() {
            vacuum.remove_dead_rows(options.workers)?;
        }
        vacuum.report_progress(ProgressParam::VACUUM_HEAP_BLKS_VACUUMED, stats.total_pages as usize);
        vacuum.report_progress(ProgressParam::VACUUM_PHASE, PHASE_FINAL_CLEANUP);
        self.free_space.update_group_maximums();
        self.save_free_space()?;
        vacuum.stats.empty_tail_pages =
            self.count_empty_tail_blocks_interruptibly(u32::MAX, || backend.check_for_interrupts())?;
        Ok(vacuum.stats)
    }

    /// Returns the number of empty blocks at the end of the table, up to `max_blocks`.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn count_empty_tail_blocks(&self, max_blocks: u32) -> PgResult<u32> {
        self.count_empty_tail_blocks_interruptibly(max_blocks, || Ok(()))
    }

    /// Like [`Heap::count_empty_tail_blocks`], but calls `check` before each block and stops at its first error.
    fn count_empty_tail_blocks_interruptibly(
        &self,
        max_blocks: u32,
        check: impl Fn() -> PgResult<()>,
    ) -> PgResult<u32> {
        let (end, window) = (self.nblocks(), self.max_read_ahead_blocks().max(1));
        let first = end.saturating_sub(max_blocks);
        for (count, block) in (0..).zip((first..end).rev()) {
            check()?;
            if count > 0 && (count as usize - 1).is_multiple_of(window) {
                self.read_ahead((first..=block).rev().take(window), AccessHint::Normal);
            }
            if self.pin(block)?.read().slot_count() > 0 {
                return Ok(count);
            }
        }
        Ok(end - first)
    }

    /// Removes up to `max_blocks` empty blocks from the end of the table, and returns how many, with the LSN of the
    /// last record. The caller must hold an exclusive lock on the table, wait for that LSN once it has released the
    /// lock, and call [`Heap::save_free_space`] after the last truncation.
    ///
    /// # Errors
    /// Returns any error from the volume.
    pub fn truncate_empty_tail(&self, max_blocks: u32) -> PgResult<(u32, Lsn)> {
        let before = self.nblocks();
        let end = before - self.count_empty_tail_blocks(max_blocks)?;
        if end == before {
            return Ok((0, Lsn::ZERO));
        }
        self.load_free_space()?;
        // Clear the bits first, so that a block that is added later does not inherit a set bit.
        self.clear_visibility_bits(end, before)?;
        let truncated = self.space.truncate(&self.main_fork, end);
        self.free_space.truncate(self.nblocks());
        Ok((before - end, truncated?))
    }
}

impl Vacuum<'_> {
    fn report_progress(&self, param: ProgressParam, value: usize) {
        if !self.heap.is_overflow_fork {
            self.backend.progress.set(param, value);
        }
    }

    /// Removes dead row versions from a page, and records the TIDs of the dead line pointers that remain.
    fn prune_block(&mut self, block: BlockNo) -> PgResult<()> {
        let heap = self.heap;
        heap.pool().throttle()?;
        let pin = heap.pin_with_access(block, self.access_strategy)?;
        let map = heap.pin_visibility_map(block)?;
        let (mut mtr, page, plan, mut content) = loop {
            let mut mtr = heap.pool().begin_mtr(2, PRUNING_MTR_BYTES + 64)?;
            let page = mtr.latch(&pin);
            match self.plan_pruning(mtr.page(page)) {
                Ok((plan, content)) => break (mtr, page, plan, content),
                Err(missing) => {
                    drop(mtr);
                    heap.txns.load_status_page(missing)?;
                }
            }
        };
        self.stats.rows_removed += plan.removed_version_count(mtr.page(page)) as u64;
        plan.apply(heap, block, &mut mtr, page);
        content.dead_slots = find_dead_slots(mtr.page(page));
        if self.indexes.is_empty() {
            free_dead_slots(&mut mtr, page, &std::mem::take(&mut content.dead_slots));
        }
        if content.all_visible && content.dead_slots.is_empty() && !is_all_visible(mtr.page(page)) {
            heap.mark_all_visible(&mut mtr, page, &map, block);
        }
        heap.free_space.record(block, free_bytes_for_map(mtr.page(page)));
        mtr.commit();
        self.stats.pages_scanned += 1;
        self.stats.rows_remaining += content.row_count;
        self.stats.rows_recently_dead += content.recently_dead_count;
        self.dead_tids.extend(content.dead_slots.iter().map(|&slot| Tid::new(block, slot)));
        Ok(())
    }

    /// Returns the prune plan for a page, and a summary of the page after pruning.
    fn plan_pruning(&self, page: &Page) -> Result<(PrunePlan, PageSummary), StatusPageMissing> {
        let plan = PrunePlan::for_page(page, &self.horizon)?;
        let content = summarize_page(self.heap, page, &self.horizon, &plan)?;
        Ok((plan, content))
    }

    /// Starts prefetching the blocks that vacuum will scan from `first` on, up to twice the read-ahead distance.
    /// Returns the block halfway through them, at which the caller should prefetch again.
    fn prefetch_blocks(&self, first: BlockNo, all_pages: bool) -> PgResult<BlockNo> {
        let (heap, most, mut blocks) = (self.heap, self.heap.max_read_ahead_blocks(), Vec::new());
        for block in first..self.stats.total_pages {
            if blocks.len() == 2 * most {
                break;
            }
            if all_pages || !heap.is_all_visible(block)? {
                blocks.push(block);
            }
        }
        heap.read_ahead(blocks.iter().copied(), self.access_strategy);
        Ok(blocks.get(most).copied().unwrap_or(self.stats.total_pages))
    }

    /// Whether there are too few dead rows to justify reading every index. Their dead line pointers are then left for a
    /// later vacuum.
    fn may_bypass_indexes(&self) -> bool {
        let pages = self.dead_tids.chunk_by(|a, b| a.block == b.block).count();
        self.stats.index_passes == 0
            && self.dead_tids.len() < INDEX_BYPASS_MAX_DEAD_ROWS
            && pages < self.stats.total_pages as usize / INDEX_BYPASS_PAGE_DIVISOR
    }

    /// Removes the index entries of the dead rows, and then frees their line pointers.
    fn remove_dead_rows(&mut self, workers: WorkerCount) -> PgResult<()> {
        if self.dead_tids.is_empty() {
            return Ok(());
        }
        let dead = std::mem::take(&mut self.dead_tids);
        self.report_progress(ProgressParam::VACUUM_PHASE, PHASE_VACUUMING_INDEXES);
        let large = self.indexes.iter().filter(|index| index.nblocks() >= MIN_PARALLEL_INDEX_BLOCKS).count();
        self.report_progress(ProgressParam::VACUUM_INDEXES_TOTAL, self.indexes.len());
        let (horizon, progress) = (&self.horizon, &self.backend.progress);
        let lookup = DeadRows::new(&dead);
        let done = WorkerCount(workers.0.min(large.saturating_sub(1))).parallel_map(
            self.indexes.iter(),
            |index| {
                index
                    .vacuum(horizon, &mut |tid| lookup.contains(tid))
                    .inspect(|_| progress.add(ProgressParam::VACUUM_INDEXES_PROCESSED, 1))
            },
        )?;
        self.report_progress(ProgressParam::VACUUM_INDEXES_TOTAL, 0);
        self.report_progress(ProgressParam::VACUUM_INDEXES_PROCESSED, 0);
        self.stats.index_entries_removed += done.iter().map(|done| done.entries_removed).sum::<u64>();
        self.stats.index_passes += 1;
        self.report_progress(ProgressParam::VACUUM_INDEX_VACUUM_COUNT, self.stats.index_passes as usize);
        self.report_progress(ProgressParam::VACUUM_PHASE, PHASE_VACUUMING_HEAP);
        let by_block = || dead.chunk_by(|a, b| a.block == b.block);
        let (mut ahead, most) = (by_block().map(|rows| rows[0].block), self.heap.max_read_ahead_blocks());
        for (at, on_block) in by_block().enumerate() {
            if at.is_multiple_of(most) {
                self.heap.read_ahead(ahead.by_ref().take(most), self.access_strategy);
            }
            self.backend.check_for_interrupts()?;
            let slots: Vec<u16> = on_block.iter().map(|tid| tid.slot).collect();
            self.free_dead_slots_in_block(on_block[0].block, &slots)?;
            self.report_progress(ProgressParam::VACUUM_HEAP_BLKS_VACUUMED, on_block[0].block as usize + 1);
        }
        Ok(())
    }

    fn free_dead_slots_in_block(&mut self, block: BlockNo, slots: &[u16]) -> PgResult<()> {
        let heap = self.heap;
        heap.pool().throttle()?;
        let (pin, map) = (heap.pin(block)?, heap.pin_visibility_map(block)?);
        let (mut mtr, page, content) = loop {
            let mut mtr = heap.pool().begin_mtr(2, PRUNING_MTR_BYTES)?;
            let page = mtr.latch(&pin);
            match summarize_page(heap, mtr.page(page), &self.horizon, &PrunePlan::default()) {
                Ok(content) => break (mtr, page, content),
                Err(missing) => {
                    drop(mtr);
                    heap.txns.load_status_page(missing)?;
                }
            }
        };
        free_dead_slots(&mut mtr, page, slots);
        let no_stubs = content.dead_slots.iter().all(|slot| slots.binary_search(slot).is_ok());
        if content.all_visible && no_stubs && !is_all_visible(mtr.page(page)) {
            heap.mark_all_visible(&mut mtr, page, &map, block);
        }
        heap.free_space.record(block, free_bytes_for_map(mtr.page(page)));
        mtr.commit();
        Ok(())
    }
}

impl PageSummary {
    fn count_tuple(
        &mut self,
        tuple: TupleRef<'_>,
        rows: u64,
        horizon: &Horizon,
    ) -> Result<(), StatusPageMissing> {
        self.row_count += rows;
        let deleted = tuple.xmax().is_valid() && !horizon.has_aborted(tuple.xmax())?;
        self.recently_dead_count += rows * u64::from(deleted && horizon.has_committed(tuple.xmax())?);
        self.all_visible &= !deleted && horizon.is_visible_to_all(tuple.xmin())?;
        Ok(())
    }
}

/// Summarizes what a page will contain after `plan` is applied.
fn summarize_page(
    heap: &Heap,
    page: &Page,
    horizon: &Horizon,
    plan: &PrunePlan,
) -> Result<PageSummary, StatusPageMissing> {
    let mut content = PageSummary { all_visible: true, ..PageSummary::default() };
    for (slot, item) in items(page) {
        match item {
            Item::Tuple(tuple) if !plan.removes_slot(slot) => {
                content.count_tuple(tuple, heap.counted_rows(tuple), horizon)?
            }
            Item::Dead => content.dead_slots.push(slot),
            _ => (),
        }
    }
    Ok(content)
}

fn find_dead_slots(page: &Page) -> Vec<u16> {
    items(page).filter_map(|(slot, item)| matches!(item, Item::Dead).then_some(slot)).collect()
}

/// Frees those of `slots` that hold dead line pointers.
fn free_dead_slots(mtr: &mut Mtr<'_>, page: LatchHandle, slots: &[u16]) {
    for &slot in slots {
        if matches!(item(mtr.page(page), slot), Item::Dead) {
            mtr.change(page, &Op::DeleteItem { slot: slot - 1, shifts_slots: false });
        }
    }
}
