//! Window functions over rows that do not fit in memory. The rows are sorted externally and then processed a few
//! partitions at a time. Each single partition must fit in memory.

use super::{WindowExecution, bytes_to_reserve};
use crate::memory::pool_limit_bytes;
use crate::spilling::{BatchStream, BucketWriter, sort_stream};
use crate::views::compact_if_wasteful;
use arrow::array::RecordBatch;
use arrow::compute::{concat, partition};
use datafusion_common::Result;
use datafusion_physical_expr::expressions::Column;
use datafusion_physical_expr::{LexOrdering, PhysicalSortExpr};
use futures_util::TryStreamExt;
use std::sync::Arc;

impl WindowExecution {
    /// Computes the window using an external sort. All results are buffered in a file first, because a later partition
    /// may not fit, and falling back to the row executor is possible only before the first row.
    pub(super) async fn compute_spilled(self, input: BatchStream) -> Result<BatchStream> {
        // Reserve memory before the sort takes all of it.
        let room_bytes = pool_limit_bytes(&**self.context.memory_pool()) / 4;
        self.memory.resize(room_bytes);
        let file = BucketWriter::with_single_bucket(
            self.context.runtime_env(),
            self.schema.clone(),
            self.compute_time.clone(),
        );
        let (mut input, mut begun, mut bytes) = (self.sort_input(input), Vec::new(), 0);
        while let Some(batch) = input.try_next().await? {
            let (schema, columns, count) = batch.into_parts();
            if count == 0 {
                continue;
            }
            let batch = RecordBatch::try_new(schema, columns.into_iter().map(compact_if_wasteful).collect())?;
            let Some(start) = self.last_partition_start(begun.last(), &batch)? else {
                bytes += bytes_to_reserve(&batch);
                self.memory.try_resize(bytes.max(room_bytes))?;
                begun.push(batch);
                continue;
            };
            begun.push(batch.slice(0, start));
            self.compute_and_spill_partitions(
                std::mem::replace(&mut begun, vec![batch.slice(start, count - start)]),
                &file,
            )
            .await?;
            bytes = 0;
        }
        self.compute_and_spill_partitions(begun, &file).await?;
        file.into_batches()
    }

    fn sort_input(&self, input: BatchStream) -> BatchStream {
        let column = |at: usize| Arc::new(Column::new(self.input_schema.field(at).name(), at));
        let keys =
            self.window.sort_columns.iter().map(|&(at, options)| PhysicalSortExpr::new(column(at), options));
        let Some(order) = LexOrdering::new(keys) else { return input };
        sort_stream((input, self.input_schema.clone()), order, self.context.clone(), self.metrics.clone())
    }

    /// Returns the last row of the batch that starts a new partition, if any.
    fn last_partition_start(
        &self,
        before: Option<&RecordBatch>,
        batch: &RecordBatch,
    ) -> Result<Option<usize>> {
        let previous = before.map_or_else(|| batch.slice(0, 1), |rows| rows.slice(rows.num_rows() - 1, 1));
        let keys = self.window.key_columns.clone().take(self.window.partition_key_count);
        let keys = keys.map(|at| concat(&[previous.column(at), batch.column(at)]));
        let runs = partition(&keys.collect::<Result<Vec<_>, _>>()?)?.ranges();
        Ok(runs.last().and_then(|run| run.start.checked_sub(1)))
    }

    async fn compute_and_spill_partitions(
        &self,
        partitions: Vec<RecordBatch>,
        file: &BucketWriter,
    ) -> Result<()> {
        file.add(self.compute_partitions(partitions, |_, all| Ok((0..all.num_rows() as u32).collect()))?, 0)
            .await
    }
}
