//! A plan is out of date when a table that it scans has more than doubled. Statistics alone would not tell: nobody else can
//! analyze what a running transaction has loaded, or a temporary table.

use crate::run::Planned;
use crate::scope::StatementScope;
use redoubt_buffer::{BlockNo, RelKey, Relation};
use redoubt_plan::range::RangeKind;
use std::sync::Arc;

/// The storage of the tables that a plan scans, each with the most blocks that the plan is good for.
pub(super) struct SizeLimits(Box<[(Arc<Relation>, BlockNo)]>);

impl SizeLimits {
    /// For a plan that has just been made. Planning has looked its tables up and opened them.
    pub(super) fn of(scope: &StatementScope<'_>, planned: &Planned) -> SizeLimits {
        // Another plan would read a constant such as `'now'` anew.
        if planned.dated_us.is_some() {
            return SizeLimits(Box::default());
        }
        let mut tables = Vec::new();
        for plan in planned.plan.others().iter().chain([&planned.plan]) {
            for range in plan.nodes.iter().filter_map(|node| node.kind.scanned_range()) {
                if let RangeKind::Relation { relid, .. } = plan.ranges[range].kind {
                    tables.push(relid);
                }
            }
        }
        tables.sort_unstable();
        tables.dedup();
        let limits = tables.into_iter().filter_map(|relid| {
            let table = scope.catalog().relation_by_oid(relid).ok()?.filter(|table| table.has_storage())?;
            let storage = scope.engine().space().opened(RelKey::main(table.node))?;
            let max_blocks = storage.nblocks().saturating_mul(2).saturating_add(1);
            Some((storage, max_blocks))
        });
        SizeLimits(limits.collect())
    }

    #[inline]
    pub(super) fn hold(&self) -> bool {
        self.0.iter().all(|(storage, max_blocks)| storage.nblocks() <= *max_blocks)
    }
}
