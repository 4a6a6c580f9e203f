//! A plan is out of date when a table that it scans has more than doubled. Statistics alone would not tell: nobody else can
//! analyze what a running transaction has loaded, or a temporary table.

use crate::run::Planned;
use crate::scope::StatementScope;
use redoubt_buffer::{RelKey, Relation};
use redoubt_plan::range::{PlanRange, RangeKind};
use std::sync::Arc;

/// The most blocks that a plan's tables may have.
#[derive(Default)]
pub(super) struct SizeLimits {
    tables: Box<[(Arc<Relation>, u64)]>,
    /// Partitions and inheriting tables count together, or the plan of them all would be made again for each that grows.
    partitions: Box<[Arc<Relation>]>,
    max_partition_blocks: u64,
}

impl SizeLimits {
    /// For a plan that has just been made. Planning has looked its tables up and opened them.
    pub(super) fn of(scope: &StatementScope<'_>, planned: &Planned) -> SizeLimits {
        // Another plan would read a constant such as `'now'` anew. One of many partitions gives way to custom plans.
        if planned.dated_us.is_some() || planned.reads_many_partitions() {
            return SizeLimits::default();
        }
        let mut scanned = Vec::new();
        for plan in planned.plan.others().iter().chain([&planned.plan]) {
            for range in plan.nodes.iter().filter_map(|node| node.kind.scanned_range()) {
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
            let storage = table.and_then(|table| scope.engine().space().opened(RelKey::main(table.node)));
            let Some(storage) = storage else { continue };
            let max_blocks = 2 * blocks(&storage) + 1;
            if is_partition {
                partitions.push(storage);
                max_partition_blocks += max_blocks;
            } else {
                tables.push((storage, max_blocks));
            }
        }
        SizeLimits { tables: tables.into(), partitions: partitions.into(), max_partition_blocks }
    }

    #[inline]
    pub(super) fn hold(&self) -> bool {
        self.tables.iter().all(|(storage, max_blocks)| blocks(storage) <= *max_blocks)
            && self.partitions.iter().map(|storage| blocks(storage)).sum::<u64>() <= self.max_partition_blocks
    }
}

#[inline]
fn blocks(storage: &Relation) -> u64 {
    storage.nblocks().into()
}
