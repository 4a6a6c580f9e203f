//! Input rows that do not come from a table: those of functions, VALUES and materialised WITH queries. The row executor
//! supplies all of them before the subtree starts.

use crate::error::from_datafusion;
use crate::program_exec::schema_of_types;
use crate::repr::{ArrowRepr, ColumnBuilder};
use crate::run::BATCH_ROWS;
use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::SchemaRef;
use datafusion_execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion_execution::{SendableRecordBatchStream, TaskContext};
use datafusion_physical_plan::stream::RecordBatchStreamAdapter;
use datafusion_physical_plan::streaming::PartitionStream;
use futures_util::stream;
use redoubt_error::{PgError, PgResult};
use redoubt_exec::RowSupplier;
use redoubt_plan::{NodeId, Slot};
use std::sync::{Arc, OnceLock};

/// The approximate maximum size of the values in one batch.
const MAX_BATCH_BYTES: usize = 1 << 20;

/// The rows that the row executor supplies for one plan node.
#[derive(Debug)]
pub(crate) struct RowExecutorInput {
    node: NodeId,
    columns: Vec<(Slot, ArrowRepr)>,
    schema: SchemaRef,
    batches: OnceLock<(Vec<RecordBatch>, MemoryReservation)>,
}

impl RowExecutorInput {
    pub(crate) fn new(node: NodeId, columns: Vec<(Slot, ArrowRepr)>) -> RowExecutorInput {
        let schema = schema_of_types(columns.iter().map(|(_, repr)| repr.data_type()));
        RowExecutorInput { node, columns, schema, batches: OnceLock::new() }
    }

    /// Fetches the rows from the row executor, and charges them to the subtree's memory pool.
    pub(crate) fn fetch_rows(&self, supplier: RowSupplier<'_>, context: &TaskContext) -> PgResult<()> {
        let memory = MemoryConsumer::new("supplied rows").register(context.memory_pool());
        let (mut batches, mut open) = (Vec::new(), self.new_batch());
        let mut close = |open: BatchInProgress| {
            let arrays = open.builders.into_iter().map(ColumnBuilder::finish).collect();
            let options = RecordBatchOptions::new().with_row_count(Some(open.row_count));
            let batch = RecordBatch::try_new_with_options(self.schema.clone(), arrays, &options)
                .map_err(|error| PgError::internal(format!("Arrow: {error}")))?;
            // Charge at least a byte per row, so that rows without columns are limited too.
            memory
                .try_grow(batch.get_array_memory_size() + open.row_count)
                .map_err(|error| from_datafusion(&error))?;
            batches.push(batch);
            PgResult::Ok(())
        };
        supplier(self.node, &mut |frame| {
            for (builder, (slot, _)) in open.builders.iter_mut().zip(&self.columns) {
                builder.push(&frame[slot.index()])?;
                open.bytes += frame[slot.index()].payload_bytes();
            }
            open.row_count += 1;
            let is_full = open.row_count == BATCH_ROWS || open.bytes >= MAX_BATCH_BYTES;
            if is_full { close(std::mem::replace(&mut open, self.new_batch())) } else { Ok(()) }
        })?;
        close(open)?;
        self.batches.get_or_init(|| (batches, memory));
        Ok(())
    }

    fn new_batch(&self) -> BatchInProgress {
        let builders = self.columns.iter().map(|(_, repr)| ColumnBuilder::new(*repr, 0)).collect();
        BatchInProgress { builders, row_count: 0, bytes: 0 }
    }
}

struct BatchInProgress {
    builders: Vec<ColumnBuilder>,
    row_count: usize,
    bytes: usize,
}

impl PartitionStream for RowExecutorInput {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _: Arc<TaskContext>) -> SendableRecordBatchStream {
        let (batches, _) = self.batches.get().expect("rows are supplied before their subtree starts");
        let batches = stream::iter(batches.clone().into_iter().map(Ok));
        Box::pin(RecordBatchStreamAdapter::new(self.schema.clone(), batches))
    }
}
