//! IndexScan. For a B-tree it returns rows in index order, within the ranges that the conditions allow. For a hash
//! index it returns the rows with the requested hash code, and for GiST those that the search finds.
//!
//! Equalities on leading columns, followed by a range on the next column, bound the scan. Other conditions are tested
//! on the index keys first and then on the rows. The values of an array condition are searched one after the other.

mod column_range;
mod gist;
mod index_only;
mod nearest;
mod ranges;
mod recheck;
mod skip;

pub(super) use gist::{CurrentArrayElement, comparison_operand, search_conditions};
pub(crate) use ranges::KeyRanges;
pub(super) use recheck::RecheckMode;
pub(super) use skip::compute_skip_filter;

use crate::counters::NodeScanCounters;
use crate::exec::Exec;
use crate::node::Node;
use crate::table::{TableOidAndTid, TableReader};
use index_only::IndexOnlyState;
use redoubt_access::{
    BTreeScan, BlockRows, ColumnFilter, Direction, FetchBuf, IndexEntry, IndexPrefetcher, KeyRange,
    MaybeToastedRow, NearestSearch, SkipAction,
};
use redoubt_buffer::ReadAhead;
use redoubt_error::PgResult;
use redoubt_plan::explain::NodeDetail;
use redoubt_plan::metadata::IndexForm;
use redoubt_plan::scan::IndexScan;
use redoubt_plan::{NodeId, NodeKind, Plan, Slot, SlotSet};
use redoubt_txn::Isolation;

/// The initial limit on the number of rows fetched from one heap page at once, which is small since only one row may be
/// needed. Each time that the limit is reached, it is multiplied by this same number.
const ROWS_PER_PAGE_GROWTH_FACTOR: usize = 6;
/// The number of index entries that a scan copies from a leaf beyond those that a LIMIT is expected to need, to allow
/// for dead rows and poor estimates.
const EXTRA_ENTRIES_FOR_LIMIT: usize = 12;
/// The maximum size of the buffers for copied index entries and key ranges that a scan keeps allocated between
/// executions.
pub(super) const MAX_RETAINED_BUFFER_BYTES: usize = 2048;

pub(crate) struct IndexScanState {
    id: NodeId,
    counters: NodeScanCounters,
    table: Option<TableReader>,
    scan: Option<BTreeScan>,
    /// Whether the scan is positioned in one of its key ranges.
    is_in_key_range: bool,
    /// The GiST search, which is used instead of `scan` for a GiST index.
    gist_scan: Option<Box<gist::GistScanState>>,
    nearest_search: Option<Box<NearestSearch>>,
    ranges: KeyRanges,
    read_ahead: ReadAhead,
    skip_filter: Vec<ColumnFilter>,
    recheck_mode: RecheckMode,
    /// The columns decoded from each row before the filter. Which ones are needed depends on `recheck_mode`.
    columns: Vec<(i16, Slot)>,
    is_started: bool,
    /// The heap rows that have already been fetched for index entries, up to and including the scan's current entry.
    fetched_heap_rows: BlockRows,
    /// The maximum number of rows to fetch at once from the next heap page.
    max_rows_from_next_page: usize,
    max_page_fetch_limit: usize,
    buf: FetchBuf<MaybeToastedRow>,
    index_only: Option<IndexOnlyState>,
}

impl IndexScanState {
    pub(crate) fn new(id: NodeId) -> Self {
        IndexScanState {
            id,
            counters: NodeScanCounters::default(),
            table: None,
            scan: None,
            is_in_key_range: false,
            gist_scan: None,
            nearest_search: None,
            ranges: KeyRanges::default(),
            read_ahead: ReadAhead::default(),
            skip_filter: Vec::new(),
            recheck_mode: RecheckMode::Needed,
            columns: Vec::new(),
            is_started: false,
            fetched_heap_rows: BlockRows::default(),
            max_rows_from_next_page: 1,
            max_page_fetch_limit: 1,
            buf: FetchBuf::without_detoasting(),
            index_only: None,
        }
    }

    #[inline]
    fn open_table(&mut self, x: &mut Exec<'_>, node: &IndexScan) -> PgResult<()> {
        if self.table.is_none() {
            self.table = Some(TableReader::for_scan(x, &node.scan)?);
            self.index_only = IndexOnlyState::new(node);
            self.columns = node.scan.columns_before_filter().to_vec();
            self.counters = NodeScanCounters::new(x, node.index.file_number)?;
        }
        self.counters.scan_count += 1;
        if !matches!(node.index.form, IndexForm::Btree | IndexForm::Hash(_)) {
            x.update_stats(self.id, |stats| stats.index_searches += 1);
        }
        Ok(())
    }

    /// Computes the key ranges and starts the first.
    #[inline(never)]
    fn start<'a>(&mut self, x: &mut Exec<'a>, node: &'a IndexScan) -> PgResult<()> {
        self.open_table(x, node)?;
        self.ranges.compute(x, &node.index, &node.conditions)?;
        compute_skip_filter(x, &node.index, &node.conditions, &mut self.ranges, &mut self.skip_filter)?;
        let recheck = RecheckMode::for_search(&node.search_without_recheck, self.ranges.are_exact());
        if std::mem::replace(&mut self.recheck_mode, recheck) != recheck {
            recheck.columns(&node.scan, &node.search_without_recheck).clone_into(&mut self.columns);
            self.index_only.iter_mut().for_each(|only| only.set_columns(node, &self.columns));
        }
        self.index_only.iter_mut().for_each(IndexOnlyState::restart);
        // A row fetched early would be predicate-locked although it is never read, or show outdated `xmax`, `cmin` or
        // `cmax` values.
        let goes_singly = !self.skip_filter.is_empty()
            || x.ctx.storage.txn.isolation() == Isolation::Serializable
            || node.scan.system_columns.iter().any(|(attno, _)| (-5..=-3).contains(attno));
        self.max_page_fetch_limit = if goes_singly { 1 } else { x.plan.settings.index_scan_batch_rows };
        self.max_rows_from_next_page = ROWS_PER_PAGE_GROWTH_FACTOR.min(self.max_page_fetch_limit);
        self.counters.scan_count += self.ranges.unread_ranges().len().saturating_sub(1) as u64;
        if node.backward {
            self.ranges.reverse();
        }
        self.is_started = true;
        self.next_range(x, node)
    }

    /// Starts the next key range, if there is one.
    fn next_range(&mut self, x: &mut Exec<'_>, node: &IndexScan) -> PgResult<()> {
        if self.ranges.unread_ranges().len() > 1
            && let window @ 1.. = self.read_ahead.next_prefetch_count(x.ctx.storage.engine.pool())
        {
            self.prefetch_ranges(x, node, window)?;
        }
        self.is_in_key_range = false;
        let Some(range) = self.ranges.take_next() else { return Ok(()) };
        x.ctx.storage.index_predicate_locker(node.scan.relid, &node.index)?.lock_range(range);
        x.update_stats(self.id, |stats| stats.index_searches += u64::from(!range.is_empty()));
        let scan = match &mut self.scan {
            Some(scan) => scan,
            none => none
                .insert(BTreeScan::new(x.ctx.storage.open_btree(node.index.file_number)?, KeyRange::all())),
        };
        scan.rescan_with_swapped_range(range);
        scan.set_omit_keys(
            self.skip_filter.is_empty() && !self.index_only.as_ref().is_some_and(IndexOnlyState::needs_keys),
        );
        if self.skip_filter.is_empty() {
            let wanted = node
                .expected_entries_before_limit
                .unwrap_or(usize::MAX)
                .saturating_add(EXTRA_ENTRIES_FOR_LIMIT);
            scan.limit_next_batch(wanted.min(x.plan.settings.index_scan_batch_rows));
        }
        self.is_in_key_range = true;
        Ok(())
    }

    #[cold]
    fn prefetch_ranges(&mut self, x: &Exec<'_>, node: &IndexScan, window: usize) -> PgResult<()> {
        let heap = self.table.as_ref().filter(|_| self.index_only.is_none()).map(|table| &table.table.heap);
        let (tree, mut lookups) =
            (x.ctx.storage.open_btree(node.index.file_number)?, IndexPrefetcher::default());
        for range in self.ranges.unread_ranges().iter().take(window) {
            lookups.add_scan(&tree, range.clone(), scan_direction(node), heap);
        }
        self.read_ahead.shorten_window(self.ranges.unread_ranges().len() - 1);
        lookups.start_prefetch();
        Ok(())
    }

    /// Advances to the next index entries. `Some` says whether there is a row, as [`Node::next`] does. `None` means
    /// that heap rows were only fetched into `fetched_heap_rows`, and the caller must return them from there.
    #[inline(never)]
    fn advance_index<'a>(&mut self, x: &mut Exec<'a>, node: &'a IndexScan) -> PgResult<Option<bool>> {
        match &node.index.form {
            IndexForm::Gist(columns) => return self.next_gist_row(x, node, columns).map(Some),
            IndexForm::Vector { method, .. } => return self.next_nearest(x, node, *method).map(Some),
            _ if self.is_started => {}
            _ => self.start(x, node)?,
        }
        let (direction, snapshot) = (scan_direction(node), &x.ctx.storage.snapshot);
        while let (true, Some(scan), Some(table)) = (self.is_in_key_range, &mut self.scan, &self.table) {
            x.ctx.check_for_interrupts()?;
            let heap = &table.table.heap;
            let marks = if self.index_only.is_some() { heap.visibility_map_generation() } else { 0 };
            if !scan.advance(direction)? {
                self.next_range(x, node)?;
                continue;
            }
            if let Some(only) = &mut self.index_only {
                only.record_entry_read(scan.batch_generation(), marks);
            }
            if !self.skip_filter.is_empty()
                && let skip @ (SkipAction::WithinBatch | SkipAction::SearchFromRoot) =
                    scan.skip(&self.skip_filter, direction)
            {
                let searches = u64::from(skip == SkipAction::SearchFromRoot);
                self.counters.scan_count +=
                    redoubt_version::Behavior::SkipScans.select_if_enabled(searches, 0);
                x.update_stats(self.id, |stats| stats.index_searches += searches);
                continue;
            }
            let (tids, mut visit_rows) = (scan.tids(), self.max_rows_from_next_page);
            if let Some(only) = &mut self.index_only {
                let entry = if only.needs_keys() {
                    scan.entry()
                } else {
                    IndexEntry { tid: tids[0], key: &[], payload: &[] }
                };
                if only.load_from_entry(heap, snapshot, &node.index, &entry, &mut x.frame)? {
                    self.counters.tuples_returned += 1;
                    table.last_row.set(Some((node.scan.relid, entry.tid)));
                    if self.passes_recheck(x, node)? {
                        return Ok(Some(true));
                    }
                    continue;
                }
                if only.is_block_visible() {
                    visit_rows = 1;
                }
            }
            let fetched = self.fetched_heap_rows.fetch_same_block(
                heap,
                &tids[..visit_rows.min(tids.len())],
                snapshot,
                &mut self.buf,
            )?;
            scan.advance_in_batch(fetched - 1);
            if fetched == self.max_rows_from_next_page {
                self.max_rows_from_next_page =
                    (fetched * ROWS_PER_PAGE_GROWTH_FACTOR).min(self.max_page_fetch_limit);
            }
            let is_needed =
                |block: &u32| self.index_only.is_none() || matches!(heap.is_all_visible(*block), Ok(false));
            heap.prefetch_after_miss(
                &mut self.buf,
                scan.upcoming_heap_blocks(&self.skip_filter).filter(is_needed),
            );
            return Ok(None);
        }
        self.record_heap_fetches(x);
        Ok(Some(false))
    }

    #[inline(always)]
    fn passes_recheck<'a>(&self, x: &mut Exec<'a>, node: &'a IndexScan) -> PgResult<bool> {
        if self.recheck_mode == RecheckMode::Skipped && x.instrumentation.is_none() {
            Ok(true)
        } else {
            self.record_stats_and_recheck(x, node)
        }
    }

    #[inline(never)]
    fn record_stats_and_recheck<'a>(&self, x: &mut Exec<'a>, node: &'a IndexScan) -> PgResult<bool> {
        self.record_heap_fetches(x);
        self.recheck_mode.passes(x, self.id, &node.recheck, (&node.scan, &node.search_without_recheck))
    }

    fn record_heap_fetches(&self, x: &mut Exec<'_>) {
        if let Some(only) = &self.index_only {
            let fetches = only.heap_fetches;
            x.update_stats(self.id, |stats| stats.detail = Some(NodeDetail::HeapFetches(fetches)));
        }
    }
}

fn scan_direction(node: &IndexScan) -> Direction {
    if node.backward { Direction::Backward } else { Direction::Forward }
}

impl Node for IndexScanState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let NodeKind::IndexScan(node) = &x.plan.nodes[self.id.index()].kind else { unreachable!() };
        loop {
            if self.fetched_heap_rows.remaining_count() == 0
                && let Some(found) = self.advance_index(x, node)?
            {
                return Ok(found);
            }
            let table = self.table.as_ref().expect("opened at the start");
            self.counters.tuples_returned += 1;
            if let Some(only) = &mut self.index_only {
                only.heap_fetches += 1;
            }
            let Some((tid, tuple)) = self.fetched_heap_rows.pop() else {
                let scan = self.scan.as_mut().expect("it has found the entry");
                scan.report_earlier_invisible_row(
                    &table.table.heap,
                    self.fetched_heap_rows.remaining_count(),
                )?;
                continue;
            };
            self.counters.tuples_fetched += 1;
            table.load_columns(&node.scan, &self.columns, tid, tuple, x)?;
            if self.passes_recheck(x, node)? {
                return Ok(true);
            }
            x.ctx.check_for_interrupts()?;
        }
    }

    fn finish_row(&self, x: &mut Exec<'_>) -> PgResult<()> {
        let NodeKind::IndexScan(node) = &x.plan.nodes[self.id.index()].kind else { unreachable!() };
        let row = self.fetched_heap_rows.current();
        self.table.as_ref().map_or(Ok(()), |table| table.load_deferred_columns(&node.scan, row, x))
    }

    fn scanned_row(&self) -> Option<TableOidAndTid> {
        self.table.as_ref()?.last_row.get()
    }

    fn rescan(&mut self, _: &mut Exec<'_>, _: &SlotSet) -> PgResult<()> {
        self.is_started = false;
        self.fetched_heap_rows.clear();
        self.buf.restart_read_ahead();
        Ok(())
    }

    fn reset(&mut self, _: &Plan) -> bool {
        self.counters.flush();
        (self.is_started, self.read_ahead) = (false, ReadAhead::default());
        self.fetched_heap_rows.reset();
        self.buf.reset();
        self.ranges.reset();
        self.skip_filter.clear();
        self.table.iter().for_each(|table| table.last_row.set(None));
        self.scan.iter_mut().for_each(|scan| scan.reset(MAX_RETAINED_BUFFER_BYTES));
        self.index_only.iter_mut().for_each(IndexOnlyState::reset);
        self.gist_scan.is_none() && self.nearest_search.is_none()
    }
}
