//! Allows a plan node's input to be executed more than once. This is needed when a nested loop's inner side does not
//! fit in memory: the join then runs that input again and writes the rows to a file. Nodes retain state from an
//! execution, which has to be reset first: their channels, the rows that have matched, and the row groups already read.

use datafusion_common::Result;
use datafusion_common::tree_node::TreeNodeRecursion;
use datafusion_execution::{SendableRecordBatchStream, TaskContext};
use datafusion_physical_expr::PhysicalExpr;
use datafusion_physical_plan::execution_plan::reset_plan_states;
use datafusion_physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A node that allows a single-partition input to be executed more than once. The first execution runs the original
/// plan, and later ones run copies of it with their state reset.
#[derive(Debug)]
pub(crate) struct RerunExec {
    input: Arc<dyn ExecutionPlan>,
    has_run: AtomicBool,
}

impl RerunExec {
    pub(crate) fn wrap(input: Arc<dyn ExecutionPlan>) -> Arc<dyn ExecutionPlan> {
        Arc::new(RerunExec { input, has_run: AtomicBool::new(false) })
    }
}

impl DisplayAs for RerunExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for RerunExec {
    fn name(&self) -> &str {
        "RerunExec"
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
        Ok(RerunExec::wrap(children.swap_remove(0)))
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        if !self.has_run.swap(true, Ordering::Relaxed) {
            return self.input.execute(partition, context);
        }
        reset_plan_states(self.input.clone())?.execute(partition, context)
    }
}
