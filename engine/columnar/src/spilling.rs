//! Hash joins, aggregations and sorts that stay within the subtree's memory limit.
//!
//! DataFusion's hash join does not spill, and its aggregations and sorts fail when another node has taken the memory
//! that they need for merging. So these nodes decide what to spill, and pass DataFusion only data that fits in memory.

mod buckets;
mod groups;
mod join;
mod sort;

pub(crate) use buckets::{BatchStream, BucketWriter};
pub(crate) use sort::sort_stream;

use crate::error::to_datafusion;
use crate::memory::pool_limit_bytes;
use arrow::datatypes::SchemaRef;
use datafusion_common::tree_node::TreeNodeRecursion;
use datafusion_common::{Result, internal_err};
use datafusion_execution::memory_pool::{MemoryReservation, UnboundedMemoryPool};
use datafusion_execution::runtime_env::RuntimeEnv;
use datafusion_execution::{SendableRecordBatchStream, TaskContext};
use datafusion_physical_expr::PhysicalExpr;
use datafusion_physical_plan::aggregates::AggregateExec;
use datafusion_physical_plan::joins::HashJoinExec;
use datafusion_physical_plan::metrics::{
    BaselineMetrics, ExecutionPlanMetricsSet, MetricBuilder, MetricValue, MetricsSet, Time,
};
use datafusion_physical_plan::sorts::sort::SortExec;
use datafusion_physical_plan::stream::RecordBatchStreamAdapter;
use datafusion_physical_plan::streaming::{PartitionStream, StreamingTableExec};
use datafusion_physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, PlanProperties,
};
use futures_util::StreamExt;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

type ExecPlanRef = Arc<dyn ExecutionPlan>;

/// The maximum amount of an input that is buffered before it is written to spill files. Less is buffered if memory is
/// scarce.
const MAX_SPILL_BUFFER_BYTES: usize = 2 << 20;

/// The name of the metric for the bytes that a sort has sorted in memory.
pub(crate) const SORT_MEMORY_BYTES: &str = "sort memory bytes";
/// The name of the metric for the bytes that a sort has merged from temporary files.
pub(crate) const SORT_DISK_BYTES: &str = "sort disk bytes";

pub(crate) struct SpillingExec {
    /// The DataFusion node that describes the join, aggregation or sort. It is never run, but is exposed as a child so
    /// that it is rewritten and serialised like any other node.
    node: ExecPlanRef,
    shared_join_build: join::SharedJoinBuild,
    metrics: ExecutionPlanMetricsSet,
}

impl SpillingExec {
    /// Wraps a hash join, a sort without a limit, or a final aggregation in a node that can spill to disk.
    pub(crate) fn wrap(node: ExecPlanRef) -> ExecPlanRef {
        Arc::new(SpillingExec {
            node,
            shared_join_build: join::SharedJoinBuild::default(),
            metrics: ExecutionPlanMetricsSet::new(),
        })
    }
}

/// The context of one execution of a spilling node.
#[derive(Clone)]
struct SpillingNodeContext {
    node: ExecPlanRef,
    context: Arc<TaskContext>,
    metrics: ExecutionPlanMetricsSet,
}

impl SpillingNodeContext {
    fn partition_count(&self) -> usize {
        self.node.output_partitioning().partition_count()
    }

    fn limit_bytes(&self) -> usize {
        pool_limit_bytes(&**self.context.memory_pool())
    }

    /// Tries to reserve memory for aggregation groups or for rows to sort. A small request is granted even if memory is
    /// exhausted.
    fn try_reserve(&self, memory: &MemoryReservation, bytes: usize) -> bool {
        if bytes <= self.limit_bytes() / 16 / self.partition_count() {
            memory.resize(bytes);
        }
        memory.try_resize(bytes).is_ok()
    }

    /// Returns the size in bytes up to which a hash table stays in memory even if memory is short.
    fn never_spill_threshold_bytes(&self) -> usize {
        self.limit_bytes() / 32
    }

    /// Tries to reserve memory for a hash table that stays in memory. Large tables must leave half of the limit for
    /// spilling joins, aggregations and sorts.
    fn try_reserve_hash_table(&self, memory: &MemoryReservation, bytes: usize) -> bool {
        let of_others = self.context.memory_pool().reserved().saturating_sub(memory.size());
        (bytes <= self.never_spill_threshold_bytes() || of_others + bytes <= self.limit_bytes() / 2)
            && memory.try_resize(bytes).is_ok()
    }

    fn buffer_bytes(&self) -> usize {
        (self.limit_bytes() / 16 / self.partition_count()).min(MAX_SPILL_BUFFER_BYTES)
    }

    /// Returns a timer whose time EXPLAIN attributes to the node.
    fn compute_time(&self) -> Time {
        MetricBuilder::new(&self.metrics).elapsed_compute(0)
    }

    /// Starts all partitions of a DataFusion node whose inputs come from [`stream_source`]. The memory that the node
    /// needs must already be reserved.
    fn execute_in_datafusion(&self, node: &dyn ExecutionPlan) -> Result<Vec<BatchStream>> {
        let memory_pool = Arc::new(UnboundedMemoryPool::default());
        let env = Arc::new(RuntimeEnv { memory_pool, ..(*self.context.runtime_env()).clone() });
        let config = self.context.session_config().clone();
        let none = (HashMap::new(), HashMap::new(), HashMap::new(), HashMap::new());
        let context =
            Arc::new(TaskContext::new(None, String::new(), config, none.0, none.1, none.2, none.3, env));
        let start = |partition| Ok(node.execute(partition, context.clone())?.boxed());
        let started = (0..node.output_partitioning().partition_count()).map(start).collect();
        for metric in node.metrics().unwrap_or_default().iter() {
            if matches!(metric.value(), MetricValue::ElapsedCompute(_)) {
                self.metrics.register(metric.clone());
            }
        }
        started
    }
}

/// Keeps memory reserved until the last batch has been consumed.
pub(crate) fn with_reservation(batches: BatchStream, memory: Arc<MemoryReservation>) -> BatchStream {
    batches
        .inspect(move |_| {
            let _held = &memory;
        })
        .boxed()
}

/// Creates a leaf node from streams that are already running.
fn stream_source(schema: SchemaRef, partitions: Vec<BatchStream>) -> Result<ExecPlanRef> {
    let started = |batches| Arc::new(StartedBatchStream(schema.clone(), Mutex::new(Some(batches)))) as _;
    let partitions = partitions.into_iter().map(started).collect();
    Ok(Arc::new(StreamingTableExec::try_new(schema, partitions, None, [], false, None)?))
}

struct StartedBatchStream(SchemaRef, Mutex<Option<BatchStream>>);

impl fmt::Debug for StartedBatchStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Started")
    }
}

impl PartitionStream for StartedBatchStream {
    fn schema(&self) -> &SchemaRef {
        &self.0
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let batches = self.1.lock().take().expect("each input is read once");
        Box::pin(RecordBatchStreamAdapter::new(self.0.clone(), batches))
    }
}

impl fmt::Debug for SpillingExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl DisplayAs for SpillingExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for SpillingExec {
    fn name(&self) -> &str {
        "SpillingExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.node.properties()
    }

    fn children(&self) -> Vec<&ExecPlanRef> {
        vec![&self.node]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<ExecPlanRef>) -> Result<ExecPlanRef> {
        Ok(SpillingExec::wrap(children.swap_remove(0)))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let run = SpillingNodeContext { node: self.node.clone(), context, metrics: self.metrics.clone() };
        let input = |run: &SpillingNodeContext| {
            Result::<_>::Ok(run.node.children()[0].execute(partition, run.context.clone())?.boxed())
        };
        let batches = if self.node.is::<HashJoinExec>() {
            self.shared_join_build.execute(run, partition)?
        } else if self.node.is::<AggregateExec>() {
            groups::execute_aggregation(input(&run)?, run)?
        } else if self.node.is::<SortExec>() {
            sort::execute_sort(input(&run)?, run)
        } else {
            return internal_err!("{} does not spill", self.node.name());
        };
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        let batches = batches.map(move |batch| {
            // These nodes can return many batches without reading any, so they check for interrupts themselves.
            redoubt_functions::interrupts::check().map_err(to_datafusion)?;
            batch.inspect(|batch| metrics.record_output(batch.num_rows()))
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }
}
