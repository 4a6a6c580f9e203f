//! The TidScan node, which fetches rows by ctid, in ctid order and without duplicates.

use crate::exec::Exec;
use crate::node::Node;
use crate::table::{TableOidAndTid, TableReader};
use redoubt_access::{Direction, FetchBuf, HeapScan, Tid};
use redoubt_error::PgResult;
use redoubt_functions::Datum;
use redoubt_plan::scan::{TidScan, TidTest};
use redoubt_plan::{NodeId, NodeKind, SlotSet};
use std::ops::Range;

pub(crate) struct TidScanState {
    id: NodeId,
    table: Option<TableReader>,
    tids: Option<Vec<Tid>>,
    next_tid_index: usize,
    buf: FetchBuf,
    /// For a TID range scan: the range of TIDs, each packed into a `u64`, and the heap scan.
    range_scan: Option<(Range<u64>, HeapScan)>,
}

impl TidScanState {
    pub(crate) fn new(id: NodeId) -> Self {
        TidScanState {
            id,
            table: None,
            tids: None,
            next_tid_index: 0,
            buf: FetchBuf::default(),
            range_scan: None,
        }
    }
}

/// Evaluates the conditions and returns their TIDs, sorted and without duplicates.
fn evaluate_tids<'a>(x: &mut Exec<'a>, node: &'a TidScan) -> PgResult<Vec<Tid>> {
    let mut places = Vec::new();
    let mut add = |value: &Datum| {
        if let Datum::Tid(place) = value {
            places.push(Tid::new(place.block, place.slot));
        }
    };
    for (value, _) in &node.tids {
        match x.eval_value(value)? {
            Datum::Array(array) => array.elems.iter().for_each(&mut add),
            value => add(value),
        }
    }
    places.sort_unstable();
    places.dedup();
    Ok(places)
}

/// Whether the scan would read this TID.
pub(crate) fn includes_tid<'a>(x: &mut Exec<'a>, node: &'a TidScan, tid: Tid) -> PgResult<bool> {
    Ok(if node.tids[0].1.is_range_bound() {
        tid_range(x, node)?.contains(&tid_to_u64(tid))
    } else {
        evaluate_tids(x, node)?.contains(&tid)
    })
}

fn tid_to_u64(tid: Tid) -> u64 {
    u64::from(tid.block) << u16::BITS | u64::from(tid.slot)
}

/// Returns the range of TIDs, each packed into a `u64`, that satisfy all of the scan's bounds.
fn tid_range<'a>(x: &mut Exec<'a>, node: &'a TidScan) -> PgResult<Range<u64>> {
    let mut range = 0..u64::MAX;
    for (value, test) in &node.tids {
        let Datum::Tid(place) = x.eval_value(value)? else { return Ok(0..0) };
        let edge = tid_to_u64(Tid::new(place.block, place.slot))
            + u64::from(matches!(test, TidTest::LessOrEqual | TidTest::Greater));
        match test {
            TidTest::Less | TidTest::LessOrEqual => range.end = range.end.min(edge),
            _ => range.start = range.start.max(edge),
        }
    }
    Ok(range)
}

impl TidScanState {
    fn next_in_range<'a>(&mut self, x: &mut Exec<'a>, node: &'a TidScan) -> PgResult<bool> {
        let table = self.table.as_ref().expect("open");
        if self.range_scan.is_none() {
            let (range, heap, snapshot) =
                (tid_range(x, node)?, table.table.heap.clone(), x.ctx.storage.snapshot.clone());
            let blocks = heap.blocks_to_scan(&snapshot);
            let [first, end] = [range.start >> u16::BITS, range.end.div_ceil(1 << u16::BITS)]
                .map(|block| block.min(blocks.into()) as u32);
            self.range_scan = Some((range, HeapScan::for_blocks(heap, snapshot, first, end)));
        }
        let (range, scan) = self.range_scan.as_mut().expect("just started");
        while let Some((tid, tuple)) = scan.next_without_detoasting(Direction::Forward)? {
            if range.contains(&tid_to_u64(tid)) {
                return table.load_row(&node.scan, tid, tuple, x).map(|()| true);
            }
        }
        Ok(false)
    }
}

impl Node for TidScanState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let NodeKind::TidScan(node) = &x.plan.nodes[self.id.index()].kind else { unreachable!() };
        if self.table.is_none() {
            self.table = Some(TableReader::open(x, node.scan.rt_index)?);
        }
        if node.tids[0].1.is_range_bound() {
            return self.next_in_range(x, node);
        }
        if self.tids.is_none() {
            self.tids = Some(evaluate_tids(x, node)?);
            self.next_tid_index = 0;
        }
        let (table, places) = (self.table.as_ref().expect("open"), self.tids.as_ref().expect("computed"));
        while let Some(&tid) = places.get(self.next_tid_index) {
            self.next_tid_index += 1;
            if tid.is_valid() && table.table.heap.fetch(tid, &x.ctx.storage.snapshot, &mut self.buf)? {
                table.load_row(&node.scan, tid, self.buf.tuple().into(), x)?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn scanned_row(&self) -> Option<TableOidAndTid> {
        self.table.as_ref()?.last_row.get()
    }

    fn rescan(&mut self, _: &mut Exec<'_>, _: &SlotSet) -> PgResult<()> {
        (self.tids, self.range_scan) = (None, None);
        Ok(())
    }
}
