//! INTERSECT ALL and EXCEPT ALL: outputs each distinct row as many times as its numbers of occurrences on the two sides
//! require.

use crate::run::BATCH_ROWS;
use arrow::array::{AsArray, RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use arrow::datatypes::Int64Type;
use datafusion_common::Result;
use datafusion_common::tree_node::TreeNodeRecursion;
use datafusion_execution::{SendableRecordBatchStream, TaskContext};
use datafusion_physical_expr::PhysicalExpr;
use datafusion_physical_plan::stream::RecordBatchStreamAdapter;
use datafusion_physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures_util::{TryStreamExt, stream};
use std::sync::Arc;
use std::{fmt, iter};

/// The node that repeats each input group as often as INTERSECT ALL or EXCEPT ALL requires. The last two input columns
/// are the group's total row count and its row count from the right side.
#[derive(Debug)]
pub(crate) struct RepeatExec {
    pub input: Arc<dyn ExecutionPlan>,
    pub is_intersect: bool,
}

fn repeat_rows_for_set_op(
    groups: RecordBatch,
    is_intersect: bool,
) -> impl Iterator<Item = Result<RecordBatch>> {
    let [all, right] =
        [2, 1].map(|back| groups.column(groups.num_columns() - back).as_primitive::<Int64Type>().clone());
    let mut rows = (0..groups.num_rows()).flat_map(move |row| {
        let (left, right) = (all.value(row) - right.value(row), right.value(row));
        iter::repeat_n(
            row as u32,
            if is_intersect { left.min(right) } else { (left - right).max(0) } as usize,
        )
    });
    iter::from_fn(move || {
        let rows: Vec<u32> = rows.by_ref().take(BATCH_ROWS).collect();
        (!rows.is_empty()).then(|| Ok(take_record_batch(&groups, &UInt32Array::from(rows))?))
    })
}

impl DisplayAs for RepeatExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for RepeatExec {
    fn name(&self) -> &str {
        "RepeatExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        mut children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(RepeatExec { input: children.swap_remove(0), ..*self }))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let (groups, intersects) = (self.input.execute(partition, context)?, self.is_intersect);
        let batches = groups
            .map_ok(move |groups| stream::iter(repeat_rows_for_set_op(groups, intersects)))
            .try_flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}
