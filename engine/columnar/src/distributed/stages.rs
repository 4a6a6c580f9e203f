//! Splits a plan into stages at the points where rows cross between instances.
//!
//! Every read replica can read every table. So a stage splits one input among its tasks, and each task gets the other
//! inputs in full: it reads them itself if they are small, and receives them by broadcast otherwise.

use super::NodeStatsExec;
use crate::heap_scan::HeapScanExec;
use crate::program_exec::ProgramExec;
use crate::rerun::RerunExec;
use crate::window::WindowExec;
use datafusion_common::{JoinType, Result};
use datafusion_distributed::{BroadcastExec, NetworkBroadcastExec, NetworkCoalesceExec, NetworkShuffleExec};
use datafusion_physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion_physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion_physical_plan::execution_plan::{ChildrenPropertiesMode, ReplaceChildrenOptions};
use datafusion_physical_plan::joins::{HashJoinExec, NestedLoopJoinExec};
use datafusion_physical_plan::limit::GlobalLimitExec;
use datafusion_physical_plan::repartition::RepartitionExec;
use datafusion_physical_plan::sorts::sort_preserving_merge::SortPreservingMergeExec;
use datafusion_physical_plan::streaming::StreamingTableExec;
use datafusion_physical_plan::union::UnionExec;
use datafusion_physical_plan::{ExecutionPlan, ExecutionPlanProperties};
use std::sync::Arc;

type ExecPlanRef = Arc<dyn ExecutionPlan>;

/// Where a plan node runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TaskPlacement {
    /// The node runs in whichever task needs its rows, and its subtree is left unchanged.
    InAnyTask,
    /// The plan node runs in every task of its stage, and each task processes a share of the rows. Such a node has
    /// several partitions, so the plan already merges them below any ancestor that needs all rows together.
    Distributed,
    /// The node runs in a single task, which receives rows from other tasks.
    SingleGatherTask,
}

#[derive(Clone, Copy)]
pub(super) struct StagePlanner {
    pub task_count: usize,
    pub min_blocks_to_split_scan: u32,
}

impl StagePlanner {
    /// Inserts network boundaries into a single-partition plan. Returns `None` if no scan is large enough to
    /// distribute.
    pub(super) fn split_into_stages(self, plan: &ExecPlanRef) -> Result<Option<ExecPlanRef>> {
        let (plan, placement) = self.place_node(plan)?;
        assert!(placement != TaskPlacement::Distributed, "the top has one partition");
        Ok((placement == TaskPlacement::SingleGatherTask).then_some(plan))
    }

    fn place_node(self, node: &ExecPlanRef) -> Result<(ExecPlanRef, TaskPlacement)> {
        if let Some(scan) = node.downcast_ref::<HeapScanExec>() {
            let is_large =
                scan.table_blocks >= self.min_blocks_to_split_scan && has_multiple_partitions(node);
            let divided = || {
                (Arc::new(scan.split_among_tasks(self.task_count)) as ExecPlanRef, TaskPlacement::Distributed)
            };
            return Ok(if is_large { divided() } else { (node.clone(), TaskPlacement::InAnyTask) });
        }
        if node.is::<StreamingTableExec>() {
            return Ok((node.clone(), TaskPlacement::InAnyTask));
        }
        if let Some(join) = node.downcast_ref::<HashJoinExec>() {
            return self.place_join(node, *join.join_type());
        }
        if let Some(join) = node.downcast_ref::<NestedLoopJoinExec>() {
            return self.place_join(node, *join.join_type());
        }
        if node.is::<UnionExec>() {
            return self.place_union(node);
        }
        let (input, placement) = self.place_node(node.children()[0])?;
        Ok(match placement {
            TaskPlacement::InAnyTask => (node.clone(), placement),
            TaskPlacement::SingleGatherTask => (with_children(node, [input])?, placement),
            // Partial aggregation returns few rows, so they are gathered in one task.
            TaskPlacement::Distributed
                if node.is::<CoalescePartitionsExec>() || repartitions_partial_aggregate(node) =>
            {
                (with_children(node, [self.gather(input)?])?, TaskPlacement::SingleGatherTask)
            }
            // Each task merges its own partitions first. They share a network buffer, which a single partition could
            // fill.
            TaskPlacement::Distributed if node.is::<SortPreservingMergeExec>() => (
                with_children(node, [self.gather(with_children(node, [input])?)?])?,
                TaskPlacement::SingleGatherTask,
            ),
            TaskPlacement::Distributed if node.is::<RepartitionExec>() => (
                Arc::new(NetworkShuffleExec::try_new(with_children(node, [input])?, self.task_count)?),
                placement,
            ),
            TaskPlacement::Distributed => (with_children(node, [input])?, placement),
        })
    }

    fn gather(self, distributed: ExecPlanRef) -> Result<ExecPlanRef> {
        Ok(Arc::new(NetworkCoalesceExec::try_new(distributed, self.task_count, 1)?))
    }

    /// Decides where a join runs. An outer, semi or anti join can be distributed only by splitting the side whose rows
    /// it preserves. An inner join can be distributed by splitting its probe side.
    fn place_join(self, node: &ExecPlanRef, kind: JoinType) -> Result<(ExecPlanRef, TaskPlacement)> {
        let (table, probe) = (node.children()[0], node.children()[1]);
        let (placed_probe, probe_place) = self.place_node(probe)?;
        let by_probe =
            matches!(kind, JoinType::Inner | JoinType::Right | JoinType::RightSemi | JoinType::RightAnti);
        if by_probe && probe_place == TaskPlacement::Distributed && can_run_remotely(table) {
            return Ok((
                with_children(node, [self.broadcast(table)?, placed_probe])?,
                TaskPlacement::Distributed,
            ));
        }
        let by_table = matches!(kind, JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti);
        if by_table
            && has_multiple_partitions(node)
            && is_same_on_every_instance(probe)
            && let (rows, TaskPlacement::Distributed) = self.place_node(unwrap_build_input(table))?
        {
            return Ok((
                with_children(node, [replace_build_input(table, rows)?, probe.clone()])?,
                TaskPlacement::Distributed,
            ));
        }
        // The probe side's rows are not gathered, because its scans could then not filter by the build side's keys.
        let (probe, probe_place) = if probe_place == TaskPlacement::Distributed {
            (probe.clone(), TaskPlacement::InAnyTask)
        } else {
            (placed_probe, probe_place)
        };
        Ok(match (self.place_node(table)?, probe_place) {
            ((_, TaskPlacement::InAnyTask), TaskPlacement::InAnyTask) => {
                (node.clone(), TaskPlacement::InAnyTask)
            }
            ((table, _), _) => (with_children(node, [table, probe])?, TaskPlacement::SingleGatherTask),
        })
    }

    /// Makes a join's build side available in full to every task.
    fn broadcast(self, build_side: &ExecPlanRef) -> Result<ExecPlanRef> {
        let (rows, place) = self.place_node(unwrap_build_input(build_side))?;
        if place == TaskPlacement::InAnyTask && is_same_on_every_instance(build_side) {
            return Ok(build_side.clone());
        }
        let producers = if place == TaskPlacement::Distributed { self.task_count } else { 1 };
        // `datafusion-distributed` multiplies this count by the number of consuming tasks.
        let rows = Arc::new(BroadcastExec::new(rows, 1));
        replace_build_input(build_side, Arc::new(NetworkBroadcastExec::try_new(rows, producers)?))
    }

    /// Decides where a union runs. Either all of its inputs are distributed across tasks, or none is.
    fn place_union(self, node: &ExecPlanRef) -> Result<(ExecPlanRef, TaskPlacement)> {
        let placed =
            node.children().into_iter().map(|input| self.place_node(input)).collect::<Result<Vec<_>>>()?;
        if placed.iter().all(|(_, place)| *place == TaskPlacement::InAnyTask) {
            return Ok((node.clone(), TaskPlacement::InAnyTask));
        }
        let mut divided = Vec::new();
        for (input, place) in &placed {
            divided.extend(if *place == TaskPlacement::Distributed {
                Some(input.clone())
            } else {
                self.distribute_scan(input)?
            });
        }
        if divided.len() == placed.len() {
            return Ok((with_children(node, divided)?, TaskPlacement::Distributed));
        }
        let whole =
            |(input, place)| if place == TaskPlacement::Distributed { self.gather(input) } else { Ok(input) };
        Ok((
            with_children(node, placed.into_iter().map(whole).collect::<Result<Vec<_>>>()?)?,
            TaskPlacement::SingleGatherTask,
        ))
    }

    /// Distributes a subtree that only scans, filters and projects a table, even if the table is small. Returns `None`
    /// for other subtrees.
    fn distribute_scan(self, node: &ExecPlanRef) -> Result<Option<ExecPlanRef>> {
        if let Some(scan) = node.downcast_ref::<HeapScanExec>() {
            return Ok(Some(Arc::new(scan.split_among_tasks(self.task_count))));
        }
        if !node.is::<ProgramExec>() && !node.is::<NodeStatsExec>() {
            return Ok(None);
        }
        self.distribute_scan(node.children()[0])?.map(|input| with_children(node, [input])).transpose()
    }
}

fn with_children(node: &ExecPlanRef, inputs: impl IntoIterator<Item = ExecPlanRef>) -> Result<ExecPlanRef> {
    let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute);
    node.clone().replace_children(inputs.into_iter().collect(), options)
}

fn has_multiple_partitions(node: &ExecPlanRef) -> bool {
    node.output_partitioning().partition_count() > 1
}

fn repartitions_partial_aggregate(node: &ExecPlanRef) -> bool {
    let groups = node.children()[0].downcast_ref::<AggregateExec>();
    node.is::<RepartitionExec>() && groups.is_some_and(|groups| *groups.mode() == AggregateMode::Partial)
}

fn has_build_side_wrapper(build_side: &ExecPlanRef) -> bool {
    build_side.is::<ProgramExec>() || build_side.is::<RerunExec>()
}

/// Returns a join's build input, below the nodes that merge its partitions and compute its keys.
fn unwrap_build_input(build_side: &ExecPlanRef) -> &ExecPlanRef {
    let merged = if has_build_side_wrapper(build_side) { build_side.children()[0] } else { build_side };
    if merged.is::<CoalescePartitionsExec>() { merged.children()[0] } else { merged }
}

/// Rebuilds a join's build side with `rows` as its input. The node that collects the join keys stays in the join's
/// task, so that the scans in that task can filter by them.
fn replace_build_input(build_side: &ExecPlanRef, rows: ExecPlanRef) -> Result<ExecPlanRef> {
    let merged: ExecPlanRef = Arc::new(CoalescePartitionsExec::new(rows));
    if has_build_side_wrapper(build_side) { with_children(build_side, [merged]) } else { Ok(merged) }
}

fn any_node(node: &ExecPlanRef, predicate: fn(&ExecPlanRef) -> bool) -> bool {
    predicate(node) || node.children().into_iter().any(|input| any_node(input, predicate))
}

/// Whether a subtree can be sent to another instance.
fn can_run_remotely(node: &ExecPlanRef) -> bool {
    !any_node(node, |node| node.is::<WindowExec>() || node.is::<StreamingTableExec>())
}

/// Whether a subtree returns the same rows on every instance. One with a limit might not.
fn is_same_on_every_instance(node: &ExecPlanRef) -> bool {
    can_run_remotely(node) && !any_node(node, |node| node.is::<GlobalLimitExec>() || node.fetch().is_some())
}
