//! Hash aggregation of one partition. When memory is exhausted, the groups' states are spilled to buckets and the table
//! is emptied. At the end, each bucket is aggregated separately in the same way.

mod distinct;
mod keys;
mod without_partial;

use super::buckets::{BatchStream, BucketSpec, BucketWriter, SpilledBucket, evaluate};
use super::{ExecPlanRef, SpillingNodeContext};
use crate::aggregate::PgAggregate;
use crate::program_exec::schema_of_types;
use crate::run::BATCH_ROWS;
use arrow::array::{ArrayRef, AsArray, RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use arrow::datatypes::SchemaRef;
use datafusion_common::Result;
use datafusion_execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion_expr::{EmitTo, GroupsAccumulator};
use datafusion_physical_expr::aggregate::AggregateFunctionExpr;
use datafusion_physical_expr::expressions::Column;
use datafusion_physical_plan::aggregates::group_values::GroupValues;
use datafusion_physical_plan::aggregates::{AggregateExec, AggregateMode};
use futures_util::{StreamExt, TryStreamExt, stream};
use keys::new_key_table;
use std::sync::Arc;

/// The number of groups that fit in the CPU cache.
const GROUPS_IN_CPU_CACHE: usize = 1 << 15;
/// A table with at most this many groups is never spilled, since even an empty table takes memory.
const MIN_GROUPS_TO_SPILL: usize = 256;
const SPILL_BUCKET_COUNT: usize = 32;

pub(super) fn execute_aggregation(input: BatchStream, operator: SpillingNodeContext) -> Result<BatchStream> {
    let has_parts = |function: &Arc<AggregateFunctionExpr>| {
        function
            .fun()
            .inner()
            .downcast_ref::<PgAggregate>()
            .is_some_and(|ours| ours.kind.supports_partial_aggregation())
    };
    Ok(match as_aggregate(&operator.node).aggr_expr().iter().all(has_parts) {
        true => SpillingAggregator::new(operator)?.into_result_stream(vec![(input, 0)]),
        false => without_partial::aggregate_stream(input, operator),
    })
}

fn as_aggregate(groups: &ExecPlanRef) -> &AggregateExec {
    groups.downcast_ref().expect("an aggregate")
}

/// The hash table of the groups in memory.
struct GroupTable {
    group_keys: Box<dyn GroupValues>,
    /// The accumulator of each aggregate call, with the number of columns in its state.
    accumulators: Vec<(Box<dyn GroupsAccumulator>, usize)>,
    /// The group index of each row of the last batch.
    group_indices: Vec<usize>,
}

impl GroupTable {
    fn new(groups: &ExecPlanRef) -> Result<GroupTable> {
        let (count, schema) = (as_aggregate(groups).group_expr().expr().len(), groups.schema());
        let keys = schema_of_types(schema.fields()[..count].iter().map(|key| key.data_type().clone()));
        let call = |function: &Arc<AggregateFunctionExpr>| {
            Ok((function.create_groups_accumulator()?, function.state_fields()?.len()))
        };
        let accumulators = as_aggregate(groups).aggr_expr().iter().map(call).collect::<Result<_>>()?;
        Ok(GroupTable { group_keys: new_key_table(keys)?, accumulators, group_indices: Vec::new() })
    }

    fn add_rows(&mut self, groups: &AggregateExec, batch: &RecordBatch) -> Result<()> {
        self.group_indices.resize(batch.num_rows(), 0);
        self.group_keys
            .intern(&evaluate(&groups.group_expr().input_exprs(), batch)?, &mut self.group_indices)?;
        for (((call, _), function), filter) in
            self.accumulators.iter_mut().zip(groups.aggr_expr()).zip(groups.filter_expr())
        {
            let (args, filter) =
                (evaluate(&function.expressions(), batch)?, evaluate(filter.as_slice(), batch)?);
            let filter = filter.first().map(|flags| flags.as_boolean());
            call.update_batch(&args, &self.group_indices, filter, self.group_keys.len())?;
        }
        Ok(())
    }

    /// Merges a batch of partial states, whose columns are the keys followed by the states.
    fn add_states(&mut self, groups: &AggregateExec, batch: &RecordBatch) -> Result<()> {
        let (keys, mut states) = batch.columns().split_at(groups.group_expr().expr().len());
        self.group_keys.intern(keys, &mut self.group_indices)?;
        for (call, width) in &mut self.accumulators {
            let own = states.split_off(..*width).expect("every call has its columns");
            call.merge_batch(own, &self.group_indices, self.group_keys.len())?;
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        self.group_keys.size() + self.accumulators.iter().map(|(call, _)| call.size()).sum::<usize>()
    }

    /// Whether most rows of the last batch belong to recently created groups, as when keys are unique or clustered.
    fn most_rows_are_in_recent_groups(&self) -> bool {
        let old = self.group_keys.len().saturating_sub(GROUPS_IN_CPU_CACHE);
        self.group_indices.iter().filter(|group| **group < old).count() * 2 < self.group_indices.len()
    }

    /// Empties the table of groups. Returns the key columns, followed by the columns that `emit` returns for each
    /// aggregate call.
    fn drain(
        &mut self,
        schema: &SchemaRef,
        emit: fn(&mut dyn GroupsAccumulator) -> Result<Vec<ArrayRef>>,
    ) -> Result<RecordBatch> {
        let mut columns = self.group_keys.emit(EmitTo::All)?;
        self.group_keys.clear_shrink(0);
        for (call, _) in &mut self.accumulators {
            columns.extend(emit(call.as_mut())?);
        }
        Ok(RecordBatch::try_new(schema.clone(), columns)?)
    }

    fn take_results(&mut self, groups: &ExecPlanRef) -> Result<RecordBatch> {
        self.drain(&groups.schema(), |call| Ok(vec![call.evaluate(EmitTo::All)?]))
    }
}

struct SpillingAggregator {
    operator: SpillingNodeContext,
    table: GroupTable,
    state_bucket_spec: BucketSpec,
    memory: MemoryReservation,
    /// The inputs still to be aggregated, each with the number of times it has been partitioned.
    pending_inputs: Vec<(BatchStream, u64)>,
}

impl SpillingAggregator {
    fn new(operator: SpillingNodeContext) -> Result<SpillingAggregator> {
        let (groups, context) = (&operator.node, &operator.context);
        let (count, schema) = (as_aggregate(groups).group_expr().expr().len(), groups.schema());
        let mut types: Vec<_> = schema.fields()[..count].iter().map(|key| key.data_type().clone()).collect();
        for function in as_aggregate(groups).aggr_expr() {
            types.extend(function.state_fields()?.iter().map(|field| field.data_type().clone()));
        }
        let state_bucket_spec = BucketSpec {
            env: context.runtime_env(),
            schema: schema_of_types(types),
            keys: (0..count).map(|at| Arc::new(Column::new(&format!("c{at}"), at)) as _).collect(),
            nulls_go_to_any_bucket: false,
            compute_time: operator.compute_time(),
        };
        Ok(SpillingAggregator {
            table: GroupTable::new(groups)?,
            state_bucket_spec,
            memory: MemoryConsumer::new("groups").with_can_spill(true).register(context.memory_pool()),
            pending_inputs: Vec::new(),
            operator,
        })
    }

    fn into_result_stream(self, pending_inputs: Vec<(BatchStream, u64)>) -> BatchStream {
        stream::try_unfold(SpillingAggregator { pending_inputs, ..self }, SpillingAggregator::next_results)
            .try_flatten()
            .boxed()
    }

    /// Returns the next part of the results, or `None` at the end.
    async fn next_results(mut self) -> Result<Option<(BatchStream, SpillingAggregator)>> {
        self.memory.free();
        while let Some((input, level)) = self.pending_inputs.pop() {
            let buckets =
                self.aggregate_input(input, level).await?.into_iter().filter(|bucket| bucket.rows > 0);
            self.pending_inputs.extend(buckets.map(|bucket| (bucket.read(), level + 1)));
            if !self.table.group_keys.is_empty() {
                let timer = self.state_bucket_spec.compute_time.timer();
                let all = self.table.take_results(&self.operator.node)?;
                timer.done();
                self.memory.resize(self.memory.size().min(all.get_array_memory_size()));
                return Ok(Some((split_batch(all), self)));
            }
        }
        Ok(None)
    }

    /// Aggregates an input. If its groups fit in memory, leaves them in the hash table. Otherwise spills them and
    /// returns the buckets.
    async fn aggregate_input(&mut self, mut input: BatchStream, level: u64) -> Result<Vec<SpilledBucket>> {
        let has_states =
            level > 0 || *as_aggregate(&self.operator.node).mode() == AggregateMode::FinalPartitioned;
        let add = if has_states { GroupTable::add_states } else { GroupTable::add_rows };
        let (mut buckets, mut max_groups) = (None, usize::MAX);
        while let Some(batch) = input.try_next().await? {
            let timer = self.state_bucket_spec.compute_time.timer();
            add(&mut self.table, as_aggregate(&self.operator.node), &batch)?;
            timer.done();
            if self.table.group_keys.len() <= max_groups && self.try_reserve_table_memory() {
                continue;
            }
            if buckets.is_none() && self.table.most_rows_are_in_recent_groups() {
                max_groups = GROUPS_IN_CPU_CACHE;
            }
            self.spill(buckets.get_or_insert_with(|| {
                BucketWriter::new(self.state_bucket_spec.clone(), level, SPILL_BUCKET_COUNT)
            }))
            .await?;
        }
        let Some(buckets) = buckets else { return Ok(Vec::new()) };
        self.spill(&buckets).await?;
        buckets.finish()
    }

    fn try_reserve_table_memory(&self) -> bool {
        let bytes = self.table.bytes();
        if self.table.group_keys.len() <= MIN_GROUPS_TO_SPILL {
            self.memory.resize(bytes);
        }
        self.operator.try_reserve(&self.memory, bytes)
    }

    async fn spill(&mut self, buckets: &BucketWriter) -> Result<()> {
        if self.table.group_keys.is_empty() {
            return Ok(());
        }
        let timer = self.state_bucket_spec.compute_time.timer();
        let all = self.table.drain(&self.state_bucket_spec.schema, |call| call.state(EmitTo::All))?;
        timer.done();
        let parts = all.num_rows().div_ceil(2 * GROUPS_IN_CPU_CACHE);
        for part in 0..parts {
            let [start, end] = [part, part + 1].map(|at| all.num_rows() * at / parts);
            buckets.write(&all.slice(start, end - start))?;
            tokio::task::yield_now().await;
        }
        self.memory.free();
        Ok(())
    }
}

/// Splits a large batch by copying, because a slice would be charged for the memory of the whole batch.
fn split_batch(all: RecordBatch) -> BatchStream {
    let count = all.num_rows();
    if count <= BATCH_ROWS {
        return stream::iter([Ok(all)]).boxed();
    }
    let batch = move |start: usize| {
        let rows = UInt32Array::from_iter_values(start as u32..count.min(start + BATCH_ROWS) as u32);
        Ok(take_record_batch(&all, &rows)?)
    };
    stream::iter((0..count).step_by(BATCH_ROWS)).map(batch).boxed()
}
