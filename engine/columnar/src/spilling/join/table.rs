//! Joins whose build side is in memory, and estimates of the memory that they need.

use super::as_join;
use super::existence::{is_semi_or_anti, semi_anti_join};
use crate::repr::widen_to_int64;
use crate::spilling::buckets::{BatchStream, SpilledBucket};
use crate::spilling::{ExecPlanRef, SpillingNodeContext, stream_source};
use crate::views::compact_if_wasteful;
use arrow::array::RecordBatch;
use arrow::compute::{concat_batches, max, min};
use arrow::datatypes::SchemaRef;
use datafusion_common::Result;
use datafusion_common::utils::memory::RecordBatchMemoryCounter;
use datafusion_physical_expr::PhysicalExprRef;
use datafusion_physical_plan::joins::HashJoinExec;
use futures_util::{StreamExt, TryStreamExt, stream};

/// The ratio of key range to row count below which DataFusion's hash join uses an array indexed by key instead of a
/// hash table.
const MAX_KEY_RANGE_PER_ROW: u64 = 6;

/// Returns the key expressions of the build side (`side` 0) or the probe side (`side` 1).
pub(super) fn join_side_keys(join: &HashJoinExec, side: usize) -> Vec<PhysicalExprRef> {
    join.on().iter().map(|(left, right)| [left, right][side].clone()).collect()
}

#[derive(Clone, Copy, Default)]
pub(super) struct BuildSideSize {
    pub rows: usize,
    column_bytes: usize,
    /// The minimum and maximum key, if the key could be used as an array index.
    key_bounds: Option<(i64, i64)>,
}

impl BuildSideSize {
    pub(super) fn from_buckets(buckets: &[SpilledBucket]) -> BuildSideSize {
        let rows = buckets.iter().map(|bucket| bucket.rows).sum();
        BuildSideSize { rows, column_bytes: buckets.iter().map(SpilledBucket::bytes).sum(), key_bounds: None }
    }

    /// Estimates the hash table's size, including the index and each row's link to the next row with the same key.
    pub(super) fn table_bytes(self) -> usize {
        let span = self.key_bounds.map(|(least, greatest)| greatest.abs_diff(least));
        let index_bytes = match span.filter(|span| span / MAX_KEY_RANGE_PER_ROW < self.rows as u64) {
            Some(span) => span as usize * size_of::<u32>(),
            None => (self.rows * 8 / 7).next_power_of_two() * (size_of::<(u64, u32)>() + 1),
        };
        self.column_bytes + index_bytes + self.rows * size_of::<u32>()
    }
}

/// The build-side rows collected so far.
pub(super) struct BuildBuffer {
    batches: Vec<RecordBatch>,
    pub size: BuildSideSize,
    memory_counter: RecordBatchMemoryCounter,
    /// The join key, if it is a single integer. Its minimum and maximum are then tracked.
    integer_key: Option<PhysicalExprRef>,
}

impl BuildBuffer {
    pub(super) fn new(join: &HashJoinExec) -> BuildBuffer {
        let key = match join.on() {
            [(key, _)] if !is_semi_or_anti(*join.join_type()) => Some(key.clone()),
            _ => None,
        };
        let is_integer = |key: &PhysicalExprRef| {
            key.data_type(&join.left().schema()).is_ok_and(|data_type| data_type.is_signed_integer())
        };
        let (size, memory_counter) = (BuildSideSize::default(), RecordBatchMemoryCounter::new());
        BuildBuffer { batches: Vec::new(), size, memory_counter, integer_key: key.filter(is_integer) }
    }

    pub(super) fn push(&mut self, batch: RecordBatch) -> Result<()> {
        if batch.num_rows() == 0 {
            return Ok(());
        }
        if let Some(key) = &self.integer_key {
            let keys = widen_to_int64(&key.evaluate(&batch)?.into_array(batch.num_rows())?);
            let bounds = min(&keys).zip(max(&keys)).into_iter().chain(self.size.key_bounds);
            self.size.key_bounds = bounds.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));
        }
        self.size.rows += batch.num_rows();
        self.size.column_bytes += self.memory_counter.count_batch(&batch);
        self.batches.push(batch);
        Ok(())
    }

    pub(super) fn into_batches(self) -> BatchStream {
        stream::iter(self.batches).map(Ok).boxed()
    }
}

impl SpillingNodeContext {
    /// Joins each of the `probes` streams with the build side `table`. The memory for the build side must already be
    /// reserved.
    pub(super) async fn join_with_table(
        &self,
        join: &ExecPlanRef,
        table: BatchStream,
        probes: Vec<BatchStream>,
    ) -> Result<Vec<BatchStream>> {
        let (described, batches) = (as_join(join), table.try_collect().await?);
        let table = self.concat_and_compact(&described.left().schema(), batches)?;
        if is_semi_or_anti(*described.join_type()) {
            return semi_anti_join(join, table, probes, self.compute_time());
        }
        let table = stream::iter([Ok(table)]).boxed();
        let inputs = vec![
            stream_source(described.left().schema(), vec![table])?,
            stream_source(described.right().schema(), probes)?,
        ];
        // Reset the state, or the template node would share its hash table with every copy.
        self.execute_in_datafusion(&described.builder().reset_state().with_new_children(inputs)?.build()?)
    }

    fn concat_and_compact(&self, schema: &SchemaRef, batches: Vec<RecordBatch>) -> Result<RecordBatch> {
        let time = self.compute_time();
        let (_timer, whole) = (time.timer(), concat_batches(schema, &batches)?);
        drop(batches);
        let columns = whole.into_parts().1.into_iter().map(compact_if_wasteful);
        Ok(RecordBatch::try_new(schema.clone(), columns.collect())?)
    }
}
