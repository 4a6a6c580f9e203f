//! The catalog information that a session caches for the planner across statements.

use super::{CatalogFacts, PartitionCache};
use crate::facts::{ColumnStats, OperatorFacts};
use redoubt_catalog::CatalogState;
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The maximum number of entries in each cache. It is small because every session has its own caches, and a column's
/// statistics can be large.
const MAX_ANSWERS: usize = 64;

/// One session's cache.
#[derive(Default)]
pub struct FactsCache {
    /// Bounds of partitions.
    pub partitions: PartitionCache,
    pub(super) operators: Answers<Oid, OperatorFacts>,
    /// The extension that owns an operator family member, keyed by the OID of its `pg_amop` row.
    pub(super) member_extensions: Answers<Oid, Oid>,
    /// Column statistics, keyed by table, column and whether inheritance children are included.
    pub(super) statistics: Answers<(Oid, i16, bool), ColumnStats>,
}

/// Cached lookup results, valid for one state of the catalogs.
pub(super) struct Answers<K, V> {
    state: std::cell::Cell<Option<CatalogState>>,
    known: RefCell<BTreeMap<K, Option<Arc<V>>>>,
}

impl<K, V> Default for Answers<K, V> {
    fn default() -> Self {
        Self { state: None.into(), known: RefCell::default() }
    }
}

impl<K: Ord, V> Answers<K, V> {
    pub(super) fn get_or_read(
        &self,
        facts: &CatalogFacts<'_>,
        key: K,
        read: impl FnOnce() -> PgResult<Option<Arc<V>>>,
    ) -> PgResult<Option<Arc<V>>> {
        let state = facts.view.state();
        if self.state.replace(state) != state || state.is_none() || self.known.borrow().len() >= MAX_ANSWERS {
            self.known.borrow_mut().clear();
        }
        if let Some(answer) = self.known.borrow().get(&key) {
            return Ok(answer.clone());
        }
        let answer = read()?;
        self.known.borrow_mut().insert(key, answer.clone());
        Ok(answer)
    }
}
