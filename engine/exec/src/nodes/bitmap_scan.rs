//! BitmapHeapScan over BitmapIndexScan, BitmapAnd and BitmapOr: rows in the order of the table's pages.

use super::index_scan::{self, Element, compared};
use crate::bitmap::{Bitmap, Page, slots};
use crate::exec::Exec;
use crate::node::Node;
use crate::table::{TableReader, TableRow};
use crate::tally::ScanTally;
use redoubt_access::{
    BTreeScan, BlockRows, Brin, Direction, FetchBuf, GinSearch, GistColumns, GistSearch, HeapScan, Lookups,
    Skip,
};
use redoubt_buffer::{Access, BufferPool, ReadAhead};
use redoubt_error::PgResult;
use redoubt_functions::brin::{BrinLayout, BrinTest};
use redoubt_functions::{Datum, GinClass};
use redoubt_plan::explain::NodeDetail;
use redoubt_plan::facts::IndexForm;
use redoubt_plan::scan::{BitmapIndexScan, IndexTest};
use redoubt_plan::{NodeId, NodeKind, SlotSet};
use std::sync::Arc;

pub(crate) struct BitmapScanState {
    id: NodeId,
    tally: ScanTally,
    table: Option<TableReader>,
    bitmap: Option<Bitmap>,
    /// Only the rows of lossy pages need the recheck.
    is_exact: bool,
    /// The slots that the bitmap has of the current page, and their rows.
    slots: Vec<u16>,
    rows: BlockRows,
    /// The current page, when it is read as a whole.
    whole: Option<HeapScan>,
    lossy_ahead: ReadAhead,
    buf: FetchBuf,
}

impl BitmapScanState {
    pub(crate) fn new(id: NodeId) -> Self {
        BitmapScanState {
            id,
            tally: ScanTally::default(),
            table: None,
            bitmap: None,
            is_exact: false,
            slots: Vec::new(),
            rows: BlockRows::default(),
            whole: None,
            lossy_ahead: ReadAhead::default(),
            buf: FetchBuf::default(),
        }
    }

    /// Goes to the next page; false when there is none.
    fn next_page(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let Some((block, page)) = self.bitmap.as_mut().and_then(Bitmap::pop) else { return Ok(false) };
        let lossy = page == Page::Lossy;
        match page {
            Page::Exact(words) => {
                let heap = &self.table.as_ref().expect("open").table.heap;
                self.slots.clear();
                self.slots.extend(slots(&words));
                self.rows.fetch(heap, (block, &self.slots), &x.ctx.storage.snapshot, &mut self.buf)?;
                heap.fetch_after_miss(&mut self.buf, self.bitmap.iter().flat_map(Bitmap::blocks));
                if let Some(next) = self.bitmap.as_ref().map(Bitmap::first_rows)
                    && next.len() > 0
                    && next.len().is_multiple_of(BufferPool::PREFETCH_PAGES)
                {
                    heap.prefetch_rows(next);
                }
            }
            Page::Lossy => {
                let heap = self.table.as_ref().expect("open").table.heap.clone();
                if let window @ 1.. = self.lossy_ahead.step(x.ctx.storage.engine.pool()) {
                    let following = self.bitmap.iter().flat_map(Bitmap::blocks).take(window);
                    heap.read_ahead(following.chain([block]), Access::Normal);
                }
                let snapshot = x.ctx.storage.snapshot.clone();
                self.whole = Some(HeapScan::over(heap, snapshot, block, block + 1));
            }
        }
        x.note(self.id, |stats| {
            let (mut exact_pages, mut lossy_pages) = match stats.detail {
                Some(NodeDetail::HeapBlocks { exact, lossy }) => (exact, lossy),
                _ => (0, 0),
            };
            if lossy {
                lossy_pages += 1
            } else {
                exact_pages += 1
            }
            stats.detail = Some(NodeDetail::HeapBlocks { exact: exact_pages, lossy: lossy_pages });
        });
        Ok(true)
    }

    /// Delivers the next row of the current page; false at its end.
    fn next_on_page(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let NodeKind::BitmapHeapScan(node) = &x.plan.nodes[self.id.index()].kind else { unreachable!() };
        let table = self.table.as_ref().expect("open");
        if let Some(scan) = &mut self.whole {
            if let Some((tid, tuple)) = scan.next_partial(Direction::Forward)? {
                table.deliver(&node.scan, tid, tuple, x)?;
                return Ok(true);
            }
            self.whole = None;
        }
        let Some((tid, tuple)) = self.rows.pop() else { return Ok(false) };
        table.deliver(&node.scan, tid, tuple, x).map(|()| true)
    }
}

/// Makes the bitmap of a node. Sets `is_exact` if the rows that it names one by one surely satisfy its conditions.
fn make<'a>(x: &mut Exec<'a>, id: NodeId, is_exact: &mut bool) -> PgResult<Bitmap> {
    let plan = x.plan;
    let started = x.meter.as_ref().map(|meter| meter.start());
    let bitmap = match &plan.nodes[id.index()].kind {
        NodeKind::BitmapIndexScan(node) => {
            let mut bitmap = Bitmap::new(x.ctx.storage.work.sort_bytes);
            let mut searches = 1;
            let found = match &node.index.form {
                IndexForm::Ordered | IndexForm::Hashed(_) => {
                    search_btree(x, node, &mut bitmap, &mut searches)?
                }
                IndexForm::Nearest { .. } => {
                    return Err(redoubt_error::PgError::internal("an index by distance gives no bitmaps"));
                }
                IndexForm::Searched(columns) => {
                    search_each(x, node, |x, element| search_gist(x, node, columns, element, &mut bitmap))?
                }
                IndexForm::Inverted(classes) => search_each(x, node, |x, element| {
                    search_gin(x, node, classes, element, &mut bitmap, is_exact)
                })?,
                IndexForm::Bloom(layout) => crate::bloom::search(x, node, layout, &mut bitmap)?,
                IndexForm::Summarized(layout) => {
                    search_each(x, node, |x, element| search_brin(x, node, layout, element, &mut bitmap))?
                }
            };
            let mut tally = ScanTally::of(x, node.index.storage)?;
            (tally.scans, tally.returned) = (redoubt_version::Behavior::SkipScans.choose(searches, 1), found);
            x.note(id, |stats| stats.searches += searches);
            x.note_loop(id, found, started);
            return Ok(bitmap);
        }
        NodeKind::BitmapAnd(children) => {
            let mut all: Option<Bitmap> = None;
            for child in children {
                match &mut all {
                    None => all = Some(make(x, *child, &mut false)?),
                    // Nothing can be added any more.
                    Some(all) if all.is_empty() => break,
                    Some(all) => all.intersect(&make(x, *child, &mut false)?),
                }
            }
            all.unwrap_or_default()
        }
        NodeKind::BitmapOr(children) => {
            let mut all = Bitmap::new(x.ctx.storage.work.sort_bytes);
            for child in children {
                all.unite(make(x, *child, &mut false)?);
            }
            all
        }
        _ => unreachable!("only bitmap nodes make bitmaps"),
    };
    // PostgreSQL counts no rows of these.
    x.note_loop(id, 0, started);
    Ok(bitmap)
}

/// Searches once, or for each element of the first list among the conditions. Adds up what the searches count.
fn search_each<'a>(
    x: &mut Exec<'a>,
    node: &'a BitmapIndexScan,
    mut search: impl FnMut(&mut Exec<'a>, Element<'_>) -> PgResult<u64>,
) -> PgResult<u64> {
    for list in &node.conditions {
        let IndexTest::AnyOf { array, .. } = &list.test else { continue };
        let Datum::Array(array) = x.value(array)?.clone() else { return Ok(0) };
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

/// Adds the rows that a B-tree finds, and counts them and its searches.
fn search_btree<'a>(
    x: &mut Exec<'a>,
    node: &'a BitmapIndexScan,
    bitmap: &mut Bitmap,
    searches: &mut u64,
) -> PgResult<u64> {
    let (mut scan, mut found) = (None, 0);
    let mut ranges = index_scan::ranges(x, &node.index, &node.conditions)?;
    let filter = index_scan::skip_filter(x, &node.index, &node.conditions, &mut ranges)?;
    *searches = ranges.len() as u64;
    let (mut ranges, mut ahead) = (ranges.into_iter(), ReadAhead::default());
    while let Some(range) = ranges.next() {
        if let window @ 1.. = ahead.step(x.ctx.storage.engine.pool()) {
            let (tree, mut lookups) = (x.ctx.storage.open_index(node.index.storage)?, Lookups::default());
            for range in [&range].into_iter().chain(ranges.as_slice()).take(window) {
                lookups.add_scan(&tree, range.clone(), Direction::Forward, None);
            }
            lookups.start();
        }
        x.ctx.storage.index_locks(node.relid, &node.index)?.range(&range);
        match &mut scan {
            None => scan = Some(BTreeScan::new(x.ctx.storage.open_index(node.index.storage)?, range)),
            Some(scan) => scan.rescan(range),
        }
        let scan = scan.as_mut().expect("just made");
        while scan.advance(Direction::Forward)? {
            match if filter.is_empty() { Skip::None } else { scan.skip(&filter, Direction::Forward) } {
                Skip::None => {
                    bitmap.insert(scan.entry().tid);
                    found += 1;
                }
                Skip::Near => {}
                Skip::Search => *searches += 1,
            }
            x.ctx.check_for_interrupts()?;
        }
    }
    Ok(found)
}

/// The same for a GiST index.
fn search_gist<'a>(
    x: &mut Exec<'a>,
    node: &'a BitmapIndexScan,
    columns: &Arc<GistColumns>,
    element: Element<'_>,
    bitmap: &mut Bitmap,
) -> PgResult<u64> {
    let Some(conditions) = index_scan::search_conditions(x, columns, &node.conditions, element)? else {
        return Ok(0);
    };
    x.ctx.storage.index_locks(node.relid, &node.index)?.gist(columns, &conditions);
    let mut search =
        GistSearch::new(x.ctx.storage.open_gist(node.index.storage)?, columns.clone(), conditions);
    let mut found = 0;
    while let Some(tid) = search.next_tid()? {
        bitmap.insert(tid);
        found += 1;
        x.ctx.check_for_interrupts()?;
    }
    Ok(found)
}

/// The same for an inverted index.
fn search_gin<'a>(
    x: &mut Exec<'a>,
    node: &'a BitmapIndexScan,
    classes: &[&dyn GinClass],
    element: Element<'_>,
    bitmap: &mut Bitmap,
    is_exact: &mut bool,
) -> PgResult<u64> {
    let (env, storage, mut exact_conditions) = (x.ctx.env, x.ctx.storage, 0);
    let mut queries = Vec::with_capacity(node.conditions.len());
    for condition in &node.conditions {
        let Some((strategy, value)) = compared(x, condition, element)? else { continue };
        if value.is_null() {
            return Ok(0);
        }
        exact_conditions += usize::from(classes[condition.column].is_exact(&value));
        queries.push((condition.column, classes[condition.column].query(&value, strategy.into(), env)?));
    }
    let locks = storage.index_locks(node.relid, &node.index)?;
    locks.gin(&queries);
    let tree = storage.open_index(node.index.storage)?;
    let Some(mut search) = GinSearch::new(tree, &queries, storage.work.sort_bytes)? else {
        locks.table();
        bitmap.insert_pages(0..storage.relations.open(node.relid)?.heap.nblocks());
        return Ok(0);
    };
    *is_exact = search.is_complete && element.is_none() && exact_conditions == node.conditions.len();
    let mut found = 0;
    while let Some(tid) = search.next_tid()? {
        bitmap.insert(tid);
        found += 1;
        x.ctx.check_for_interrupts()?;
    }
    Ok(found)
}

/// Adds the pages that a block range index finds.
fn search_brin<'a>(
    x: &mut Exec<'a>,
    node: &'a BitmapIndexScan,
    layout: &Arc<BrinLayout>,
    element: Element<'_>,
    bitmap: &mut Bitmap,
) -> PgResult<u64> {
    /// What EXPLAIN counts for a page, as in PostgreSQL.
    const ROWS_PER_PAGE: u64 = 10;

    let mut wanted = Vec::with_capacity(node.conditions.len());
    for condition in &node.conditions {
        let at = condition.column;
        let values = match compared(x, condition, element)? {
            None if matches!(condition.test, IndexTest::IsNull) => BrinTest::IsNull,
            None => BrinTest::Between(0..=u128::MAX),
            Some((_, Datum::Null)) => return Ok(0),
            Some((strategy, value)) => crate::brin_key::test(
                layout.classes[at],
                &node.index.columns[at],
                strategy,
                &value,
                x.ctx.env,
            )?,
        };
        wanted.push((condition.column, values));
    }
    let storage = x.ctx.storage;
    storage.index_locks(node.relid, &node.index)?.all();
    let (end, mut pages) = (storage.relations.open(node.relid)?.heap.nblocks(), 0);
    Brin { tree: storage.open_index(node.index.storage)?, layout: layout.clone() }.search(
        &wanted,
        |blocks| {
            let blocks = blocks.start..blocks.end.min(end);
            pages += blocks.len() as u64;
            bitmap.insert_pages(blocks);
            x.ctx.check_for_interrupts()
        },
    )?;
    Ok(pages * ROWS_PER_PAGE)
}

impl Node for BitmapScanState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let NodeKind::BitmapHeapScan(node) = &x.plan.nodes[self.id.index()].kind else { unreachable!() };
        if self.table.is_none() {
            let reader = self.table.insert(TableReader::open(x, node.scan.range)?);
            self.tally = ScanTally::of(x, reader.table.heap.node().0)?;
        }
        if self.bitmap.is_none() {
            self.is_exact = false;
            self.bitmap = Some(make(x, node.bitmap, &mut self.is_exact)?);
            self.is_exact = self.is_exact
                && matches!(&x.plan.nodes[node.bitmap.index()].kind, NodeKind::BitmapIndexScan(scan) if scan.exprs.len() == node.recheck.exprs.len());
        }
        loop {
            while self.next_on_page(x)? {
                self.tally.fetched += 1;
                x.ctx.check_for_interrupts()?;
                if self.is_exact && self.whole.is_none() || x.run(&node.recheck.program)? {
                    return Ok(true);
                }
                x.note(self.id, |stats| stats.recheck_filtered += 1);
            }
            if !self.next_page(x)? {
                return Ok(false);
            }
        }
    }

    fn scanned_row(&self) -> Option<TableRow> {
        self.table.as_ref()?.last.get()
    }

    fn rescan(&mut self, _: &mut Exec<'_>, _: &SlotSet) -> PgResult<()> {
        (self.bitmap, self.whole) = (None, None);
        self.rows.clear();
        self.buf.restart_read_ahead();
        Ok(())
    }
}
