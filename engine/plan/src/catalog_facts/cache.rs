//! What a session keeps of the planner's facts from one statement to the next.

use super::{CatalogFacts, PartitionCache};
use crate::facts::{ColumnStats, OperatorFacts};
use redoubt_catalog::CatalogState;
use redoubt_error::PgResult;
use redoubt_functions::Oid;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Of each kind. Every session has its own, and a column's statistics may be long.
const MAX_ANSWERS: usize = 64;

/// One session's cache.
#[derive(Default)]
pub struct FactsCache {
    /// Bounds of partitions.
    pub partitions: PartitionCache,
    pub(super) operators: Answers<Oid, OperatorFacts>,
    /// By row of `pg_amop`.
    pub(super) member_extensions: Answers<Oid, Oid>,
    /// By table, column, and whether those that inherit from the table count.
    pub(super) statistics: Answers<(Oid, i16, bool), ColumnStats>,
}

/// Answers that are good for one state of the catalogs.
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
