//! Invalidates a plan when a table that it scans has more than doubled in size. Changes to the statistics would not
//! reveal all such growth, because no other session can analyze a temporary table or rows loaded by a running
//! transaction.

use crate::run::PlannedStatement;
use crate::scope::StatementScope;
use redoubt_buffer::{RelKey, Relation};
use redoubt_plan::range::{PlanRange, RangeKind};
use std::sync::Arc;

/// The sizes, in blocks, up to which a plan's tables may grow before the plan is invalid.
#[derive(Default)]
pub(super) struct TableSizeLimits {
    table_limits: Box<[(Arc<Relation>, u64)]>,
    /// The partitions and inheritance children that the plan scans. They share one limit on their total size, because
    /// otherwise a plan over all of them would be rebuilt whenever any one of them grew.
    partitions: Box<[Arc<Relation>]>,
    max_partition_blocks: u64,
}

impl TableSizeLimits {
    /// Computes the size to which each table may grow before a newly built plan is invalid. Planning has already looked
    /// up and opened the plan's tables.
    pub(super) fn for_plan(scope: &StatementScope<'_>, planned: &PlannedStatement) -> TableSizeLimits {
        // No limits if replanning would evaluate a constant such as `'now'` again, or if the plan reads many
        // partitions, in which case custom plans are used instead.
        if planned.constants_evaluated_at_us.is_some() || planned.reads_many_partitions() {
            return TableSizeLimits::default();
        }
        let mut scanned = Vec::new();
        for plan in planned.plan.rule_plans().iter().chain([&planned.plan]) {
            for range in plan.nodes.iter().filter_map(|node| node.kind.scanned_rt_index()) {
                if let PlanRange { kind: RangeKind::Relation { relid, .. }, parent, .. } = plan.ranges[range]
                {
                    scanned.push((relid, parent.is_some()));
                }
            }
        }
        scanned.sort_unstable();
        scanned.dedup();
        let (mut tables, mut partitions, mut max_partition_blocks) = (Vec::new(), Vec::new(), 0);
        for (relid, is_partition) in scanned {
            let table =
                scope.catalog().relation_by_oid(relid).ok().flatten().filter(|table| table.has_storage());
            let storage =
                table.and_then(|table| scope.engine().space().relation_if_open(RelKey::main(table.node)));
            let Some(storage) = storage else { continue };
            let max_blocks = 2 * block_count(&storage) + 1;
            if is_partition {
                partitions.push(storage);
                max_partition_blocks += max_blocks;
            } else {
                tables.push((storage, max_blocks));
            }
        }
        TableSizeLimits { table_limits: tables.into(), partitions: partitions.into(), max_partition_blocks }
    }

    #[inline]
    pub(super) fn are_tables_within_limits(&self) -> bool {
        self.table_limits.iter().all(|(storage, max_blocks)| block_count(storage) <= *max_blocks)
            && self.partitions.iter().map(|storage| block_count(storage)).sum::<u64>()
                <= self.max_partition_blocks
    }
}

#[inline]
fn block_count(storage: &Relation) -> u64 {
    storage.nblocks().into()
}
