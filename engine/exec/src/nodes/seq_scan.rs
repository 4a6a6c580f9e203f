//! The SeqScan node.

use crate::counters::NodeScanCounters;
use crate::exec::Exec;
use crate::node::Node;
use crate::nodes::sample::Sampler;
use crate::nodes::sample_rows::BlockSample;
use crate::pushdown::{prefilter_conditions, pushdown_detail, pushdown_for_scan};
use crate::table::{TableOidAndTid, TableReader};
use redoubt_access::{Direction, HeapScan, Pushdown};
use redoubt_error::PgResult;
use redoubt_plan::scan::{Sample, ScanColumns};
use redoubt_plan::{NodeId, NodeKind, Plan, SlotSet};

/// The number of rows that a scan decodes before it starts prefiltering, which tests conditions on the stored bytes of
/// rows without decoding them. The scan keeps prefiltering as long as the prefilter rejects more rows than it passes.
const ROWS_BEFORE_PREFILTERING: u64 = 64;
/// The number of rows that a scan decodes before it tries prefiltering again. Prefiltering tests conditions on a row's
/// stored bytes without decoding it, and is turned off when it rejects too few rows.
const PREFILTER_RETRY_ROWS: u64 = 8192;

pub(crate) struct SeqScanState {
    id: NodeId,
    counters: NodeScanCounters,
    table: Option<TableReader>,
    scan: Option<HeapScan>,
    /// The TABLESAMPLE state, once its arguments have been evaluated.
    sampler: Option<Sampler>,
    sample_seed: Option<u32>,
    rows_sample: Option<Box<BlockSample>>,
    pushdown: Option<Pushdown>,
    /// The conditions that are tested on the stored bytes of rows before decoding, and an allowance of rows that may
    /// still pass them before the scan stops testing. Each rejected row raises the allowance by one.
    prefilter: Option<(Pushdown, u64)>,
    decoded_rows: u64,
}

impl SeqScanState {
    pub(crate) fn new(id: NodeId) -> Self {
        SeqScanState {
            id,
            counters: NodeScanCounters::default(),
            table: None,
            scan: None,
            sampler: None,
            sample_seed: None,
            rows_sample: None,
            pushdown: None,
            prefilter: None,
            decoded_rows: 0,
        }
    }

    #[inline(never)]
    fn start(&mut self, x: &Exec<'_>, columns: &ScanColumns) -> PgResult<()> {
        if self.table.is_none() {
            let reader = self.table.insert(TableReader::for_scan(x, columns)?);
            self.counters = NodeScanCounters::new(x, reader.table.heap.rel_node().0)?;
        }
        let heap = &self.table.as_ref().expect("just opened").table.heap;
        let scan = self.scan.insert(HeapScan::new(heap.clone(), x.ctx.storage.snapshot.clone()));
        self.pushdown = pushdown_for_scan(x.ctx, x.plan, self.id, &x.frame, heap);
        self.pushdown.iter().for_each(|pushdown| scan.enable_pushdown(pushdown));
        self.counters.scan_count += 1;
        Ok(())
    }

    /// Tests rows on their stored bytes if that has paid so far, and skips those that fail.
    #[inline(always)]
    fn prefilter_rows(&mut self, x: &mut Exec<'_>) {
        self.decoded_rows += 1;
        if self.decoded_rows % PREFILTER_RETRY_ROWS == ROWS_BEFORE_PREFILTERING {
            self.start_prefiltering(x);
        }
        if matches!(self.prefilter, Some((_, 1..))) {
            self.skip_prefiltered_rows(x);
        }
    }

    #[cold]
    #[inline(never)]
    fn start_prefiltering(&mut self, x: &Exec<'_>) {
        self.prefilter =
            prefilter_conditions(x, self.id).map(|conditions| (conditions, ROWS_BEFORE_PREFILTERING));
    }

    #[inline(never)]
    fn skip_prefiltered_rows(&mut self, x: &mut Exec<'_>) {
        if let (Some((conditions, credit @ 1..)), Some(scan)) = (&mut self.prefilter, &mut self.scan) {
            let skipped = scan.skip_nonmatching_rows(conditions) as u64;
            *credit = *credit + skipped - 1;
            self.counters.tuples_returned += skipped;
            x.update_stats(self.id, |stats| stats.removed_by_filter += skipped);
        }
    }

    /// Like [`Node::next`], for a scan with TABLESAMPLE.
    #[inline(never)]
    fn next_sampled_row<'a>(
        &mut self,
        x: &mut Exec<'a>,
        columns: &ScanColumns,
        sample: &'a Sample,
    ) -> PgResult<bool> {
        let (reader, scan) = self.table.as_ref().zip(self.scan.as_mut()).expect("just opened");
        if self.sampler.is_none() {
            if sample.method.handler().is_some() {
                let rows = self
                    .rows_sample
                    .get_or_insert_with(|| BlockSample::new(reader.table.heap.nblocks()).into());
                let found = rows.next(x, sample, reader, columns)?;
                self.counters.tuples_returned += u64::from(found);
                return Ok(found);
            }
            self.sampler = Some(Sampler::start(x, sample, &mut self.sample_seed)?);
        }
        while let Some((tid, tuple)) = scan.next_without_detoasting(Direction::Forward)? {
            if self.sampler.as_ref().is_none_or(|sampling| sampling.includes(tid)) {
                self.counters.tuples_returned += 1;
                reader.load_columns(columns, columns.columns_before_filter(), tid, tuple, x)?;
                self.record_pushdown_stats(x);
                return Ok(true);
            }
        }
        self.record_pushdown_stats(x);
        Ok(false)
    }

    #[inline]
    fn record_pushdown_stats(&self, x: &mut Exec<'_>) {
        x.update_stats(self.id, |stats| stats.detail = self.pushdown.as_ref().and_then(pushdown_detail));
    }
}

impl Node for SeqScanState {
    fn next(&mut self, x: &mut Exec<'_>) -> PgResult<bool> {
        let NodeKind::SeqScan(node) = &x.plan.nodes[self.id.index()].kind else { unreachable!() };
        if self.scan.is_none() {
            self.start(x, &node.scan)?;
        }
        if let Some(sample) = &node.sample {
            return self.next_sampled_row(x, &node.scan, sample);
        }
        self.prefilter_rows(x);
        let (Some(reader), Some(scan)) = (&self.table, &mut self.scan) else { unreachable!("just opened") };
        let Some((tid, tuple)) = scan.next_without_detoasting(Direction::Forward)? else {
            self.record_pushdown_stats(x);
            return Ok(false);
        };
        self.counters.tuples_returned += 1;
        reader.load_columns(&node.scan, node.scan.columns_before_filter(), tid, tuple, x)?;
        self.record_pushdown_stats(x);
        Ok(true)
    }

    fn finish_row(&self, x: &mut Exec<'_>) -> PgResult<()> {
        let NodeKind::SeqScan(node) = &x.plan.nodes[self.id.index()].kind else { unreachable!() };
        let row = self.scan.as_ref().and_then(HeapScan::current);
        self.table.as_ref().map_or(Ok(()), |table| table.load_deferred_columns(&node.scan, row, x))
    }

    fn scanned_row(&self) -> Option<TableOidAndTid> {
        self.table.as_ref()?.last_row.get()
    }

    fn reset(&mut self, _: &Plan) -> bool {
        self.counters.flush();
        self.scan.take().into_iter().for_each(HeapScan::finish);
        (self.pushdown, self.prefilter, self.decoded_rows) = (None, None, 0);
        (self.sampler, self.sample_seed, self.rows_sample) = (None, None, None);
        self.table.iter().for_each(|table| table.last_row.set(None));
        true
    }

    fn rescan(&mut self, _: &mut Exec<'_>, _: &SlotSet) -> PgResult<()> {
        self.sampler = None;
        self.rows_sample.iter_mut().for_each(|rows| rows.rewind());
        (self.prefilter, self.decoded_rows) = (None, 0);
        if let Some(scan) = &mut self.scan {
            scan.rewind();
            self.counters.scan_count += 1;
        }
        Ok(())
    }
}
