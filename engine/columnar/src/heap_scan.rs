//! The table scan node, including its filter and projection. Columns are unpacked only for rows that pass the filter.
//!
//! Each partition reads ranges of the table's row groups (`crate::work_stealing`) under the statement's snapshot.

use crate::cache::{ColumnId, ROW_GROUP_BLOCKS};
use crate::error::to_datafusion;
use crate::evaluate::BatchSlots;
use crate::program_exec::BatchProcessor;
use crate::row_group_reader::{RowGroupReader, ScanBatch};
use crate::work_stealing::{PartitionRowGroupRange, UnreadRowGroupRanges, split_range};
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
use redoubt_buffer::{Usage, UsageCounter};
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
const TIME_SLICE: Duration = Duration::from_micros(500);

/// An open table and the snapshot to read it with.
#[derive(Clone)]
pub(crate) struct ScanSource {
    pub heap: Arc<Heap>,
    pub snapshot: Snapshot,
    /// The size of the column cache. Zero bypasses the cache.
    pub cache_limit_bytes: usize,
    pub pushdown: Option<Pushdown>,
    /// Registers this scan as a user of the snapshot. It is declared after `snapshot`, so that it is dropped after the
    /// snapshot.
    pub snapshot_guard: SnapshotUserGuard,
}

/// Counts the users of the statement's snapshot. DataFusion's tasks end on their own threads, some time after being
/// cancelled, and the session must not continue until the last one has released the snapshot.
#[derive(Default)]
pub(crate) struct SnapshotUsers {
    count: Mutex<usize>,
    released: Condvar,
    /// The scans' resource usage that has not yet been added to the session thread's counters.
    pending_resource_usage: Mutex<Usage>,
}

impl SnapshotUsers {
    /// Adds the resources that the table scans have used since the last call to the calling thread's usage counters.
    pub(crate) fn collect_resource_usage(&self) {
        std::mem::take(&mut *self.pending_resource_usage.lock()).add_to_thread_totals();
    }

    /// Waits until all users have released the snapshot.
    pub(crate) fn wait_until_released(&self) {
        let mut count = self.count.lock();
        while *count > 0 {
            self.released.wait(&mut count);
        }
    }
}

/// Registers one user of the statement's snapshot until it is dropped.
pub(crate) struct SnapshotUserGuard(Arc<SnapshotUsers>);

impl SnapshotUserGuard {
    pub(crate) fn new(snapshot_users: &Arc<SnapshotUsers>) -> SnapshotUserGuard {
        *snapshot_users.count.lock() += 1;
        SnapshotUserGuard(snapshot_users.clone())
    }
}

impl Clone for SnapshotUserGuard {
    fn clone(&self) -> SnapshotUserGuard {
        SnapshotUserGuard::new(&self.0)
    }
}

impl Drop for SnapshotUserGuard {
    fn drop(&mut self) {
        *self.0.count.lock() -= 1;
        self.0.released.notify_all();
    }
}

/// The part of a table that one task of a distributed query reads.
#[derive(Clone, Copy)]
pub(crate) struct TaskTableShare {
    pub task_index: usize,
    pub task_count: usize,
}

impl TaskTableShare {
    pub(crate) const WHOLE_TABLE: TaskTableShare = TaskTableShare { task_index: 0, task_count: 1 };
}

/// A scan of a whole table, or of one task's share of it.
#[derive(Clone)]
pub(crate) struct HeapScanExec {
    /// The table and snapshot to read, or `None` during a trial translation, which only checks whether the plan can be
    /// offloaded.
    pub source: Option<ScanSource>,
    /// The columns to read, in attribute order.
    pub columns: Arc<[ColumnId]>,
    pub slots: Vec<Slot>,
    pub processor: BatchProcessor,
    pub partition_count: usize,
    pub table_share: TaskTableShare,
    ranges: UnreadRowGroupRanges,
    preserves_order: bool,
    /// The table's length in blocks when the scan was created, so that all partitions split the same length.
    pub table_blocks: u32,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl HeapScanExec {
    pub(crate) fn new(
        source: Option<ScanSource>,
        columns: Vec<ColumnId>,
        slots: Vec<Slot>,
        processor: BatchProcessor,
        partition_count: usize,
        preserves_order: bool,
    ) -> Self {
        let properties = PlanProperties::new(
            EquivalenceProperties::new(processor.schema.clone()),
            Partitioning::UnknownPartitioning(partition_count),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        let table_blocks = source.as_ref().map_or(0, |source| source.heap.blocks_to_scan(&source.snapshot));
        HeapScanExec {
            source,
            table_blocks,
            slots,
            processor,
            columns: columns.into(),
            partition_count,
            table_share: TaskTableShare::WHOLE_TABLE,
            ranges: UnreadRowGroupRanges::default(),
            preserves_order,
            properties: Arc::new(properties),
            metrics: ExecutionPlanMetricsSet::new(),
        }
    }

    /// Returns a copy of the scan split among `task_count` tasks. Each task determines its share when it receives the
    /// plan.
    pub(crate) fn split_among_tasks(&self, task_count: usize) -> Self {
        HeapScanExec { table_share: TaskTableShare { task_index: 0, task_count }, ..self.clone() }
    }
}

impl fmt::Debug for HeapScanExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HeapScanExec({} columns, {} partitions)", self.columns.len(), self.partition_count)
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
        Ok(Arc::new(HeapScanExec { ranges: UnreadRowGroupRanges::default(), ..(*self).clone() }))
    }

    fn execute(&self, partition: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let Some(source) = &self.source else {
            return Err(to_datafusion(PgError::internal("a plan that was only examined is run")));
        };
        let own = split_range(
            &(0..self.table_blocks.div_ceil(ROW_GROUP_BLOCKS)),
            self.table_share.task_index,
            self.table_share.task_count,
        );
        let Some(range) = self.ranges.start_partition(&own, partition, self.partition_count) else {
            return Err(to_datafusion(PgError::internal("a scan is run twice")));
        };
        source.heap.read_stats().record(UsageCounter::Scans, u64::from(partition == 0));
        source.heap.read_stats().record_scan_time(redoubt_functions::timestamp::now_us());
        let batches = PartitionScan {
            reader: None,
            range,
            metrics: BaselineMetrics::new(&self.metrics, partition),
            is_done: false,
            scan: self.clone(),
            snapshot_guard: source.snapshot_guard.clone(),
        };
        let stream = RecordBatchStreamAdapter::new(self.schema(), yield_after_time_slices(batches));
        Ok(Box::pin(stream))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }
}

/// Makes the stream yield to other tasks after each [`TIME_SLICE`]. DataFusion itself yields only after 128 batches,
/// however long they take.
fn yield_after_time_slices(mut batches: PartitionScan) -> impl Stream<Item = Result<RecordBatch>> {
    let mut begun = None;
    stream::poll_fn(move |context| {
        if begun.take_if(|begun: &mut Instant| begun.elapsed() >= TIME_SLICE).is_none() {
            begun.get_or_insert_with(Instant::now);
            return Poll::Ready(batches.next());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
}

/// An iterator over the batches of one scan partition.
struct PartitionScan {
    reader: Option<RowGroupReader>,
    range: PartitionRowGroupRange,
    scan: HeapScanExec,
    metrics: BaselineMetrics,
    is_done: bool,
    /// Registers this partition as a user of the snapshot. It is declared after `scan`, so that it is dropped after the
    /// snapshot that `scan` holds.
    snapshot_guard: SnapshotUserGuard,
}

impl PartitionScan {
    fn next_batch(&mut self) -> PgResult<Option<RecordBatch>> {
        let ScanBatch { row_count: len, selected_rows, columns } = loop {
            if let Some(piece) = self.reader.as_mut().map_or(Ok(None), RowGroupReader::next)? {
                break piece;
            }
            let Some(rest) = self.range.remaining_or_stolen_range() else { return Ok(None) };
            self.reader = Some(self.open_reader(rest));
        };
        let mut batch = BatchSlots::new(&self.scan.processor.eval_context, len);
        self.scan.slots.iter().zip(columns).for_each(|(slot, column)| batch.set(*slot, column));
        self.scan.processor.run(batch, selected_rows).map(Some)
    }

    fn open_reader(&self, row_groups: Range<u32>) -> RowGroupReader {
        let HeapScanExec { source, columns, table_blocks, preserves_order, processor, .. } = &self.scan;
        let ScanSource { heap, snapshot, cache_limit_bytes, pushdown, .. } =
            source.as_ref().expect("it runs");
        let [first, end] = [row_groups.start, row_groups.end]
            .map(|at| at.saturating_mul(ROW_GROUP_BLOCKS).min(*table_blocks));
        let mut reader =
            RowGroupReader::new(heap.clone(), snapshot, columns.clone(), first..end, *cache_limit_bytes);
        (reader.preserves_order, reader.range) = (*preserves_order, Some(self.range.clone()));
        reader.pushdown = pushdown.clone().zip(processor.backend.clone());
        reader
    }
}

/// Fails if the session has a pending interrupt, or if the subtree that this task belongs to has ended.
pub(crate) fn check_task_interrupts(backend: &Backend) -> PgResult<()> {
    crate::tasks::check_session_interrupts(backend)?;
    redoubt_functions::interrupts::check()
}

impl Iterator for PartitionScan {
    type Item = Result<RecordBatch>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.is_done {
            return None;
        }
        let time = self.metrics.elapsed_compute().clone();
        let timer = time.timer();
        let before = Usage::thread_totals();
        let batch = self.next_batch();
        *self.snapshot_guard.0.pending_resource_usage.lock() += Usage::thread_totals() - before;
        drop(timer);
        match batch {
            Ok(Some(batch)) => {
                self.metrics.record_output(batch.num_rows());
                Some(Ok(batch))
            }
            Ok(None) => None,
            Err(error) => {
                self.is_done = true;
                Some(Err(to_datafusion(error)))
            }
        }
    }
}
