//! A node that runs the plan's compiled programs over its input batches: filters, projections, and the keys and
//! arguments of joins, sorts and aggregates.

use crate::error::to_datafusion;
use crate::evaluate::{BatchSlots, Column, EvalContext};
use crate::flow::RowSelection;
use crate::heap_scan::check_task_interrupts;
use crate::key_filter::JoinKeyFilter;
use crate::packed::PackedColumn;
use crate::repr::{ArrowRepr, ColumnReader, widen_to_int64};
use crate::views::compact_if_wasteful;
use arrow::array::{Array, ArrayRef, LargeBinaryBuilder, RecordBatch, RecordBatchOptions};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion_common::Result;
use datafusion_common::tree_node::TreeNodeRecursion;
use datafusion_execution::{SendableRecordBatchStream, TaskContext};
use datafusion_physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion_physical_plan::execution_plan::{Boundedness, EmissionType, ReplaceChildrenOptions};
use datafusion_physical_plan::metrics::{BaselineMetrics, Count, ExecutionPlanMetricsSet, MetricsSet};
use datafusion_physical_plan::stream::RecordBatchStreamAdapter;
use datafusion_physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, PlanProperties,
};
use futures_util::{Stream, StreamExt, TryStreamExt};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::collation::ValueOrder;
use redoubt_functions::{Datum, Oid, key};
use redoubt_plan::Slot;
use redoubt_plan::program::{CompiledValue, Program};
use redoubt_txn::Backend;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// The minimum number of rows in each slice when a batch is split. DataFusion's nested loop is three times slower with
/// outer batches of less than about 750 rows.
const MIN_SLICE_ROWS: usize = 1024;

/// An operation applied to each batch. A node applies its operations in order.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum BatchOp {
    /// A filter that reads no columns and is evaluated only once. Unless it is true, the node's input is never
    /// executed.
    Once(Program),
    /// Splits each batch into slices and yields to other tasks between them, so that a read replica that runs the task
    /// can receive a cancel request.
    Slice,
    /// Keeps only the rows for which this compiled condition is true.
    Filter(Program),
    /// Drops the rows whose key fails a join's runtime filter, and so has no match on that join's build side.
    Probe(Slot, #[serde(with = "crate::key_filter::by_number")] Arc<JoinKeyFilter>),
    /// Adds the keys of a join's build side to the join's runtime filter. Runs in a single partition.
    Collect(Slot, #[serde(with = "crate::key_filter::by_number")] Arc<JoinKeyFilter>),
    /// Sets a slot (a variable of the compiled program) to a constant.
    Set(Slot, #[serde(with = "crate::distributed::stored")] Datum),
    /// Runs compiled expressions and stores their results in slots (plan variables).
    Compute(Program),
    /// Computes an aggregate call's arguments for the rows that pass its FILTER.
    Arguments { filter: Option<CompiledValue>, program: Program, args: Vec<(Slot, ArrowRepr)> },
}

/// A column of the batches that this node outputs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum OutputColumn {
    /// The value of a slot (a variable of the compiled program), in the given Arrow representation.
    Slot(Slot, ArrowRepr),
    /// The value of an integer slot (a numbered value in the plan), widened to 64 bits for use as a join key.
    Wide(Slot),
    /// The normalised key by which the value in `slot` is sorted and compared (`redoubt_functions::key`).
    Key { slot: Slot, order: ValueOrder, descending: bool, nulls_first: bool, keep_null: bool },
    /// The arguments of the n-th aggregate call and, if it has a FILTER, whether the row passes it.
    Arguments(usize),
}

impl OutputColumn {
    /// Returns a key column whose bytes are identical for equal values.
    pub(crate) fn equality_key(slot: Slot, type_oid: Oid, keep_null: bool) -> OutputColumn {
        OutputColumn::Key {
            slot,
            order: ValueOrder::by_code_point(type_oid),
            descending: false,
            nulls_first: false,
            keep_null,
        }
    }
}

/// A node that applies a list of [`BatchOp`]s to each input batch and returns the `outputs` columns.
pub(crate) struct ProgramExec {
    eval_context: Arc<EvalContext>,
    backend: Option<Arc<Backend>>,
    input: Arc<dyn ExecutionPlan>,
    /// For each input column, the slot (program variable) that it is loaded into, and its layout. `None` for columns
    /// that are not needed.
    pub input_slots: Vec<Option<(Slot, ArrowRepr)>>,
    pub ops: Vec<BatchOp>,
    pub outputs: Vec<OutputColumn>,
    /// The number of rows that the filter has removed.
    pub removed_rows: Count,
    properties: Arc<PlanProperties>,
    metrics: ExecutionPlanMetricsSet,
}

impl ProgramExec {
    pub(crate) fn new(
        eval_context: Arc<EvalContext>,
        backend: Option<Arc<Backend>>,
        input: Arc<dyn ExecutionPlan>,
        input_slots: Vec<Option<(Slot, ArrowRepr)>>,
        ops: Vec<BatchOp>,
        outputs: Vec<OutputColumn>,
    ) -> Self {
        let schema = output_schema(&outputs, &ops);
        let properties = PlanProperties::new(
            EquivalenceProperties::new(schema),
            input.output_partitioning().clone(),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        ProgramExec {
            eval_context,
            backend,
            input,
            input_slots,
            ops,
            outputs,
            removed_rows: Count::new(),
            properties: Arc::new(properties),
            metrics: ExecutionPlanMetricsSet::new(),
        }
    }

    /// Evaluates the node's [`BatchOp::Once`] condition. Returns true if there is none.
    fn passes_one_time_filter(&self) -> PgResult<bool> {
        let Some(BatchOp::Once(condition)) = self.ops.first() else { return Ok(true) };
        Ok(!BatchSlots::new(&self.eval_context, 1).run(condition, RowSelection::All)?.is_empty(1))
    }
}

/// Returns an Arrow schema with these column types. Columns are referenced by position; their names only appear in
/// DataFusion's messages.
pub(crate) fn schema_of_types(types: impl IntoIterator<Item = DataType>) -> SchemaRef {
    let fields: Vec<Field> =
        types.into_iter().enumerate().map(|(at, ty)| Field::new(format!("c{at}"), ty, true)).collect();
    Arc::new(Schema::new(fields))
}

pub(crate) fn output_schema(outputs: &[OutputColumn], ops: &[BatchOp]) -> SchemaRef {
    let mut types = Vec::new();
    for output in outputs {
        match output {
            OutputColumn::Slot(_, repr) => types.push(repr.data_type()),
            OutputColumn::Wide(_) => types.push(DataType::Int64),
            OutputColumn::Key { .. } => types.push(DataType::LargeBinary),
            OutputColumn::Arguments(call) => {
                let (filter, args) = aggregate_call_arguments(ops, *call);
                types.extend(args.iter().map(|(_, repr)| repr.data_type()));
                types.extend(filter.map(|_| DataType::Boolean));
            }
        }
    }
    schema_of_types(types)
}

/// Returns the FILTER and the arguments of the aggregate call with index `call`.
fn aggregate_call_arguments(ops: &[BatchOp], call: usize) -> (Option<&CompiledValue>, &[(Slot, ArrowRepr)]) {
    let mut calls = ops.iter().filter_map(|work| match work {
        BatchOp::Arguments { filter, args, .. } => Some((filter.as_ref(), args.as_slice())),
        _ => None,
    });
    calls.nth(call).expect("outputs name calls that there are")
}

impl fmt::Debug for ProgramExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ProgramExec({} programs, {} columns)", self.ops.len(), self.outputs.len())
    }
}

impl DisplayAs for ProgramExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

impl ExecutionPlan for ProgramExec {
    fn name(&self) -> &str {
        "ProgramExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn maintains_input_order(&self) -> Vec<bool> {
        vec![true]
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
        Ok(Arc::new(ProgramExec::new(
            self.eval_context.clone(),
            self.backend.clone(),
            children.swap_remove(0),
            self.input_slots.clone(),
            self.ops.clone(),
            self.outputs.clone(),
        )))
    }

    fn with_new_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        use datafusion_physical_plan::execution_plan::ChildrenPropertiesMode;
        self.replace_children(children, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let input = match self.passes_one_time_filter() {
            Ok(true) if matches!(self.ops.first(), Some(BatchOp::Slice)) => {
                self.input.execute(partition, context)?.map_ok(stream_slices).try_flatten().boxed()
            }
            Ok(true) => self.input.execute(partition, context)?.boxed(),
            // The error is raised only when a row is requested.
            closed => futures_util::stream::iter(closed.err().map(|error| Err(to_datafusion(error)))).boxed(),
        };
        let runner = BatchProcessor {
            eval_context: self.eval_context.clone(),
            backend: self.backend.clone(),
            ops: self.ops.clone(),
            outputs: self.outputs.clone(),
            schema: self.schema(),
            removed_rows: self.removed_rows.clone(),
        };
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        let (columns, work) = (self.input_slots.clone(), self.ops.clone());
        let end = futures_util::stream::poll_fn(move |_| {
            for work in &work {
                if let BatchOp::Collect(_, filter) = work {
                    filter.finish();
                }
            }
            std::task::Poll::Ready(None)
        });
        let stream = input.map(move |batch| {
            let _timer = metrics.elapsed_compute().timer();
            let batch = runner
                .run(load_batch(&runner.eval_context, &columns, &batch?), RowSelection::All)
                .map_err(to_datafusion)?;
            metrics.record_output(batch.num_rows());
            Ok(batch)
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), stream.chain(end))))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }
}

/// Implements [`BatchOp::Slice`]: splits a batch into slices, yielding before each.
fn stream_slices(batch: RecordBatch) -> impl Stream<Item = Result<RecordBatch>> {
    let count = (batch.num_rows() / MIN_SLICE_ROWS).max(1);
    futures_util::stream::iter(0..count).then(move |at| {
        let [start, end] = [at, at + 1].map(|at| batch.num_rows() * at / count);
        let slice = batch.slice(start, end - start);
        async move {
            tokio::task::yield_now().await;
            Ok(slice)
        }
    })
}

/// The parts of a `ProgramExec` node that a partition's stream needs to process batches.
#[derive(Clone)]
pub(crate) struct BatchProcessor {
    pub eval_context: Arc<EvalContext>,
    pub backend: Option<Arc<Backend>>,
    pub ops: Vec<BatchOp>,
    pub outputs: Vec<OutputColumn>,
    pub schema: SchemaRef,
    /// The number of rows that the filter has removed.
    pub removed_rows: Count,
}

impl BatchProcessor {
    pub(crate) fn run(&self, mut batch: BatchSlots<'_>, mut rows: RowSelection) -> PgResult<RecordBatch> {
        if let Some(backend) = &self.backend {
            check_task_interrupts(backend)?;
        }
        let mut calls = Vec::new();
        for work in &self.ops {
            match work {
                BatchOp::Filter(program) => {
                    let before = rows.len(batch.rows());
                    rows = batch.run(program, rows)?;
                    self.removed_rows.add(before - rows.len(batch.rows()));
                }
                BatchOp::Probe(slot, filter) if filter.is_worth_testing() => {
                    rows = rows.filter(&filter.may_match(&slot_as_int64(&batch, *slot, &rows)?))
                }
                BatchOp::Probe(..) | BatchOp::Once(_) | BatchOp::Slice => {}
                BatchOp::Collect(slot, filter) => filter.add(&slot_as_int64(&batch, *slot, &rows)?),
                BatchOp::Set(slot, value) => batch.set_constant(*slot, value.clone()),
                BatchOp::Compute(program) => drop(batch.run(program, rows.clone())?),
                BatchOp::Arguments { filter, program, args } => {
                    assert!(matches!(rows, RowSelection::All), "rows are filtered in a node before");
                    calls.push(compute_aggregate_arguments(&mut batch, filter.as_ref(), program, args)?);
                }
            }
        }
        let count = rows.len(batch.rows());
        let mut arrays = Vec::with_capacity(self.schema.fields().len());
        for output in &self.outputs {
            match *output {
                OutputColumn::Slot(slot, repr) => {
                    arrays.push(compact_if_wasteful(batch.get_array(slot, repr, &rows)?))
                }
                OutputColumn::Wide(slot) => arrays.push(slot_as_int64(&batch, slot, &rows)?),
                OutputColumn::Key { slot, order, descending, nulls_first, keep_null } => {
                    arrays.push(encode_keys(
                        batch.get_column(slot, &rows)?,
                        count,
                        order,
                        descending,
                        nulls_first,
                        keep_null,
                    )?);
                }
                OutputColumn::Arguments(call) => arrays.append(&mut calls[call]),
            }
        }
        let options = RecordBatchOptions::new().with_row_count(Some(count));
        RecordBatch::try_new_with_options(self.schema.clone(), arrays, &options)
            .map_err(|error| PgError::internal(format!("Arrow: {error}")))
    }
}

/// Creates a batch with the input's columns loaded into their slots.
pub(crate) fn load_batch<'s>(
    eval_context: &'s EvalContext,
    columns: &[Option<(Slot, ArrowRepr)>],
    input: &RecordBatch,
) -> BatchSlots<'s> {
    let mut batch = BatchSlots::new(eval_context, input.num_rows());
    for (column, array) in columns.iter().zip(input.columns()) {
        if let Some((slot, repr)) = column {
            batch.set(*slot, PackedColumn::plain(*repr, array.clone()));
        }
    }
    batch
}

/// Computes the arguments of an aggregate call and, if it has a FILTER, whether each row passes it.
fn compute_aggregate_arguments(
    batch: &mut BatchSlots<'_>,
    filter: Option<&CompiledValue>,
    program: &Program,
    args: &[(Slot, ArrowRepr)],
) -> PgResult<Vec<ArrayRef>> {
    let passing = match filter {
        None => RowSelection::All,
        Some(filter) => {
            batch.run(&filter.program, RowSelection::All)?;
            RowSelection::All.filter(&batch.equals_mask(filter.slot, &RowSelection::All, true)?)
        }
    };
    batch.run(program, passing.clone())?;
    let mut arrays = Vec::with_capacity(args.len() + 1);
    for (slot, repr) in args {
        arrays.push(batch.get_array(*slot, *repr, &RowSelection::All)?);
    }
    if filter.is_some() {
        arrays.push(Arc::new(passing.to_mask(batch.rows())));
    }
    Ok(arrays)
}

fn slot_as_int64(batch: &BatchSlots<'_>, slot: Slot, rows: &RowSelection) -> PgResult<ArrayRef> {
    let column = batch.get_column(slot, rows)?;
    // A constant NULL has no layout of its own.
    let repr = column.repr().filter(|repr| repr.is_integer()).unwrap_or(ArrowRepr::Int8);
    Ok(Arc::new(widen_to_int64(&column.into_array(repr, rows.len(batch.rows()))?)))
}

fn encode_keys(
    column: Column,
    rows: usize,
    order: ValueOrder,
    descending: bool,
    nulls_first: bool,
    keep_null: bool,
) -> PgResult<ArrayRef> {
    let repr = column.repr().unwrap_or(ArrowRepr::Encoded);
    let array = column.into_array(repr, rows)?;
    let reader = ColumnReader::new(repr, &array);
    let mut builder = LargeBinaryBuilder::with_capacity(rows, rows * 12);
    let (mut value, mut bytes) = (Datum::Null, Vec::new());
    for row in 0..rows {
        if keep_null && array.is_null(row) {
            builder.append_null();
            continue;
        }
        bytes.clear();
        reader.read_into(row, &mut value)?;
        key::encode(order.type_oid, &order.to_sort_key_form(&value), descending, nulls_first, &mut bytes)?;
        builder.append_value(&bytes);
    }
    Ok(Arc::new(builder.finish()))
}
