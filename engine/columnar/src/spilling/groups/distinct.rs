//! Spilling for `count(DISTINCT x)`. Values that do not fit in memory go to buckets together with their group numbers.
//! At the end, these pairs are deduplicated by an ordinary aggregation, and counted.

use super::{GroupTable, SPILL_BUCKET_COUNT, SpillingAggregator};
use crate::accumulate_distinct::DistinctCounts;
use crate::spilling::SpillingNodeContext;
use crate::spilling::buckets::BucketWriter;
use arrow::array::AsArray;
use arrow::datatypes::SchemaRef;
use datafusion_common::Result;
use datafusion_physical_expr::expressions::Column;
use datafusion_physical_plan::aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy};
use datafusion_physical_plan::empty::EmptyExec;
use futures_util::TryStreamExt;
use std::any::Any;
use std::sync::Arc;

/// The spilled values of each `count(DISTINCT x)` call in a hash aggregation's table of groups.
#[derive(Default)]
pub(super) struct DistinctSpills(Vec<Option<SpilledDistinctPairs>>);

struct SpilledDistinctPairs {
    aggregator: SpillingAggregator,
    buckets: BucketWriter,
}

fn distinct_accumulators(table: &mut GroupTable) -> impl Iterator<Item = &mut DistinctCounts> {
    table.accumulators.iter_mut().filter_map(|(call, _)| (call.as_mut() as &mut dyn Any).downcast_mut())
}

impl DistinctSpills {
    /// Spills the DISTINCT values seen so far, unless they take little memory.
    pub(super) fn spill(&mut self, operator: &SpillingNodeContext, table: &mut GroupTable) -> Result<()> {
        if distinct_accumulators(table).map(|counts| counts.seen_pairs_bytes()).sum::<usize>()
            <= operator.never_spill_threshold_bytes()
        {
            return Ok(());
        }
        self.0.resize_with(distinct_accumulators(table).count(), || None);
        for (counts, pairs) in distinct_accumulators(table).zip(&mut self.0) {
            for batch in counts.take_group_value_pairs() {
                let pairs = match &mut *pairs {
                    Some(pairs) => pairs,
                    none => none.insert(SpilledDistinctPairs::new(operator, batch.schema())?),
                };
                pairs.buckets.write(&batch)?;
            }
        }
        Ok(())
    }

    /// Completes the DISTINCT counts in `table` by deduplicating the values that were spilled and counting them.
    pub(super) async fn finish(&mut self, table: &mut GroupTable) -> Result<()> {
        let calls: Vec<_> = distinct_accumulators(table).zip(std::mem::take(&mut self.0)).collect();
        for (counts, pairs) in calls {
            let Some(SpilledDistinctPairs { aggregator, buckets }) = pairs else { continue };
            counts.take_group_value_pairs().try_for_each(|batch| buckets.write(&batch))?;
            let mut distinct = aggregator
                .into_result_stream(buckets.finish()?.into_iter().map(|bucket| (bucket.read(), 1)).collect());
            while let Some(batch) = distinct.try_next().await? {
                counts.increment_counts(batch.column(0).as_primitive());
            }
        }
        Ok(())
    }
}

impl SpilledDistinctPairs {
    fn new(operator: &SpillingNodeContext, schema: SchemaRef) -> Result<SpilledDistinctPairs> {
        let key = |at: usize| (Arc::new(Column::new(schema.field(at).name(), at)) as _, format!("g{at}"));
        let (by, input) = (PhysicalGroupBy::new_single(vec![key(0), key(1)]), EmptyExec::new(schema.clone()));
        let node =
            AggregateExec::try_new(AggregateMode::Single, by, vec![], vec![], Arc::new(input), schema)?;
        let aggregator =
            SpillingAggregator::new(SpillingNodeContext { node: Arc::new(node), ..operator.clone() })?;
        Ok(SpilledDistinctPairs {
            buckets: BucketWriter::new(aggregator.state_bucket_spec.clone(), 0, SPILL_BUCKET_COUNT),
            aggregator,
        })
    }
}
