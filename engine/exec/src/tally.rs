//! What the executor tells the statistics: rows read and rows changed.

use crate::exec::Exec;
use redoubt_access::Heap;
use redoubt_buffer::{Count, RelKey, RelNode, Relation};
use redoubt_error::PgResult;
use std::sync::Arc;

/// Rows changed in one table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Rows inserted.
    pub inserted: u64,
    /// Rows updated.
    pub updated: u64,
    /// Those of them that needed no index entries.
    pub hot_updated: u64,
    /// Rows deleted.
    pub deleted: u64,
    /// Dead versions that updates have pruned.
    pub pruned: u64,
}

impl Changes {
    /// So many insertions.
    pub fn inserted(inserted: u64) -> Self {
        Changes { inserted, ..Self::default() }
    }

    /// So many deletions.
    pub fn deleted(deleted: u64) -> Self {
        Changes { deleted, ..Self::default() }
    }

    pub(crate) fn update(is_hot: bool) -> Self {
        Changes { updated: 1, hot_updated: is_hot.into(), ..Self::default() }
    }

    /// By how many rows the table has grown.
    pub fn growth(&self) -> i64 {
        self.inserted.cast_signed() - self.deleted.cast_signed()
    }
}

impl std::ops::AddAssign for Changes {
    fn add_assign(&mut self, more: Changes) {
        self.inserted += more.inserted;
        self.updated += more.updated;
        self.hot_updated += more.hot_updated;
        self.deleted += more.deleted;
        self.pruned += more.pruned;
    }
}

impl Exec<'_> {
    pub(crate) fn count_changes(&self, heap: &Heap, changes: Changes) {
        let changes = Changes { pruned: heap.take_pruned().into(), ..changes };
        self.ctx.storage.relations.count_changes(heap.table().relation, changes);
    }
}

/// What one scan node has read. Its relation learns of it when the node goes, so that a row costs one plain addition.
#[derive(Default)]
pub(crate) struct ScanTally {
    relation: Option<Arc<Relation>>,
    pub scans: u64,
    pub returned: u64,
    pub fetched: u64,
}

impl ScanTally {
    pub(crate) fn of(x: &Exec<'_>, storage: u32) -> PgResult<Self> {
        let relation = x.ctx.storage.engine.space().relation(RelKey::main(RelNode(storage)))?;
        Ok(ScanTally { relation, scans: 0, returned: 0, fetched: 0 })
    }
}

impl Drop for ScanTally {
    fn drop(&mut self) {
        if let Some(relation) = &self.relation {
            relation.reads.note(Count::Scans, self.scans);
            relation.reads.note(Count::Returned, self.returned);
            relation.reads.note(Count::Fetched, self.fetched);
        }
    }
}
