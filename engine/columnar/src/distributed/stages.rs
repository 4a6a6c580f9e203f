//! Splits a plan into stages at the points where rows cross between instances.
//!
//! Every reader can read every table. So a stage splits one input among its tasks, and each task gets the other inputs
//! in full: it reads them itself if they are small, and receives them by broadcast otherwise.

use super::MeterExec;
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

type Exec = Arc<dyn ExecutionPlan>;

/// Where a plan node runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Place {
    /// In whichever task needs its rows. The subtree is unchanged.
    Anywhere,
    /// In every task, each processing its share. The node has several partitions, so any node that needs all rows
    /// together has a merging node below it.
    Divided,
    /// In a single task, which receives rows from other tasks.
    Gathered,
}

#[derive(Clone, Copy)]
pub(super) struct Stages {
    pub tasks: usize,
    pub min_blocks: u32,
}

impl Stages {
    /// Inserts network boundaries into a single-partition plan. Returns `None` if no scan is large enough to
    /// distribute.
    pub(super) fn cut(self, plan: &Exec) -> Result<Option<Exec>> {
        let (plan, place) = self.place(plan)?;
        assert!(place != Place::Divided, "the top has one partition");
        Ok((place == Place::Gathered).then_some(plan))
    }

    fn place(self, node: &Exec) -> Result<(Exec, Place)> {
        if let Some(scan) = node.downcast_ref::<HeapScanExec>() {
            let is_large = scan.blocks >= self.min_blocks && has_partitions(node);
            let divided = || (Arc::new(scan.divided(self.tasks)) as Exec, Place::Divided);
            return Ok(if is_large { divided() } else { (node.clone(), Place::Anywhere) });
        }
        if node.is::<StreamingTableExec>() {
            return Ok((node.clone(), Place::Anywhere));
        }
        if let Some(join) = node.downcast_ref::<HashJoinExec>() {
            return self.join(node, *join.join_type());
        }
        if let Some(join) = node.downcast_ref::<NestedLoopJoinExec>() {
            return self.join(node, *join.join_type());
        }
        if node.is::<UnionExec>() {
            return self.union(node);
        }
        let (input, place) = self.place(node.children()[0])?;
        Ok(match place {
            Place::Anywhere => (node.clone(), place),
            Place::Gathered => (over(node, [input])?, place),
            // Partial aggregation returns few rows, so they are gathered in one task.
            Place::Divided if node.is::<CoalescePartitionsExec>() || spreads_partial_groups(node) => {
                (over(node, [self.gather(input)?])?, Place::Gathered)
            }
            // Each task merges its own partitions first. They share a network buffer, which a single partition could
            // fill.
            Place::Divided if node.is::<SortPreservingMergeExec>() => {
                (over(node, [self.gather(over(node, [input])?)?])?, Place::Gathered)
            }
            Place::Divided if node.is::<RepartitionExec>() => {
                (Arc::new(NetworkShuffleExec::try_new(over(node, [input])?, self.tasks)?), place)
            }
            Place::Divided => (over(node, [input])?, place),
        })
    }

    fn gather(self, divided: Exec) -> Result<Exec> {
        Ok(Arc::new(NetworkCoalesceExec::try_new(divided, self.tasks, 1)?))
    }

    /// Places a join. It may be distributed by the side whose unmatched rows it returns, or by either side if it
    /// returns none.
    fn join(self, node: &Exec, kind: JoinType) -> Result<(Exec, Place)> {
        let (table, probe) = (node.children()[0], node.children()[1]);
        let (placed_probe, probe_place) = self.place(probe)?;
        let by_probe =
            matches!(kind, JoinType::Inner | JoinType::Right | JoinType::RightSemi | JoinType::RightAnti);
        if by_probe && probe_place == Place::Divided && is_portable(table) {
            return Ok((over(node, [self.broadcast(table)?, placed_probe])?, Place::Divided));
        }
        let by_table = matches!(kind, JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti);
        if by_table
            && has_partitions(node)
            && is_repeatable(probe)
            && let (rows, Place::Divided) = self.place(rows_of(table))?
        {
            return Ok((over(node, [table_of(table, rows)?, probe.clone()])?, Place::Divided));
        }
        // The probe side's rows are not gathered, because its scans could then not filter by the build side's keys.
        let (probe, probe_place) = if probe_place == Place::Divided {
            (probe.clone(), Place::Anywhere)
        } else {
            (placed_probe, probe_place)
        };
        Ok(match (self.place(table)?, probe_place) {
            ((_, Place::Anywhere), Place::Anywhere) => (node.clone(), Place::Anywhere),
            ((table, _), _) => (over(node, [table, probe])?, Place::Gathered),
        })
    }

    /// Makes a join's build side available in full to every task.
    fn broadcast(self, table: &Exec) -> Result<Exec> {
        let (rows, place) = self.place(rows_of(table))?;
        if place == Place::Anywhere && is_repeatable(table) {
            return Ok(table.clone());
        }
        let producers = if place == Place::Divided { self.tasks } else { 1 };
        // `datafusion-distributed` multiplies this count by the number of consuming tasks.
        let rows = Arc::new(BroadcastExec::new(rows, 1));
        table_of(table, Arc::new(NetworkBroadcastExec::try_new(rows, producers)?))
    }

    /// Places a union. Either all of its inputs are distributed, or none.
    fn union(self, node: &Exec) -> Result<(Exec, Place)> {
        let placed =
            node.children().into_iter().map(|input| self.place(input)).collect::<Result<Vec<_>>>()?;
        if placed.iter().all(|(_, place)| *place == Place::Anywhere) {
            return Ok((node.clone(), Place::Anywhere));
        }
        let mut divided = Vec::new();
        for (input, place) in &placed {
            divided.extend(if *place == Place::Divided {
                Some(input.clone())
            } else {
                self.divide_scan(input)?
            });
        }
        if divided.len() == placed.len() {
            return Ok((over(node, divided)?, Place::Divided));
        }
        let whole = |(input, place)| if place == Place::Divided { self.gather(input) } else { Ok(input) };
        Ok((over(node, placed.into_iter().map(whole).collect::<Result<Vec<_>>>()?)?, Place::Gathered))
    }

    /// Distributes a subtree that only scans, filters and projects a table, however small. Returns `None` for other
    /// subtrees.
    fn divide_scan(self, node: &Exec) -> Result<Option<Exec>> {
        if let Some(scan) = node.downcast_ref::<HeapScanExec>() {
            return Ok(Some(Arc::new(scan.divided(self.tasks))));
        }
        if !node.is::<ProgramExec>() && !node.is::<MeterExec>() {
            return Ok(None);
        }
        self.divide_scan(node.children()[0])?.map(|input| over(node, [input])).transpose()
    }
}

fn over(node: &Exec, inputs: impl IntoIterator<Item = Exec>) -> Result<Exec> {
    let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute);
    node.clone().replace_children(inputs.into_iter().collect(), options)
}

fn has_partitions(node: &Exec) -> bool {
    node.output_partitioning().partition_count() > 1
}

fn spreads_partial_groups(node: &Exec) -> bool {
    let groups = node.children()[0].downcast_ref::<AggregateExec>();
    node.is::<RepartitionExec>() && groups.is_some_and(|groups| *groups.mode() == AggregateMode::Partial)
}

fn is_wrapped(table: &Exec) -> bool {
    table.is::<ProgramExec>() || table.is::<RerunExec>()
}

/// Returns a join's build input, below the nodes that merge its partitions and compute its keys.
fn rows_of(table: &Exec) -> &Exec {
    let merged = if is_wrapped(table) { table.children()[0] } else { table };
    if merged.is::<CoalescePartitionsExec>() { merged.children()[0] } else { merged }
}

/// Rebuilds a join's build side over another input. Its keys are collected in the join's task, whose scans filter by
/// them.
fn table_of(table: &Exec, rows: Exec) -> Result<Exec> {
    let merged: Exec = Arc::new(CoalescePartitionsExec::new(rows));
    if is_wrapped(table) { over(table, [merged]) } else { Ok(merged) }
}

fn has(node: &Exec, is_such: fn(&Exec) -> bool) -> bool {
    is_such(node) || node.children().into_iter().any(|input| has(input, is_such))
}

/// Whether a subtree can be sent to another instance.
fn is_portable(node: &Exec) -> bool {
    !has(node, |node| node.is::<WindowExec>() || node.is::<StreamingTableExec>())
}

/// Whether a subtree returns the same rows on every instance. One with a limit might not.
fn is_repeatable(node: &Exec) -> bool {
    is_portable(node) && !has(node, |node| node.is::<GlobalLimitExec>() || node.fetch().is_some())
}
