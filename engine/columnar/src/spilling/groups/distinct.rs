//! Spilling for `count(DISTINCT x)`. Values that do not fit in memory go to buckets together with their group numbers.
//! At the end, these pairs are deduplicated by an ordinary aggregation, and counted.

use super::{BUCKETS, Grouping, Table};
use crate::accumulate_distinct::DistinctCounts;
use crate::spilling::Run;
use crate::spilling::buckets::Buckets;
use arrow::array::AsArray;
use arrow::datatypes::SchemaRef;
use datafusion_common::Result;
use datafusion_physical_expr::expressions::Column;
use datafusion_physical_plan::aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy};
use datafusion_physical_plan::empty::EmptyExec;
use futures_util::TryStreamExt;
use std::any::Any;
use std::sync::Arc;

/// The spilled values of each `count(DISTINCT x)` call of a group table.
#[derive(Default)]
pub(super) struct Distincts(Vec<Option<Pairs>>);

struct Pairs {
    grouping: Grouping,
    buckets: Buckets,
}

fn counts_of(table: &mut Table) -> impl Iterator<Item = &mut DistinctCounts> {
    table.calls.iter_mut().filter_map(|(call, _)| (call.as_mut() as &mut dyn Any).downcast_mut())
}

impl Distincts {
    /// Spills the values seen so far, unless they take little memory.
    pub(super) fn spill(&mut self, run: &Run, table: &mut Table) -> Result<()> {
        if counts_of(table).map(|counts| counts.seen_bytes()).sum::<usize>() <= run.small_bytes() {
            return Ok(());
        }
        self.0.resize_with(counts_of(table).count(), || None);
        for (counts, pairs) in counts_of(table).zip(&mut self.0) {
            for batch in counts.take_seen() {
                let pairs = match &mut *pairs {
                    Some(pairs) => pairs,
                    none => none.insert(Pairs::new(run, batch.schema())?),
                };
                pairs.buckets.write(&batch)?;
            }
        }
        Ok(())
    }

    /// Adds the spilled values to the table's counts.
    pub(super) async fn finish(&mut self, table: &mut Table) -> Result<()> {
        let calls: Vec<_> = counts_of(table).zip(std::mem::take(&mut self.0)).collect();
        for (counts, pairs) in calls {
            let Some(Pairs { grouping, buckets }) = pairs else { continue };
            counts.take_seen().try_for_each(|batch| buckets.write(&batch))?;
            let mut distinct =
                grouping.results(buckets.finish()?.into_iter().map(|bucket| (bucket.read(), 1)).collect());
            while let Some(batch) = distinct.try_next().await? {
                counts.count_once(batch.column(0).as_primitive());
            }
        }
        Ok(())
    }
}

impl Pairs {
    fn new(run: &Run, schema: SchemaRef) -> Result<Pairs> {
        let key = |at: usize| (Arc::new(Column::new(schema.field(at).name(), at)) as _, format!("g{at}"));
        let (by, input) = (PhysicalGroupBy::new_single(vec![key(0), key(1)]), EmptyExec::new(schema.clone()));
        let node =
            AggregateExec::try_new(AggregateMode::Single, by, vec![], vec![], Arc::new(input), schema)?;
        let grouping = Grouping::new(Run { node: Arc::new(node), ..run.clone() })?;
        Ok(Pairs { buckets: Buckets::new(grouping.states.clone(), 0, BUCKETS), grouping })
    }
}
