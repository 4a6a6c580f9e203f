//! Set-returning functions: a node that calls one for each input row, and repeats the row for each of its results.

use crate::error::to_datafusion;
use crate::evaluate::{Column, EvalContext};
use crate::flow::RowSelection;
use crate::program_exec::{load_batch, schema_of_types};
use crate::repr::{ArrowRepr, ColumnBuilder};
use crate::run::BATCH_ROWS;
use crate::steps::RowReader;
use arrow::array::{AsArray, RecordBatch, RecordBatchOptions, UInt32Array};
use arrow::compute::take;
use arrow::datatypes::SchemaRef;
use datafusion_common::Result;
use datafusion_common::tree_node::TreeNodeRecursion;
use datafusion_execution::{SendableRecordBatchStream, TaskContext};
use datafusion_physical_expr::{EquivalenceProperties, Partitioning, PhysicalExpr};
use datafusion_physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion_physical_plan::stream::RecordBatchStreamAdapter;
use datafusion_physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, PlanProperties,
};
use futures_util::{TryStreamExt, stream};
use redoubt_error::{PgError, PgResult};
use redoubt_functions::{Datum, Rows, SrfFn};
use redoubt_plan::Slot;
use redoubt_plan::program::{CallSiteId, Program};
use std::fmt;
use std::sync::Arc;

/// An output batch ends once the values that were copied into it take this much memory.
const MAX_BATCH_BYTES: usize = 8 << 20;

/// The part of a function's result that an output column shows.
#[derive(Clone, Copy)]
pub(crate) enum ResultPart {
    Whole,
    Field(usize),
    /// The number of the result among those of its call, from 1.
    Ordinality,
}

/// A call of a set-returning function, and the columns that are made of it.
pub(crate) struct Expansion {
    pub eval_context: Arc<EvalContext>,
    pub function: SrfFn,
    pub site: CallSiteId,
    pub is_strict: bool,
    /// The program that computes the arguments, and the slots in which it leaves them.
    pub program: Program,
    pub arg_slots: Vec<Slot>,
    pub input_slots: Vec<Option<(Slot, ArrowRepr)>>,
    /// The input columns that the output begins with.
    pub kept_columns: Vec<usize>,
    /// The output columns after those.
    pub results: Vec<(ResultPart, ArrowRepr)>,
    /// Whether a row without results is returned once, with NULLs, as in a left join.
    pub keeps_unmatched_rows: bool,
}

pub(crate) struct ExpandExec {
    input: Arc<dyn ExecutionPlan>,
    expansion: Arc<Expansion>,
    properties: Arc<PlanProperties>,
}

impl ExpandExec {
    pub(crate) fn new(input: Arc<dyn ExecutionPlan>, expansion: Arc<Expansion>) -> Self {
        let schema = input.schema();
        let kept = expansion.kept_columns.iter().map(|at| schema.field(*at).data_type().clone());
        let properties = PlanProperties::new(
            EquivalenceProperties::new(schema_of_types(
                kept.chain(expansion.results.iter().map(|(_, repr)| repr.data_type())),
            )),
            Partitioning::UnknownPartitioning(input.output_partitioning().partition_count()),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        ExpandExec { input, expansion, properties: Arc::new(properties) }
    }
}

/// The progress through one input batch. A single call may fill many output batches.
struct BatchExpansion {
    expansion: Arc<Expansion>,
    schema: SchemaRef,
    input: RecordBatch,
    args: Vec<Column>,
    row: usize,
    /// The remaining results for `row`, and the number of those before them.
    call: Option<(Rows, i64)>,
}

impl BatchExpansion {
    fn new(expansion: Arc<Expansion>, schema: SchemaRef, input: RecordBatch) -> PgResult<Self> {
        let mut slots = load_batch(&expansion.eval_context, &expansion.input_slots, &input);
        slots.run(&expansion.program, RowSelection::All)?;
        let args = expansion.arg_slots.iter().map(|slot| slots.get_column(*slot, &RowSelection::All));
        let args = args.collect::<PgResult<_>>()?;
        Ok(BatchExpansion { expansion, schema, input, args, row: 0, call: None })
    }

    fn next_batch(&mut self) -> PgResult<Option<RecordBatch>> {
        let expansion = &*self.expansion;
        let (context, mut args) =
            (expansion.eval_context.call_context(expansion.site), RowReader::new(&self.args));
        let kept = Vec::from_iter(expansion.kept_columns.iter().map(|at| self.input.column(*at)));
        // Of the columns whose values vary in size, only these are copied when a row is repeated.
        let copied = Vec::from_iter(kept.iter().filter_map(|column| column.as_binary_opt::<i64>()));
        let mut builders = Vec::from_iter(
            expansion.results.iter().map(|(_, repr)| ColumnBuilder::new(*repr, self.input.num_rows())),
        );
        let (mut source_rows, mut bytes) = (Vec::new(), 0);
        while self.row < self.input.num_rows() && source_rows.len() < BATCH_ROWS && bytes < MAX_BATCH_BYTES {
            let row = self.row;
            let (results, count) = match &mut self.call {
                Some(call) => call,
                none => {
                    let args = args.read(row)?;
                    let is_empty = expansion.is_strict && args.iter().any(Datum::is_null);
                    let results: Rows = if is_empty {
                        Box::new(std::iter::empty())
                    } else {
                        (expansion.function)(&context, args)?
                    };
                    none.insert((results, 0))
                }
            };
            *count += 1;
            if let Some(result) = results.next().transpose()? {
                bytes += result.payload_bytes();
                expansion.push_result(&result, *count, &mut builders)?;
            } else {
                let is_kept = *count == 1 && expansion.keeps_unmatched_rows;
                (self.call, self.row) = (None, row + 1);
                if !is_kept {
                    continue;
                }
                builders.iter_mut().for_each(ColumnBuilder::push_null);
            }
            bytes += copied.iter().map(|column| column.value_length(row) as usize).sum::<usize>();
            source_rows.push(row as u32);
        }
        if source_rows.is_empty() {
            return Ok(None);
        }
        let options = RecordBatchOptions::new().with_row_count(Some(source_rows.len()));
        let source_rows = UInt32Array::from(source_rows);
        let repeated = kept.iter().map(|column| take(column, &source_rows, None));
        let columns = repeated
            .chain(builders.into_iter().map(|builder| Ok(builder.finish())))
            .collect::<Result<_, _>>();
        columns
            .and_then(|columns| RecordBatch::try_new_with_options(self.schema.clone(), columns, &options))
            .map(Some)
            .map_err(|error| PgError::internal(format!("Arrow: {error}")))
    }
}

impl Expansion {
    fn push_result(&self, result: &Datum, ordinality: i64, builders: &mut [ColumnBuilder]) -> PgResult<()> {
        self.results.iter().zip(builders).try_for_each(|((part, _), builder)| match (part, result) {
            (ResultPart::Ordinality, _) => builder.push(&Datum::Int8(ordinality)),
            (ResultPart::Field(at), Datum::Record(row)) => builder.push(&row.fields[*at]),
            _ => builder.push(result),
        })
    }
}

impl fmt::Debug for ExpandExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl DisplayAs for ExpandExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for ExpandExec {
    fn name(&self) -> &str {
        "ExpandExec"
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

    fn with_new_children(
        self: Arc<Self>,
        mut children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(ExpandExec::new(children.swap_remove(0), self.expansion.clone())))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let (expansion, schema) = (self.expansion.clone(), self.schema());
        let expand = move |input: RecordBatch| {
            let mut batch =
                BatchExpansion::new(expansion.clone(), schema.clone(), input).map_err(to_datafusion)?;
            Ok(stream::iter(std::iter::from_fn(move || {
                batch.next_batch().map_err(to_datafusion).transpose()
            })))
        };
        let batches = self
            .input
            .execute(partition, context)?
            .try_filter(|input| std::future::ready(input.num_rows() > 0))
            .and_then(move |input| std::future::ready(expand(input)))
            .try_flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}
