//! Finds what EXPLAIN ANALYZE shows of a plan node besides its rows and time, in the DataFusion nodes that run it.

use crate::heap_scan::HeapScanExec;
use crate::predicate::Predicate;
use crate::program_exec::ProgramExec;
use crate::spilling::{SORT_DISK_BYTES, SORT_MEMORY_BYTES, SpillingExec};
use datafusion_physical_plan::ExecutionPlan;
use datafusion_physical_plan::joins::{HashJoinExec, NestedLoopJoinExec};
use datafusion_physical_plan::sorts::sort::SortExec;
use redoubt_plan::NodeKind;
use redoubt_plan::explain::{NodeDetail, NodeStats};
use std::sync::Arc;

/// The names of the values in [`Measures`].
pub(crate) const MEASURE_NAMES: [&str; 5] =
    ["filtered", "join filtered", "top-N bytes", "sort bytes", "sort disk bytes"];

/// The measures of one plan node, in the order of [`MEASURE_NAMES`]. Those of several readers can be added up.
pub(crate) type Measures = [usize; MEASURE_NAMES.len()];

/// Measures the plan node whose topmost DataFusion node is `exec`. The values for a join or a sort are those of the
/// first one below it, and mean nothing for other kinds of node.
pub(crate) fn measure(exec: &Arc<dyn ExecutionPlan>) -> Measures {
    let of_scan = exec.downcast_ref::<HeapScanExec>().map(|scan| &scan.processor.removed_rows);
    let of_program = exec.downcast_ref::<ProgramExec>().map(|program| &program.removed_rows);
    let filtered = of_scan.or(of_program).map_or(0, |count| count.value());
    let mut node = exec;
    loop {
        let sum = |name: &str| -> usize {
            let metrics = node.metrics().unwrap_or_default();
            let values = metrics.iter().map(|metric| metric.value());
            values.filter(|value| value.name() == name).map(|value| value.as_usize()).sum()
        };
        let of_hash_join = node.downcast_ref::<HashJoinExec>().and_then(HashJoinExec::filter);
        let of_loop = node.downcast_ref::<NestedLoopJoinExec>().and_then(NestedLoopJoinExec::filter);
        if let Some(filter) = of_hash_join.or(of_loop) {
            let predicate = filter.expression().downcast_ref::<Predicate>();
            return [filtered, predicate.map_or(0, |predicate| predicate.removed_rows.value()), 0, 0, 0];
        }
        match node.children()[..] {
            _ if node.is::<SortExec>() => return [filtered, 0, sum("output_bytes").max(1), 0, 0],
            [sort] if node.is::<SpillingExec>() && sort.is::<SortExec>() => {
                return [filtered, 0, 0, sum(SORT_MEMORY_BYTES), sum(SORT_DISK_BYTES)];
            }
            [input] => node = input,
            _ => return [filtered, 0, 0, 0, 0],
        }
    }
}

/// Adds its measures to the statistics of a node.
pub(crate) fn with_measures(stats: NodeStats, kind: &NodeKind, measures: Measures) -> NodeStats {
    let [filtered, join_filtered, top_n_bytes, memory_bytes, disk_bytes] = measures.map(|value| value as u64);
    let (method, bytes) = match (top_n_bytes, disk_bytes) {
        (1.., _) => ("top-N heapsort", top_n_bytes),
        (_, 1..) => ("external merge", disk_bytes),
        _ => ("quicksort", memory_bytes),
    };
    let sort = NodeDetail::Sort { method, space_kib: bytes.div_ceil(1024), spilled_to_disk: disk_bytes > 0 };
    // In a distributed query, the sort may run in an earlier stage than the one that is measured.
    let is_measured_sort = matches!(kind, NodeKind::Sort { .. }) && (bytes > 0 || stats.rows == 0);
    NodeStats {
        removed_by_filter: filtered,
        removed_by_join_filter: join_filtered,
        detail: stats.detail.or(is_measured_sort.then_some(sort)),
        ..stats
    }
}
