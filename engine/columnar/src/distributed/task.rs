//! The part of a distributed query's stage that one read replica runs. It appears as a leaf to
//! `datafusion-distributed`, whose own codec cannot encode this crate's expressions and aggregates.

use crate::error::{encode_for_coordinator, to_datafusion};
use datafusion_common::tree_node::TreeNodeRecursion;
use datafusion_common::{Result, internal_datafusion_err};
use datafusion_execution::{SendableRecordBatchStream, TaskContext};
use datafusion_physical_expr::PhysicalExpr;
use datafusion_physical_plan::metrics::{ExecutionPlanMetricsSet, MetricsSet};
use datafusion_physical_plan::stream::RecordBatchStreamAdapter;
use datafusion_physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, PlanProperties,
};
use futures_util::{StreamExt, stream};
use parking_lot::Mutex;
use redoubt_txn::Snapshot;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::task::{Poll, ready};

#[derive(Debug)]
pub(super) struct TaskExec {
    /// One reference to the plan for each partition that has not started yet. Each is released when its partition
    /// starts. Otherwise the plan's hash tables would outlive the query, because `datafusion-distributed` keeps this
    /// node for a while afterwards.
    plans: Mutex<Vec<Option<Arc<dyn ExecutionPlan>>>>,
    properties: Arc<PlanProperties>,
    snapshot: Snapshot,
    metrics: ExecutionPlanMetricsSet,
}

impl TaskExec {
    pub(super) fn new(
        plan: Arc<dyn ExecutionPlan>,
        snapshot: Snapshot,
        metrics: ExecutionPlanMetricsSet,
    ) -> Self {
        let plans = Mutex::new(vec![Some(plan.clone()); plan.output_partitioning().partition_count()]);
        TaskExec { plans, properties: plan.properties().clone(), snapshot, metrics }
    }

    pub(super) fn take_plan(&self, partition: usize) -> Result<Arc<dyn ExecutionPlan>> {
        let plan = self.plans.lock().get_mut(partition).and_then(Option::take);
        plan.ok_or_else(|| internal_datafusion_err!("partition {partition} of a task is asked for twice"))
    }

    pub(super) fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }
}

impl DisplayAs for TaskExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for TaskExec {
    fn name(&self) -> &str {
        "TaskExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, _: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let (plan, snapshot) = (self.take_plan(partition)?, self.snapshot.clone());
        // The library treats a panicked stream as finished, so a partial result would be taken as complete.
        let mut input = AssertUnwindSafe(plan.execute(partition, context)?).catch_unwind();
        let mut running = Some(plan);
        let batches = stream::poll_fn(move |context| {
            if running.is_none() {
                return Poll::Ready(None);
            }
            let next = ready!(input.poll_next_unpin(context)).map(|caught| {
                caught.unwrap_or_else(|_| Err(internal_datafusion_err!("a task has panicked")))
            });
            let next = snapshot.check_borrowed_not_too_old().map_err(to_datafusion).and(next.transpose());
            running.take_if(|_| !matches!(next, Ok(Some(_))));
            Poll::Ready(next.map_err(|error| encode_for_coordinator(&error)).transpose())
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }
}
