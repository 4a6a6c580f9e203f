//! External sort of one partition: rows that fit in memory are sorted and written as a run, and the runs are merged.

use super::buckets::{BatchStream, BucketWriter, SpilledBucket};
use super::{SORT_DISK_BYTES, SORT_MEMORY_BYTES, SpillingNodeContext, stream_source, with_reservation};
use crate::run::BATCH_ROWS;
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion_common::Result;
use datafusion_common::utils::memory::RecordBatchMemoryCounter;
use datafusion_execution::TaskContext;
use datafusion_execution::memory_pool::MemoryConsumer;
use datafusion_physical_expr::LexOrdering;
use datafusion_physical_plan::empty::EmptyExec;
use datafusion_physical_plan::metrics::{ExecutionPlanMetricsSet, MetricBuilder};
use datafusion_physical_plan::sorts::sort::SortExec;
use datafusion_physical_plan::sorts::sort_preserving_merge::SortPreservingMergeExec;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::sync::Arc;

/// The number of runs merged at once.
const MERGE_FAN_IN: usize = 32;
const MIN_BATCH_ROWS: usize = 64;
/// Sorting and merging need this many times the memory that the rows themselves take.
const SORT_MEMORY_FACTOR: usize = 2;

/// A run of sorted rows in a file.
struct SortedRun {
    rows: SpilledBucket,
    /// The number of rows per batch in the run's file. It is small enough that merging runs needs less memory than
    /// sorting this run did.
    batch_rows: usize,
    /// The number of times that the run's rows have been merged.
    merge_level: usize,
}

pub(super) fn execute_sort(input: BatchStream, operator: SpillingNodeContext) -> BatchStream {
    stream::once(operator.sort(input)).try_flatten().boxed()
}

/// Sorts a stream of rows on behalf of a plan node that is not itself a sort, and adds the time taken to that node's
/// `metrics`.
pub(crate) fn sort_stream(
    (input, schema): (BatchStream, SchemaRef),
    order: LexOrdering,
    context: Arc<TaskContext>,
    metrics: ExecutionPlanMetricsSet,
) -> BatchStream {
    let node = Arc::new(SortExec::new(order, Arc::new(EmptyExec::new(schema))));
    execute_sort(input, SpillingNodeContext { node, context, metrics })
}

impl SpillingNodeContext {
    async fn sort(self, mut input: BatchStream) -> Result<BatchStream> {
        let memory = MemoryConsumer::new("a sort").with_can_spill(true).register(self.context.memory_pool());
        let (mut batches, mut counter, mut runs) = (Vec::new(), RecordBatchMemoryCounter::new(), Vec::new());
        while let Some(batch) = input.try_next().await? {
            counter.count_batch(&batch);
            batches.push(batch);
            if !self.try_reserve(&memory, SORT_MEMORY_FACTOR * counter.memory_usage()) {
                self.add_run(&mut runs, std::mem::take(&mut batches)).await?;
                counter = RecordBatchMemoryCounter::new();
                memory.free();
            }
        }
        drop(input);
        if runs.is_empty() {
            MetricBuilder::new(&self.metrics).global_counter(SORT_MEMORY_BYTES).add(counter.memory_usage());
            return Ok(with_reservation(self.sort_in_memory(batches)?, Arc::new(memory)));
        }
        self.add_run(&mut runs, batches).await?;
        let disk_bytes = runs.iter().map(|run| run.rows.bytes()).sum();
        MetricBuilder::new(&self.metrics).global_counter(SORT_DISK_BYTES).add(disk_bytes);
        while runs.len() > MERGE_FAN_IN {
            self.merge_last_runs(&mut runs).await?;
        }
        let batch_bytes = |run: &SortedRun| run.rows.bytes() / run.rows.rows.div_ceil(run.batch_rows);
        memory.resize(SORT_MEMORY_FACTOR * runs.iter().map(batch_bytes).sum::<usize>());
        Ok(with_reservation(self.merge_runs(runs)?, Arc::new(memory)))
    }

    async fn add_run(&self, runs: &mut Vec<SortedRun>, batches: Vec<RecordBatch>) -> Result<()> {
        let count: usize = batches.iter().map(RecordBatch::num_rows).sum();
        if count == 0 {
            return Ok(());
        }
        let batch_rows = (count / 2 / MERGE_FAN_IN).clamp(MIN_BATCH_ROWS, BATCH_ROWS);
        runs.push(self.write_run(self.sort_in_memory(batches)?, batch_rows, 0).await?);
        while runs.len() >= MERGE_FAN_IN
            && runs[runs.len() - MERGE_FAN_IN].merge_level == runs[runs.len() - 1].merge_level
        {
            self.merge_last_runs(runs).await?;
        }
        Ok(())
    }

    async fn merge_last_runs(&self, runs: &mut Vec<SortedRun>) -> Result<()> {
        let last = runs.split_off(runs.len() - MERGE_FAN_IN);
        let (batch_rows, level) = (last[0].batch_rows, last[0].merge_level + 1);
        runs.push(self.write_run(self.merge_runs(last)?, batch_rows, level).await?);
        Ok(())
    }

    async fn write_run(
        &self,
        mut sorted: BatchStream,
        batch_rows: usize,
        merge_level: usize,
    ) -> Result<SortedRun> {
        let file = BucketWriter::with_single_bucket(
            self.context.runtime_env(),
            self.node.schema(),
            self.compute_time(),
        );
        while let Some(batch) = sorted.try_next().await? {
            for start in (0..batch.num_rows()).step_by(batch_rows) {
                file.write(&batch.slice(start, batch_rows.min(batch.num_rows() - start)))?;
            }
            tokio::task::yield_now().await;
        }
        Ok(SortedRun { rows: file.finish()?.swap_remove(0), batch_rows, merge_level })
    }

    fn sort_order(&self) -> LexOrdering {
        self.node.downcast_ref::<SortExec>().expect("a sort").expr().clone()
    }

    fn sort_in_memory(&self, batches: Vec<RecordBatch>) -> Result<BatchStream> {
        let input = stream_source(self.node.schema(), vec![stream::iter(batches).map(Ok).boxed()])?;
        Ok(self.execute_in_datafusion(&SortExec::new(self.sort_order(), input))?.swap_remove(0))
    }

    fn merge_runs(&self, runs: Vec<SortedRun>) -> Result<BatchStream> {
        let input = stream_source(self.node.schema(), runs.into_iter().map(|run| run.rows.read()).collect())?;
        Ok(self
            .execute_in_datafusion(&SortPreservingMergeExec::new(self.sort_order(), input))?
            .swap_remove(0))
    }
}
