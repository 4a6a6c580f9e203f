//! A hash join that can spill.
//!
//! The build side is collected first. If it fits in memory, all partitions probe one hash table. Otherwise both sides
//! are partitioned into files by the hash of their keys, and the partitions join those files pair by pair.

mod existence;
mod spilled;
mod table;

use super::buckets::{BatchStream, BucketSpec, BucketWriter};
use super::{ExecPlanRef, SpillingNodeContext, with_reservation};
use datafusion::common::runtime::JoinSet;
use datafusion_common::{DataFusionError, Result, internal_datafusion_err};
use datafusion_execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion_physical_plan::joins::HashJoinExec;
use futures_util::future::{BoxFuture, Shared};
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use table::{BuildBuffer, BuildSideSize, join_side_keys};

/// The number of buckets for an input of unknown size.
const INITIAL_BUCKET_COUNT: usize = 32;

/// One value per DataFusion partition. Each partition takes its own value exactly once.
struct PerPartitionValues<T>(Mutex<Vec<Option<T>>>);

impl<T> PerPartitionValues<T> {
    fn new(values: impl IntoIterator<Item = T>) -> Self {
        PerPartitionValues(Mutex::new(values.into_iter().map(Some).collect()))
    }

    fn take(&self, partition: usize) -> Result<T> {
        let thing = self.0.lock().get_mut(partition).and_then(Option::take);
        thing.ok_or_else(|| internal_datafusion_err!("partition {partition} of a join is run twice"))
    }
}

/// The shared future of a hash join's build phase. It is driven by whichever partition is polled for rows.
type BuildFuture =
    Shared<BoxFuture<'static, Result<Arc<PerPartitionValues<BatchStream>>, Arc<DataFusionError>>>>;

#[derive(Default)]
pub(super) struct SharedJoinBuild(OnceLock<PerPartitionValues<BuildFuture>>);

impl SharedJoinBuild {
    pub(super) fn execute(&self, operator: SpillingNodeContext, partition: usize) -> Result<BatchStream> {
        let starts = self.0.get_or_init(|| {
            let partitions = operator.partition_count();
            let start = Arc::new(operator)
                .build_and_start_join()
                .map(|started| started.map(PerPartitionValues::new).map(Arc::new).map_err(Arc::new));
            PerPartitionValues::new(std::iter::repeat_n(start.boxed().shared(), partitions))
        });
        let start = starts.take(partition)?;
        let own = async move { start.await.map_err(DataFusionError::Shared)?.take(partition) };
        Ok(stream::once(own).try_flatten().boxed())
    }
}

fn as_join(join: &ExecPlanRef) -> &HashJoinExec {
    join.downcast_ref().expect("a hash join")
}

impl SpillingNodeContext {
    fn new_reservation(&self) -> MemoryReservation {
        MemoryConsumer::new("a hash join").register(self.context.memory_pool())
    }

    /// Creates buckets for the build side (`side` 0) or the probe side (`side` 1).
    fn new_buckets(&self, side: usize, level: u64, count: usize) -> BucketWriter {
        let (schema, keys) = (self.node.children()[side].schema(), join_side_keys(as_join(&self.node), side));
        let (env, compute_time) = (self.context.runtime_env(), self.compute_time());
        BucketWriter::new(
            BucketSpec { env, schema, keys, nulls_go_to_any_bucket: true, compute_time },
            level,
            count,
        )
    }

    fn start_probe_inputs(&self) -> Result<Vec<BatchStream>> {
        let probe =
            |partition| Ok(as_join(&self.node).right().execute(partition, self.context.clone())?.boxed());
        (0..self.partition_count()).map(probe).collect()
    }

    /// Reads the build side and, if that spills, the probe side too. Returns the output stream of each partition.
    async fn build_and_start_join(self: Arc<Self>) -> Result<Vec<BatchStream>> {
        let (join, memory) = (as_join(&self.node), self.new_reservation());
        let (mut input, mut table) =
            (join.left().execute(0, self.context.clone())?.boxed(), BuildBuffer::new(join));
        while let Some(batch) = input.try_next().await? {
            table.push(batch)?;
            if !self.try_reserve_hash_table(&memory, table.size.table_bytes()) {
                return self.spill(table, input, memory).await;
            }
        }
        self.join_in_memory(table.into_batches(), memory).await
    }

    async fn join_in_memory(
        &self,
        table: BatchStream,
        memory: MemoryReservation,
    ) -> Result<Vec<BatchStream>> {
        let (joined, memory) =
            (self.join_with_table(&self.node, table, self.start_probe_inputs()?).await?, Arc::new(memory));
        Ok(joined.into_iter().map(|batches| with_reservation(batches, memory.clone())).collect())
    }

    async fn spill(
        self: &Arc<Self>,
        buffered: BuildBuffer,
        rest: BatchStream,
        memory: MemoryReservation,
    ) -> Result<Vec<BatchStream>> {
        let (tables, buffer_bytes) = (self.new_buckets(0, 0, INITIAL_BUCKET_COUNT), self.buffer_bytes());
        tables.add(buffered.into_batches(), buffer_bytes).await?;
        memory.free();
        tables.add(rest, buffer_bytes).await?;
        let tables = tables.finish()?;
        // The build side's own input may have been holding the memory, so try again now that it has ended.
        if self.try_reserve_hash_table(&memory, BuildSideSize::from_buckets(&tables).table_bytes()) {
            let batches = stream::iter(tables).flat_map(|bucket| bucket.read()).boxed();
            return self.join_in_memory(batches, memory).await;
        }
        let (probes, mut tasks) = (Arc::new(self.new_buckets(1, 0, INITIAL_BUCKET_COUNT)), JoinSet::new());
        for input in self.start_probe_inputs()? {
            let probes = probes.clone();
            tasks.spawn(async move { probes.add(input, buffer_bytes).await });
        }
        while let Some(ended) = tasks.join_next().await {
            ended.map_err(|error| DataFusionError::ExecutionJoin(Box::new(error)))??;
        }
        metrics::counter!("redoubt_datafusion_spilled_joins_total").increment(1);
        Ok(self.join_bucket_pairs(tables, probes.finish()?))
    }
}
