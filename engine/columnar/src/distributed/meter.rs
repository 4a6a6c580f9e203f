//! Records a plan node's row count and time under its node ID, so that EXPLAIN ANALYZE can sum them over all read
//! replicas.

use crate::measures::{MEASURE_NAMES, measure, with_measures};
use datafusion_common::Result;
use datafusion_common::tree_node::TreeNodeRecursion;
use datafusion_execution::{SendableRecordBatchStream, TaskContext};
use datafusion_physical_expr::PhysicalExpr;
use datafusion_physical_plan::metrics::{
    ExecutionPlanMetricsSet, Gauge, MetricBuilder, MetricValue, MetricsSet,
};
use datafusion_physical_plan::stream::RecordBatchStreamAdapter;
use datafusion_physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures_util::{StreamExt, stream};
use redoubt_plan::explain::NodeStats;
use redoubt_plan::{NodeId, NodeKind};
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
    /// The node's measures over all partitions, as of its last batch.
    measures: [Gauge; MEASURE_NAMES.len()],
}

impl NodeStatsExec {
    pub(crate) fn new(node: NodeId, input: Arc<dyn ExecutionPlan>, metrics: ExecutionPlanMetricsSet) -> Self {
        NodeStatsExec { node, input, metrics, measures: std::array::from_fn(|_| Gauge::new()) }
    }
}

fn measure_names(node: NodeId) -> [String; MEASURE_NAMES.len()] {
    MEASURE_NAMES.map(|what| format!("{what} of {}", node.0))
}

fn metric_names(node: NodeId) -> [String; 3] {
    ["loops", "rows", "nanoseconds"].map(|what| format!("{what} of {}", node.0))
}

/// Returns a node's statistics, summed over all tasks of a distributed query. Each task that ran the node counts as one
/// loop.
pub(super) fn sum_node_stats(meters: &MetricsSet, node: NodeId, kind: &NodeKind) -> NodeStats {
    let sum = |name: String| meters.sum_by_name(&name).map_or(0, |sum| sum.as_usize());
    let [loops, rows, nanoseconds] = metric_names(node).map(|name| sum(name) as u64);
    let stats = NodeStats { loops, rows, total_ms: nanoseconds as f64 / 1e6, ..NodeStats::default() };
    with_measures(stats, kind, measure_names(node).map(sum))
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
        Ok(Arc::new(NodeStatsExec::new(self.node, children.swap_remove(0), self.metrics.clone())))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let [loops, rows, nanoseconds] =
            metric_names(self.node).map(|name| MetricBuilder::new(&self.metrics).counter(name, partition));
        loops.add(usize::from(partition == 0));
        if partition == 0 {
            for (name, gauge) in measure_names(self.node).into_iter().zip(self.measures.clone()) {
                MetricBuilder::new(&self.metrics).build(MetricValue::Gauge { name: name.into(), gauge });
            }
        }
        let mut measured = Some(self.input.clone());
        let gauges = self.measures.clone();
        let mut input = self.input.execute(partition, context)?;
        let batches = stream::poll_fn(move |context| {
            let begun = Instant::now();
            let polled = input.poll_next_unpin(context);
            nanoseconds.add(begun.elapsed().as_nanos() as usize);
            if let Poll::Ready(Some(Ok(batch))) = &polled {
                rows.add(batch.num_rows());
            }
            if let (Poll::Ready(next), Some(exec)) = (&polled, &measured) {
                gauges.iter().zip(measure(exec)).for_each(|(gauge, value)| gauge.set_max(value));
                // A finished stream may be kept for a while, but the plan's hash tables must not be.
                measured.take_if(|_| !matches!(next, Some(Ok(_))));
            }
            polled
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}
