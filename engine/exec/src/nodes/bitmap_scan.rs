//! BitmapHeapScan over BitmapIndexScan, BitmapAnd and BitmapOr. It returns rows in the order of the table's pages.

use super::index_scan::{
    self, CurrentArrayElement, KeyRanges, MAX_RETAINED_BUFFER_BYTES, RecheckMode, comparison_operand,
};
use crate::bitmap::TidBitmap;
use crate::counters::NodeScanCounters;
use crate::exec::Exec;
use crate::node::Node;
use crate::pushdown::index_prefilter_conditions;
use crate::table::{TableOidAndTid, TableReader};
use redoubt_access::{
    BTreeScan, BlockRows, Brin, Direction, FetchBuf, GinSearch, GistColumns, GistSearch, HeapScan,
    IndexPrefetcher, KeyRange, MaybeToastedRow, Pushdown, SkipAction, Tid,
};
use redoubt_buffer::{AccessHint, BufferPool, ReadAhead};
use redoubt_error::PgResult;
use redoubt_functions::brin::{BrinLayout, BrinTest};
use redoubt_functions::{Datum, GinClass};
use redoubt_plan::explain::NodeDetail;
use redoubt_plan::metadata::IndexForm;
use redoubt_plan::scan::{BitmapHeapScan, BitmapIndexScan, IndexTest};
use redoubt_plan::{NodeId, NodeKind, Plan, SlotSet};
use std::sync::Arc;

pub(crate) struct BitmapScanState {
    id: NodeId,
    counters: NodeScanCounters,
    table: Option<TableReader>,
    bitmap: Option<TidBitmap>,
    search: BitmapSearchState,
    /// Whether rows of exact pages need a recheck. Rows of lossy pages always do.
    recheck: RecheckMode,
    /// The bitmap's TIDs for the current page.
    tids: Vec<Tid>,
    fetched_tid_count: usize,
    rows: BlockRows,
    pages_read: usize,
    /// The scan of the current page, if it is lossy and so is read in full.
    lossy_scan: Option<Box<HeapScan>>,
    /// The scan of the last lossy page, for the next one to reuse.
    finished_lossy_scan: Option<Box<HeapScan>>,
    lossy_read_ahead: ReadAhead,
    buf: FetchBuf<MaybeToastedRow>,
}

/// The state that a BitmapIndexScan reuses from one search to the next.
#[derive(Default)]
struct BitmapSearchState {
    counters: Option<NodeScanCounters>,
    ranges: KeyRanges,
    scan: Option<BTreeScan>,
    /// For a BRIN index, the conditions of the last search that can be tested on the stored bytes of rows.
    prefilter: Option<Pushdown>,
}

impl BitmapScanState {
    pub(crate) fn new(id: NodeId) -> Self {
        BitmapScanState {
            id,
            counters: NodeScanCounters::default(),
            table: None,
            bitmap: None,
            search: BitmapSearchState::default(),
            recheck: RecheckMode::Needed,
            tids: Vec::new(),
            fetched_tid_count: 0,
            rows: BlockRows::default(),
            pages_read: 0,
            lossy_scan: None,
            finished_lossy_scan: None,
            lossy_read_ahead: ReadAhead::default(),
            buf: FetchBuf::without_detoasting(),
        }
    }

    #[inline(never)]
    fn start(&mut self, x: &mut Exec<'_>, node: &BitmapHeapScan) -> PgResult<()> {
        if self.table.is_none() {
            let reader = self.table.insert(TableReader::for_scan(x, &node.scan)?);
            self.counters = NodeScanCounters::new(x, reader.table.heap.rel_node().0)?;
        }
        let bitmap = self.bitmap.insert(build_bitmap(x, node.bitmap, &mut self.search)?);
        self.recheck = RecheckMode::for_search(&node.search_without_recheck, !bitmap.needs_recheck);
        Ok(())
    }

    fn clear_rows(&mut self) {
        (self.bitmap, self.lossy_scan, self.pages_read) = (None, None, 0);
        (self.finished_lossy_scan, self.search.prefilter) = (None, None);
        self.tids.clear();
        self.rows.clear();
    }

    /// Fetches the next rows into `rows`, or starts `lossy_scan`. Returns false at the end.
    #[inline(never)]
    fn fetch(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let (Some(bitmap), Some(table)) = (&mut self.bitmap, &self.table) else { return Ok(false) };
        let (heap, snapshot) = (&table.table.heap, &x.ctx.storage.snapshot);
        if self.fetched_tid_count >= self.tids.len() {
            let Some(block) = bitmap.pop_page(&mut self.tids) else { return Ok(false) };
            (self.fetched_tid_count, self.pages_read) = (0, self.pages_read + 1);
            count_heap_block(x, self.id, self.tids.is_empty());
            if self.tids.is_empty() {
                if let window @ 1.. = self.lossy_read_ahead.next_prefetch_count(x.ctx.storage.engine.pool()) {
                    heap.read_ahead(bitmap.blocks().take(window).chain([block]), AccessHint::Normal);
                }
                let new_scan = || Box::new(HeapScan::for_blocks(heap.clone(), snapshot.clone(), 0, 0));
                self.lossy_scan
                    .insert(self.finished_lossy_scan.take().unwrap_or_else(new_scan))
                    .restart_at_block(block);
                return Ok(true);
            }
            if self.pages_read.is_multiple_of(BufferPool::PREFETCH_PAGES) {
                heap.prefetch_rows(bitmap.first_tid_per_page());
            }
        }
        let tids = &self.tids[self.fetched_tid_count..];
        let tids = &tids[..tids.len().min(x.plan.settings.index_scan_batch_rows)];
        self.fetched_tid_count += self.rows.fetch_same_block(heap, tids, snapshot, &mut self.buf)?;
        self.buf.unpin();
        heap.prefetch_after_miss(&mut self.buf, bitmap.blocks());
        Ok(true)
    }
}

fn count_heap_block(x: &mut Exec<'_>, id: NodeId, lossy: bool) {
    x.update_stats(id, |stats| {
        let (mut exact_pages, mut lossy_pages) = match stats.detail {
            Some(NodeDetail::HeapBlocks { exact_pages: exact, lossy_pages: lossy }) => (exact, lossy),
            _ => (0, 0),
        };
        if lossy {
            lossy_pages += 1
        } else {
            exact_pages += 1
        }
        stats.detail = Some(NodeDetail::HeapBlocks { exact_pages, lossy_pages });
    });
}

/// Builds the bitmap of a node and normalises it.
fn build_bitmap(x: &mut Exec<'_>, id: NodeId, search: &mut BitmapSearchState) -> PgResult<TidBitmap> {
    let plan = x.plan;
    let started = x.instrumentation.as_ref().map(|instrumentation| instrumentation.start());
    let bitmap = match &plan.nodes[id.index()].kind {
        NodeKind::BitmapIndexScan(node) => {
            let mut bitmap = TidBitmap::new(x.ctx.storage.work_limits.sort_bytes);
            let mut searches = 1;
            let found = match &node.index.form {
                IndexForm::Btree | IndexForm::Hash(_) => {
                    search_btree(x, node, search, &mut bitmap, &mut searches)?
                }
                IndexForm::Vector { .. } => {
                    return Err(redoubt_error::PgError::internal("an index by distance gives no bitmaps"));
                }
                IndexForm::Gist(columns) => search_per_array_element(x, node, |x, element| {
                    search_gist(x, node, columns, element, &mut bitmap)
                })?,
                IndexForm::Gin(classes) => search_per_array_element(x, node, |x, element| {
                    search_gin(x, node, classes, element, &mut bitmap)
                })?,
                IndexForm::Bloom(layout) => crate::bloom::search_bloom(x, node, layout, &mut bitmap)?,
                IndexForm::Brin(layout) => search_per_array_element(x, node, |x, element| {
                    search_brin(x, node, layout, element, &mut bitmap, &mut search.prefilter)
                })?,
            };
            bitmap.normalize();
            let tally = match &mut search.counters {
                Some(tally) => tally,
                none => none.insert(NodeScanCounters::new(x, node.index.file_number)?),
            };
            (tally.scan_count, tally.tuples_returned) =
                (redoubt_version::Behavior::SkipScans.select_if_enabled(searches, 1), found);
            tally.flush();
            x.update_stats(id, |stats| stats.index_searches += searches);
            x.record_bitmap_loop(id, found, started);
            return Ok(bitmap);
        }
        NodeKind::BitmapAnd(children) => {
            let mut all: Option<TidBitmap> = None;
            for child in children {
                match &mut all {
                    None => all = Some(build_bitmap(x, *child, &mut BitmapSearchState::default())?),
                    // The intersection is already empty.
                    Some(all) if all.is_empty() => break,
                    Some(all) => all.intersect(&build_bitmap(x, *child, &mut BitmapSearchState::default())?),
                }
            }
            all.unwrap_or_default()
        }
        NodeKind::BitmapOr(children) => {
            let mut all = TidBitmap::new(x.ctx.storage.work_limits.sort_bytes);
            for child in children {
                all.union_with(build_bitmap(x, *child, &mut BitmapSearchState::default())?);
            }
            all.normalize();
            all
        }
        _ => unreachable!("only bitmap nodes make bitmaps"),
    };
    // PostgreSQL reports no row counts for BitmapAnd and BitmapOr.
    x.record_bitmap_loop(id, 0, started);
    Ok(bitmap)
}

/// Runs `search` once or, if there is an `op ANY (array)` condition, once per element of the first such condition's
/// array. Returns the sum of the searches' row counts.
fn search_per_array_element<'a>(
    x: &mut Exec<'a>,
    node: &'a BitmapIndexScan,
    mut search: impl FnMut(&mut Exec<'a>, CurrentArrayElement<'_>) -> PgResult<u64>,
) -> PgResult<u64> {
    for list in &node.conditions {
        let IndexTest::AnyOf { array, .. } = &list.test else { continue };
        let Datum::Array(array) = x.eval_value(array)?.clone() else { return Ok(0) };
        return array
            .elems
            .iter()
            .map(|value| {
                x.ctx.check_for_interrupts()?;
                search(x, Some((list, value)))
            })
            .sum();
    }
    search(x, None)
}

/// Adds the rows found in a B-tree to `bitmap`. Returns their number, and sets `searches` to the number of index
/// searches.
fn search_btree<'a>(
    x: &mut Exec<'a>,
    node: &'a BitmapIndexScan,
    BitmapSearchState { ranges, scan, .. }: &mut BitmapSearchState,
    bitmap: &mut TidBitmap,
    searches: &mut u64,
) -> PgResult<u64> {
    let (mut filter, mut ahead, mut found) = (Vec::new(), ReadAhead::default(), 0);
    ranges.compute(x, &node.index, &node.conditions)?;
    index_scan::compute_skip_filter(x, &node.index, &node.conditions, ranges, &mut filter)?;
    *searches = ranges.unread_ranges().len() as u64;
    let scan = match scan {
        Some(scan) => scan,
        none => {
            none.insert(BTreeScan::new(x.ctx.storage.open_btree(node.index.file_number)?, KeyRange::all()))
        }
    };
    scan.set_omit_keys(filter.is_empty());
    loop {
        if let window @ 1.. = ahead.next_prefetch_count(x.ctx.storage.engine.pool()) {
            let (tree, mut lookups) =
                (x.ctx.storage.open_btree(node.index.file_number)?, IndexPrefetcher::default());
            for range in ranges.unread_ranges().iter().take(window) {
                lookups.add_scan(&tree, range.clone(), Direction::Forward, None);
            }
            lookups.start_prefetch();
        }
        let Some(range) = ranges.take_next() else { break };
        x.ctx.storage.index_predicate_locker(node.relid, &node.index)?.lock_range(range);
        scan.rescan_with_swapped_range(range);
        while scan.advance(Direction::Forward)? {
            match if filter.is_empty() { SkipAction::None } else { scan.skip(&filter, Direction::Forward) } {
                SkipAction::None => {
                    let passing = if filter.is_empty() { scan.tids().len() } else { 1 };
                    scan.tids()[..passing].iter().for_each(|tid| bitmap.insert(*tid));
                    scan.advance_in_batch(passing - 1);
                    found += passing as u64;
                }
                SkipAction::WithinBatch => {}
                SkipAction::SearchFromRoot => *searches += 1,
            }
            x.ctx.check_for_interrupts()?;
        }
    }
    bitmap.needs_recheck = !ranges.are_exact();
    Ok(found)
}

/// Adds the rows found in a GiST index to `bitmap`, and returns their number.
fn search_gist<'a>(
    x: &mut Exec<'a>,
    node: &'a BitmapIndexScan,
    columns: &Arc<GistColumns>,
    element: CurrentArrayElement<'_>,
    bitmap: &mut TidBitmap,
) -> PgResult<u64> {
    let Some(conditions) = index_scan::search_conditions(x, columns, &node.conditions, element)? else {
        return Ok(0);
    };
    x.ctx.storage.index_predicate_locker(node.relid, &node.index)?.lock_gist_search(columns, &conditions);
    let mut search =
        GistSearch::new(x.ctx.storage.open_gist(node.index.file_number)?, columns.clone(), conditions);
    let mut found = 0;
    while let Some(tid) = search.next_tid()? {
        bitmap.insert(tid);
        found += 1;
        x.ctx.check_for_interrupts()?;
    }
    Ok(found)
}

/// Adds the rows found in a GIN index to `bitmap`, and returns their number.
fn search_gin<'a>(
    x: &mut Exec<'a>,
    node: &'a BitmapIndexScan,
    classes: &[&dyn GinClass],
    element: CurrentArrayElement<'_>,
    bitmap: &mut TidBitmap,
) -> PgResult<u64> {
    let (env, storage, mut exact_conditions) = (x.ctx.env, x.ctx.storage, 0);
    let mut queries = Vec::with_capacity(node.conditions.len());
    for condition in &node.conditions {
        let Some((strategy, value)) = comparison_operand(x, condition, element)? else { continue };
        if value.is_null() {
            return Ok(0);
        }
        exact_conditions += usize::from(classes[condition.column].needs_no_recheck(&value, strategy.into()));
        queries
            .push((condition.column, classes[condition.column].extract_query(&value, strategy.into(), env)?));
    }
    let locks = storage.index_predicate_locker(node.relid, &node.index)?;
    locks.lock_gin_search(&queries);
    let tree = storage.open_btree(node.index.file_number)?;
    let Some(mut search) = GinSearch::new(tree, &queries, storage.work_limits.sort_bytes)? else {
        locks.lock_table();
        bitmap.insert_lossy_pages(0..storage.session_interface.open(node.relid)?.heap.nblocks());
        return Ok(0);
    };
    bitmap.needs_recheck |= !search.covers_whole_query || exact_conditions < node.conditions.len();
    let mut found = 0;
    while let Some(tid) = search.next_tid()? {
        bitmap.insert(tid);
        found += 1;
        x.ctx.check_for_interrupts()?;
    }
    Ok(found)
}

/// Adds the pages found by a BRIN index to `bitmap`.
fn search_brin<'a>(
    x: &mut Exec<'a>,
    node: &'a BitmapIndexScan,
    layout: &Arc<BrinLayout>,
    element: CurrentArrayElement<'_>,
    bitmap: &mut TidBitmap,
    prefilter: &mut Option<Pushdown>,
) -> PgResult<u64> {
    /// The number of rows that EXPLAIN reports per page, as in PostgreSQL.
    const EXPLAIN_ROWS_PER_PAGE: u64 = 10;

    let (mut wanted, mut operands) = (Vec::with_capacity(node.conditions.len()), Vec::new());
    for condition in &node.conditions {
        let at = condition.column;
        let operand = comparison_operand(x, condition, element)?;
        operands.push(operand.as_ref().map(|(_, value)| value.clone()));
        let values = match operand {
            None if matches!(condition.test, IndexTest::IsNull) => BrinTest::IsNull,
            None => BrinTest::Between(0..=u128::MAX),
            Some((_, Datum::Null)) => return Ok(0),
            Some((strategy, value)) => crate::brin_key::brin_condition_test(
                layout.classes[at],
                &node.index.columns[at],
                strategy,
                &value,
                x.ctx.env,
            )?,
        };
        wanted.push((condition.column, values));
    }
    *prefilter = index_prefilter_conditions(x, node, operands);
    let storage = x.ctx.storage;
    storage.index_predicate_locker(node.relid, &node.index)?.lock_all_keys();
    let (end, mut pages) = (storage.session_interface.open(node.relid)?.heap.nblocks(), 0);
    Brin { tree: storage.open_btree(node.index.file_number)?, layout: layout.clone() }.search(
        &wanted,
        |blocks| {
            let blocks = blocks.start..blocks.end.min(end);
            pages += blocks.len() as u64;
            bitmap.insert_lossy_pages(blocks);
            x.ctx.check_for_interrupts()
        },
    )?;
    Ok(pages * EXPLAIN_ROWS_PER_PAGE)
}

impl Node for BitmapScanState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let NodeKind::BitmapHeapScan(node) = &x.plan.nodes[self.id.index()].kind else { unreachable!() };
        if self.bitmap.is_none() {
            self.start(x, node)?;
        }
        loop {
            if self.rows.remaining_count() == 0 && self.lossy_scan.is_none() && !self.fetch(x)? {
                return Ok(false);
            }
            let (row, recheck) = match &mut self.lossy_scan {
                Some(scan) => (scan.next_without_detoasting(Direction::Forward)?, RecheckMode::Needed),
                None => (self.rows.pop(), self.recheck),
            };
            let (Some((tid, tuple)), Some(table)) = (row, &self.table) else {
                self.finished_lossy_scan = self.lossy_scan.take();
                x.ctx.check_for_interrupts()?;
                continue;
            };
            table.load_columns(
                &node.scan,
                recheck.columns(&node.scan, &node.search_without_recheck),
                tid,
                tuple,
                x,
            )?;
            self.counters.tuples_fetched += 1;
            if recheck.passes(x, self.id, &node.recheck, (&node.scan, &node.search_without_recheck))? {
                return Ok(true);
            }
            // The rows of a range that are not wanted usually come in runs.
            if let (Some(scan), Some(conditions)) = (&mut self.lossy_scan, &self.search.prefilter) {
                let skipped = scan.skip_nonmatching_rows(conditions) as u64;
                self.counters.tuples_fetched += skipped;
                x.update_stats(self.id, |stats| stats.removed_by_recheck += skipped);
            }
            x.ctx.check_for_interrupts()?;
        }
    }

    fn finish_row(&self, x: &mut Exec<'_>) -> PgResult<()> {
        let NodeKind::BitmapHeapScan(node) = &x.plan.nodes[self.id.index()].kind else { unreachable!() };
        let row = self.lossy_scan.as_ref().map_or_else(|| self.rows.current(), |scan| scan.current());
        self.table.as_ref().map_or(Ok(()), |table| table.load_deferred_columns(&node.scan, row, x))
    }

    fn scanned_row(&self) -> Option<TableOidAndTid> {
        self.table.as_ref()?.last_row.get()
    }

    fn reset(&mut self, _: &Plan) -> bool {
        self.counters.flush();
        self.clear_rows();
        self.rows.reset();
        self.buf.reset();
        self.lossy_read_ahead = ReadAhead::default();
        self.search.ranges.reset();
        self.search.scan.iter_mut().for_each(|scan| scan.reset(MAX_RETAINED_BUFFER_BYTES));
        self.table.iter().for_each(|table| table.last_row.set(None));
        true
    }

    fn rescan(&mut self, _: &mut Exec<'_>, _: &SlotSet) -> PgResult<()> {
        self.clear_rows();
        self.buf.restart_read_ahead();
        Ok(())
    }
}
