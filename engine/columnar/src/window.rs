//! The window function node. It reads all rows, sorts them, and computes each function for all rows at once.
//!
//! It uses the row executor's sort algorithm, so that both executors number equal rows identically given the same input
//! order. Inputs that do not fit in memory are handled by [`spilled`].

mod frame;
mod functions;
mod range_offset;
mod sliding;
mod spilled;

pub(crate) use frame::{FrameEdge, FrameRanges, FrameSpec};
pub(crate) use functions::WindowFunctionCall;
pub(crate) use range_offset::RangeOffset;

use crate::error::to_datafusion;
use crate::heap_scan::check_task_interrupts;
use crate::program_exec::schema_of_types;
use crate::run::BATCH_ROWS;
use crate::spilling::{BatchStream, with_reservation};
use arrow::array::{ArrayRef, RecordBatch, UInt32Array};
use arrow::compute::{SortOptions, concat_batches, take};
use arrow::datatypes::SchemaRef;
use arrow::row::{RowConverter, SortField};
use datafusion_common::Result;
use datafusion_common::tree_node::TreeNodeRecursion;
use datafusion_common::utils::memory::get_record_batch_memory_size;
use datafusion_execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion_execution::{SendableRecordBatchStream, TaskContext};
use datafusion_physical_expr::{EquivalenceProperties, Partitioning, PhysicalExpr};
use datafusion_physical_plan::execution_plan::{Boundedness, EmissionType, ReplaceChildrenOptions};
use datafusion_physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet, Time};
use datafusion_physical_plan::stream::RecordBatchStreamAdapter;
use datafusion_physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use frame::{FrameCalculator, PeerGroups};
use futures_util::{StreamExt, TryStreamExt, stream};
use redoubt_error::PgResult;
use redoubt_txn::Backend;
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// The memory per row that sorting and one function need, in addition to the row's columns.
const ROW_OVERHEAD_BYTES: usize = 64;

/// The definition of a window and its functions. Input columns are referenced by position.
pub(crate) struct WindowSpec {
    /// The number of leading input columns that are passed through. The function results follow them.
    pub passthrough_column_count: usize,
    /// The columns to sort by. Empty if the input is already sorted.
    pub sort_columns: Vec<(usize, SortOptions)>,
    /// The key columns: those of PARTITION BY, then those of ORDER BY.
    pub key_columns: Range<usize>,
    pub partition_key_count: usize,
    pub frame: FrameSpec,
    pub functions: Vec<WindowFunctionCall>,
    pub backend: Option<Arc<Backend>>,
}

impl WindowSpec {
    fn check_interrupts(&self) -> PgResult<()> {
        self.backend.as_deref().map_or(Ok(()), check_task_interrupts)
    }

    /// Returns the row indices in sort order.
    fn sort_indices(&self, all: &RecordBatch) -> Result<UInt32Array> {
        if self.sort_columns.is_empty() {
            return Ok((0..all.num_rows() as u32).collect());
        }
        let columns: Vec<ArrayRef> =
            self.sort_columns.iter().map(|(at, _)| all.column(*at).clone()).collect();
        let field = |((_, options), column): (&(usize, SortOptions), &ArrayRef)| {
            SortField::new_with_options(column.data_type().clone(), *options)
        };
        let keys = RowConverter::new(self.sort_columns.iter().zip(&columns).map(field).collect())?
            .convert_columns(&columns)?;
        let are_short = keys.iter().all(|key| key.data().len() <= size_of::<u128>());
        let mut entries: Vec<_> =
            keys.iter().zip(0_u32..).map(|(key, row)| (key_prefix(key.data()), row)).collect();
        let mut compared = 0_u16;
        redoubt_exec::quicksort(&mut entries, &mut |a: &([u64; 2], u32), b: &([u64; 2], u32)| {
            compared = compared.wrapping_add(1);
            if compared == 0 {
                self.check_interrupts()?;
            }
            let order = (a.0[0], a.0[1]).cmp(&(b.0[0], b.0[1]));
            Ok(if order.is_ne() || are_short {
                order
            } else {
                keys.row(a.1 as usize).cmp(&keys.row(b.1 as usize))
            })
        })
        .map_err(to_datafusion)?;
        Ok(UInt32Array::from_iter_values(entries.iter().map(|entry| entry.1)))
    }

    /// Computes each function's results for complete partitions, in sort order.
    fn compute(&self, all: &RecordBatch, order: &UInt32Array) -> Result<Vec<ArrayRef>> {
        let sorted = |columns: Range<usize>| -> Result<Vec<ArrayRef>> {
            columns.map(|at| Ok(take(all.column(at), order, None)?)).collect()
        };
        let peers =
            PeerGroups::new(&sorted(self.key_columns.clone())?, self.partition_key_count, all.num_rows())?;
        let reached = |edge: &FrameEdge, is_start| match edge {
            FrameEdge::Range(reach) if self.functions.iter().any(WindowFunctionCall::uses_frame) => reach
                .frame_bounds_per_peer_group(
                    &take(all.column(reach.key_column), order, None)?,
                    &peers,
                    is_start,
                )
                .map_err(to_datafusion),
            _ => Ok(Vec::new()),
        };
        let range_bounds = [reached(&self.frame.start, true)?, reached(&self.frame.end, false)?];
        let frames = FrameCalculator { frame: &self.frame, peers: &peers, range_bounds };
        let mut results = Vec::with_capacity(self.functions.len());
        for function in &self.functions {
            self.check_interrupts().map_err(to_datafusion)?;
            results.push(
                function
                    .compute(&sorted(function.arg_columns.clone())?, &frames, || self.check_interrupts())?,
            );
        }
        Ok(results)
    }
}

/// Returns the first 16 bytes of a key as integers that compare in the same order.
fn key_prefix(key: &[u8]) -> [u64; 2] {
    let (mut bytes, len) = ([0; 16], key.len().min(16));
    bytes[..len].copy_from_slice(&key[..len]);
    let whole = u128::from_be_bytes(bytes);
    [(whole >> 64) as u64, whole as u64]
}

/// The node that computes window functions. Its input must have a single partition.
pub(crate) struct WindowExec {
    input: Arc<dyn ExecutionPlan>,
    window: Arc<WindowSpec>,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl WindowExec {
    pub(crate) fn new(input: Arc<dyn ExecutionPlan>, window: Arc<WindowSpec>) -> Self {
        let fields = input.schema().fields().clone();
        let passed = fields[..window.passthrough_column_count].iter().map(|field| field.data_type().clone());
        let schema =
            schema_of_types(passed.chain(window.functions.iter().map(|one| one.result_repr.data_type())));
        let properties = PlanProperties::new(
            EquivalenceProperties::new(schema),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Final,
            Boundedness::Bounded,
        );
        WindowExec {
            input,
            window,
            properties: Arc::new(properties),
            metrics: ExecutionPlanMetricsSet::new(),
        }
    }
}

/// Returns the memory to reserve for a batch. The batch counts twice, since the input batches and their concatenation
/// briefly coexist.
fn bytes_to_reserve(batch: &RecordBatch) -> usize {
    2 * get_record_batch_memory_size(batch) + ROW_OVERHEAD_BYTES * batch.num_rows()
}

/// The state of one execution of a [`WindowExec`].
struct WindowExecution {
    window: Arc<WindowSpec>,
    input_schema: SchemaRef,
    schema: SchemaRef,
    context: Arc<TaskContext>,
    metrics: ExecutionPlanMetricsSet,
    compute_time: Time,
    memory: MemoryReservation,
}

impl WindowExecution {
    async fn compute_results(self, mut input: BatchStream) -> Result<BatchStream> {
        let mut batches = Vec::new();
        while let Some(batch) = input.try_next().await? {
            let reserved = self.memory.try_grow(bytes_to_reserve(&batch));
            batches.push(batch);
            if reserved.is_err() && self.window.partition_key_count > 0 {
                return self.compute_spilled(stream::iter(batches).map(Ok).chain(input).boxed()).await;
            }
            reserved?;
        }
        drop(input);
        let results = self.compute_partitions(batches, WindowSpec::sort_indices)?;
        Ok(with_reservation(results, Arc::new(self.memory)))
    }

    /// Computes the output rows for complete partitions.
    fn compute_partitions(
        &self,
        batches: Vec<RecordBatch>,
        order: fn(&WindowSpec, &RecordBatch) -> Result<UInt32Array>,
    ) -> Result<BatchStream> {
        let (_timer, all) = (self.compute_time.timer(), concat_batches(&self.input_schema, &batches)?);
        drop(batches);
        let order = order(&self.window, &all)?;
        let (results, count) = (self.window.compute(&all, &order)?, order.len());
        let (passed, schema, time) =
            (self.window.passthrough_column_count, self.schema.clone(), self.compute_time.clone());
        let batch_at = move |start: usize| {
            let (_timer, rows) = (time.timer(), order.slice(start, BATCH_ROWS.min(count - start)));
            let passed = all.columns()[..passed].iter().map(|column| take(column, &rows, None));
            let columns = passed.chain(results.iter().map(|result| Ok(result.slice(start, rows.len()))));
            Ok(RecordBatch::try_new(schema.clone(), columns.collect::<Result<_, _>>()?)?)
        };
        Ok(stream::iter((0..count).step_by(BATCH_ROWS).map(batch_at)).boxed())
    }
}

impl fmt::Debug for WindowExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "WindowExec({} functions)", self.window.functions.len())
    }
}

impl DisplayAs for WindowExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

impl ExecutionPlan for WindowExec {
    fn name(&self) -> &str {
        "WindowExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn replace_children(
        self: Arc<Self>,
        mut children: Vec<Arc<dyn ExecutionPlan>>,
        _: ReplaceChildrenOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(WindowExec::new(children.swap_remove(0), self.window.clone())))
    }

    fn with_new_children(
        self: Arc<Self>,
        mut children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(WindowExec::new(children.swap_remove(0), self.window.clone())))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let input = self.input.execute(partition, context.clone())?.boxed();
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        let run = WindowExecution {
            window: self.window.clone(),
            input_schema: self.input.schema(),
            schema: self.schema(),
            memory: MemoryConsumer::new("a window").register(context.memory_pool()),
            context,
            metrics: self.metrics.clone(),
            compute_time: metrics.elapsed_compute().clone(),
        };
        let batches = stream::once(run.compute_results(input)).try_flatten();
        let batches = batches.inspect_ok(move |batch| metrics.record_output(batch.num_rows()));
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }
}
