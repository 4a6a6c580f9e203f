//! Records a plan node's row count and time under its node ID, so that EXPLAIN ANALYZE can sum them over all read
//! replicas.

use datafusion_common::Result;
use datafusion_common::tree_node::TreeNodeRecursion;
use datafusion_execution::{SendableRecordBatchStream, TaskContext};
use datafusion_physical_expr::PhysicalExpr;
use datafusion_physical_plan::metrics::{ExecutionPlanMetricsSet, MetricBuilder, MetricsSet};
use datafusion_physical_plan::stream::RecordBatchStreamAdapter;
use datafusion_physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures_util::{StreamExt, stream};
use redoubt_plan::NodeId;
use redoubt_plan::explain::NodeStats;
use std::fmt;
use std::sync::Arc;
use std::task::Poll;
use std::time::Instant;

#[derive(Debug)]
pub(crate) struct NodeStatsExec {
    pub node: NodeId,
    pub input: Arc<dyn ExecutionPlan>,
    /// The metrics set shared by all nodes of a task.
    pub metrics: ExecutionPlanMetricsSet,
}

fn metric_names(node: NodeId) -> [String; 3] {
    ["loops", "rows", "nanoseconds"].map(|what| format!("{what} of {}", node.0))
}

/// Returns a node's statistics, summed over all tasks of a distributed query. Each task that ran the node counts as one
/// loop.
pub(super) fn sum_node_stats(meters: &MetricsSet, node: NodeId) -> NodeStats {
    let [loops, rows, nanoseconds] =
        metric_names(node).map(|name| meters.sum_by_name(&name).map_or(0, |sum| sum.as_usize() as u64));
    NodeStats { loops, rows, total_ms: nanoseconds as f64 / 1e6, ..NodeStats::default() }
}

impl DisplayAs for NodeStatsExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MeterExec({})", self.node.0)
    }
}

impl ExecutionPlan for NodeStatsExec {
    fn name(&self) -> &str {
        "MeterExec"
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
        Ok(Arc::new(NodeStatsExec { input: children.swap_remove(0), metrics: self.metrics.clone(), ..*self }))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let [loops, rows, nanoseconds] =
            metric_names(self.node).map(|name| MetricBuilder::new(&self.metrics).counter(name, partition));
        loops.add(usize::from(partition == 0));
        let mut input = self.input.execute(partition, context)?;
        let batches = stream::poll_fn(move |context| {
            let begun = Instant::now();
            let polled = input.poll_next_unpin(context);
            nanoseconds.add(begun.elapsed().as_nanos() as usize);
            if let Poll::Ready(Some(Ok(batch))) = &polled {
                rows.add(batch.num_rows());
            }
            polled
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}
