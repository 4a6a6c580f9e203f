//! Keeps the bounds of a table's partitions from one command to the next, so that adding a partition need not read all
//! the others.
//!
//! The kept object must have the bound of every partition, and may have those of former ones. It has one owner at a
//! time. A transaction that adds a partition has locked the parent. It takes the object out of the shared cache, adds
//! the bound, and returns it at commit. Any rollback discards the object, and the next command builds it anew.

use super::{CatalogView, SessionCatalog};
use crate::cache::{Key, KeyRef, LookupKind, LookupResult};
use redoubt_functions::Oid;
use redoubt_page::Lsn;
use std::any::Any;
use std::sync::Arc;

impl SessionCatalog {
    fn take_partition_bounds(&self, parent: Oid, snapshot: Lsn) -> Option<Arc<dyn Any + Send + Sync>> {
        let shared = self.database_cache.take(&KeyRef::by_oid(LookupKind::PartitionBounds, parent), snapshot);
        match (self.local.state.lock().partition_bounds.insert(parent, None), shared) {
            // A shared object would lack what this transaction has added.
            (Some(own), _) => own,
            (None, Some(LookupResult::Object(bounds))) => Some(bounds),
            (None, _) => None,
        }
    }

    /// Returns the objects that stay valid after a commit that changes `keys`. A transaction that has not taken a
    /// table's object has only removed partitions.
    pub(super) fn take_partition_bounds_for_commit(&self, keys: &[Key]) -> Vec<(Key, LookupResult)> {
        let changed = keys.iter().filter(|key| key.lookup_kind() == LookupKind::PartitionBounds);
        let take = |key: &Key| self.take_partition_bounds(key.as_ref().first_oid, Lsn::new(u64::MAX));
        changed.filter_map(|key| Some((key.clone(), LookupResult::Object(take(key)?)))).collect()
    }
}

impl CatalogView<'_> {
    /// Removes and returns the object that [`CatalogView::keep_partition_bounds`] has kept for a table, if it is still
    /// valid. Code that adds a partition or drops the table must call this, under a lock on the table.
    pub fn take_partition_bounds(&self, parent: Oid) -> Option<Arc<dyn Any + Send + Sync>> {
        self.session.take_partition_bounds(parent, self.snapshot_lsn)
    }

    /// Keeps an object with the bounds of a table's partitions, after one has been added.
    pub fn keep_partition_bounds(&self, parent: Oid, bounds: Arc<dyn Any + Send + Sync>) {
        self.session.local.state.lock().partition_bounds.insert(parent, Some(bounds));
    }
}
