//! Hash aggregation when some call's state cannot be serialised. When memory is exhausted, the table keeps its existing
//! groups, and the rows of all other groups are spilled to buckets in their original order. Each bucket is then
//! aggregated separately in the same way.

use super::distinct::DistinctSpills;
use super::{GroupTable, SPILL_BUCKET_COUNT, as_aggregate, split_batch};
use crate::spilling::buckets::{BatchStream, BucketSpec, BucketWriter, SpilledBucket, evaluate};
use crate::spilling::{SpillingNodeContext, with_reservation};
use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::{filter_record_batch, not};
use datafusion_common::hash_utils::{RandomState, create_hashes};
use datafusion_common::{Result, resources_err};
use datafusion_execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion_physical_plan::metrics::Time;
use futures_util::{StreamExt, TryStreamExt, future, stream};
use hashbrown::HashSet;
use std::sync::Arc;

const HASH_SEED: u64 = 0x6b6e_6f77_6e00_0000;

pub(super) fn aggregate_stream(input: BatchStream, operator: SpillingNodeContext) -> BatchStream {
    stream::once(aggregate_input_and_spilled_buckets(input, operator)).try_flatten().boxed()
}

/// Aggregates the input, and then each bucket of rows spilled to disk. After a spill, all results are buffered in a
/// file first: a later bucket may run out of memory, and falling back to the row executor is possible only before the
/// first row is returned.
async fn aggregate_input_and_spilled_buckets(
    input: BatchStream,
    operator: SpillingNodeContext,
) -> Result<BatchStream> {
    let time = operator.compute_time();
    let (groups, mut waiting) = AggregationPass::new(&operator, &time, 0)?.aggregate_input(input).await?;
    if waiting.is_empty() {
        return Ok(groups);
    }
    let file = BucketWriter::with_single_bucket(
        operator.context.runtime_env(),
        operator.node.schema(),
        time.clone(),
    );
    file.add(groups, 0).await?;
    while let Some((bucket, level)) = waiting.pop() {
        let (groups, more) =
            AggregationPass::new(&operator, &time, level)?.aggregate_input(bucket.read()).await?;
        file.add(groups, 0).await?;
        waiting.extend(more);
    }
    file.into_batches()
}

/// One pass over an input, with its hash table.
struct AggregationPass {
    operator: SpillingNodeContext,
    table: GroupTable,
    distinct_spills: DistinctSpills,
    row_spec: BucketSpec,
    /// The number of times the input has been partitioned.
    partition_depth: u64,
    /// The key hash of each group in the table, recorded while there is memory for new groups. Once memory is full,
    /// rows with one of these hashes are still aggregated in memory. That includes a row with a new key whose hash
    /// merely collides.
    group_hashes: Vec<u64>,
    memory: MemoryReservation,
}

impl AggregationPass {
    fn new(operator: &SpillingNodeContext, time: &Time, partition_depth: u64) -> Result<AggregationPass> {
        let (groups, mut table) = (as_aggregate(&operator.node), GroupTable::new(&operator.node)?);
        for (call, _) in &mut table.accumulators {
            call.update_batch(&[], &[], None, table.group_keys.len())?;
        }
        let row_spec = BucketSpec {
            env: operator.context.runtime_env(),
            schema: groups.input().schema(),
            keys: groups.group_expr().input_exprs(),
            nulls_go_to_any_bucket: false,
            compute_time: time.clone(),
        };
        let memory = MemoryConsumer::new("groups").register(operator.context.memory_pool());
        let distinct_spills = DistinctSpills::default();
        Ok(AggregationPass {
            operator: operator.clone(),
            table,
            distinct_spills,
            row_spec,
            partition_depth,
            group_hashes: Vec::new(),
            memory,
        })
    }

    /// Aggregates an input. Returns the results of the groups that fit in memory, and spill buckets with the other
    /// groups' rows. Each bucket comes with the number of times that its rows have been partitioned.
    async fn aggregate_input(
        mut self,
        mut input: BatchStream,
    ) -> Result<(BatchStream, Vec<(SpilledBucket, u64)>)> {
        let mut others = Vec::new();
        while let Some(batch) = input.try_next().await? {
            if !self.add_batch_creating_groups(&batch)? {
                others = self.spill_new_groups(input).await?;
                break;
            }
        }
        self.distinct_spills.finish(&mut self.table).await?;
        let timer = self.row_spec.compute_time.timer();
        let all = self.table.take_results(&self.operator.node)?;
        timer.done();
        self.memory.resize(self.memory.size().min(all.get_array_memory_size()));
        let others = others.into_iter().filter(|bucket| bucket.rows > 0);
        let others = others.map(|bucket| (bucket, self.partition_depth + 1)).collect();
        Ok((with_reservation(split_batch(all), Arc::new(self.memory)), others))
    }

    /// Adds a batch, creating groups as needed. Returns whether there is memory for more groups.
    fn add_batch_creating_groups(&mut self, batch: &RecordBatch) -> Result<bool> {
        let timer = self.row_spec.compute_time.timer();
        self.table.add_rows(as_aggregate(&self.operator.node), batch)?;
        if self.group_hashes.len() < self.table.group_keys.len() {
            self.group_hashes.resize(self.table.group_keys.len(), 0);
            for (group, hash) in self.table.group_indices.iter().zip(self.key_hashes(batch)?) {
                self.group_hashes[*group] = hash;
            }
        }
        timer.done();
        self.try_reserve_table_memory()
    }

    /// Tries to reserve memory for the table, spilling DISTINCT values if necessary.
    fn try_reserve_table_memory(&mut self) -> Result<bool> {
        if self.memory_bytes() <= self.operator.never_spill_threshold_bytes() {
            self.memory.resize(self.memory_bytes());
            return Ok(true);
        }
        if self.operator.try_reserve_hash_table(&self.memory, self.memory_bytes()) {
            return Ok(true);
        }
        self.distinct_spills.spill(&self.operator, &mut self.table)?;
        Ok(self.operator.try_reserve_hash_table(&self.memory, self.memory_bytes()))
    }

    /// Returns the memory needed in bytes: the hash table, plus the set of group hashes that must be built if the
    /// aggregation spills.
    fn memory_bytes(&self) -> usize {
        self.table.bytes() + 3 * size_of_val(&*self.group_hashes)
    }

    /// Processes the rest of the input without creating new groups: rows that belong to no existing group are spilled.
    /// Returns the buckets that hold them.
    async fn spill_new_groups(&mut self, rest: BatchStream) -> Result<Vec<SpilledBucket>> {
        let known: HashSet<u64> = self.group_hashes.iter().copied().collect();
        // This much is granted even if memory is exhausted.
        let granted_bytes = 2 * self.memory_bytes() + self.operator.never_spill_threshold_bytes();
        self.memory.resize(self.memory_bytes());
        let (buckets, buffer_bytes) = (
            BucketWriter::new(self.row_spec.clone(), self.partition_depth, SPILL_BUCKET_COUNT),
            self.operator.buffer_bytes(),
        );
        let others = rest.map(|batch| self.add_to_existing_groups(&batch?, &known, granted_bytes));
        buckets.add(others.try_filter(|batch| future::ready(batch.num_rows() > 0)), buffer_bytes).await?;
        buckets.finish()
    }

    /// Adds the rows that belong to existing groups, and returns the other rows.
    fn add_to_existing_groups(
        &mut self,
        batch: &RecordBatch,
        known: &HashSet<u64>,
        granted_bytes: usize,
    ) -> Result<RecordBatch> {
        let timer = self.row_spec.compute_time.timer();
        let are_known: Vec<_> = self.key_hashes(batch)?.iter().map(|hash| known.contains(hash)).collect();
        let are_known = BooleanArray::from(are_known);
        self.table.add_rows(as_aggregate(&self.operator.node), &filter_record_batch(batch, &are_known)?)?;
        let others = filter_record_batch(batch, &not(&are_known)?)?;
        timer.done();
        if !self.try_reserve_table_memory()? && self.memory.try_resize(self.memory_bytes()).is_err() {
            if self.memory_bytes() > granted_bytes {
                return resources_err!("The values that an aggregate collects do not fit in memory.");
            }
            self.memory.resize(self.memory_bytes());
        }
        Ok(others)
    }

    fn key_hashes(&self, batch: &RecordBatch) -> Result<Vec<u64>> {
        let mut hashes = vec![0; batch.num_rows()];
        create_hashes(
            &evaluate(&self.row_spec.keys, batch)?,
            &RandomState::with_seed(HASH_SEED),
            &mut hashes,
        )?;
        Ok(hashes)
    }
}
