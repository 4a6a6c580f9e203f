//! Hash aggregation of one partition. When memory is exhausted, the groups' states are spilled to buckets and the table
//! is emptied. At the end, each bucket is aggregated separately in the same way.

mod distinct;
mod keys;
mod without_parts;

use super::buckets::{Batches, Bucket, Buckets, Division, evaluate};
use super::{Exec, Run};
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
use keys::table_of;
use std::sync::Arc;

/// The number of groups that fit in the CPU cache.
const FEW_GROUPS: usize = 1 << 15;
/// A table with at most this many groups is never spilled, since even an empty table takes memory.
const MIN_GROUPS: usize = 256;
const BUCKETS: usize = 32;

pub(super) fn execute(input: Batches, run: Run) -> Result<Batches> {
    let has_parts = |function: &Arc<AggregateFunctionExpr>| {
        function.fun().inner().downcast_ref::<PgAggregate>().is_some_and(|ours| ours.kind.has_parts())
    };
    Ok(match described(&run.node).aggr_expr().iter().all(has_parts) {
        true => Grouping::new(run)?.results(vec![(input, 0)]),
        false => without_parts::execute(input, run),
    })
}

fn described(groups: &Exec) -> &AggregateExec {
    groups.downcast_ref().expect("an aggregate")
}

/// The hash table of the groups in memory.
struct Table {
    keys: Box<dyn GroupValues>,
    /// The accumulator of each aggregate call, with the number of columns in its state.
    calls: Vec<(Box<dyn GroupsAccumulator>, usize)>,
    /// The group index of each row of the last batch.
    of_rows: Vec<usize>,
}

impl Table {
    fn new(groups: &Exec) -> Result<Table> {
        let (count, schema) = (described(groups).group_expr().expr().len(), groups.schema());
        let keys = schema_of_types(schema.fields()[..count].iter().map(|key| key.data_type().clone()));
        let call = |function: &Arc<AggregateFunctionExpr>| {
            Ok((function.create_groups_accumulator()?, function.state_fields()?.len()))
        };
        let calls = described(groups).aggr_expr().iter().map(call).collect::<Result<_>>()?;
        Ok(Table { keys: table_of(keys)?, calls, of_rows: Vec::new() })
    }

    fn add_rows(&mut self, groups: &AggregateExec, batch: &RecordBatch) -> Result<()> {
        self.of_rows.resize(batch.num_rows(), 0);
        self.keys.intern(&evaluate(&groups.group_expr().input_exprs(), batch)?, &mut self.of_rows)?;
        for (((call, _), function), filter) in
            self.calls.iter_mut().zip(groups.aggr_expr()).zip(groups.filter_expr())
        {
            let (args, filter) =
                (evaluate(&function.expressions(), batch)?, evaluate(filter.as_slice(), batch)?);
            let filter = filter.first().map(|flags| flags.as_boolean());
            call.update_batch(&args, &self.of_rows, filter, self.keys.len())?;
        }
        Ok(())
    }

    /// Merges a batch of partial states, whose columns are the keys followed by the states.
    fn add_states(&mut self, groups: &AggregateExec, batch: &RecordBatch) -> Result<()> {
        let (keys, mut states) = batch.columns().split_at(groups.group_expr().expr().len());
        self.keys.intern(keys, &mut self.of_rows)?;
        for (call, width) in &mut self.calls {
            let own = states.split_off(..*width).expect("every call has its columns");
            call.merge_batch(own, &self.of_rows, self.keys.len())?;
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        self.keys.size() + self.calls.iter().map(|(call, _)| call.size()).sum::<usize>()
    }

    /// Whether most rows of the last batch belong to recently created groups, as when keys are unique or clustered.
    fn is_past_old_groups(&self) -> bool {
        let old = self.keys.len().saturating_sub(FEW_GROUPS);
        self.of_rows.iter().filter(|group| **group < old).count() * 2 < self.of_rows.len()
    }

    /// Empties the table and returns the keys, followed by the columns that `emit` returns for each call.
    fn take(
        &mut self,
        schema: &SchemaRef,
        emit: fn(&mut dyn GroupsAccumulator) -> Result<Vec<ArrayRef>>,
    ) -> Result<RecordBatch> {
        let mut columns = self.keys.emit(EmitTo::All)?;
        self.keys.clear_shrink(0);
        for (call, _) in &mut self.calls {
            columns.extend(emit(call.as_mut())?);
        }
        Ok(RecordBatch::try_new(schema.clone(), columns)?)
    }

    fn take_results(&mut self, groups: &Exec) -> Result<RecordBatch> {
        self.take(&groups.schema(), |call| Ok(vec![call.evaluate(EmitTo::All)?]))
    }
}

struct Grouping {
    run: Run,
    table: Table,
    states: Division,
    memory: MemoryReservation,
    /// The inputs still to be aggregated, each with the number of times it has been partitioned.
    inputs: Vec<(Batches, u64)>,
}

impl Grouping {
    fn new(run: Run) -> Result<Grouping> {
        let (groups, context) = (&run.node, &run.context);
        let (count, schema) = (described(groups).group_expr().expr().len(), groups.schema());
        let mut types: Vec<_> = schema.fields()[..count].iter().map(|key| key.data_type().clone()).collect();
        for function in described(groups).aggr_expr() {
            types.extend(function.state_fields()?.iter().map(|field| field.data_type().clone()));
        }
        let states = Division {
            env: context.runtime_env(),
            schema: schema_of_types(types),
            keys: (0..count).map(|at| Arc::new(Column::new(&format!("c{at}"), at)) as _).collect(),
            spreads_nulls: false,
            time: run.time(),
        };
        Ok(Grouping {
            table: Table::new(groups)?,
            states,
            memory: MemoryConsumer::new("groups").with_can_spill(true).register(context.memory_pool()),
            inputs: Vec::new(),
            run,
        })
    }

    fn results(self, inputs: Vec<(Batches, u64)>) -> Batches {
        stream::try_unfold(Grouping { inputs, ..self }, Grouping::next).try_flatten().boxed()
    }

    /// Returns the next part of the results, or `None` at the end.
    async fn next(mut self) -> Result<Option<(Batches, Grouping)>> {
        self.memory.free();
        while let Some((input, level)) = self.inputs.pop() {
            let buckets = self.group(input, level).await?.into_iter().filter(|bucket| bucket.rows > 0);
            self.inputs.extend(buckets.map(|bucket| (bucket.read(), level + 1)));
            if !self.table.keys.is_empty() {
                let timer = self.states.time.timer();
                let all = self.table.take_results(&self.run.node)?;
                timer.done();
                self.memory.resize(self.memory.size().min(all.get_array_memory_size()));
                return Ok(Some((in_batches(all), self)));
            }
        }
        Ok(None)
    }

    /// Aggregates an input. Leaves its groups in the table if they fit, and otherwise returns them in buckets.
    async fn group(&mut self, mut input: Batches, level: u64) -> Result<Vec<Bucket>> {
        let has_states = level > 0 || *described(&self.run.node).mode() == AggregateMode::FinalPartitioned;
        let add = if has_states { Table::add_states } else { Table::add_rows };
        let (mut buckets, mut max_groups) = (None, usize::MAX);
        while let Some(batch) = input.try_next().await? {
            let timer = self.states.time.timer();
            add(&mut self.table, described(&self.run.node), &batch)?;
            timer.done();
            if self.table.keys.len() <= max_groups && self.holds_table() {
                continue;
            }
            if buckets.is_none() && self.table.is_past_old_groups() {
                max_groups = FEW_GROUPS;
            }
            self.spill(buckets.get_or_insert_with(|| Buckets::new(self.states.clone(), level, BUCKETS)))
                .await?;
        }
        let Some(buckets) = buckets else { return Ok(Vec::new()) };
        self.spill(&buckets).await?;
        buckets.finish()
    }

    fn holds_table(&self) -> bool {
        let bytes = self.table.bytes();
        if self.table.keys.len() <= MIN_GROUPS {
            self.memory.resize(bytes);
        }
        self.run.reserves(&self.memory, bytes)
    }

    async fn spill(&mut self, buckets: &Buckets) -> Result<()> {
        if self.table.keys.is_empty() {
            return Ok(());
        }
        let timer = self.states.time.timer();
        let all = self.table.take(&self.states.schema, |call| call.state(EmitTo::All))?;
        timer.done();
        let parts = all.num_rows().div_ceil(2 * FEW_GROUPS);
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
fn in_batches(all: RecordBatch) -> Batches {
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
