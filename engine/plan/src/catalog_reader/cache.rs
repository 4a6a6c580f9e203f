//! The catalog information that a session caches for the planner across statements.

use super::{CatalogReader, PartitionCache};
use crate::metadata::{ColumnStats, OperatorInfo};
use redoubt_catalog::CatalogState;
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of entries in each cache. It is small because every session has its own caches, and a column's
/// statistics can be large.
const MAX_CACHE_ENTRIES: usize = 64;

/// The catalog information that one session caches for the planner.
#[derive(Default)]
pub struct PlannerCache {
    /// The parsed bounds of partitions.
    pub partitions: PartitionCache,
    pub(super) operators: LookupCache<Oid, OperatorInfo>,
    /// The extension that owns an operator family member, keyed by the OID of its `pg_amop` row.
    pub(super) extension_by_amop_oid: LookupCache<Oid, Oid>,
    /// Column statistics, keyed by table, column and whether inheritance children are included.
    pub(super) statistics: LookupCache<(Oid, i16, bool), ColumnStats>,
}

/// Cached lookup results, valid for one state of the catalogs.
pub(super) struct LookupCache<K, V> {
    catalog_state: std::cell::Cell<Option<CatalogState>>,
    entries: RefCell<BTreeMap<K, Option<Arc<V>>>>,
}

impl<K, V> Default for LookupCache<K, V> {
    fn default() -> Self {
        Self { catalog_state: None.into(), entries: RefCell::default() }
    }
}

impl<K: Ord, V> LookupCache<K, V> {
    pub(super) fn get_or_read(
        &self,
        facts: &CatalogReader<'_>,
        key: K,
        read: impl FnOnce() -> PgResult<Option<Arc<V>>>,
    ) -> PgResult<Option<Arc<V>>> {
        let state = facts.view.state();
        if self.catalog_state.replace(state) != state
            || state.is_none()
            || self.entries.borrow().len() >= MAX_CACHE_ENTRIES
        {
            self.entries.borrow_mut().clear();
        }
        if let Some(answer) = self.entries.borrow().get(&key) {
            return Ok(answer.clone());
        }
        let answer = read()?;
        self.entries.borrow_mut().insert(key, answer.clone());
        Ok(answer)
    }
}
