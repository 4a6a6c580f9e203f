//! What the executor tells the statistics: rows read and rows changed.

use crate::exec::Exec;
use redoubt_access::Heap;
use redoubt_buffer::{Count, RelKey, RelNode, Relation};
use redoubt_error::PgResult;
use redoubt_version::Behavior;
use rustc_hash::FxHashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Rows changed in one table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Rows inserted.
    pub inserted: u64,
    /// Rows updated.
    pub updated: u64,
    /// Those of them that needed no index entries.
    pub hot_updated: u64,
    /// Those whose new version lies on another page.
    pub new_page_updated: u64,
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

    pub(crate) fn update(is_hot: bool, on_new_page: bool) -> Self {
        Changes {
            updated: 1,
            hot_updated: is_hot.into(),
            new_page_updated: on_new_page.into(),
            ..Self::default()
        }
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
        self.new_page_updated += more.new_page_updated;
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

/// How a transaction has read one table or index.
#[derive(Clone, Copy, Default)]
pub struct Scanned {
    /// As [`Count::Scans`].
    pub scans: u64,
    /// As [`Count::Returned`].
    pub returned: u64,
    /// As [`Count::Fetched`].
    pub fetched: u64,
}

/// The finished scans of a session's transaction, by storage. Scan nodes share it, because they end without a context.
#[derive(Clone, Default)]
pub struct TransactionScans(Arc<Mutex<FxHashMap<u32, Scanned>>>);

impl TransactionScans {
    /// Those of one table or index.
    pub fn of(&self, storage: RelNode) -> Scanned {
        self.lock().get(&storage.0).copied().unwrap_or_default()
    }

    /// Forgets all, and keeps room for so many relations.
    pub fn clear(&self, kept: usize) {
        let mut all = self.lock();
        all.clear();
        if all.capacity() > 2 * kept {
            all.shrink_to(kept);
        }
    }

    fn lock(&self) -> MutexGuard<'_, FxHashMap<u32, Scanned>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What one scan node has read. Its relation learns of it when a run ends, so that a row costs one plain addition.
#[derive(Default)]
pub(crate) struct ScanTally {
    relation: Option<Arc<Relation>>,
    transaction: Option<(TransactionScans, u32)>,
    pub scans: u64,
    pub returned: u64,
    pub fetched: u64,
}

impl ScanTally {
    pub(crate) fn of(x: &Exec<'_>, storage: u32) -> PgResult<Self> {
        let relation = x.ctx.storage.engine.space().relation(RelKey::main(RelNode(storage)))?;
        let transaction = Some((x.ctx.storage.relations.scans(), storage));
        Ok(ScanTally { relation, transaction, scans: 0, returned: 0, fetched: 0 })
    }

    /// Hands over what it has counted.
    pub(crate) fn flush(&mut self) {
        if self.scans | self.returned | self.fetched == 0 {
            return;
        }
        if let Some(relation) = &self.relation {
            relation.reads.note(Count::Scans, self.scans);
            if self.scans > 0 && Behavior::DetailedStatistics.is_on() {
                relation.reads.scanned_at(redoubt_functions::timestamp::now_us());
            }
            relation.reads.note(Count::Returned, self.returned);
            relation.reads.note(Count::Fetched, self.fetched);
        }
        if let Some((scans, storage)) = &self.transaction {
            let mut all = scans.lock();
            let own = all.entry(*storage).or_default();
            own.scans += self.scans;
            own.returned += self.returned;
            own.fetched += self.fetched;
        }
        (self.scans, self.returned, self.fetched) = (0, 0, 0);
    }
}

impl Drop for ScanTally {
    fn drop(&mut self) {
        self.flush();
    }
}
