//! A table's scan as a node, with its filter and projection: columns are unpacked for the rows that pass.
//!
//! Each partition reads a run of the table's stretches, under the statement's snapshot.

use crate::cache::{ColumnId, STRETCH_BLOCKS};
use crate::error::to_datafusion;
use crate::evaluate::Batch;
use crate::program_exec::Runner;
use crate::stretches::{Piece, Stretches};
use arrow::array::RecordBatch;
use datafusion_common::Result;
use datafusion_common::tree_node::TreeNodeRecursion;
use datafusion_execution::{SendableRecordBatchStream, TaskContext};
use datafusion_physical_expr::{EquivalenceProperties, Partitioning, PhysicalExpr};
use datafusion_physical_plan::coop::make_cooperative;
use datafusion_physical_plan::execution_plan::{Boundedness, EmissionType, ReplaceChildrenOptions};
use datafusion_physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet};
use datafusion_physical_plan::stream::RecordBatchStreamAdapter;
use datafusion_physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use parking_lot::{Condvar, Mutex};
use redoubt_access::{Heap, Pushdown};
use redoubt_buffer::{Count, Usage};
use redoubt_error::{PgError, PgResult, code};
use redoubt_plan::Slot;
use redoubt_txn::{Backend, Snapshot};
use std::fmt;
use std::sync::Arc;

/// A table open for reading, and as of when.
#[derive(Clone)]
pub(crate) struct Source {
    pub heap: Arc<Heap>,
    pub snapshot: Snapshot,
    /// The size of the column cache; zero to do without.
    pub cache_bytes: usize,
    pub pushdown: Option<Pushdown>,
    /// Behind the snapshot, so that it is let go after it.
    pub hold: Hold,
}

/// Counts who holds the statement's snapshot. DataFusion's tasks end on their own threads, some time after they
/// were told to; the session must not go on before the last of them has let go.
#[derive(Default)]
pub(crate) struct Holders {
    count: Mutex<usize>,
    gone: Condvar,
    /// What the scans have used that the session's thread has not taken over.
    used: Mutex<Usage>,
}

impl Holders {
    /// Counts the scans' work so far as the calling thread's.
    pub(crate) fn take_over_usage(&self) {
        std::mem::take(&mut *self.used.lock()).note();
    }

    /// Waits until nobody holds the snapshot.
    pub(crate) fn wait(&self) {
        let mut count = self.count.lock();
        while *count > 0 {
            self.gone.wait(&mut count);
        }
    }
}

/// One holder.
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

/// Which part of a table an instance reads.
#[derive(Clone, Copy)]
pub(crate) struct Share {
    pub task: usize,
    pub tasks: usize,
}

impl Share {
    pub(crate) const ALL: Share = Share { task: 0, tasks: 1 };
}

/// A scan of a whole table, or of a share.
#[derive(Clone)]
pub(crate) struct HeapScanExec {
    /// Absent while it is only asked whether a plan can run here.
    pub source: Option<Source>,
    /// In the order of the attributes.
    pub columns: Arc<[ColumnId]>,
    pub slots: Vec<Slot>,
    pub runner: Runner,
    pub partitions: usize,
    pub share: Share,
    in_order: bool,
    /// How long the table was when the statement came to it; all partitions divide the same length.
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
            in_order,
            properties: Arc::new(properties),
            metrics: ExecutionPlanMetricsSet::new(),
        }
    }

    /// The same scan for so many tasks. Each learns its share when it gets the plan.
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

    fn execute(&self, partition: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let Some(source) = &self.source else {
            return Err(to_datafusion(PgError::internal("a plan that was only examined is run")));
        };
        let stretches = self.blocks.div_ceil(STRETCH_BLOCKS) as usize;
        let (part, parts) =
            (self.share.task * self.partitions + partition, self.share.tasks * self.partitions);
        let bound =
            |at: usize| ((stretches * at / parts) as u32).saturating_mul(STRETCH_BLOCKS).min(self.blocks);
        let blocks = bound(part)..bound(part + 1);
        let mut stretches = Stretches::new(
            source.heap.clone(),
            &source.snapshot,
            self.columns.clone(),
            blocks,
            source.cache_bytes,
        );
        stretches.in_order = self.in_order;
        stretches.pushdown = source.pushdown.clone().zip(self.runner.backend.clone());
        source.heap.reads().note(Count::Scans, u64::from(partition == 0));
        let batches = Batches {
            stretches,
            slots: self.slots.clone(),
            runner: self.runner.clone(),
            metrics: BaselineMetrics::new(&self.metrics, partition),
            done: false,
            hold: source.hold.clone(),
        };
        let stream = RecordBatchStreamAdapter::new(self.schema(), futures_util::stream::iter(batches));
        Ok(make_cooperative(Box::pin(stream)))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }
}

/// The batches of one partition.
struct Batches {
    stretches: Stretches,
    slots: Vec<Slot>,
    runner: Runner,
    metrics: BaselineMetrics,
    done: bool,
    /// Let go after the scan.
    hold: Hold,
}

impl Batches {
    fn next_batch(&mut self) -> PgResult<Option<RecordBatch>> {
        let Some(Piece { len, rows, columns }) = self.stretches.next()? else { return Ok(None) };
        let mut batch = Batch::new(&self.runner.around, len);
        self.slots.iter().zip(columns).for_each(|(slot, column)| batch.set(*slot, column));
        self.runner.run(batch, rows).map(Some)
    }
}

/// Fails if the session was asked to stop. The interrupt stays: the session's own thread reports it.
pub(crate) fn check_pending(backend: &Backend) -> PgResult<()> {
    if backend.interrupts().is_pending() {
        return Err(PgError::new(code::QUERY_CANCELED, "canceling statement due to user request"));
    }
    Ok(())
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
