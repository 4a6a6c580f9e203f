//! A hash join that can spill.
//!
//! The build side is collected first. If it fits in memory, all partitions probe one hash table. Otherwise both sides
//! are partitioned into files by the hash of their keys, and the partitions join those files pair by pair.

mod existence;
mod spilled;
mod table;

use super::buckets::{Batches, Buckets, Division};
use super::{Exec, Run, holding};
use datafusion::common::runtime::JoinSet;
use datafusion_common::{DataFusionError, Result, internal_datafusion_err};
use datafusion_execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion_physical_plan::joins::HashJoinExec;
use futures_util::future::{BoxFuture, Shared};
use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use table::{Size, Table, keys_of};

/// The number of buckets for an input of unknown size.
const FIRST_BUCKETS: usize = 32;

/// One value per partition, which that partition takes exactly once.
struct Handout<T>(Mutex<Vec<Option<T>>>);

impl<T> Handout<T> {
    fn of(things: impl IntoIterator<Item = T>) -> Self {
        Handout(Mutex::new(things.into_iter().map(Some).collect()))
    }

    fn take(&self, partition: usize) -> Result<T> {
        let thing = self.0.lock().get_mut(partition).and_then(Option::take);
        thing.ok_or_else(|| internal_datafusion_err!("partition {partition} of a join is run twice"))
    }
}

/// The shared future of the build phase. Whichever partition is polled for rows drives it.
type Start = Shared<BoxFuture<'static, Result<Arc<Handout<Batches>>, Arc<DataFusionError>>>>;

#[derive(Default)]
pub(super) struct Starts(OnceLock<Handout<Start>>);

impl Starts {
    pub(super) fn execute(&self, run: Run, partition: usize) -> Result<Batches> {
        let starts = self.0.get_or_init(|| {
            let partitions = run.partitions();
            let start =
                Arc::new(run).start().map(|started| started.map(Handout::of).map(Arc::new).map_err(Arc::new));
            Handout::of(std::iter::repeat_n(start.boxed().shared(), partitions))
        });
        let start = starts.take(partition)?;
        let own = async move { start.await.map_err(DataFusionError::Shared)?.take(partition) };
        Ok(stream::once(own).try_flatten().boxed())
    }
}

fn as_join(join: &Exec) -> &HashJoinExec {
    join.downcast_ref().expect("a hash join")
}

impl Run {
    fn reservation(&self) -> MemoryReservation {
        MemoryConsumer::new("a hash join").register(self.context.memory_pool())
    }

    /// Creates buckets for the build side (`side` 0) or the probe side (`side` 1).
    fn buckets(&self, side: usize, level: u64, count: usize) -> Buckets {
        let (schema, keys) = (self.node.children()[side].schema(), keys_of(as_join(&self.node), side));
        let (env, time) = (self.context.runtime_env(), self.time());
        Buckets::new(Division { env, schema, keys, spreads_nulls: true, time }, level, count)
    }

    fn probes(&self) -> Result<Vec<Batches>> {
        let probe =
            |partition| Ok(as_join(&self.node).right().execute(partition, self.context.clone())?.boxed());
        (0..self.partitions()).map(probe).collect()
    }

    /// Reads the build side and, if that spills, the probe side too. Returns the output stream of each partition.
    async fn start(self: Arc<Self>) -> Result<Vec<Batches>> {
        let (join, memory) = (as_join(&self.node), self.reservation());
        let (mut input, mut table) =
            (join.left().execute(0, self.context.clone())?.boxed(), Table::new(join));
        while let Some(batch) = input.try_next().await? {
            table.push(batch)?;
            if !self.holds(&memory, table.size.table_bytes()) {
                return self.spill(table, input, memory).await;
            }
        }
        self.in_memory(table.into_batches(), memory).await
    }

    async fn in_memory(&self, table: Batches, memory: MemoryReservation) -> Result<Vec<Batches>> {
        let (joined, memory) = (self.joined(&self.node, table, self.probes()?).await?, Arc::new(memory));
        Ok(joined.into_iter().map(|batches| holding(batches, memory.clone())).collect())
    }

    async fn spill(
        self: &Arc<Self>,
        begun: Table,
        rest: Batches,
        memory: MemoryReservation,
    ) -> Result<Vec<Batches>> {
        let (tables, buffer_bytes) = (self.buckets(0, 0, FIRST_BUCKETS), self.buffer_bytes());
        tables.add(begun.into_batches(), buffer_bytes).await?;
        memory.free();
        tables.add(rest, buffer_bytes).await?;
        let tables = tables.finish()?;
        // The build side's own input may have been holding the memory, so try again now that it has ended.
        if self.holds(&memory, Size::of(&tables).table_bytes()) {
            let batches = stream::iter(tables).flat_map(|bucket| bucket.read()).boxed();
            return self.in_memory(batches, memory).await;
        }
        let (probes, mut tasks) = (Arc::new(self.buckets(1, 0, FIRST_BUCKETS)), JoinSet::new());
        for input in self.probes()? {
            let probes = probes.clone();
            tasks.spawn(async move { probes.add(input, buffer_bytes).await });
        }
        while let Some(ended) = tasks.join_next().await {
            ended.map_err(|error| DataFusionError::ExecutionJoin(Box::new(error)))??;
        }
        metrics::counter!("redoubt_datafusion_spilled_joins_total").increment(1);
        Ok(self.in_pairs(tables, probes.finish()?))
    }
}
