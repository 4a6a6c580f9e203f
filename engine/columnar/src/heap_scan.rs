//! The table scan node, including its filter and projection. Columns are unpacked only for rows that pass the filter.
//!
//! Each partition reads ranges of the table's row groups (`crate::work_stealing`) under the statement's snapshot.

use crate::cache::{ColumnId, STRETCH_BLOCKS};
use crate::error::to_datafusion;
use crate::evaluate::Batch;
use crate::program_exec::Runner;
use crate::shares::{Run, Shares, part_of};
use crate::stretches::{Piece, Stretches};
use arrow::array::RecordBatch;
use datafusion_common::Result;
use datafusion_common::tree_node::TreeNodeRecursion;
use datafusion_execution::{SendableRecordBatchStream, TaskContext};
use datafusion_physical_expr::{EquivalenceProperties, Partitioning, PhysicalExpr};
use datafusion_physical_plan::execution_plan::{Boundedness, EmissionType, ReplaceChildrenOptions};
use datafusion_physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet};
use datafusion_physical_plan::stream::RecordBatchStreamAdapter;
use datafusion_physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures_util::{Stream, stream};
use parking_lot::{Condvar, Mutex};
use redoubt_access::{Heap, Pushdown};
use redoubt_buffer::{Count, Usage};
use redoubt_error::{PgError, PgResult};
use redoubt_plan::Slot;
use redoubt_txn::{Backend, Snapshot};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

/// How long a scan and its consumers may occupy a thread before yielding to other queries and to messages from other
/// instances.
const TURN: Duration = Duration::from_micros(500);

/// An open table and the snapshot to read it with.
#[derive(Clone)]
pub(crate) struct Source {
    pub heap: Arc<Heap>,
    pub snapshot: Snapshot,
    /// The size of the column cache. Zero bypasses the cache.
    pub cache_bytes: usize,
    pub pushdown: Option<Pushdown>,
    /// Declared after `snapshot`, so that it is dropped after it.
    pub hold: Hold,
}

/// Counts the users of the statement's snapshot. DataFusion's tasks end on their own threads, some time after being
/// cancelled, and the session must not continue until the last one has released the snapshot.
#[derive(Default)]
pub(crate) struct Holders {
    count: Mutex<usize>,
    gone: Condvar,
    /// The scans' resource usage that has not yet been added to the session thread's counters.
    used: Mutex<Usage>,
}

impl Holders {
    /// Adds the scans' resource usage so far to the calling thread's counters.
    pub(crate) fn take_over_usage(&self) {
        std::mem::take(&mut *self.used.lock()).note();
    }

    /// Waits until all users have released the snapshot.
    pub(crate) fn wait(&self) {
        let mut count = self.count.lock();
        while *count > 0 {
            self.gone.wait(&mut count);
        }
    }
}

/// Registers one user of the statement's snapshot until it is dropped.
pub(crate) struct Hold(Arc<Holders>);

impl Hold {
    pub(crate) fn new(holders: &Arc<Holders>) -> Hold {
        *holders.count.lock() += 1;
        Hold(holders.clone())
    }
}

impl Clone for Hold {
    fn clone(&self) -> Hold {
        Hold::new(&self.0)
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        *self.0.count.lock() -= 1;
        self.0.gone.notify_all();
    }
}

/// The part of a table that one task of a distributed query reads.
#[derive(Clone, Copy)]
pub(crate) struct Share {
    pub task: usize,
    pub tasks: usize,
}

impl Share {
    pub(crate) const ALL: Share = Share { task: 0, tasks: 1 };
}

/// A scan of a whole table, or of one task's share of it.
#[derive(Clone)]
pub(crate) struct HeapScanExec {
    /// `None` during a trial translation, which only checks whether the plan can be offloaded.
    pub source: Option<Source>,
    /// The columns to read, in attribute order.
    pub columns: Arc<[ColumnId]>,
    pub slots: Vec<Slot>,
    pub runner: Runner,
    pub partitions: usize,
    pub share: Share,
    shares: Shares,
    in_order: bool,
    /// The table's length in blocks when the scan was created, so that all partitions split the same length.
    pub blocks: u32,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl HeapScanExec {
    pub(crate) fn new(
        source: Option<Source>,
        columns: Vec<ColumnId>,
        slots: Vec<Slot>,
        runner: Runner,
        partitions: usize,
        in_order: bool,
    ) -> Self {
        let properties = PlanProperties::new(
            EquivalenceProperties::new(runner.schema.clone()),
            Partitioning::UnknownPartitioning(partitions),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        let blocks = source.as_ref().map_or(0, |source| source.heap.blocks_to_scan(&source.snapshot));
        HeapScanExec {
            source,
            blocks,
            slots,
            runner,
            columns: columns.into(),
            partitions,
            share: Share::ALL,
            shares: Shares::default(),
            in_order,
            properties: Arc::new(properties),
            metrics: ExecutionPlanMetricsSet::new(),
        }
    }

    /// Returns a copy of the scan split among `tasks` tasks. Each task determines its share when it receives the plan.
    pub(crate) fn divided(&self, tasks: usize) -> Self {
        HeapScanExec { share: Share { task: 0, tasks }, ..self.clone() }
    }
}

impl fmt::Debug for HeapScanExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HeapScanExec({} columns, {} partitions)", self.columns.len(), self.partitions)
    }
}

impl DisplayAs for HeapScanExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

impl ExecutionPlan for HeapScanExec {
    fn name(&self) -> &str {
        "HeapScanExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn replace_children(
        self: Arc<Self>,
        _: Vec<Arc<dyn ExecutionPlan>>,
        _: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn with_new_children(self: Arc<Self>, _: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn reset_state(self: Arc<Self>) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(HeapScanExec { shares: Shares::default(), ..(*self).clone() }))
    }

    fn execute(&self, partition: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let Some(source) = &self.source else {
            return Err(to_datafusion(PgError::internal("a plan that was only examined is run")));
        };
        let own = part_of(&(0..self.blocks.div_ceil(STRETCH_BLOCKS)), self.share.task, self.share.tasks);
        let Some(run) = self.shares.run(&own, partition, self.partitions) else {
            return Err(to_datafusion(PgError::internal("a scan is run twice")));
        };
        source.heap.reads().note(Count::Scans, u64::from(partition == 0));
        source.heap.reads().scanned_at(redoubt_functions::timestamp::now_us());
        let batches = Batches {
            stretches: None,
            run,
            metrics: BaselineMetrics::new(&self.metrics, partition),
            done: false,
            scan: self.clone(),
            hold: source.hold.clone(),
        };
        let stream = RecordBatchStreamAdapter::new(self.schema(), in_turns(batches));
        Ok(Box::pin(stream))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }
}

/// Makes the stream yield after each [`TIME_SLICE`]. DataFusion's own budget is 128 batches, however long they take.
fn in_turns(mut batches: Batches) -> impl Stream<Item = Result<RecordBatch>> {
    let mut begun = None;
    stream::poll_fn(move |context| {
        if begun.take_if(|begun: &mut Instant| begun.elapsed() >= TURN).is_none() {
            begun.get_or_insert_with(Instant::now);
            return Poll::Ready(batches.next());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
}

/// An iterator over the batches of one scan partition.
struct Batches {
    stretches: Option<Stretches>,
    run: Run,
    scan: HeapScanExec,
    metrics: BaselineMetrics,
    done: bool,
    /// Declared after `scan`, so that it is dropped after it.
    hold: Hold,
}

impl Batches {
    fn next_batch(&mut self) -> PgResult<Option<RecordBatch>> {
        let Piece { len, rows, columns } = loop {
            if let Some(piece) = self.stretches.as_mut().map_or(Ok(None), Stretches::next)? {
                break piece;
            }
            let Some(rest) = self.run.rest() else { return Ok(None) };
            self.stretches = Some(self.open(rest));
        };
        let mut batch = Batch::new(&self.scan.runner.around, len);
        self.scan.slots.iter().zip(columns).for_each(|(slot, column)| batch.set(*slot, column));
        self.scan.runner.run(batch, rows).map(Some)
    }

    fn open(&self, run: Range<u32>) -> Stretches {
        let HeapScanExec { source, columns, blocks, in_order, runner, .. } = &self.scan;
        let Source { heap, snapshot, cache_bytes, pushdown, .. } = source.as_ref().expect("it runs");
        let [first, end] = [run.start, run.end].map(|at| at.saturating_mul(STRETCH_BLOCKS).min(*blocks));
        let mut stretches = Stretches::new(heap.clone(), snapshot, columns.clone(), first..end, *cache_bytes);
        (stretches.in_order, stretches.run) = (*in_order, Some(self.run.clone()));
        stretches.pushdown = pushdown.clone().zip(runner.backend.clone());
        stretches
    }
}

/// Fails if the session has a pending interrupt, or if the subtree that this task belongs to has ended.
pub(crate) fn check_pending(backend: &Backend) -> PgResult<()> {
    crate::tasks::check_session(backend)?;
    redoubt_functions::interrupts::check()
}

impl Iterator for Batches {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.done {
            return None;
        }
        let time = self.metrics.elapsed_compute().clone();
        let timer = time.timer();
        let before = Usage::so_far();
        let batch = self.next_batch();
        *self.hold.0.used.lock() += Usage::so_far() - before;
        drop(timer);
        match batch {
            Ok(Some(batch)) => {
                self.metrics.record_output(batch.num_rows());
                Some(Ok(batch))
            }
            Ok(None) => None,
            Err(error) => {
                self.done = true;
                Some(Err(to_datafusion(error)))
            }
        }
    }
}
